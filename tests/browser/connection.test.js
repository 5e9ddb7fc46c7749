// Checks that the page stays live in many tabs, and says so when it is not live.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { launch } from './browser.js';
import { Cluster, TIMEOUT_MS } from './cluster.js';
import { editStatus, restoreStatus } from './status.js';

/** Chromium opens at most this many connections to one host. */
const CONNECTIONS_PER_HOST = 6;

test('the page shows whether it is live', { timeout: 600_000 }, async (t) => {
  const cluster = new Cluster();
  t.after(() => cluster.stop());
  const browser = await launch();
  t.after(() => browser.close());
  await cluster.start('--speed', '1');
  await cluster.run('start', '--target-type', 'm6i.xlarge', '--gates', 'afterFirst');
  const context = await browser.newContext();
  context.setDefaultTimeout(TIMEOUT_MS);
  const open = async () => {
    const tab = await context.newPage();
    await tab.goto(`${cluster.url}#token=${cluster.token}`);
    await tab.locator('#facts li').first().waitFor({ state: 'attached' });
    return tab;
  };
  const page = await open();
  const banner = page.locator('#stale');

  await t.test('without responses, it says since when, and which node may be down', async () => {
    await page.locator('#facts', { hasText: 'Instance stop requested' }).waitFor({ state: 'attached' });
    // A request that is never handled gets neither a response nor an error.
    await page.route('**/api/**', () => {});
    try {
      await banner.getByText(/not responded since \d\d:\d\d:\d\d .* esdb-4 may be down/).waitFor();
      assert.match(await page.title(), /not responding/);
      assert.match(await page.getByRole('heading', { level: 1 }).innerText(), /^sim, last seen: \d of 4 nodes/);
      assert.equal(await page.locator('#nodes li', { hasText: 'last seen: ' }).count(), 4);
      assert.doesNotMatch(await page.locator('#nodes-section').innerText(), /now:/);
      assert.match(await page.locator('#update').innerText(), /^Unknown Resize.*Last seen: running after/s);
      assert.doesNotMatch(await page.locator('#summary').innerText(), /left/);
      const first = await banner.innerText();
      await banner.filter({ hasNotText: first }).waitFor();
    } finally {
      await page.unrouteAll();
    }
    await banner.waitFor({ state: 'hidden' });
  });

  await t.test('it says when it is read-only', async () => {
    assert.doesNotMatch(await page.locator('#source').innerText(), /read-only/);
    await editStatus(page, (json) => {
      json.may = ['look'];
    });
    await page.locator('#source', { hasText: 'read-only' }).waitFor();
    restoreStatus(page);
  });

  await t.test('open tabs do not use up the connections', async () => {
    for (let tab = 0; tab < CONNECTIONS_PER_HOST; tab++) await open();
    await cluster.run('pause', '--why', 'seen-by-every-tab');
    await page.locator('#facts', { hasText: 'seen-by-every-tab' }).waitFor({ state: 'attached' });
  });
});
