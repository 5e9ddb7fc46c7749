// Signs the user in and out. The token stays in this tab.

/** @import { Clusters } from './types.js' */
import { decode } from './address.js';
import { $, dialog, el, input, show } from './dom.js';

export const hasToken = () => sessionStorage.getItem('token') !== null;

/** Stores a token, unless a header could not carry it. */
function storeToken(/** @type {string} */ text) {
  const token = text.trim();
  if (/^[ -~]+$/.test(token)) {
    sessionStorage.setItem('token', token);
    return true;
  }
  showSignIn('This is not a token. Remove any quotation marks or other characters that were copied with it.');
  return false;
}

/**
 * Takes the token from a link, and removes it from the address and the browser's history.
 * @param {string} previous The address to show instead.
 * @returns {void}
 */
export function takeTokenFromAddress(previous) {
  const token = /^#token=(.*)$/.exec(location.hash)?.[1];
  if (token === undefined) return;
  history.replaceState(null, '', location.pathname + location.search + previous);
  storeToken(decode(token));
}

/** Forgets the token, and replaces the page with the form. */
export function showSignIn(/** @type {string} */ error) {
  const isNew = $('sign-in').hidden;
  sessionStorage.removeItem('token');
  for (const id of ['ask', 'start']) dialog(id).close();
  for (const id of ['loading', 'main', 'clusters', 'stale', 'unknown-cluster', 'sign-out']) $(id).hidden = true;
  $('sign-in').hidden = false;
  show('source');
  show('sign-in-wrong', error);
  document.title = 'esdb-rollout: signed out';
  if (isNew) $('token').focus();
}

/** Whether the page waits for the user to enter a token. */
export const isSignedOut = () => !$('sign-in').hidden && !hasToken();

export function showSignedIn(/** @type {Clusters} */ { worker, you, may }) {
  $('sign-in').hidden = true;
  $('sign-out').hidden = !hasToken();
  const access = may.length > 1 ? '' : ', read-only';
  show('source', el('span', { id: 'source-worker' }, `worker ${worker}, `), `signed in as ${you}${access}`);
}

/** Calls `poll` when the user has entered a token. */
export function onSignIn(/** @type {() => void} */ poll) {
  $('sign-in-form').addEventListener('submit', (event) => {
    event.preventDefault();
    if (!storeToken(input('token').value)) return;
    input('token').value = '';
    $('loading').hidden = false;
    poll();
  });
}

$('sign-out').addEventListener('click', () => showSignIn(''));
