// Checks the plan in the dialog that starts an update, on a cluster of three nodes.

import assert from 'node:assert/strict';
import { clickUntil, DESKTOP, PHONE } from './browser.js';

/** @typedef {import('playwright-core').Page} Page */

/** Enters a target type, and waits for its plan. Returns the request and the plan. */
async function showPlan(/** @type {Page} */ page, /** @type {string} */ type) {
  await page.getByLabel('Target instance type').fill(type);
  const button = page.getByRole('button', { name: 'Show plan' });
  const [response] = await Promise.all([page.waitForResponse('**/api/plan'), button.click()]);
  await page.getByRole('button', { name: 'Back' }).waitFor();
  return { request: response.request().postDataJSON(), plan: await response.json() };
}

/** Checks that an element is on a phone's screen without scrolling. */
async function assertInView(/** @type {import('playwright-core').Locator} */ element) {
  const box = await element.boundingBox();
  assert.ok(box && box.y >= 0 && box.y + box.height <= PHONE.height, `${element} is at ${JSON.stringify(box)}`);
}

/**
 * Plans twice on a phone, and checks what "Start this plan" sends. The worker does not get that request.
 * @param {Page} page
 * @param {string[]} errors The browser's errors.
 * @returns {Promise<void>}
 */
export async function assertPlan(page, errors) {
  const dialog = page.getByRole('dialog');
  const start = dialog.getByRole('button', { name: 'Start this plan' });
  await page.setViewportSize(PHONE);
  await clickUntil(page.getByRole('button', { name: 'New update…' }), dialog);

  await showPlan(page, 'c6i.large');
  assert.ok(await dialog.getByLabel('Target instance type').isHidden(), 'the plan replaces the form');
  const warnings = await dialog.locator('.objections li').allInnerTexts();
  assert.equal(warnings.length, 1, warnings.join('\n'));
  assert.match(warnings[0], /^esdb-1, esdb-2, esdb-3: [^\n]+ \[memoryShrinks\]\.\n+[^\n]+\n+Waive memoryShrinks$/);
  assert.ok(await dialog.getByRole('table').isHidden(), 'the usage is folded');
  await assertInView(start);
  await dialog.getByText('Current resource usage').click();
  assert.ok(await dialog.getByRole('table').isVisible());
  await assertInView(start);

  await dialog.getByLabel('Reason').fill('first');
  await dialog.getByRole('button', { name: 'Back' }).click();
  assert.equal(await dialog.getByLabel('Target instance type').inputValue(), 'c6i.large');
  assert.ok(await start.isHidden(), 'the form replaces the plan');
  const { request, plan } = await showPlan(page, 'r6i.large');
  assert.equal(await dialog.getByLabel('Reason').inputValue(), 'first');

  const json = { error: 'the plan has changed', remedy: 'plan again' };
  await page.route('**/api/updates/*', (route) => route.fulfill({ status: 409, json }), { times: 1 });
  await dialog.getByLabel('Reason').fill('');
  await start.click();
  await dialog.getByLabel('Reason').fill('second');
  const [sent] = await Promise.all([page.waitForRequest('**/api/updates/*'), start.click()]);
  assert.deepEqual(sent.postDataJSON(), { ...request, planDigest: plan.digest, why: 'second' });
  await assertInView(dialog.getByText('The plan has changed.'));
  // The page has also asked whether the update exists.
  assert.match(errors.splice(-2).join(), /409.*404/);

  await page.keyboard.press('Escape');
  await page.setViewportSize(DESKTOP);
}

/**
 * Checks the hint for a mistyped size, and that a refusal for every node has one remedy.
 * @param {Page} page
 * @returns {Promise<void>}
 */
export async function assertRefusedPlan(page) {
  const dialog = page.getByRole('dialog');
  await clickUntil(page.getByRole('button', { name: 'New update…' }), dialog);

  await showPlan(page, 'm6g.xlarge');
  const refusals = await dialog.locator('.objections li').allInnerTexts();
  assert.equal(refusals.length, 1, refusals.join('\n'));
  assert.deepEqual(refusals[0].match(/esdb-\d/g), ['esdb-1', 'esdb-2', 'esdb-3']);
  assert.deepEqual(await dialog.getByRole('button').allInnerTexts(), ['Plan again', 'Back']);

  await dialog.getByRole('button', { name: 'Back' }).click();
  await showPlan(page, 'm6i.xlarg');
  assert.match(await dialog.locator('.objections').innerText(), /Did you mean m6i\.xlarge\?$/);
  await page.keyboard.press('Escape');
}
