// Shows an update's timeline and events, and downloads its report.

/** @import { StoredEvent, Update } from './types.js' */
/** @import { View } from './view.js' */
import { messageOf, read, request } from './api.js';
import { $, draw, el, show } from './dom.js';
import { Resource } from './resource.js';
import { clock, plain, plural, timeOfDay, timeZone } from './text.js';
import { hasEnded } from './view.js';

const IN_TIME_ZONE = `timeZone=${encodeURIComponent(timeZone)}`;

/** @type {Resource<string>} */
const timeline = new Resource();

/**
 * They are polled, because an event stream would keep one of the browser's six connections for each tab.
 * @type {Resource<StoredEvent[]>}
 */
const events = new Resource();

/** What is on the page. */
const shown = { timeline: '', update: '', events: 0 };

/** A proxy's own page lacks the timeline. */
const hasTimeline = (/** @type {string} */ html) => html === '' || html.includes('class="timeline"');

function showTimeline(/** @type {Update | undefined} */ update, /** @type {string} */ polledAt) {
  const isDrawn = update && update.nodes.length > 0 && update.state !== 'scheduled';
  $('timeline-section').hidden = !isDrawn;
  if (!isDrawn) return;

  const path = `api/updates/${update.update}/timeline?${IN_TIME_ZONE}`;
  const markup = timeline.get(update.update, hasEnded(update) ? '' : polledAt, () => request(path, hasTimeline)) ?? '';
  if (markup !== shown.timeline) draw('timeline', markup);
  shown.timeline = markup;
}

function showEvents(/** @type {string} */ update, /** @type {StoredEvent[]} */ all) {
  if (update === shown.update && all.length === shown.events) return;
  const firstNew = update === shown.update && shown.events > 0 ? shown.events : all.length;
  if (update !== shown.update) show('save-wrong');
  Object.assign(shown, { update, events: all.length });

  const items = all.map(({ at, type, node, what }, index) => {
    const text = el('div', {}, plain(type), node && `, ${node}`, what && [': ', el('span', { class: 'soft' }, what)]);
    return el('li', { class: index >= firstNew && 'new' }, clock(at, timeOfDay(at)), text);
  });
  $('facts-section').hidden = all.length === 0;
  show('facts-title', plural(all.length, 'event'));
  show('facts', items.toReversed());
}

/** @returns {StoredEvent[]} The update's events, as far as they have been read. */
export function showHistory(/** @type {View} */ { seen, update }) {
  showTimeline(update, seen.at);
  const id = update?.update ?? '';
  const all = (update && events.get(id, `${update.lastRevision}`, () => read(`api/updates/${id}/history`))) ?? [];
  showEvents(id, all);

  const error = update && (events.error ?? (!$('timeline-section').hidden && timeline.error));
  show('history-wrong', Boolean(error) && `The timeline and the events may be out of date. ${messageOf(error)}`);
  return all;
}

$('save').addEventListener('click', async () => {
  const { update } = shown;
  show('save-wrong');
  try {
    const html = await request(`api/updates/${update}/report?${IN_TIME_ZONE}`, (text) => text.includes(update));
    const href = URL.createObjectURL(new Blob([html], { type: 'text/html' }));
    el('a', { href, download: `update-${update}.html` }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
  } catch (error) {
    show('save-wrong', messageOf(error));
  }
});
