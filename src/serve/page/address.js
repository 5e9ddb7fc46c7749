// Reads and writes the page's address, which is #CLUSTER or #CLUSTER/UPDATE.

import { el } from './dom.js';

export function decode(/** @type {string} */ text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** @returns {{ cluster?: string, update?: string }} */
export function readAddress() {
  const [cluster, update] = location.hash.slice(1).split('/').map(decode);
  return { cluster: cluster || undefined, update: update || undefined };
}

export const addressOf = (/** @type {string[]} */ ...path) => `#${path.map(encodeURIComponent).join('/')}`;

/** Corrects the address, without an entry in the browser's history. */
export function replaceAddress(/** @type {string[]} */ ...path) {
  history.replaceState(null, '', addressOf(...path));
}

/** A link to a cluster's view, or to one of its updates. */
export const linkTo = (/** @type {string} */ text, /** @type {string[]} */ ...path) =>
  el('a', { href: addressOf(...path) }, text);
