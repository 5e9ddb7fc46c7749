// Ada plans and books on the page, through a proxy that loses responses, while Bob changes the cluster through the API.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DESKTOP, launch, newPage, open, submit } from './browser.js';
import { Cluster } from './cluster.js';
import { FailingProxy } from './proxy.js';
import { editStatus, restoreStatus } from './status.js';

/** @typedef {import('playwright-core').Page} Page */
/** @typedef {{ page: Page, cluster: Cluster, proxy: FailingProxy, followers: string[] }} Scene */

const YEAR = new Date().getFullYear() + 1;

/** Shows the plan of a resize. */
async function plan(/** @type {Page} */ page, /** @type {string} */ type, { time = '', node = '' } = {}) {
  const dialog = await open(page, 'New update');
  await dialog.getByLabel('Target instance type').fill(type);
  await dialog.getByLabel('Start time').fill(time);
  if (await page.locator('#start-nodes').isHidden()) await dialog.getByText('More options').click();
  await page.locator('#start-nodes').fill(node);
  await dialog.getByRole('button', { name: 'Show plan' }).click();
  await dialog.getByRole('button', { name: 'Back' }).waitFor();
  return dialog;
}

/** Confirms the open dialog, whose response is lost, and checks that the page finds the result by itself. */
async function assertDoneWithoutResponse(/** @type {Scene} */ { page, proxy }, /** @type {string} */ label) {
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('Reason').fill('once');
  Object.assign(proxy, { losesNextResponse: true, losesStreams: true });
  await assert.rejects(submit(page, label), /502/);
  await dialog.getByText('The result is unknown').waitFor();
  // The worker carries the action out meanwhile.
  for (let polls = 0; polls < 3; polls++) await page.waitForResponse('**/api/clusters');
  assert.doesNotMatch(await dialog.innerText(), /no longer/);

  proxy.losesStreams = false;
  await dialog.getByText('Done.').waitFor();
  assert.deepEqual(await dialog.getByRole('button').allInnerTexts(), ['Close']);
  await dialog.getByRole('button', { name: 'Close' }).click();
}

/** Waits for the end of the update that the cluster runs after `previous`, and returns its ID. */
async function nextToEnd(/** @type {Cluster} */ cluster, /** @type {string} */ previous) {
  await cluster.until('the next update', async () => (await cluster.updateId()) !== previous);
  const id = await cluster.updateId();
  await cluster.untilEnded(id);
  return id;
}

async function assertBookingDuringUpdate(/** @type {Scene} */ scene) {
  const { page, cluster } = scene;
  const dialog = await plan(page, 'm6i.2xlarge', { time: `${YEAR}-07-01T02:00` });
  await dialog.getByLabel('Reason').fill('sale');
  await submit(page, 'Schedule this update');

  await plan(page, 'm6i.large', { time: `${YEAR}-07-08T02:00` });
  assert.equal(await dialog.getByText('m6i.2xlarge → m6i.large').count(), 3);
  await dialog.getByLabel('Reason').fill('not for the next plan');
  await editStatus(page, (json) => Object.assign(json, { at: `${YEAR}-07-09T00:00:00Z` }));
  await dialog.getByText('The start time has passed, so the update would start now').waitFor();
  assert.ok(await dialog.getByLabel('Require approval').isChecked());
  restoreStatus(page);
  await page.keyboard.press('Escape');

  await open(page, 'Move booking');
  assert.equal(await dialog.getByLabel('New start time (Europe/Madrid)').inputValue(), `${YEAR}-07-01T02:00`);
  await dialog.getByLabel('New start time').fill(`${YEAR}-07-02T03:00`);
  await assertDoneWithoutResponse(scene, 'Move the booking');
  const bookings = async () => (await cluster.asBob('clusters')).clusters[0].bookings;
  await cluster.until('the old booking to end', async () => (await bookings()).length === 1);
  const [{ update }] = await bookings();
  const row = `2 Jul ${YEAR}, 03:00 (Europe/Madrid): resize to m6i.2xlarge (${update.slice(0, 8)})`;
  await page.locator('#bookings', { hasText: row }).waitFor();
  await page.locator('#past li', { hasText: 'booked' }).getByText(`2 Jul ${YEAR}, 03:00`).waitFor();
}

async function assertCommands(/** @type {Scene} */ scene, /** @type {string} */ id) {
  const { page, cluster } = scene;
  await cluster.until('the gate', async () => (await cluster.update(id)).waiting?.code === 'approvalAwaited');
  await cluster.api(cluster.token, `updates/${id}/pause`, { why: 'lunch' });
  await cluster.asBob(`updates/${id}/pause`, { why: 'incident, do not resume' });
  // The dialog may open before the page has seen Bob's pause, and Ada must then review it.
  await page.addLocatorHandler(page.locator('#ask-changed'), () => page.locator('#ask-review').click());
  const dialog = await open(page, 'Resume');
  await dialog.getByText(/Paused by ada.*lunch; also paused by bob: incident, do not resume/).waitFor();
  await assertDoneWithoutResponse(scene, 'Resume');

  await open(page, 'Approve');
  await assertDoneWithoutResponse(scene, 'Approve');
  await cluster.untilEnded(id);
  await page.reload();
  await page.locator('#nodes li', { hasText: 'm6i.xlarge' }).nth(1).waitFor({ timeout: 20_000 });
}

