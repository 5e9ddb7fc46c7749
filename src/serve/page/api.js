// Sends requests to the worker, and tells its responses from those of a proxy.

import { sentence } from './text.js';

/** Without a limit, a request whose packets are dropped would last for minutes. */
const READ_TIMEOUT_MS = 10_000;

/** A plan can take a minute if a node is unresponsive. */
const WRITE_TIMEOUT_MS = 90_000;

/** The worker has refused a request. */
export class Refused extends Error {
  constructor(/** @type {number} */ status, /** @type {{ error: string, remedy: string }} */ { error, remedy }) {
    super(`${sentence(error)} ${sentence(remedy)}`);
    this.status = status;
    this.error = error;
    this.remedy = remedy;
  }
}

/** No response came from the worker, which may have received the request nevertheless. */
export class NoResponse extends Error {
  /** @param {number} [status] That of a response from another server, such as a proxy. */
  constructor(status) {
    super(status ? `Another server responded instead of the worker (HTTP ${status}).` : 'The worker did not respond.');
    this.status = status;
  }
}

/**
 * The last request that the worker did not respond to, until it responds to a poll.
 * @type {{ failure?: NoResponse }}
 */
export const connection = {};

function noResponse(/** @type {number | undefined} */ status) {
  connection.failure = new NoResponse(status);
  return connection.failure;
}

/** Parses JSON, without the ANSI escape sequences that the API returns as they were stored. */
function parse(/** @type {string} */ text) {
  // biome-ignore lint/suspicious/noControlCharactersInRegex: an escape sequence starts with one
  const escapes = /\x1b\[[0-9;:?]*[A-Za-z]/g;
  try {
    return JSON.parse(text, (_key, value) => (typeof value === 'string' ? value.replace(escapes, '') : value));
  } catch {
    return undefined;
  }
}

/**
 * Returns the text of a successful response.
 * @param {string} path
 * @param {(text: string) => boolean} isExpected Whether the worker could have sent this text.
 * @param {{ method?: string, body?: string, headers?: object }} [options] A request with a body is a write.
 * @returns {Promise<string>}
 */
export async function request(path, isExpected, options = {}) {
  const token = sessionStorage.getItem('token');
  const headers = {
    ...(token && { authorization: `Bearer ${token}` }),
    ...(options.body && { 'content-type': 'application/json' }),
    ...options.headers,
  };
  const signal = AbortSignal.timeout(options.body ? WRITE_TIMEOUT_MS : READ_TIMEOUT_MS);

  let response;
  let text;
  try {
    response = await fetch(path, { ...options, headers, signal });
    text = await response.text();
  } catch {
    throw noResponse(undefined);
  }

  if (response.ok && isExpected(text)) return text;
  const problem = parse(text);
  if (typeof problem?.error === 'string' && typeof problem.remedy === 'string') {
    throw new Refused(response.status, problem);
  }
  throw noResponse(response.status);
}

/** Every JSON response of the worker is a list, or has one of these fields. */
const KNOWN_FIELDS = ['clusters', 'updates', 'update', 'verdict', 'revision', 'frozen'];

function isWorkersJson(/** @type {string} */ text) {
  const json = parse(text);
  return Array.isArray(json) || KNOWN_FIELDS.some((field) => json?.[field] !== undefined);
}

/**
 * @template T
 * @param {string} path
 * @returns {Promise<T>}
 */
export const read = async (path) => parse(await request(path, isWorkersJson));

/**
 * Like `read`, but not from the worker's cache.
 * @template T
 * @param {string} path
 * @returns {Promise<T>}
 */
export const readStream = async (path) =>
  parse(await request(path, isWorkersJson, { headers: { 'cache-control': 'no-cache' } }));

/**
 * @template T
 * @param {string} path
 * @param {object} body
 * @returns {Promise<T>}
 */
export const send = async (path, body, method = 'POST') =>
  parse(await request(path, isWorkersJson, { method, body: JSON.stringify(body) }));

/** A random UUID. `crypto.randomUUID` is missing on a page that came over plain HTTP. */
export function newId() {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  bytes[6] = (bytes[6] & 0x0f) | 0x40;
  bytes[8] = (bytes[8] & 0x3f) | 0x80;
  const digits = Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
  return digits.replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}

export const messageOf = (/** @type {unknown} */ error) => (error instanceof Error ? error.message : String(error));
