// Lists a cluster's bookings and updates.

/** @import { Booking, Summary, Updates } from './types.js' */
/** @import { View } from './view.js' */
import { actionButton } from './actions.js';
import { addressOf, linkTo } from './address.js';
import { messageOf, read } from './api.js';
import { $, badge, el, show } from './dom.js';
import { Resource, resources } from './resource.js';
import { authorOf, clock, plural, renderRequest, renderText, sentence, took } from './text.js';
import { hasEnded } from './view.js';

const PAGE_SIZE = 20;

/** A request that was rejected without a worker changes nothing else in a poll. */
const REFRESH_INTERVAL_MS = 30_000;

/** @type {Resource<Updates>} */
const list = new Resource();

const wanted = { cluster: '', count: PAGE_SIZE };

const byAndWhy = (/** @type {Booking | Summary} */ { by, why }) =>
  el('span', { class: 'soft' }, by && ` by ${by}`, why && `: ${why}`);

function bookingWarning(/** @type {Booking} */ { warning }) {
  if (!warning) return undefined;
  // The notice has the freeze's end in UTC, and the page has it above in the local time zone.
  if (warning.code === 'frozen') return 'It is delayed until the freeze ends.';
  const advice = warning.code.startsWith('overwritesLater') ? ' To keep it, cancel it and book it again.' : '';
  return sentence(warning.message) + advice;
}

export function showBookings(/** @type {View} */ { seen, cluster }) {
  const items = (cluster.bookings ?? []).map((booking) => {
    const { update, what, dueAt } = booking;
    const warning = bookingWarning(booking);
    const time = el('strong', {}, clock(dueAt));
    const title = el('span', {}, badge('scheduled', 'booked'), ' ', time, ': ', renderRequest(what), byAndWhy(booking));
    const cancel = seen.maySteer && actionButton({ action: 'cancel', cluster: cluster.name, update }, 'Cancel booking');
    return el('li', {}, el('div', { class: 'heading' }, title, cancel), warning && el('p', {}, renderText(warning)));
  });
  $('bookings-section').hidden = items.length === 0;
  show('bookings', items);
}

function renderSummary(/** @type {Summary} */ summary, /** @type {string | undefined} */ current) {
  const { update, cluster, state, verdict, what, requestedAt, notRunning, warnings } = summary;
  const isDown = notRunning.length > 0 && verdict !== 'running';
  const down = isDown && badge('failed', hasEnded(summary) ? 'node down at its end' : 'node down');
  const link = el(
    'a',
    { href: addressOf(cluster, update), 'aria-current': update === current && 'true' },
    requestedAt ? clock(requestedAt) : el('span'),
    el('span', {}, badge(state), ' ', down || (warnings && badge('waiting', plural(warnings.length, 'warning')))),
    el('span', { class: 'what' }, renderRequest(what), byAndWhy(summary)),
    el('span', { class: 'took soft' }, hasEnded(summary) && took(summary.seconds)),
  );
  return el('li', {}, link);
}

/** The newest request, if it was rejected and is shown nowhere else. Its requester may not know. */
function renderRejection(/** @type {Summary | undefined} */ last, /** @type {View} */ { cluster, update }) {
  if (last?.verdict !== 'rejected' || last.update === update?.update) return undefined;
  if (cluster.needsOperator?.some((item) => item.update === last.update)) return undefined;

  const found = (last.reasons ?? []).map((reason) => reason.found).join('; ');
  const request = ['The last request (', ...renderRequest(last.what), `, by ${authorOf(last)}) was rejected`];
  const time = last.requestedAt && [' on ', clock(last.requestedAt)];
  return el('p', {}, request, time, `: ${found}. `, linkTo('Details', last.cluster, last.update));
}

function listStatus(/** @type {Updates | undefined} */ updates) {
  if (list.error) return `This list may be out of date. ${messageOf(list.error)}`;
  if (!updates || updates.loading) return 'Loading updates…';
  return updates.complete ? '' : 'This list may be incomplete because the worker could not read all updates.';
}

export function showUpdates(/** @type {View} */ view) {
  const { seen, cluster, update } = view;
  if (wanted.cluster !== cluster.name) Object.assign(wanted, { cluster: cluster.name, count: PAGE_SIZE });

  const time = list.value?.loading ? seen.at : Math.floor(Date.parse(seen.at) / REFRESH_INTERVAL_MS);
  const bookings = cluster.bookings?.map((booking) => booking.update);
  const version = [cluster.update?.update, cluster.update?.state, bookings, wanted.count, time].join();
  // One more than is shown tells whether there are others.
  const path = `api/updates?limit=${wanted.count + 1}&cluster=${encodeURIComponent(cluster.name)}`;
  const updates = list.get(cluster.name, version, () => read(path));
  const all = updates?.updates ?? [];
  const status = listStatus(updates);

  $('past-section').hidden = all.length === 0 && !status;
  $('past-status').hidden = !status;
  $('past-more').hidden = all.length <= wanted.count;
  show('past-status', status);
  show(
    'past',
    all.slice(0, wanted.count).map((summary) => renderSummary(summary, update?.update)),
  );
  show('refused', renderRejection(all[0], view));
}

$('past-more').addEventListener('click', () => {
  wanted.count += PAGE_SIZE;
  resources.dispatchEvent(new Event('change'));
});
