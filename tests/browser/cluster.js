// Runs the real binary for a test: a simulated cluster, and a worker that serves the page.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { randomInt, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { appendFileSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

const repository = fileURLToPath(new URL('../..', import.meta.url));
const binary = resolve(repository, process.env.ESDB_ROLLOUT_BINARY ?? 'target/debug/esdb-rollout');

/** The limit for any one wait. It is generous because other tests compete for the CPU. */
export const TIMEOUT_MS = 120_000;

/**
 * The fields of GET /api/updates/ID that the test reads.
 * @typedef {object} Update
 * @property {string} verdict
 * @property {number | null} awaits
 * @property {{ code: string }} [waiting]
 * @property {{ type: string }[]} nodes
 */

/**
 * An entry of GET /api/updates/ID/history.
 * @typedef {{ type: string, node: string | null, data: Record<string, unknown> }} StoredEvent
 */

/** @returns {Promise<number>} A port that is currently free on `host`. */
async function freePort(/** @type {string} */ host) {
  const server = createServer().listen(0, host);
  await once(server, 'listening');
  const { port } = /** @type {import('node:net').AddressInfo} */ (server.address());
  await once(server.close(), 'close');
  return port;
}

/** The worker's commands. `patch` fails on a node while `directory` has the file `NODE.lock`. */
const commands = (/** @type {string} */ directory) => `
[commands.patch]
command = ["sh", "-c", 'if [ -e "$0/$ESDB_ROLLOUT_NODE.lock" ]; then echo dpkg is locked; exit 1; fi', '${directory}']
restarts = "nothing"

[commands.audit]
command = ["true"]
restarts = "nothing"

[commands.upgrade]
command = ["true"]
restarts = "nothing"
arguments = { version = '.+' }
`;

export class Cluster {
  /** The page's URL, once `start` has finished. */
  url = '';
  /** The token of the operator `ada`. */
  token = randomUUID();
  /** The token of `bob`, who may neither run commands nor waive checks. */
  tokenWithoutRun = randomUUID();
  directory = mkdtempSync(join(tmpdir(), 'esdb-rollout-browser-'));
  /** The output of the simulator and the worker. */
  log = '';

