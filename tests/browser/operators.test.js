// Two operators share a worker with two clusters. Ada uses the page through a proxy that fails, and Bob uses the API.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DESKTOP, launch, newPage, open, PHONE, submit } from './browser.js';
import { Cluster } from './cluster.js';
import { FailingProxy } from './proxy.js';

/** @typedef {import('playwright-core').Page} Page */
/** @typedef {{ page: Page, cluster: Cluster, proxy: FailingProxy }} Scene */

const HOUR_MS = 3_600_000;
const inHours = (/** @type {number} */ hours) => new Date(Date.now() + hours * HOUR_MS).toISOString();

/** Confirms the open dialog after `change`, which the page has not seen. Then lets the page see it. */
async function assertRefusedAfter(
  /** @type {Scene} */ { page, proxy },
  /** @type {string} */ label,
  /** @type {() => Promise<unknown>} */ change,
) {
  proxy.holdsStatus = true;
  await change();
  await assert.rejects(submit(page, label), /409/);
  proxy.holdsStatus = false;
  await page.getByText('since you opened this dialog').waitFor();
}

const countUpdates = async (/** @type {Cluster} */ cluster) => (await cluster.asBob('updates')).updates.length;

async function assertFreezes(/** @type {Scene} */ scene) {
  const { page, cluster } = scene;
  const until = inHours(72);
  const freeze = (/** @type {string} */ why) => cluster.asBob('clusters/sim/freeze', { until, why });
  const dialog = await open(page, 'Freeze');
  await dialog.getByLabel('Freeze until').fill(inHours(1).slice(0, 16));
  await dialog.getByLabel('Reason').fill('   ');
  assert.equal(await dialog.locator('#why:invalid').count(), 1, 'spaces are no reason');
  await dialog.getByLabel('Reason').fill('one hour');
  await assertRefusedAfter(scene, 'Freeze', () => freeze('month-end'));
  assert.match(await dialog.innerText(), /by bob.*: “month-end”\. Your freeze will replace that one/);
  await dialog.getByRole('button', { name: 'Close' }).click();

  await open(page, 'Change freeze');
  assert.equal(await dialog.getByLabel('Freeze until').inputValue(), until.slice(0, 16));
  await dialog.getByLabel('Freeze until').fill(inHours(96).slice(0, 16));
  await dialog.getByLabel('Reason').fill('a day longer');
  await submit(page, 'Freeze');
  await page.locator('#frozen', { hasText: 'a day longer' }).waitFor();

  await open(page, 'Thaw');
  await assertRefusedAfter(scene, 'Thaw', () => freeze('audit'));
  assert.ok(await dialog.getByRole('button', { name: 'Thaw' }).isDisabled());
  await dialog.getByRole('button', { name: 'I have read it' }).click();
  await submit(page, 'Thaw');
}

async function assertLostResponse(/** @type {Scene} */ { page, cluster, proxy }, /** @type {string} */ node) {
  const dialog = await open(page, 'New update');
  await dialog.getByLabel('Operation').selectOption('Command: audit');
  await dialog.getByText('More options').click();
  await dialog.getByLabel('Nodes').fill(node);
  await dialog.getByRole('button', { name: 'Show plan' }).click();
  await dialog.getByText(/This leaves out 2 nodes: esdb-\d, esdb-\d\./).waitFor();
  await dialog.getByLabel('Reason').fill('once');

  Object.assign(proxy, { losesNextResponse: true, losesStreams: true });
  await assert.rejects(submit(page, 'Start this plan'), /502/);
  await dialog.getByText('The result is unknown. Confirming again is safe').waitFor();
  await cluster.untilEnded(await cluster.updateId());
  await submit(page, 'Start this plan');
  proxy.losesStreams = false;
  assert.equal(await countUpdates(cluster), 1);

  await open(page, 'New update');
  assert.equal(await page.locator('#start-nodes').inputValue(), '', 'the next update has all nodes');
  await dialog.getByRole('button', { name: 'Close' }).click();
}

