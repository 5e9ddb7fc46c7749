// Checks when an update yields to its cluster's view, and the commands and bookings that the form starts from there.

import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { clickUntil, perform, submit } from './browser.js';
import { editStatus, restoreStatus } from './status.js';

/** @typedef {import('playwright-core').Page} Page */
/** @typedef {import('./cluster.js').Cluster} Cluster */

const IDLE = 'No update is running.';

/** Waits until the update's card has this state. */
const waitForState = (/** @type {Page} */ page, /** @type {string} */ state) =>
  page.locator('#title .badge', { hasText: state }).waitFor();

/** Loads the page anew, and waits for its first status. */
async function open(/** @type {Page} */ page, /** @type {Cluster} */ cluster, token = cluster.token) {
  await page.goto('about:blank');
  await page.goto(`${cluster.url}#token=${token}`);
  await page.getByRole('button', { name: 'New update…' }).waitFor();
}

/** Opens the form, and returns the commands that it offers. */
async function openForm(/** @type {Page} */ page) {
  await clickUntil(page.getByRole('button', { name: 'New update…' }), page.getByRole('dialog'));
  return page.locator('#start-commands option').allTextContents();
}

/** Limits the form's request to some followers, which keeps its update short. */
async function chooseFollowers(/** @type {Page} */ page, /** @type {number} */ count) {
  const followers = page.locator('#nodes li:has-text("follower") strong');
  await followers.nth(count - 1).waitFor();
  await clickUntil(page.getByText('More options'), page.locator('#start-nodes'));
  await page.locator('#start-nodes').fill((await followers.allInnerTexts()).slice(0, count).join());
}

/**
 * Checks the view of a cluster whose latest update has completed.
 * @param {Page} page
 * @param {Cluster} cluster
 * @returns {Promise<void>}
 */
export async function assertIdleCluster(page, cluster) {
  await open(page, cluster);
  await page.getByRole('heading', { level: 1, name: /^sim: 3 of 3 nodes in service, leader/ }).waitFor();
  assert.ok(await page.getByText(IDLE).isVisible());
  assert.equal(await page.locator('#update:visible, #timeline:visible, #facts-section:visible').count(), 0);
  assert.equal(await page.title(), 'sim: 3 of 3 in service');

  await editStatus(page, (json) => {
    const [sim] = json.clusters;
    json.clusters.push({ ...sim, name: 'other' });
    sim.update.drift = { message: 'Terraform manages these instances.', nodes: [{ node: 'esdb-1', type: 'x' }] };
    sim.notices = [{ code: 'replicaDown', severity: 'warning', message: 'a replica is down' }];
    sim.steps = [{ action: 'repair', text: 'start its instance' }];
  });
  await page.locator('#idle').getByText('Warning from the last update: Terraform manages').waitFor();
  assert.match(await page.locator('#alerts').innerText(), /a replica is down.*Start its instance/s);
  assert.deepEqual(await page.locator('#clusters span').allTextContents(), Array(2).fill('3 of 3 in service'));
  restoreStatus(page);
  await page.locator('#alerts').waitFor({ state: 'hidden' });

  await page.locator('#past a').first().click();
  await page.locator('#commands').getByRole('button', { name: 'Roll back…' }).waitFor();
  await page.getByRole('link', { name: 'Show sim now' }).click();
  await page.getByText(IDLE).waitFor();
}

/**
 * Starts a patch that fails halfway, and checks its advice until a later update has done its work.
 * @param {Page} page
 * @param {Cluster} cluster
 * @returns {Promise<void>}
 */
