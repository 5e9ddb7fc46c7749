// Formats sentences, durations and times.

/** @import { Author } from './types.js' */
import { el } from './dom.js';

export const { timeZone } = Intl.DateTimeFormat().resolvedOptions();

/** How far the worker's clock is ahead of the browser's, in milliseconds. */
let ahead = 0;

/** The time on the worker's clock. */
export const now = () => Date.now() + ahead;

export function setWorkerTime(/** @type {string} */ at) {
  ahead = Date.parse(at) - Date.now();
}

/**
 * The names of the nodes, which keep their spelling at the start of a sentence.
 * @type {Set<string>}
 */
export const nodeNames = new Set();

export const capitalize = (/** @type {string} */ text) =>
  text.replace(/^[a-z]+(?=[\s,:]|$)/, (word) => (nodeNames.has(word) ? word : word[0].toUpperCase() + word.slice(1)));

export function sentence(/** @type {string} */ text) {
  const trimmed = capitalize(text.trim());
  return /[.!?]$/.test(trimmed) ? trimmed : `${trimmed}.`;
}

export function took(/** @type {number} */ seconds) {
  const whole = Math.max(0, Math.round(seconds));
  const two = (/** @type {number} */ number) => String(number).padStart(2, '0');
  if (whole < 60) return `${whole}s`;
  if (whole < 3600) return `${Math.floor(whole / 60)}m${two(whole % 60)}s`;
  if (whole < 172800) return `${Math.floor(whole / 3600)}h${two(Math.floor(whole / 60) % 60)}m`;
  return `${Math.floor(whole / 86400)} days`;
}

/** The local time, with seconds. */
export const timeOfDay = (/** @type {string | number} */ at) => new Date(at).toLocaleTimeString('en-GB');

/** The local date and time, without seconds. */
export function dayAndTime(/** @type {string} */ at) {
  const day = new Date(at).toLocaleDateString('en-GB', { day: 'numeric', month: 'short', year: 'numeric' });
  return `${day}, ${timeOfDay(at).slice(0, 5)}`;
}

/** The same with the zone, for a time at which something will happen. */
export const zonedTime = (/** @type {string} */ at) => `${dayAndTime(at)} (${timeZone})`;

/** A local time, as a `datetime-local` field writes it. */
export const fieldValue = (/** @type {string | number} */ at) =>
  new Date(at).toLocaleString('sv').slice(0, 16).replace(' ', 'T');

export const clock = (/** @type {string} */ at, text = dayAndTime(at)) => el('time', { datetime: at, title: at }, text);

export const plural = (/** @type {number} */ count, /** @type {string} */ word) =>
  `${count} ${word}${count === 1 ? '' : 's'}`;

/** Turns a type's name, such as `NodeSelected`, into words. */
export const plain = (/** @type {string} */ type) => capitalize(type.replace(/([a-z])([A-Z])/g, '$1 $2').toLowerCase());

export const authorOf = (/** @type {Author} */ { attribution, by }) => attribution ?? by ?? 'an unknown user';

/** Splits a message at its only markup, a pair of backticks around code. Odd indexes are code. */
export const splitCode = (/** @type {string} */ text) => text.split(/`([^`]*)`/);

export const withCode = (/** @type {string[]} */ parts) =>
  parts.map((part, index) => (index % 2 === 1 ? el('code', {}, part) : part));

export const renderText = (/** @type {string} */ text) => withCode(splitCode(text));

/** Renders a request. It has at most one piece of code: a command, whose arguments may contain backticks. */
export const renderRequest = (/** @type {string} */ what) => withCode(what.split(/`(.*)`/s));