/** @returns {Promise<string>} The ID of a completed resize. */
async function assertDialogsFollow(/** @type {Scene} */ scene, /** @type {string[]} */ nodes) {
  const { page, cluster, proxy } = scene;
  const request = { cluster: 'sim', targetInstanceType: 'm6i.xlarge', nodes, gates: ['afterFirst'] };
  const { update: id } = await cluster.asBob('updates', request);
  const steer = (/** @type {string} */ command, why = '') => cluster.asBob(`updates/${id}/${command}`, { why });

  // Progress does not refuse a pause.
  const dialog = await open(page, 'Pause');
  proxy.holdsStatus = true;
  await cluster.until('the gate', async () => (await cluster.update(id)).waiting?.code === 'approvalAwaited');
  await submit(page, 'Pause');
  proxy.holdsStatus = false;

  await open(page, 'Resume');
  await assertRefusedAfter(scene, 'Resume', () => steer('resume').then(() => steer('pause', 'disk errors')));
  await dialog.getByText(/by bob.*disk errors/).waitFor();
  await dialog.getByRole('button', { name: 'I have read it' }).click();
  await submit(page, 'Resume');

  await open(page, 'Roll back');
  await dialog.getByLabel('Reason').fill('slower');
  assert.equal(await dialog.getByRole('listitem').count(), 1);
  await assertRefusedAfter(scene, 'Roll back', async () => {
    await cluster.api(cluster.token, `updates/${id}/approve`, {
      why: 'healthy',
      answers: (await cluster.update(id)).awaits,
    });
    await cluster.untilEnded(id);
  });
  await dialog.locator('.planned li').nth(1).waitFor();
  assert.match(await dialog.innerText(), /A separate update will do this/);
  assert.equal(await countUpdates(cluster), 2, 'no rollback has started');
  await dialog.getByRole('button', { name: 'Close' }).click();
  return id;
}

/** Has a booking rejected when it is due, and retries it through its plan. */
async function assertRetryShowsPlan(/** @type {Scene} */ { page, cluster }, /** @type {string} */ node) {
  const run = { cluster: 'sim', strategy: 'Command', run: { command: 'audit' }, nodes: [node] };
  const { digest: ofAllNodes } = await cluster.api(cluster.token, 'plan', { ...run, nodes: undefined });
  const booking = { ...run, notBefore: inHours(-0.05), planDigest: ofAllNodes };
  await cluster.requestInVain(booking);
  await page.locator('#alerts', { hasText: /Booked .*audit.* was rejected/ }).waitFor();

  const before = await countUpdates(cluster);
  const dialog = await open(page, 'Retry');
  await dialog.getByText('Its start time has passed, so the retry starts now.').waitFor();
  assert.deepEqual(await dialog.locator('.planned strong').allInnerTexts(), [node]);
  assert.equal(await countUpdates(cluster), before);
  await dialog.getByLabel('Reason').fill('again');
  await submit(page, 'Start this plan');
  await page.locator('#alerts').waitFor({ state: 'hidden' });
}