  /** @type {import('node:child_process').ChildProcess[]} */
  #children = [];
  /** Inherits nothing, so that the caller's AWS profile, store or proxy cannot be used. */
  #options = {
    cwd: this.directory,
    env: {
      ESDB_ROLLOUT_CONFIG: 'sim.toml',
      AWS_ACCESS_KEY_ID: 'simulated',
      AWS_SECRET_ACCESS_KEY: 'simulated',
      AWS_EC2_METADATA_DISABLED: 'true',
      HOME: this.directory,
    },
  };

  /** @returns {Promise<string>} A loopback address that no node uses, once the simulator has written `file`. */
  async #simulate(/** @type {string} */ file, /** @type {string[]} */ simulator) {
    if (!existsSync(binary)) throw new Error(`${binary} does not exist; run cargo build, or set ESDB_ROLLOUT_BINARY`);
    process.once('exit', () => this.stop());
    // Each node needs its own address. A random loopback subnet keeps concurrent runs apart.
    const subnet = process.platform === 'linux' ? `127.${randomInt(100, 250)}.${randomInt(256)}` : '127.0.10';
    const [nodes, other] = [`${subnet}.1`, `${subnet}.100`];
    const addresses = ['--base-ip', nodes, '--port', `${await freePort(nodes)}`, '--ec2-ip', other, '--ec2-port', '0'];
    this.#spawn('sim', '--seed', '1', '--write-config', file, ...addresses, ...simulator);
    const config = join(this.directory, file);
    await this.until('the simulator to start', () => existsSync(config) && readFileSync(config).includes('[clusters.'));
    return other;
  }

  /** Starts the simulator for an `apply` that runs its update itself. */
  async startWithoutWorker() {
    await this.#simulate('sim.toml', []);
    await this.run('init');
    const config = join(this.directory, 'sim.toml');
    writeFileSync(config, `standing_worker = false\n${readFileSync(config)}`);
  }

  /** Starts a command in a pseudo-terminal of this size. */
  inTerminal(/** @type {string} */ command, /** @type {{ cols: number, rows: number }} */ { cols, rows }) {
    const env = { ...this.#options.env, PATH: process.env.PATH, TERM: 'xterm-256color', BINARY: binary };
    const line = `stty cols ${cols} rows ${rows}; exec setpriv --pdeathsig KILL "$BINARY" ${command}`;
    const child = spawn('script', ['-qec', line, '/dev/null'], { cwd: this.directory, env });
    this.#children.push(child);
    return child;
  }

  /** Starts the simulator with the extra arguments `simulator`, runs `init`, and starts the worker. */
  async start(/** @type {string[]} */ ...simulator) {
    await this.#serve(await this.#simulate('sim.toml', simulator));
  }

  /** Like `start`, and adds the cluster `staging`, which has a simulator of its own. */
  async startTwo(/** @type {string[]} */ simulator, /** @type {string[]} */ staging) {
    const [other] = await Promise.all([this.#simulate('sim.toml', simulator), this.#simulate('staging.toml', staging)]);
    const [, section] = readFileSync(join(this.directory, 'staging.toml'), 'utf8').split('[clusters.sim]');
    appendFileSync(join(this.directory, 'sim.toml'), `\n[clusters.staging]${section}`);
    await this.#serve(other);
  }

  /** Runs `init`, and starts the worker on the address `other`. */
  async #serve(/** @type {string} */ other) {
    await this.run('init');
    appendFileSync(join(this.directory, 'sim.toml'), commands(this.directory));
    const tokens = `ada steer,start,approve,run,waive ${this.token}\nbob steer,start ${this.tokenWithoutRun}\n`;
    writeFileSync(join(this.directory, 'tokens'), tokens, { mode: 0o600 });
    const address = `${other}:${await freePort(other)}`;
    this.url = `http://${address}/`;
    this.#spawn('worker', '--name', 'ops-1', '--listen', address, '--tokens', 'tokens');
    const isListening = () =>
      fetch(this.url).then(
        (response) => response.text(),
        () => false,
      );
    await this.until('the worker to listen', isListening);
  }

  /** Kills the processes and deletes their files. A worker would delay SIGTERM until its node is back in service. */
  stop() {
    for (const child of this.#children.splice(0)) child.kill('SIGKILL');
    rmSync(this.directory, { recursive: true, force: true });
  }

  /** @returns {Promise<string>} The stdout of a command, which must succeed. */
  async run(/** @type {string[]} */ ...args) {
    const { stdout } = await promisify(execFile)(binary, args, { ...this.#options, timeout: TIMEOUT_MS });
    return stdout.trim();
  }

  /** @returns {Promise<string>} The id of the cluster's update, as soon as it has one. */
  async updateId() {
    const read = async () => (await this.asBob('clusters')).clusters[0].update?.update;
    await this.until('the update to be admitted', read);
    return read();
  }

  /** @returns {Promise<Update>} */
  update(/** @type {string} */ id) {
    return this.asBob(`updates/${id}`);
  }

  /** @returns {Promise<StoredEvent[]>} */
  history(/** @type {string} */ id) {
    return this.asBob(`updates/${id}/history`);
  }

  /** Polls until `condition` holds. Fails as soon as the simulator or the worker exits. */
  async until(/** @type {string} */ what, /** @type {() => unknown} */ condition) {
    const deadline = performance.now() + TIMEOUT_MS;
    while (!(await condition())) {
      const exited = this.#children.find((child) => child.exitCode !== null || child.signalCode !== null);
      if (exited) throw new Error(`${exited.spawnargs[1]} exited while the test was waiting for ${what}`);
      if (performance.now() > deadline) throw new Error(`timed out waiting for ${what}`);
      await delay(250);
    }
  }

  async untilEnded(/** @type {string} */ id) {
    await this.until(
      `update ${id} to end`,
      async () => !['running', 'parked'].includes((await this.update(id)).verdict),
    );
  }

  /**
   * Sends a request to the API, which must succeed.
   * @param {string} token
   * @param {string} path
   * @param {object} [body] Makes it a POST.
   */
  async api(token, path, body) {
    const method = body ? 'POST' : 'GET';
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
    const options = { method, headers, body: JSON.stringify(body), signal: AbortSignal.timeout(TIMEOUT_MS) };
    const response = await fetch(`${this.url}api/${path}`, options);
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${await response.text()}`);
    return response.json();
  }

  /**
   * @param {string} path
   * @param {object} [body]
   */
  asBob(path, body) {
    return this.api(this.tokenWithoutRun, path, body);
  }

  /** Sends a request that the worker will reject. On a busy machine, the API responds before the worker does. */
  async requestInVain(/** @type {object} */ request) {
    await this.api(this.token, 'updates', request).catch((error) => assert.match(error.message, /was refused/));
  }

  #spawn(/** @type {string[]} */ ...args) {
    const child = spawn(binary, args, { ...this.#options, stdio: ['ignore', 'ignore', 'pipe'] });
    child.stderr.setEncoding('utf8').on('data', (text) => {
      this.log += text;
    });
    this.#children.push(child);
  }
}

// Node.js runs `exit` handlers only if a signal is handled.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.once(signal, () => process.exit(1));
