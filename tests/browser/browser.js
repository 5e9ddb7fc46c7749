// Launches the system's Chromium and performs an operator's actions on the page.

import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { chromium } from 'playwright-core';
import { TIMEOUT_MS } from './cluster.js';

/** @typedef {import('playwright-core').Browser} Browser */
/** @typedef {import('playwright-core').Locator} Locator */
/** @typedef {import('playwright-core').Page} Page */

export const DESKTOP = { width: 1440, height: 800 };
export const PHONE = { width: 390, height: 844 };

/** @returns {Promise<Browser>} */
export function launch() {
  const directories = (process.env.PATH ?? '').split(delimiter);
  const names = ['chromium', 'chromium-browser'];
  const candidates = names.flatMap((name) => directories.map((directory) => join(directory, name)));
  const executablePath = process.env.ESDB_ROLLOUT_CHROMIUM ?? candidates.find((path) => existsSync(path));
  if (!executablePath) throw new Error('chromium is not on PATH; install it, or set ESDB_ROLLOUT_CHROMIUM');
  return chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic'], timeout: TIMEOUT_MS });
}

/**
 * Opens a blank tab that appends its console errors and uncaught exceptions to `errors`.
 * @param {Browser} browser
 * @param {string[]} errors
 * @param {import('playwright-core').BrowserContextOptions} [options]
 * @returns {Promise<Page>}
 */
export async function newPage(browser, errors, options) {
  const page = await browser.newPage({ timezoneId: 'UTC', reducedMotion: 'reduce', ...options });
  page.setDefaultTimeout(TIMEOUT_MS);
  page.on('pageerror', (error) => errors.push(`uncaught: ${error.stack}`));
  page.on('console', (message) => {
    if (message.type() === 'error') errors.push(`${message.location().url}: ${message.text()}`);
  });
  return page;
}

/** Opens the dialog of a button. */
export async function open(/** @type {Page} */ page, /** @type {string} */ label) {
  const dialog = page.getByRole('dialog');
  await clickUntil(page.getByRole('button', { name: `${label}…` }), dialog);
  return dialog;
}

/**
 * Plans and starts a resize. The form's default approval gate stops it before the leader.
 * @param {Page} page
 * @param {string} type
 * @param {string} reason
 * @returns {Promise<void>}
 */
export async function startResize(page, type, reason) {
  const dialog = await open(page, 'New update');
  await dialog.getByLabel('Target instance type').fill(type);
  await dialog.getByRole('button', { name: 'Show plan' }).click();
  await dialog.getByLabel('Reason').fill(reason);
  await submit(page, 'Start this plan');
}

/**
 * Clicks the button `action` and confirms its dialog.
 * @param {Page} page
 * @param {string} action
 * @param {string} reason
 * @param {string} [confirmation] The dialog's button, if it has another label.
 * @returns {Promise<void>}
 */
export async function perform(page, action, reason, confirmation = action) {
  const dialog = await open(page, action);
  await dialog.getByLabel('Reason').fill(reason);
  await submit(page, confirmation);
}

/**
 * Expands the list of events.
 * @param {Page} page
 * @returns {Promise<void>}
 */
export function showAllEvents(page) {
  return clickUntil(page.locator('#facts-title'), page.locator('#facts'));
}

/** Clicks until `result` is visible. A click is lost if a refresh replaces or moves the button while it is pressed. */
export async function clickUntil(/** @type {Locator} */ button, /** @type {Locator} */ result) {
  for (let attempt = 0; attempt < 5; attempt++) {
    await button.click();
    if (await result.isVisible()) return;
  }
  throw new Error(`clicking ${button} did not show ${result}`);
}

/** Clicks a button in the open dialog and checks that its request succeeds. */
export async function submit(/** @type {Page} */ page, /** @type {string} */ name) {
  const [response] = await Promise.all([
    page.waitForResponse((response) => response.request().method() !== 'GET' && !response.url().endsWith('plan')),
    page.getByRole('dialog').getByRole('button', { name, exact: true }).click(),
  ]);
  if (!response.ok()) throw new Error(`${name}: ${response.status()} ${await response.text()}`);
  await page.getByRole('dialog').waitFor({ state: 'hidden' });
}