async function assertProblemsStay(/** @type {Scene} */ { page, cluster, proxy }, /** @type {string} */ resize) {
  const request = { cluster: 'staging', targetInstanceType: 'm6i.xlarge', nodes: ['esdb-1'] };
  const { update: failing } = await cluster.asBob('updates', request);
  await cluster.until('its admission', async () => (await cluster.asBob('clusters')).clusters[1].update);
  await page.goto('about:blank');
  await page.goto(`${proxy.url}#token=${cluster.token}`);
  await page.waitForURL(/#staging$/);
  await cluster.untilEnded(failing);
  await cluster.requestInVain({ ...request, targetInstanceType: 'm6i.xlarg' });

  await page.locator('#title', { hasText: 'rejected' }).waitFor();
  assert.match(await page.getByRole('heading', { level: 1 }).innerText(), /^staging:/);
  assert.match(await page.locator('#alerts').innerText(), /esdb-1 LOST ITS DATA.*Resize to m6i.xlarge failed/s);
  assert.equal(await page.locator('#alerts a').getAttribute('href'), `#staging/${failing}`);

  // An old update of the other cluster hides nothing, and has kept its button.
  await page.goto(`${proxy.url}#sim/${resize}`);
  await page.getByText('This is not the cluster’s current update').waitFor();
  assert.deepEqual(await page.locator('#commands button').allInnerTexts(), ['Roll back…']);
  const dialog = await open(page, 'Roll back');
  await dialog.getByRole('heading', { name: 'Ready to start' }).waitFor();
  assert.equal(await dialog.getByText('m6i.xlarge → m6i.large').count(), 2, 'no type from before the resize is used');
  await dialog.getByRole('button', { name: 'Close' }).click();
  assert.match(await page.locator('#clusters .alarm').innerText(), /^staging\s*esdb-1 LOST ITS DATA, and 1 more$/);
  assert.match(await page.title(), /^▲ staging: esdb-1 LOST ITS DATA/);

  await page.goto(`${proxy.url}#staging/${failing}`);
  await page.locator('#remedy', { hasText: 'is the volume mounted?' }).waitFor();
  assert.match(await page.locator('#alerts').innerText(), /LOST ITS DATA/);
}

/** A colleague rolls the resize back while its dialog is open. */
async function assertLaterUpdate(/** @type {Scene} */ { page, cluster, proxy }, /** @type {string} */ resize) {
  await page.goto(`${proxy.url}#sim/${resize}`);
  const dialog = await open(page, 'Roll back');
  await cluster.asBob(`updates/${resize}/rollback`, { why: 'slower' });
  await dialog.getByText(/no longer possible\. Update .* this resize back/).waitFor();
  assert.ok(await dialog.getByRole('button', { name: 'Roll back' }).isDisabled());
  await dialog.getByRole('button', { name: 'Close' }).click();
}

async function assertForeignResponses(/** @type {Scene} */ { page, proxy }) {
  for (const reply of [
    { status: 502, type: 'text/html', body: '<h1>502 Bad Gateway</h1>' },
    { status: 200, type: 'text/html', body: '<h1>Log in</h1>' },
    { status: 401, type: 'application/json', body: '{"error": "session expired"}' },
  ]) {
    proxy.reply = reply;
    await page.locator('#stale', { hasText: `instead of the worker (HTTP ${reply.status})` }).waitFor();
    assert.match(await page.title(), /^▲ staging: the worker is not responding/);
    assert.match(await page.getByRole('heading', { level: 1 }).innerText(), /last seen/);
    assert.ok(await page.getByRole('button', { name: 'Freeze…' }).isEnabled());
  }
  proxy.reply = undefined;
  await page.locator('#stale').waitFor({ state: 'hidden' });
}

async function assertWrongLinks(/** @type {Scene} */ { page, proxy }, /** @type {string} */ resize) {
  await page.goto(`${proxy.url}#prod`);
  await page.getByText('This worker has no cluster “prod”').waitFor();
  await page.getByRole('link', { name: 'sim' }).click();
  for (const [id, error] of [
    [crypto.randomUUID(), 'not found in this event store'],
    ['%zz', 'No update has an ID that starts with “%zz”'],
  ]) {
    await page.goto(`${proxy.url}#sim/${id}`);
    await page.locator('#not-current', { hasText: error }).getByRole('link', { name: 'Show sim now' }).waitFor();
  }
  await page.goto(`${proxy.url}#staging/${resize.slice(0, 8)}`);
  await page.waitForURL(`${proxy.url}#sim/${resize}`);
}

async function assertLongList(/** @type {Scene} */ { page, cluster }) {
  const [last] = (await cluster.asBob('updates?cluster=sim')).updates;
  const why = `https://tickets.example/${'x'.repeat(200)}`;
  await page.route('**/api/updates?*', (route) => {
    const limit = Number(new URL(route.request().url()).searchParams.get('limit'));
    return route.fulfill({ json: { complete: true, updates: Array(Math.min(limit, 21)).fill({ ...last, why }) } });
  });
  await page.setViewportSize(PHONE);
  await page.reload();
  await page.getByRole('button', { name: 'Show older updates' }).click();
  await page.locator('#past li').nth(20).waitFor();
  assert.ok(await page.locator('#past-more').isHidden());
  assert.equal(await page.locator('html').evaluate((e) => e.scrollWidth), PHONE.width);
  await page.setViewportSize(DESKTOP);
}

/** Plans a resize of staging that changes no node. */
async function planNoChange(/** @type {Page} */ page) {
  const dialog = await open(page, 'New update');
  await dialog.getByLabel('Target instance type').fill('m6i.xlarge');
  await dialog.getByLabel('Maintenance window').selectOption('Saturday');
  await dialog.getByLabel('Duration').fill('');
  await dialog.getByLabel('Maintenance window').selectOption('None');
  if (await dialog.getByLabel('Nodes').isHidden()) await dialog.getByText('More options').click();
  await dialog.getByLabel('Nodes').fill('esdb-1');
  await dialog.getByRole('button', { name: 'Show plan' }).click();
  await dialog.getByText('No node needs a change').waitFor();
  assert.ok(await dialog.getByRole('button', { name: 'Start this plan' }).isHidden());
  return dialog;
}

async function assertTokensAndWaiver(/** @type {Scene} */ { page, cluster, proxy }) {
  await page.goto(`${proxy.url}#staging`);
  await page.goto(`${proxy.url}#token=${cluster.tokenWithoutRun}`);
  await page.getByText('signed in as bob').waitFor();
  assert.equal(page.url(), `${proxy.url}#staging`);
  const dialog = await planNoChange(page);
  assert.ok(await dialog.getByText('Your token cannot waive this check').first().isVisible());
  await page.keyboard.press('Escape');

  await page.getByRole('button', { name: 'Sign out' }).click();
  for (const [token, result] of [
    [`“${cluster.token}”`, 'Remove any quotation marks'],
    ['a-token-that-was-revoked', 'Invalid token'],
    [cluster.token, 'signed in as ada'],
  ]) {
    assert.equal(await page.getByText('signed in as').count(), 0);
    await page.getByLabel('Token').fill(token);
    await page.getByRole('button', { name: 'Sign in' }).click();
    await page.getByText(result).waitFor();
  }

  await planNoChange(page);
  await dialog.getByLabel('Waive earlierDataLoss').check();
  await dialog.getByLabel('Reason').fill('the volume is mounted');
  await submit(page, 'Start this plan');
  await page.locator('#clusters .alarm').waitFor({ state: 'hidden' });
  assert.doesNotMatch(await page.title(), /▲/);
}

test('two operators share two clusters behind a proxy', { timeout: 600_000 }, async (t) => {
  const cluster = new Cluster();
  const proxy = new FailingProxy();
  t.after(() => cluster.stop());
  t.after(() => proxy.stop());
  const browser = await launch();
  t.after(() => browser.close());
  const quick = ['--replicas', '0', '--speed', '30'];
  await cluster.startTwo(quick, [...quick, '--fault', 'data-lost']);
  await proxy.start(cluster.url);

  /** @type {string[]} */
  const errors = [];
  const page = await newPage(browser, errors, { viewport: DESKTOP });
  const scene = { page, cluster, proxy };
  await page.goto(`${proxy.url}#token=${cluster.token}`);
  const followers = page.locator('#nodes li:has-text("follower") strong', { hasText: 'esdb-' });
  await followers.nth(1).waitFor();
  const nodes = await followers.allInnerTexts();
  let resize = '';

  await t.test('a button does what its dialog showed', async () => {
    await assertFreezes(scene);
    await assertLostResponse(scene, nodes[0]);
    resize = await assertDialogsFollow(scene, nodes);
    await assertRetryShowsPlan(scene, nodes[0]);
  });
  // Each part builds on the one before.
  if (!resize) return;

  await t.test('what needs an operator stays in view', async () => {
    await assertProblemsStay(scene, resize);
    await assertForeignResponses(scene);
  });

  await t.test('every error has a way back', async () => {
    await assertWrongLinks(scene, resize);
    await assertLongList(scene);
    await assertTokensAndWaiver(scene);
  });

  await t.test('a dialog follows a later update', () => assertLaterUpdate(scene, resize));
  assert.deepEqual(
    errors.filter((error) => !error.includes('Failed to load resource')),
    [],
  );
});
