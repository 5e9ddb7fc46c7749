// Takes the manual's screenshots. They use their own clusters, because the test's reasons are full of markup.

import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { newPage, perform, startResize } from './browser.js';
import { Cluster } from './cluster.js';
import { takeTerminalPicture } from './terminal.js';

/** @typedef {import('playwright-core').Browser} Browser */

const REASON = 'More memory for the index';

/**
 * Writes apply.png, page.png, page-phone.png and report.png to `directory`.
 * @param {Browser} browser
 * @param {string[]} errors Receives the browser's errors.
 * @param {string} directory
 * @returns {Promise<void>}
 */
export async function takeScreenshots(browser, errors, directory) {
  await takeTerminalPicture(browser, join(directory, 'apply.png'));
  const [healthy, faulty] = [new Cluster(), new Cluster()];
  try {
    await Promise.all([healthy.start(), faulty.start('--fault', 'kms')]);
    const desktop = await newPage(browser, errors, { viewport: { width: 1200, height: 800 } });
    const phone = await newPage(browser, errors, { viewport: { width: 390, height: 844 } });
    await desktop.goto(`${healthy.url}#token=${healthy.token}`);
    await phone.goto(`${faulty.url}#token=${faulty.token}`);
    await startResize(desktop, 'r6i.xlarge', REASON);
    const id = await healthy.updateId();
    await startResize(phone, 'r6i.xlarge', REASON);

    await phone.locator('#alerts[data-state=failed]').waitFor();
    await phone.screenshot({ path: join(directory, 'page-phone.png') });
    await phone.close();

    await perform(desktop, 'Approve', 'The followers are healthy');
    // By its fifth step the leader has resigned, and the cluster has another one.
    await desktop.locator('#timeline [open] .steps > .past:nth-child(4) ~ .now').waitFor();
    const height = await desktop.locator('#timeline').evaluate((e) => e.getBoundingClientRect().bottom + scrollY + 16);
    const clip = { x: 0, y: 0, width: 1200, height };
    await desktop.screenshot({ path: join(directory, 'page.png'), fullPage: true, clip });

    await healthy.until('the update to complete', async () => (await healthy.update(id)).verdict === 'completed');
    const [download] = await Promise.all([
      desktop.waitForEvent('download'),
      desktop.getByRole('button', { name: 'Download report' }).click(),
    ]);
    const report = join(healthy.directory, 'report.html');
    await download.saveAs(report);
    await desktop.setViewportSize({ width: 1040, height: 900 });
    await desktop.goto(pathToFileURL(report).href);
    await desktop.screenshot({ path: join(directory, 'report.png') });
  } finally {
    healthy.stop();
    faulty.stop();
  }
}
