// Finds out what a failed request has done. The answer comes from a stream, and is otherwise unknown.

/** @import { Cluster, Command, Freeze, StoredEvent, Update } from './types.js' */
import { linkTo } from './address.js';
import { renderError, renderReasons } from './advice.js';
import { Refused, readStream } from './api.js';
import { $, el, show } from './dom.js';
import { renderRequest } from './text.js';
import { hasEnded } from './view.js';

/**
 * @typedef {object} Result
 * @property {'unknown' | 'absent' | 'pending' | 'rejected' | 'done'} kind A request is `pending` while it is stored, and
 *   no worker has seen it.
 * @property {Update} [update] The update that was requested.
 */

/** @type {Record<Command, string[]>} */
const EVENTS = {
  approve: ['ApprovalGranted'],
  retry: ['RetryRequested'],
  resume: ['ResumeRequested'],
  pause: ['PauseRequested'],
  rollback: ['RollbackRequested', 'CancelRequested'],
  cancel: ['CancelRequested'],
};

/** @returns {Promise<Result>} */
export async function resultOfRequest(/** @type {string} */ id, /** @type {Cluster | undefined} */ cluster) {
  try {
    /** @type {Update} */
    const update = await readStream(`api/updates/${id}`);
    if (update.verdict === 'rejected') return { kind: 'rejected', update };
    const isBooked = cluster?.bookings?.some((booking) => booking.update === id);
    return { kind: update.worker || hasEnded(update) || isBooked ? 'done' : 'pending', update };
  } catch (error) {
    return { kind: error instanceof Refused && error.status === 404 ? 'absent' : 'unknown' };
  }
}

/**
 * @param {Command} command
 * @param {string} id
 * @param {string} user
 * @param {number} after The update's last revision when the dialog was opened.
 * @returns {Promise<Result>}
 */
export async function resultOfCommand(command, id, user, after) {
  try {
    /** @type {StoredEvent[]} */
    const events = await readStream(`api/updates/${id}/history`);
    const isTheCommand = (/** @type {StoredEvent} */ { revision, type, data }) =>
      revision > after && EVENTS[command].includes(type) && data?.by === user;
    return { kind: events.some(isTheCommand) ? 'done' : 'absent' };
  } catch {
    return { kind: 'unknown' };
  }
}

/**
 * @param {string} cluster
 * @param {string | undefined} until The end of the freeze that was requested. A thaw has none.
 * @returns {Promise<Result>}
 */
export async function resultOfFreeze(cluster, until) {
  try {
    /** @type {{ frozen: Freeze | null }} */
    const { frozen } = await readStream(`api/clusters/${encodeURIComponent(cluster)}/freeze`);
    const isAsRequested = until ? frozen && Date.parse(frozen.until) === Date.parse(until) : !frozen;
    return { kind: isAsRequested ? 'done' : 'absent' };
  } catch {
    return { kind: 'unknown' };
  }
}

/** A request that has failed, and what is known about its result. */
export class Attempt {
  /** @type {Result} */
  result = { kind: 'unknown' };
  #error;
  #readResult;
  #isReading = false;

  constructor(/** @type {unknown} */ error, /** @type {() => Promise<Result>} */ readResult) {
    this.#error = error;
    this.#readResult = readResult;
  }

  /** Whether the worker has responded, and was certain. */
  get #isRefused() {
    return this.#error instanceof Refused && this.#error.status < 500;
  }

  /** Whether the result may still change. A request without a response may arrive late. */
  get isOpen() {
    const { kind } = this.result;
    return kind === 'unknown' || kind === 'pending' || (kind === 'absent' && !this.#isRefused);
  }

  /** Reads the result, unless it is final or is being read. */
  async check() {
    if (!this.isOpen || this.#isReading) return;
    this.#isReading = true;
    this.result = await this.#readResult();
    this.#isReading = false;
  }

  /** @param {boolean} canConfirm Whether the dialog still has its button. */
  #render(canConfirm) {
    const { kind, update } = this.result;
    const link = update && [
      ' ',
      linkTo(`Show update ${update.update.slice(0, 8)}`, update.cluster ?? '', update.update),
    ];
    const again = canConfirm ? '. Confirming again is safe' : '';
    if (kind === 'done') {
      const state = update && [' The ', ...renderRequest(update.what), ` was requested: ${update.heading.state}.`];
      return [el('p', {}, el('strong', {}, 'Done.'), state, link)];
    }
    if (kind === 'rejected') {
      const verdict = el('strong', {}, 'Rejected. Nothing was changed.');
      return [el('p', {}, verdict, link), ...renderReasons(update?.reasons ?? [])];
    }
    if (kind === 'pending') return renderError(this.#error, `the request is stored, and has no worker yet${again}`);
    if (this.#isRefused) return renderError(this.#error);
    return renderError(
      this.#error,
      `${kind === 'absent' ? 'nothing is stored so far' : 'the result is unknown'}${again}`,
    );
  }

  /** Shows the result in a dialog. */
  show(/** @type {string} */ id, /** @type {boolean} */ canConfirm) {
    $(id).classList.toggle('done', this.result.kind === 'done');
    show(id, this.#render(canConfirm));
  }
}
