// Takes the README's picture of `apply`: runs it in a pseudo-terminal, and shows its output in a terminal emulator.

import { fileURLToPath } from 'node:url';
import { Cluster } from './cluster.js';

const COMMAND = 'apply --target-type m6i.xlarge';
const SIZE = { cols: 88, rows: 25 };

/** @returns {Promise<string>} What `apply` has written by the time that its third node is out of service. */
async function record() {
  const cluster = new Cluster();
  try {
    await cluster.startWithoutWorker();
    const apply = cluster.inTerminal(COMMAND, SIZE);
    let output = `$ esdb-rollout ${COMMAND}\r\n`;
    apply.stdout.setEncoding('utf8').on('data', (text) => {
      output += text;
    });
    await cluster.until('the question', () => output.includes('to confirm'));
    apply.stdin.write('yes\n');
    await cluster.until('the third node to start', () => /2 of 4[^▶]*▶.*(starting|booting)/.test(output));
    return output;
  } finally {
    cluster.stop();
  }
}

/**
 * @param {import('playwright-core').Browser} browser
 * @param {string} path
 * @returns {Promise<void>}
 */
export async function takeTerminalPicture(browser, path) {
  const output = await record();
  const asset = (/** @type {string} */ name) => fileURLToPath(import.meta.resolve(`@xterm/xterm/${name}`));
  const page = await browser.newPage({ deviceScaleFactor: 2 });
  await page.setContent('<main style="display: inline-block; padding: 14px; background: #16181d"></main>');
  await page.addStyleTag({ path: asset('css/xterm.css') });
  await page.addScriptTag({ path: asset('lib/xterm.js') });
  const theme = { background: '#16181d', foreground: '#dde1e6', green: '#6fcf7f', yellow: '#e5c07b', cyan: '#56b6c2' };
  await page.evaluate(
    ({ options, text }) => {
      const terminal = new (Reflect.get(window, 'Terminal'))(options);
      terminal.open(document.querySelector('main'));
      return new Promise((resolve) => terminal.write(text, resolve));
    },
    { options: { ...SIZE, theme, fontFamily: 'DejaVu Sans Mono, monospace', fontSize: 14 }, text: output },
  );
  await page.getByText('2 of 4').waitFor();
  await page.locator('main').screenshot({ path });
  await page.close();
}
