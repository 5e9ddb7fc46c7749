// Operates the worker's page in Chromium against a simulated cluster, and checks the results through the API.
//
// Run `npm ci && npm test` in this directory. Environment variables:
//   ESDB_ROLLOUT_BINARY       the binary, absolute or relative to the repository (default: target/debug/esdb-rollout)
//   ESDB_ROLLOUT_CHROMIUM     the browser (default: chromium on PATH)
//   ESDB_ROLLOUT_SCREENSHOTS  a directory for the manual's screenshots; `npm run screenshots` uses docs/images/

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { clickUntil, DESKTOP, launch, newPage, PHONE, perform, showAllEvents, startResize } from './browser.js';
import { assertFinishedResize, assertRecordAndPresent } from './cards.js';
import { Cluster } from './cluster.js';
import { assertBooking, assertFailedPatch, assertIdleCluster } from './idle.js';
import { assertPlan, assertRefusedPlan } from './plan.js';
import { takeScreenshots } from './screenshots.js';
import { editStatus, restoreStatus } from './status.js';

/** @typedef {import('playwright-core').Page} Page */

const [OLD_TYPE, NEW_TYPE] = ['m6i.large', 'm6i.xlarge'];

/** @returns {string} A reason that creates an element if it is parsed as HTML. */
const markup = (/** @type {string} */ word) => `"><b data-injected>${word}</b> &amp;`;

/** Waits until each element of `ids` shows the reason `markup(word)`, and checks that it is shown as text. */
async function assertShownAsText(/** @type {Page} */ page, /** @type {string} */ word, /** @type {string[]} */ ids) {
  for (const id of ids) {
    const text = await page.locator(`#${id}`, { hasText: word }).textContent();
    assert.ok(text?.includes(markup(word)), `#${id} does not show the reason literally: ${text}`);
  }
  assert.equal(await page.locator('[data-injected]').count(), 0, 'a reason was parsed as HTML');
}

/** Opens the page while the responses of its API are held back, and checks each loading state. */
async function assertLoadingStates(/** @type {Page} */ page, /** @type {Cluster} */ cluster) {
  /** @type {(value?: unknown) => void} */
  let release = () => {};
  const released = new Promise((resolve) => {
    release = resolve;
  });
  let isLoading = true;
  // These are the responses of a worker that has not finished its first read of the event store.
  await editStatus(page, async (json) => {
    await released;
    json.readAt = null;
  });
  await page.route('**/api/updates?*', (route) =>
    isLoading ? route.fulfill({ json: { complete: false, loading: true, updates: [] } }) : route.continue(),
  );

  await page.goto(`${cluster.url}#token=${cluster.token}`);
  await page.getByText('Loading…').waitFor();
  release();
  await page.getByRole('heading', { name: 'Loading cluster status…' }).waitFor();
  await page.getByText('Loading updates…').waitFor();
  assert.equal(await page.getByRole('button', { name: 'New update…' }).count(), 0);

  isLoading = false;
  restoreStatus(page);
  await page.getByRole('heading', { name: '3 of 3 nodes in service' }).waitFor();
  await page.getByRole('status').first().waitFor({ state: 'hidden' });
  assert.ok(await page.getByRole('button', { name: 'Download report' }).isHidden(), 'there is no update yet');
}

/** Replaces the worker's findings about a paused update's cluster, and checks that the page adds none of its own. */
async function assertServerVerdict(/** @type {Page} */ page) {
  const summary = 'this machine cannot reach any node';
  await editStatus(page, (json) => {
    const notices = [{ code: 'nodeUnreachable', severity: 'warning', message: markup('notice-text') }];
    const needsOperator = [{ kind: 'alert', title: 'no node responds' }];
    Object.assign(json.clusters[0], { summary, notices, attention: 'alert', needsOperator });
    Object.assign(json.clusters[0].update, { recommended: undefined, worker: 'replaced-worker' });
  });
  await page.locator('#about', { hasText: 'replaced-worker' }).waitFor();
  assert.equal(await page.locator('#cluster').textContent(), `sim: ${summary}`);
  assert.equal(await page.locator('#alerts').getAttribute('data-state'), 'failed');
  await assertShownAsText(page, 'notice-text', ['alerts']);
  assert.equal(await page.locator('#commands .first, #next:not(:empty)').count(), 0, 'the page promises to continue');
  restoreStatus(page);
  await page.locator('#alerts').waitFor({ state: 'hidden' });
}

