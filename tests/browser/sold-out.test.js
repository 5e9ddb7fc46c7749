// Checks what the page shows while a node returns with another type, because its target type is sold out, and
// after the update has failed.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { launch, newPage } from './browser.js';
import { Cluster } from './cluster.js';

/** @typedef {import('playwright-core').Page} Page */

/** Starts a resize, and keeps the page at the first status in which its node has started with another type. */
async function showReturningNode(
  /** @type {Page} */ page,
  /** @type {Cluster} */ cluster,
  /** @type {string[]} */ options,
) {
  await cluster.start('--replicas', '0', '--fault', 'capacity');
  await cluster.run('start', '--target-type', 'm6i.xlarge', ...options);
  const headers = { authorization: `Bearer ${cluster.token}` };
  let body = '';
  await cluster.until('the node to start', async () => {
    body = await (await fetch(`${cluster.url}api/clusters`, { headers })).text();
    return /"phase":"(booting|catching up)"/.test(body);
  });
  await page.route('**/api/clusters', (route) => route.fulfill({ body, contentType: 'application/json' }));
  await page.goto(`${cluster.url}#token=${cluster.token}`);
  await page.locator('#lead', { hasText: 'sold out' }).waitFor();
}

test('a sold-out type is shown at once, with what follows', { timeout: 300_000 }, async (t) => {
  const [failing, fallingBack] = [new Cluster(), new Cluster()];
  t.after(() => failing.stop());
  t.after(() => fallingBack.stop());
  const browser = await launch();
  t.after(() => browser.close());
  /** @type {string[]} */
  const errors = [];
  const [failure, fallback] = [await newPage(browser, errors), await newPage(browser, errors)];
  await Promise.all([
    showReturningNode(failure, failing, []),
    showReturningNode(fallback, fallingBack, ['--fallback-types', 'm6i.2xlarge']),
  ]);

  assert.equal(await failure.locator('#title .badge[data-state=failed]').textContent(), 'failing');
  assert.match(
    await failure.locator('#lead').innerText(),
    /returns as m6i.large; once \S+ is in service, the update ends/,
  );
  assert.match(await failure.locator('#nodes').innerText(), /back to m6i.large/);
  assert.doesNotMatch(
    await failure.locator('#update, #nodes-section').allInnerTexts().then(String),
    /→|Next node| left/,
  );

  assert.equal(await fallback.locator('#title .badge').textContent(), 'running');
  assert.match(await fallback.locator('#lead').innerText(), /returns as m6i.2xlarge; .* the update continues/);
  assert.equal(await fallback.locator('#nodes .change').first().innerText(), 'm6i.large → m6i.2xlarge');
  assert.match(await fallback.locator('#next').innerText(), /^Next node/);

  const failed = await newPage(browser, errors);
  await failed.goto(`${failing.url}#token=${failing.token}`);
  await failed.locator('#failure', { hasText: 'EC2 had no capacity for m6i.xlarge' }).waitFor();
  const text = await failed.locator('#update').innerText();
  for (const once of ['InsufficientInstanceCapacity', 'EC2 error', '--fallback-types', '“Retry”']) {
    assert.equal(text.split(once).length - 1, 1, `${once} in:\n${text}`);
  }
  assert.deepEqual(errors, []);
});
