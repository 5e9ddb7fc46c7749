// A reverse proxy in front of the worker, which fails on request.

import { once } from 'node:events';
import { createServer } from 'node:http';
import { buffer } from 'node:stream/consumers';

/** @typedef {{ status: number, type: string, body: string }} Reply */

/** @type {Reply} */
const BAD_GATEWAY = { status: 502, type: 'text/html', body: '<h1>502 Bad Gateway</h1>' };

export class FailingProxy {
  url = '';
  /** @type {Reply | undefined} The proxy's own reply to every request. */
  reply;
  /** Whether it repeats the last status, as if the page's next poll had not arrived yet. */
  holdsStatus = false;
  /** Whether the next write reaches the worker, and its response is lost. */
  losesNextResponse = false;
  /** Whether the reads fail with which the page looks for the result of a write. */
  losesStreams = false;

  /** @type {Reply | undefined} */
  #status;
  #server = createServer();

  /** Listens on the address of `worker`, at another port. */
  async start(/** @type {string} */ worker) {
    this.#server.on('request', async (request, response) => {
      const { status, type, body } = await this.#forward(worker, request).catch(() => BAD_GATEWAY);
      response.writeHead(status, { 'content-type': type }).end(body);
    });
    const { hostname } = new URL(worker);
    await once(this.#server.listen(0, hostname), 'listening');
    const { port } = /** @type {import('node:net').AddressInfo} */ (this.#server.address());
    this.url = `http://${hostname}:${port}/`;
  }

  stop() {
    this.#server.close().closeAllConnections();
  }

  /** @returns {Promise<Reply>} */
  async #forward(/** @type {string} */ worker, /** @type {import('node:http').IncomingMessage} */ request) {
    const { method, url = '/' } = request;
    const isStatus = url === '/api/clusters';
    if (this.reply) return this.reply;
    if (this.losesStreams && method === 'GET' && !isStatus) return BAD_GATEWAY;

    const { authorization = '', 'cache-control': cacheControl = '' } = request.headers;
    const headers = { authorization, 'cache-control': cacheControl, 'content-type': 'application/json' };
    const body = method === 'GET' ? undefined : await buffer(request);
    const response = await fetch(worker + url.slice(1), { method, headers, body });
    const reply = {
      status: response.status,
      type: response.headers.get('content-type') ?? '',
      body: await response.text(),
    };

    if (isStatus && this.holdsStatus && this.#status) return this.#status;
    if (isStatus) this.#status = reply;
    if (method === 'GET' || url.endsWith('plan') || !this.losesNextResponse) return reply;
    this.losesNextResponse = false;
    return BAD_GATEWAY;
  }
}
