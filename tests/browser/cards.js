// Checks the nodes' cards after a resize of three nodes from m6i.large to m6i.xlarge.

import assert from 'node:assert/strict';
import { DESKTOP, PHONE } from './browser.js';
import { editStatus, restoreStatus } from './status.js';

/** @typedef {import('playwright-core').Page} Page */
/** @typedef {import('./cluster.js').Cluster} Cluster */

const RESULT = '✓ m6i.large → m6i.xlarge';

/**
 * Waits for the resize to complete, and checks that each node's result is shown once.
 * @param {Page} page
 * @param {Cluster} cluster
 * @returns {Promise<void>}
 */
export async function assertFinishedResize(page, cluster) {
  await page.getByRole('heading', { level: 2, name: 'completed' }).waitFor();
  await page.locator('#timeline:not(:has([open])) .turns').waitFor();
  for (const size of [PHONE, DESKTOP]) {
    await page.setViewportSize(size);
    const text = (await page.locator('#update, #nodes-section, #timeline-section').allInnerTexts()).join('\n');
    assert.equal(text.match(/updated|left as/gi)?.length, 1, text);
    assert.equal(text.split(RESULT).length - 1, 3, text);
  }

  const history = await cluster.history(await cluster.updateId());
  const resigned = history.find((event) => event.type === 'LeadershipTransferred')?.node;
  await page.locator('#nodes', { hasText: 'ex-leader' }).waitFor();
  assert.deepEqual(await page.locator('#nodes li:has-text("ex-leader") strong').allInnerTexts(), [resigned]);
}

/**
 * Replaces parts of the poll and of the record, and checks that each changes only its own lines.
 * @param {Page} page
 * @param {Cluster} cluster
 * @returns {Promise<void>}
 */
export async function assertRecordAndPresent(page, cluster) {
  const records = () => page.locator('#nodes :is(.heading, .change)').allInnerTexts();
  const polls = () => page.locator('#nodes .poll').allInnerTexts();
  const recorded = await records();
  const id = await cluster.updateId();
  const [first] = await page.locator('#nodes strong').allInnerTexts();

  /** @type {{ node?: object, firstNode?: object, update?: object, cluster?: object }} */
  let replaced = {};
  await editStatus(page, (json) => {
    const [served] = json.clusters;
    for (const node of served.nodes) Object.assign(node, { version: undefined }, replaced.node);
    Object.assign(served.update.nodes[0], replaced.firstNode);
    Object.assign(served.update, replaced.update);
    Object.assign(served, replaced.cluster);
  });

  replaced = { node: { state: null, availability: 'down', needsAttention: true, instanceType: 'r6i.large' } };
  await page.locator('#nodes', { hasText: 'r6i.large' }).waitFor();
  assert.deepEqual(await polls(), Array(3).fill('now: down · r6i.large'));
  assert.deepEqual(await records(), recorded);

  replaced = { node: { state: 'Follower', instanceType: 'm6i.xlarge' }, update: { notRunning: [first] } };
  await page.locator('#nodes li', { hasText: first }).getByText('down at the update’s end').waitFor();
  assert.deepEqual(await polls(), Array(3).fill('now: follower'));

  replaced = {
    cluster: { nodes: [], summary: undefined, brief: undefined },
    update: { verdict: 'running', notRunning: [first] },
  };
  await page.locator('#nodes li', { hasText: first }).getByText('last recorded as down').waitFor();
  assert.deepEqual(await polls(), Array(3).fill('now: unknown'));

  replaced = { firstNode: { type: 'm6a.xlarge' } };
  await page.getByText('✓ m6i.large → m6a.xlarge, not m6i.xlarge').waitFor();
  replaced = { firstNode: { result: 'pending' }, update: { verdict: 'running', rollback: {} } };
  await page.locator('#nodes').getByText('m6i.xlarge → m6i.large').waitFor();

  replaced = { update: { verdict: 'running', state: 'scheduled' } };
  await page.locator('#timeline-section').waitFor({ state: 'hidden' });

  // Once the cluster has another update, this one has only its record.
  replaced = { cluster: { update: null } };
  await page.goto(`${cluster.url}#sim/${id}`);
  await page.getByText('This is not the cluster’s current update.').waitFor();
  await page.locator('#nodes', { hasText: 'ex-leader' }).waitFor();
  assert.deepEqual(await records(), recorded);
  assert.doesNotMatch(await page.locator('#nodes-section').innerText(), /now:|in service/);
  restoreStatus(page);
}