/** Checks that an update that waits before its leader needs no scrolling, and that each state has one colour. */
async function assertFirstScreen(/** @type {Page} */ page) {
  await page.locator('#timeline .notes', { hasText: 'approval' }).waitFor();
  for (const part of ['#cluster', '#alerts', '#title', '#progress', '#commands', '#nodes', '#timeline']) {
    const bottom = await page.locator(part).evaluate((element) => element.getBoundingClientRect().bottom + scrollY);
    assert.ok(bottom > 0 && bottom <= 800, `${part} ends at ${bottom}`);
  }
  const colours = (/** @type {string} */ selector) =>
    page.evaluate((all) => [...document.querySelectorAll(all)].map((e) => getComputedStyle(e).color).sort(), selector);
  const cards = await colours('#nodes :is(.badge, .done)');
  await page.locator('#past .badge', { hasText: 'waiting' }).waitFor();
  assert.equal(new Set([...cards, ...(await colours('#past .badge'))]).size, 3, 'updated, pending and waiting');
}

/** Checks on a phone that a gate is one sentence with its button, and that the update's card is on the first screen. */
async function assertGate(/** @type {Page} */ page) {
  await page.setViewportSize(PHONE);
  const approve = page.locator('#alerts').getByRole('button', { name: 'Approve…' });
  await approve.waitFor();
  const banner = await page.locator('#alerts').innerText();
  assert.match(banner, /^Approval required before esdb-\d \(gate beforeLeader\)\.\s+Approve…$/);

  const buttons = page.locator('#commands button:visible');
  assert.deepEqual(await buttons.allTextContents(), ['Pause…', 'Roll back…', 'Cancel…']);
  const tops = await buttons.evaluateAll((all) => all.map((button) => button.getBoundingClientRect().top));
  assert.equal(new Set(tops).size, 1, 'one row');
  assert.deepEqual(await page.locator('#cluster-commands button').allTextContents(), ['New update…', 'Freeze…']);
  const bottom = await page.locator('#update').evaluate((e) => e.getBoundingClientRect().bottom + scrollY);
  assert.ok(bottom <= PHONE.height, `the update's card ends at ${bottom}`);

  const dialog = page.getByRole('dialog');
  await clickUntil(approve, dialog);
  assert.match(
    await dialog.innerText(),
    /will resign as leader \(writes pause for a few seconds\), and then be resized/,
  );
  assert.ok(await dialog.getByLabel('Reason (required').isVisible());
  await dialog.getByRole('button', { name: 'Close' }).click();
  await page.setViewportSize(DESKTOP);
}

/** Plans a resize with a canary and fallback types, and then a restart, which has neither. */
async function assertResizeOptions(/** @type {Page} */ page) {
  const dialog = page.getByRole('dialog');
  const plan = async () => {
    const button = dialog.getByRole('button', { name: 'Show plan' });
    const [response] = await Promise.all([page.waitForResponse('**/api/plan'), button.click()]);
    await dialog.getByRole('button', { name: 'Start this plan' }).waitFor();
    return [response.request().postDataJSON().fallbackTypes, (await response.json()).spec?.canary?.seconds];
  };
  await clickUntil(page.getByRole('button', { name: 'New update…' }), dialog);
  await dialog.getByLabel('Target instance type').fill(NEW_TYPE);
  assert.ok(await dialog.getByLabel('Fallback types').isHidden(), 'rare options are folded');
  await dialog.getByText('More options').click();
  await dialog.getByLabel('Fallback types').fill(' r6i.xlarge, m6i.2xlarge,');
  await dialog.getByLabel('Canary').fill('0');
  await dialog.getByText('More options').click();
  await dialog.getByRole('button', { name: 'Show plan' }).click();
  assert.ok(await dialog.getByLabel('Canary').isVisible(), 'an invalid option is shown');
  await dialog.getByLabel('Canary').fill('10');
  assert.deepEqual(await plan(), [['r6i.xlarge', 'm6i.2xlarge'], 600]);
  await dialog.getByText('tried as the leader for 10m').waitFor();
  await dialog.getByRole('button', { name: 'Back' }).click();
  await dialog.getByLabel('Operation').selectOption('Ec2InstanceRestart');
  assert.deepEqual(await plan(), [undefined, undefined]);
  await dialog.getByText('waits for an approval before the leader').waitFor();

  await dialog.getByRole('button', { name: 'Back' }).click();
  await dialog.getByLabel('Nodes').fill(' esdb-2,');
  await dialog.getByLabel('Maintenance window').selectOption('Saturday');
  const [sent] = await Promise.all([page.waitForRequest('**/api/plan'), plan()]);
  const { nodes, gates, window } = sent.postDataJSON();
  assert.deepEqual([nodes, gates, window.cron], [['esdb-2'], undefined, '0 2 * * SAT']);
  await page.reload();
}

