// Says when the page may be out of date. That disables no button, because a request may still succeed.

/** @import { Cluster, Clusters } from './types.js' */
import { connection } from './api.js';
import { $, show } from './dom.js';
import { now, sentence, timeOfDay, took } from './text.js';
import { hasEnded } from './view.js';

/** A single dropped request is not worth a warning. */
const SILENCE_MS = 4000;

/** A read of the event store that is older than this has stalled. */
const STALLED_MS = 8000;

/** When the worker last responded to a poll, on the browser's monotonic clock. */
let respondedAt = performance.now();

export function noteResponse() {
  respondedAt = performance.now();
  connection.failure = undefined;
}

/** Whether another server has responded in the worker's place, or none has for a while. */
export function isLost() {
  const { failure } = connection;
  return Boolean(failure && (failure.status || performance.now() - respondedAt > SILENCE_MS));
}

/** A past time, and how long ago it was. */
const since = (/** @type {number} */ at) => `${timeOfDay(at)} (${took((now() - at) / 1000)})`;

/** The sentence that names the nodes which an update may have out of service. */
function mayBeDown(/** @type {Cluster | undefined} */ cluster) {
  const update = cluster?.update;
  if (!update || hasEnded(update)) return '';
  const current = update.inHand && update.operation?.name !== 'scavenge' ? [update.inHand] : [];
  const names = [...new Set([...current, ...update.notRunning])];
  return names.length > 0 ? ` ${names.join(' and ')} may be down.` : '';
}

function describeLoss(/** @type {Cluster | undefined} */ cluster) {
  const start = since(now() - (performance.now() - respondedAt));
  const proxy = connection.failure?.status ? ` ${connection.failure.message}` : '';
  const loss = `The worker has not responded since ${start}, so this page is out of date.`;
  return `${loss}${mayBeDown(cluster)}${proxy} Check that the worker is running, and your network.`;
}

function describeStore(/** @type {Clusters} */ { at, readAt }, /** @type {Cluster | undefined} */ cluster) {
  const age = readAt
    ? `The update status is from ${since(Date.parse(readAt))}.${mayBeDown(cluster)}`
    : 'The update status may be missing or out of date.';
  if (cluster?.trouble) return `${sentence(cluster.trouble)} ${age}`;

  const unreadFor = readAt ? Date.parse(at) - Date.parse(readAt) : performance.now();
  return unreadFor > STALLED_MS ? `Waiting for the event store to respond. ${age}` : '';
}

/**
 * @param {Clusters | undefined} seen
 * @param {Cluster | undefined} cluster
 * @param {string} error Why the last poll failed, if the worker did respond.
 * @returns {void}
 */
export function showStaleness(seen, cluster, error) {
  const text = isLost() ? describeLoss(cluster) : error || (seen && describeStore(seen, cluster));
  $('stale').hidden = !text;
  show('stale', text);
}
