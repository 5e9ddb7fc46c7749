// Lists a cluster's bookings and updates.

/** @import { Booking, Summary, Updates } from './types.js' */
/** @import { View } from './view.js' */
import { actionButton } from './actions.js';
import { addressOf, linkTo } from './address.js';
import { messageOf, read } from './api.js';
import { $, badge, el, show } from './dom.js';
import { Resource, resources } from './resource.js';
import { authorOf, clock, plural, renderRequest, took, zonedTime } from './text.js';
import { hasEnded } from './view.js';

const PAGE_SIZE = 20;

/** A request that was rejected without a worker changes nothing else in a poll. */
const REFRESH_INTERVAL_MS = 30_000;

/** @type {Resource<Updates>} */
const list = new Resource();

const wanted = { cluster: '', count: PAGE_SIZE };

const byAndWhy = (/** @type {Booking | Summary} */ { by, why }) =>
  el('span', { class: 'soft' }, by && ` by ${by}`, why && `: ${why}`);

const BOOKING_LABELS = { move: 'Move booking', cancel: 'Cancel booking' };

/** A booking's time, request and ID. */
export function renderBooking(/** @type {Booking} */ booking, /** @type {string} */ cluster) {
  const { update, what, dueAt } = booking;
  const time = el('strong', {}, clock(dueAt, zonedTime(dueAt)));
  const link = linkTo(update.slice(0, 8), cluster, update);
  return el('span', {}, time, ': ', renderRequest(what), ' (', link, ')', byAndWhy(booking));
}

/** What will become of a booking, unless it only waits for its start time. */
export function renderProspect(/** @type {Booking} */ { prospect, prospectTime, commands, warning }) {
  const advice = warning?.code.startsWith('overwritesLater') && commands.length > 0;
  const time = prospectTime ? ` ${zonedTime(prospectTime)}` : '';
  return prospect && el('p', {}, `It ${prospect}${time}.`, advice && ' To keep it, cancel it and book it again.');
}

export function showBookings(/** @type {View} */ { cluster }) {
  const items = (cluster.bookings ?? []).map((booking) => {
    const buttons = booking.commands.map((action) =>
      actionButton({ action, cluster: cluster.name, update: booking.update }, BOOKING_LABELS[action]),
    );
    const title = el('span', {}, badge('scheduled', 'booked'), ' ', renderBooking(booking, cluster.name));
    const heading = el('div', { class: 'heading' }, title, el('div', { class: 'buttons' }, buttons));
    return el('li', {}, heading, renderProspect(booking));
  });
  $('bookings-section').hidden = items.length === 0;
  show('bookings', items);
}

function renderSummary(/** @type {Summary} */ summary, /** @type {string | undefined} */ current) {
  const { update, cluster, state, verdict, what, dueAt, notRunning, warnings } = summary;
  const time = dueAt ?? summary.requestedAt;
  const isDown = notRunning.length > 0 && verdict !== 'running';
  const down = isDown && badge('failed', hasEnded(summary) ? 'node down at its end' : 'node down');
  const link = el(
    'a',
    { href: addressOf(cluster, update), 'aria-current': update === current && 'true' },
    time ? clock(time) : el('span'),
    el(
      'span',
      {},
      badge(state, dueAt ? 'booked' : state),
      ' ',
      down || (warnings && badge('waiting', plural(warnings.length, 'warning'))),
    ),
    el('span', { class: 'what' }, renderRequest(what), byAndWhy(summary)),
    el('span', { class: 'took soft' }, hasEnded(summary) && took(summary.seconds)),
  );
  return el('li', {}, link);
}

/** The newest request, if it was rejected and is shown nowhere else. Its requester may not know. */
function renderRejection(/** @type {Summary | undefined} */ last, /** @type {View} */ { cluster, update }) {
  if (last?.verdict !== 'rejected' || last.update === update?.update) return undefined;
  if (cluster.needsOperator?.some((item) => item.update === last.update)) return undefined;

  const request = ['The last request (', ...renderRequest(last.what), `, by ${authorOf(last)}) was rejected`];
  const time = last.requestedAt && [' on ', clock(last.requestedAt)];
  return el('p', {}, request, time, '. ', linkTo('Show why', last.cluster, last.update));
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