/** Checks that the form keeps its gate for every token, and says if that token cannot give the approval. */
async function assertApprovalHint(/** @type {Page} */ page) {
  const dialog = page.getByRole('dialog');
  for (const permission of ['steer', 'approve-others', 'approve']) {
    await editStatus(page, (json) => {
      Object.assign(json, { you: `${permission}-user`, may: ['look', 'start', permission] });
    });
    await page.getByText(`signed in as ${permission}-user`).waitFor();
    await clickUntil(page.getByRole('button', { name: 'New update…' }), dialog);
    assert.ok(await dialog.getByLabel('Require approval').isChecked());
    assert.equal(await dialog.getByText('someone else must approve').isVisible(), permission !== 'approve', permission);
    await dialog.getByRole('button', { name: 'Close' }).click();
  }
  restoreStatus(page);
  await page.getByText('signed in as ada').waitFor();
}

/** Checks that a running update takes less than two screens of a phone, with one line for each waiver. */
async function assertPhone(/** @type {Page} */ page) {
  await page.setViewportSize(PHONE);
  await page.locator('#timeline .steps .now').waitFor();
  assert.equal(await page.locator('#facts li:visible, #timeline :text("fails:"):visible').count(), 0, 'not folded');
  assert.equal(await page.locator('html').evaluate((e) => e.scrollWidth), PHONE.width);
  const bottom = await page.locator('#facts-section').evaluate((e) => e.getBoundingClientRect().bottom + scrollY);
  assert.ok(bottom < 2 * PHONE.height, `the update ends at ${bottom}`);
  await editStatus(page, (json) => {
    const waiver = (/** @type {string} */ by, /** @type {number} */ n) => ({ check: 'spot', node: `esdb-${n}`, by });
    json.clusters[0].update.waivers = [waiver('ada', 1), waiver('bob', 2), waiver('ada', 3)];
  });
  const lines = page.locator('#remedy p', { hasText: 'waived' });
  await lines.first().waitFor();
  assert.deepEqual(await lines.allTextContents(), [
    'Check spot on esdb-1, esdb-3 was waived by ada: no reason given.',
    'Check spot on esdb-2 was waived by bob: no reason given.',
  ]);
  restoreStatus(page);
  await page.setViewportSize(DESKTOP);
}

/** @returns {Promise<string[]>} The steps that the rollback's dialog lists. */
async function rollbackSteps(/** @type {Page} */ page) {
  const dialog = page.getByRole('dialog');
  await clickUntil(page.getByRole('button', { name: 'Roll back…' }), dialog);
  const steps = await dialog.getByRole('listitem').allTextContents();
  await dialog.getByRole('button', { name: 'Close' }).click();
  return steps;
}

/** Has the worker refuse a retry, and checks that the dialog offers the remedy's command. */
async function assertRefusal(/** @type {Page} */ page, /** @type {string[]} */ errors) {
  const command = `esdb-rollout apply --cluster sim --target-type ${NEW_TYPE}`;
  const json = { error: 'this would overwrite a later resize', remedy: `to do it on purpose: \`${command}\`` };
  await page.route('**/retry-plan', (route) => route.fulfill({ status: 409, json }), { times: 1 });
  await clickUntil(page.getByRole('button', { name: 'Retry…' }), page.getByRole('dialog'));
  assert.equal(await page.locator('#plan-wrong .command code').textContent(), command);
  await page.getByRole('button', { name: 'Close' }).click();
  assert.match(errors.pop() ?? '', /409/);
}