/** @returns {Promise<string>} The ID of Ada's resize. */
async function assertOutdatedPlan(/** @type {Scene} */ { page, cluster, followers: [node] }) {
  const dialog = await plan(page, 'r6i.xlarge', { node });
  assert.equal(await dialog.getByLabel('Reason').inputValue(), '');
  assert.match(
    await page.locator('#plan').innerText(),
    /Review the warnings first.*resize to m6i.2xlarge.*It will be rejected once an unplanned update/s,
  );

  const { update: bobs } = await cluster.asBob('updates', { targetInstanceType: 'm6i.large', nodes: [node] });
  await cluster.untilEnded(bobs);
  await dialog.getByLabel('Reason').fill('memory');
  await assert.rejects(submit(page, 'Start this plan'), /409/);
  await dialog.getByText('The cluster has changed since the plan was shown').waitFor();
  const rejected = await nextToEnd(cluster, bobs);

  await dialog.getByRole('button', { name: 'Plan again' }).click();
  await dialog.getByText('m6i.large → r6i.xlarge').waitFor();
  await submit(page, 'Start this plan');
  return nextToEnd(cluster, rejected);
}

async function assertRollbacks(/** @type {Scene} */ scene, /** @type {string} */ old, /** @type {string} */ last) {
  const { page, cluster, proxy } = scene;
  await page.locator('#bookings', { hasText: 'It will be rejected, because' }).waitFor();
  assert.deepEqual(await page.locator('#bookings button').allInnerTexts(), ['Cancel booking…']);
  await page.goto(`${proxy.url}#sim/${old}`);
  await page.getByText('This is not the cluster’s current update').waitFor();
  assert.equal(await page.locator('#commands button').count(), 0, 'a later resize has replaced this one');

  // The plan never arrives.
  await page.route('**/rollback-plan', () => {});
  await page.goto(`${proxy.url}#sim/${last}`);
  const dialog = await open(page, 'Roll back');
  await dialog.getByText('Running preflight checks…').waitFor();
  await assertDoneWithoutResponse(scene, 'Roll back');
  await nextToEnd(cluster, last);
  await page.goto(`${proxy.url}#sim`);
}

async function assertRejectedBooking(/** @type {Scene} */ { page, cluster, followers: [, node] }) {
  const notBefore = new Date(Date.now() - 60_000).toISOString();
  await cluster.requestInVain({ targetInstanceType: 'm6i.large', nodes: [node], notBefore, planDigest: '0' });
  await page.locator('#alerts', { hasText: 'Booked resize to m6i.large was rejected' }).waitFor();
  await cluster.run('start', '--run', 'audit', '--nodes', node, '--wait');
  const warning = /WARNING: the booked resize to m6i.large was rejected .*; for the cause: `esdb-rollout status /;
  assert.match(await cluster.run('status'), warning);

  // The form adds a gate, which the booking did not have.
  const dialog = await plan(page, 'm6i.large', { node });
  await dialog.getByLabel('Reason').fill('by hand');
  await submit(page, 'Start this plan');
  await page.locator('#alerts').waitFor({ state: 'hidden' });
  assert.doesNotMatch(await cluster.run('status'), warning);
}

test('the page agrees with the streams, the calendar and the command line', { timeout: 600_000 }, async (t) => {
  const cluster = new Cluster();
  const proxy = new FailingProxy();
  t.after(() => cluster.stop());
  t.after(() => proxy.stop());
  const browser = await launch();
  t.after(() => browser.close());
  await cluster.start('--replicas', '0', '--speed', '30');
  await proxy.start(cluster.url);

  /** @type {string[]} */
  const errors = [];
  const page = await newPage(browser, errors, { viewport: DESKTOP, timezoneId: 'Europe/Madrid' });
  await page.goto(`${proxy.url}#token=${cluster.token}`);
  const names = page.locator('#nodes li:has-text("follower") strong', { hasText: 'esdb-' });
  await names.nth(1).waitFor();
  const scene = { page, cluster, proxy, followers: await names.allInnerTexts() };
  const request = { targetInstanceType: 'm6i.xlarge', nodes: scene.followers, gates: ['afterFirst'] };
  const { update: first } = await cluster.asBob('updates', request);
  await page.locator('#update').waitFor();

  await assertBookingDuringUpdate(scene);
  await assertCommands(scene, first);
  await assertRollbacks(scene, first, await assertOutdatedPlan(scene));
  await assertRejectedBooking(scene);
  await page.unrouteAll({ behavior: 'ignoreErrors' });
  assert.deepEqual(
    errors.filter((error) => !error.includes('Failed to load resource')),
    [],
  );
});
