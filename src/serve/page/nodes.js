// Shows a card for each node: first the update's record, and then the latest poll.

/** @import { PolledNode, RecordedNode, StoredEvent, Update } from './types.js' */
/** @import { View } from './view.js' */
import { $, badge, el, show } from './dom.js';
import { plain, took } from './text.js';
import { isFailing } from './update.js';
import { hasEnded } from './view.js';

/** @type {Record<string, string>} */
const STATES = { ReadOnlyReplica: 'read-only replica' };

/** Whether the update is expected to change its remaining nodes. */
const goesForward = (/** @type {Update} */ update) => !update.rollback && !update.cancelling && !isFailing(update);

/** A node's recorded or planned change of type. It is empty if the update does not resize the node. */
function typeChange(
  /** @type {RecordedNode} */ { name, type, fromType, toType, result },
  /** @type {Update} */ update,
) {
  if (type === fromType && type === toType) return '';

  if (result === 'pending' && !hasEnded(update)) {
    if (goesForward(update)) return `${fromType} → ${type === fromType ? toType : type}`;
    return update.rollback && type !== fromType ? `${type} → ${fromType}` : type;
  }

  if (type === fromType) return type;
  if (result === 'updated' && update.nodeStatus[name].state === 'queued') return `${type} → ${fromType}`;
  return result === 'updated' && type !== toType ? `${fromType} → ${type}, not ${toType}` : `${fromType} → ${type}`;
}

/** The nodes that gave up the leadership during an update, and did not get it back in a recorded election. */
function exLeaders(/** @type {StoredEvent[]} */ events) {
  const names = new Set();
  let resigning;
  for (const { type, node, data } of events) {
    if (type === 'ElectionRequested') resigning = node;
    if (type === 'LeadershipTransferred') names.add(node).delete(data?.newLeader);
    if (type === 'ElectionEnded') names.add(resigning).delete(node);
  }
  return names;
}

/**
 * What a card says about a node's part in the update. `label` is absent if the change of type is the whole result.
 * @param {RecordedNode} node
 * @param {Update} update
 * @param {boolean} isPolled
 * @returns {{ state: string, label?: string, change: string, duration?: string }}
 */
function nodeRecord(node, update, isPolled) {
  const { state, label } = update.nodeStatus[node.name];
  const change = typeChange(node, update);
  if (update.notRunning.includes(node.name)) {
    if (hasEnded(update)) return { state, change, label: 'down at the update’s end' };
    if (!isPolled && update.inHand !== node.name) return { state, change, label: 'last recorded as down' };
  }
  const isResized = state === 'completed' && node.result === 'updated' && node.type !== node.fromType;
  return isResized ? { state, change: `✓ ${change}`, duration: took(node.seconds.total) } : { state, change, label };
}

/**
 * What the latest poll says about a node. It omits a type that the card already shows.
 * @param {PolledNode | undefined} polled
 * @param {string} [shownType]
 * @returns {{ text: string, style?: string }}
 */
function nodePoll(polled, shownType) {
  if (!polled) return { text: 'unknown' };
  const { state, availability, needsAttention, version, instanceType, tlsError } = polled;
  const role = state === null ? availability : (STATES[state] ?? plain(state).toLowerCase());
  const parts = [tlsError ? 'TLS error' : role, version, instanceType !== shownType && instanceType];
  const text = parts.filter(Boolean).join(' · ');
  if (needsAttention) return { text, style: 'alarm' };
  return { text, style: state === 'Leader' ? 'leads' : undefined };
}

function nextNodes(/** @type {View} */ { cluster, update, isPast }) {
  if (!update || isPast || cluster.attention === 'alert' || !goesForward(update) || update.next.length === 0) return '';
  if (update.canary) return `Remaining: ${update.next.join(', ')}.`;

  const roleOf = (/** @type {string} */ node) =>
    cluster.nodes.find(({ name }) => name === node)?.state ??
    update.nodes.find(({ name }) => name === node)?.plannedRole;
  const hasLeader = update.next.some((node) => roleOf(node) === 'Leader');
  const election = hasLeader ? ' The leader’s resignation pauses writes for a few seconds.' : '';
  return `Next node: ${update.next.join(', then ')}.${election}`;
}

export function showNodes(
  /** @type {View} */ view,
  /** @type {StoredEvent[]} */ events,
  /** @type {boolean} */ isLost,
) {
  const { cluster, update, isPast } = view;
  const planned = update?.nodes ?? [];
  const live = isPast ? [] : cluster.nodes;
  const others = live.map(({ name }) => name).filter((name) => !planned.some((node) => node.name === name));
  others.sort((a, b) => a.localeCompare(b, 'en', { numeric: true }));
  const resigned = exLeaders(events);
  const when = isLost ? 'last seen: ' : update ? 'now: ' : '';

  const cards = [...planned.map(({ name }) => name), ...others].map((name) => {
    const recorded = planned.find((node) => node.name === name);
    const polled = live.find((node) => node.name === name);
    const record = recorded && update && nodeRecord(recorded, update, Boolean(polled));
    const poll = isPast ? undefined : nodePoll(polled, record?.change ? recorded?.type : undefined);
    const title = el('span', {}, el('strong', {}, name), resigned.has(name) && ' ex-leader');
    return el(
      'li',
      { 'data-state': poll?.style === 'alarm' ? 'failed' : record?.state },
      el('div', { class: 'heading' }, title, record?.label ? badge(record.state, record.label) : record?.duration),
      record?.change && el('p', { class: record.label ? 'change' : 'change done' }, record.change),
      poll && el('p', { class: `poll ${poll.style ?? ''}` }, when + poll.text),
    );
  });

  $('nodes-section').hidden = cards.length === 0;
  show('nodes', cards);
  show('next', nextNodes(view));
}