/** Starts, pauses, resumes and rolls back a resize through the page. */
async function assertActions(/** @type {Page} */ page, /** @type {Cluster} */ cluster) {
  await startResize(page, NEW_TYPE, markup('start-reason'));
  const id = await cluster.updateId();
  const waitsFor = (/** @type {string} */ code) =>
    cluster.until(code, async () => (await cluster.update(id)).waiting?.code === code);
  const types = async () => (await cluster.update(id)).nodes.map((node) => node.type);
  await showAllEvents(page);
  await assertShownAsText(page, 'start-reason', ['about', 'past', 'facts', 'timeline']);

  await perform(page, 'Pause', markup('pause-reason'));
  await waitsFor('paused');
  await page.locator('#summary', { hasText: 'Paused after' }).waitFor();
  await assertShownAsText(page, 'pause-reason', ['lead', 'facts', 'timeline']);
  assert.match(await page.locator('#lead').innerText(), /asks for an approval before the leader\.$/);
  assert.equal(await page.locator('#update .command').count(), 0, 'the Resume button replaces the command');
  assert.deepEqual(await page.locator('#commands .first').allTextContents(), ['Resume…']);
  await assertServerVerdict(page);

  await perform(page, 'Resume', '');
  await waitsFor('approvalAwaited');
  assert.deepEqual(await types(), [NEW_TYPE, NEW_TYPE, OLD_TYPE]);
  const banner = page.locator('#alerts:not(:empty)');
  assert.equal(await banner.getAttribute('data-state'), 'waiting', 'a requested approval must not look like a fault');
  await assertGate(page);
  await assertFirstScreen(page);

  const announced = await rollbackSteps(page);
  await perform(page, 'Roll back', markup('rollback-reason'));
  await assertShownAsText(page, 'rollback-reason', ['timeline']);
  await cluster.until('the rollback to finish', async () => (await cluster.update(id)).verdict === 'cancelled');
  assert.deepEqual(await types(), [OLD_TYPE, OLD_TYPE, OLD_TYPE]);
  await page.getByRole('heading', { level: 2, name: 'rolled back' }).waitFor();
  assert.equal(await page.locator('#nodes li', { hasText: OLD_TYPE }).count(), 3);
  assert.equal(await page.locator('#nodes li', { hasText: / · \d+\.\d+/ }).count(), 3, 'the server versions');

  const history = await cluster.history(id);
  const commands = history.filter((event) => event.data.by === 'ada' && event.type.endsWith('Requested'));
  assert.deepEqual(
    commands.map(({ type, data }) => [type, data.why ?? '']),
    [
      ['UpdateRequested', markup('start-reason')],
      ['PauseRequested', markup('pause-reason')],
      ['ResumeRequested', ''],
      ['RollbackRequested', markup('rollback-reason')],
    ],
  );
  const nodesOf = (/** @type {string} */ type) =>
    history.filter((event) => event.type === type).map((event) => event.node);
  assert.deepEqual(nodesOf('NodeRolledBack').sort(), nodesOf('NodeUpdated').sort());
  const performed = nodesOf('NodeRolledBack').map((node) => `${node} (follower): ${NEW_TYPE} → ${OLD_TYPE}`);
  assert.deepEqual(announced, performed);
}

/** Replaces the remedy of the ended update, and checks which part of it can be copied. */
async function assertCopyableCommands(/** @type {Page} */ page) {
  const loop = 'until aws ec2 modify-instance-attribute; do sleep 5; done';
  /** @type {[string, string[]][]} */
  const cases = [
    [`first: \`${loop}\`; or give up: \`esdb-rollout cancel 1\``, [loop]],
    ['second: check `voters`; the script printed esdb-rollout cancel 1', []],
  ];
  for (const [remedy, commands] of cases) {
    await editStatus(page, (json) => {
      json.clusters[0].update.remedy = remedy;
    });
    await page.locator('#remedy', { hasText: remedy.slice(1, 6) }).waitFor();
    assert.deepEqual(await page.locator('#remedy .command code').allTextContents(), commands);
    const text = await page.locator('#remedy').innerText();
    assert.equal(text.split(loop).length - 1, commands.length, text);
    assert.ok(text.includes('esdb-rollout cancel 1'), text);
  }
  restoreStatus(page);
}

test('an operator starts, pauses, resumes and rolls back an update', { timeout: 600_000 }, async (t) => {
  const cluster = new Cluster();
  t.after(() => cluster.stop());
  const browser = await launch();
  t.after(() => browser.close());
  /** @type {string[]} */
  const errors = [];
  try {
    await cluster.start('--replicas', '0', '--speed', '30');
    const page = await newPage(browser, errors, { viewport: DESKTOP });
    await assertLoadingStates(page, cluster);
    await assertPlan(page, errors);
    await assertRefusedPlan(page);
    await assertResizeOptions(page);
    await assertApprovalHint(page);
    await assertActions(page, cluster);
    await assertRefusal(page, errors);
    await assertCopyableCommands(page);

    const coloured = markup('\x1b[31mcli-reason\x1b[0m');
    await cluster.run('start', '--target-type', NEW_TYPE, '--by', 'bob', '--why', coloured);
    await assertShownAsText(page, 'cli-reason', ['about', 'past']);
    await page.reload();
    await assertPhone(page);
    await assertFinishedResize(page, cluster);
    await assertRecordAndPresent(page, cluster);
    await page.unrouteAll({ behavior: 'wait' });
    await page.close();

    const fresh = await newPage(browser, errors, { viewport: DESKTOP, timezoneId: 'Europe/Madrid' });
    await assertIdleCluster(fresh, cluster);
    await assertFailedPatch(fresh, cluster);
    await assertBooking(fresh, cluster);
    await fresh.unrouteAll({ behavior: 'wait' });
    await fresh.close();
  } catch (error) {
    t.diagnostic(`browser errors: ${JSON.stringify(errors)}\n${cluster.log}`);
    throw error;
  }
  cluster.stop();

  const screenshots = process.env.ESDB_ROLLOUT_SCREENSHOTS;
  if (screenshots) await takeScreenshots(browser, errors, screenshots);
  assert.deepEqual(errors, []);
});