export async function assertFailedPatch(page, cluster) {
  const dialog = page.getByRole('dialog');
  const retry = page.getByRole('button', { name: 'Retry…' });
  assert.deepEqual(await openForm(page), ['Command: audit', 'Command: patch']);
  await dialog.getByLabel('Operation').selectOption('Command: patch');
  await chooseFollowers(page, 2);
  await dialog.getByRole('button', { name: 'Show plan' }).click();
  await dialog.getByRole('heading', { name: 'Command patch on sim' }).waitFor();
  const [first, second] = await dialog.locator('.planned strong').allInnerTexts();
  const lock = join(cluster.directory, `${second}.lock`);
  writeFileSync(lock, '');
  await dialog.getByLabel('Reason').fill('monthly');
  await submit(page, 'Start this plan');
  await waitForState(page, 'failed');
  const failed = await cluster.updateId();
  rmSync(lock);

  await open(page, cluster, cluster.tokenWithoutRun);
  await waitForState(page, 'failed');
  assert.equal(await retry.count(), 0);
  assert.deepEqual(await openForm(page), []);

  await open(page, cluster);
  await retry.waitFor();
  assert.match(await page.locator('#failure').innerText(), /dpkg is locked/);

  await page.goto(`${cluster.url}#sim/${failed}`);
  await cluster.run('start', '--run', 'audit', '--nodes', second, '--wait');
  await cluster.run('start', '--run', 'patch', '--nodes', first, '--wait');
  await page.reload();
  await page.locator('#failure-steps', { hasText: '“Retry” on this page' }).waitFor();
  assert.ok(await page.locator('#done-by').isHidden(), 'neither update has patched the remaining node');

  await cluster.run('apply', '--run', 'patch', '--nodes', `${first},${second}`, '--yes');
  const later = page.locator('#done-by a');
  await later.waitFor();
  assert.equal(await later.getAttribute('href'), `#sim/${await cluster.updateId()}`);
  const card = await page.locator('#update').innerText();
  assert.match(card, /dpkg is locked/);
  assert.doesNotMatch(card, /retry/i);
}

/** Plans `audit` for a local time, and leaves the plan open. */
async function planBooking(/** @type {Page} */ page, /** @type {string} */ time) {
  const dialog = page.getByRole('dialog');
  await openForm(page);
  await dialog.getByLabel('Operation').selectOption('Command: audit');
  await chooseFollowers(page, 1);
  await dialog.getByLabel('Start time').fill('2000-01-01T00:00');
  await dialog.getByRole('button', { name: 'Show plan' }).click();
  assert.equal(await dialog.locator('#start-at:invalid').count(), 1, 'a time in the past is refused');
  await dialog.getByLabel('Start time').fill(time);
  assert.ok(await dialog.getByText('in the time zone Europe/Madrid').isVisible());
  assert.ok(!(await dialog.getByLabel('Require approval').isChecked()));
  await dialog.getByLabel('Wait for approval before each node').check();
  await dialog.getByRole('button', { name: 'Show plan' }).click();
  await dialog.getByText('Until then, other updates of sim can run').waitFor();
  await dialog.getByLabel('Reason').fill('booked');
}

/**
 * Makes a booking, and cancels it. The page's time zone is Europe/Madrid.
 * @param {Page} page
 * @param {Cluster} cluster
 * @returns {Promise<void>}
 */
export async function assertBooking(page, cluster) {
  const year = new Date().getFullYear() + 1;
  await open(page, cluster);
  await planBooking(page, `${year}-07-01T02:00`);
  const [sent] = await Promise.all([
    page.waitForRequest((request) => request.method() === 'PUT'),
    submit(page, 'Schedule this update'),
  ]);
  const { run, notBefore, planDigest, gates } = sent.postDataJSON();
  assert.deepEqual([run, notBefore], [{ command: 'audit' }, `${year}-07-01T00:00:00.000Z`]);
  assert.deepEqual([planDigest, gates], [undefined, ['eachNode']]);

  const bookings = page.getByRole('region', { name: 'Bookings' });
  await bookings.getByText(`1 Jul ${year}, 02:00 (Europe/Madrid)`).waitFor();
  assert.match(await bookings.innerText(), /booked.*audit/is);
  assert.ok(await page.getByText(IDLE).isVisible());

  await perform(page, 'Cancel booking', 'not needed', 'Cancel the update');
  await bookings.waitFor({ state: 'hidden' });
}
