// Renders the buttons of the actions that the worker offers, and says what each would do now.

/** @import { Controls } from './advice.js' */
/** @import { Cluster, Command, Freeze, Update } from './types.js' */
import { el } from './dom.js';
import { authorOf, sentence, zonedTime } from './text.js';
import { hasEnded } from './view.js';

/**
 * What a button acts on.
 * @typedef {{ action: Command | 'start' | 'move' | 'freeze' | 'thaw', cluster: string, update?: string }} Target
 */

/**
 * What an action would do now.
 * @typedef {object} Effect
 * @property {string} label
 * @property {string} text
 * @property {[string, string][]} [steps] Each node that would change, and its change.
 * @property {string} [cause] The pause, gate or failure that the action responds to, in words.
 * @property {{ label: string, value?: string }} [time] The time that the user must enter.
 * @property {number} [revision] The update's last revision.
 * @property {{ ended?: boolean, [field: string]: unknown }} subject The fields of the request that identify what the action responds to. The worker refuses the
 *   action if they are out of date.
 * @property {boolean} isPossible
 */

const LABELS = {
  approve: 'Approve',
  retry: 'Retry',
  resume: 'Resume',
  pause: 'Pause',
  rollback: 'Roll back',
  cancel: 'Cancel',
};

/** @type {Record<string, string>} */
export const ROLES = { Leader: 'leader', Follower: 'follower', ReadOnlyReplica: 'replica' };

/** The label of a command's button. It names any safeguard that the command would skip. */
export function labelOf(/** @type {Command} */ command, /** @type {Update} */ update, /** @type {Cluster} */ cluster) {
  if (command === 'retry' && update.retrySkips) return `Skip ${update.retrySkips}`;
  if (command === 'approve' && update.awaitedGate === 'dataUnknown') return 'Approve unverified data';
  if (command !== 'rollback') return LABELS[command];

  if (update.rollbackOf) {
    const types = new Set(update.nodes.filter((node) => node.fromType !== node.toType).map((node) => node.fromType));
    return types.size === 1 ? `Reverse this rollback, to ${[...types][0]}` : 'Reverse this rollback';
  }
  if (cluster.frozen) return 'Roll back despite the freeze';
  return update.waiting?.code === 'windowClosed' ? 'Roll back outside the window' : LABELS.rollback;
}

/**
 * The controls that replace commands in the advice about an update.
 * @param {Cluster} cluster
 * @param {Update | undefined} update
 * @param {string} place Where the update's buttons are.
 * @returns {Controls}
 */
export function controlsOf(cluster, update, place = 'on this page') {
  /** @type {Controls} */
  const controls = { buttons: {}, commands: new Map(), mayNotApprove: update && !update.commands.includes('approve') };
  if (cluster.commands.includes('thaw')) {
    controls.commands.set(`esdb-rollout thaw --cluster ${cluster.name}`, '“Thaw” on this page');
  }
  if (!update) return controls;

  for (const command of update.commands) {
    const name = `“${labelOf(command, update, cluster)}” ${place}`;
    controls.buttons[command] = name;
    controls.commands.set(`esdb-rollout ${command} ${update.update}`, name);
  }
  return controls;
}

/** A button that opens the dialog of an action. The page has one listener for all of them. */
export const actionButton = (/** @type {Target} */ target, /** @type {string} */ label, isRecommended = false) =>
  el('button', { type: 'button', class: isRecommended && 'first', 'data-target': JSON.stringify(target) }, `${label}…`);

export const commandButton = (
  /** @type {Command} */ action,
  /** @type {Update} */ update,
  /** @type {Cluster} */ cluster,
) =>
  actionButton(
    { action, cluster: cluster.name, update: update.update },
    labelOf(action, update, cluster),
    action === update.recommended,
  );

export function describeFreeze(/** @type {string} */ cluster, /** @type {Freeze} */ freeze) {
  const why = freeze.why ? `: “${freeze.why}”.` : '.';
  return `Cluster ${cluster} is frozen until ${zonedTime(freeze.until)}, by ${authorOf(freeze)}${why}`;
}

/** @returns {Effect} */
export function effectOnCluster(/** @type {'freeze' | 'thaw'} */ action, /** @type {Cluster} */ cluster) {
  const { name, frozen, freezeRevision } = cluster;
  const subject = { seen: freezeRevision === undefined ? [] : [freezeRevision] };
  const current = frozen ? describeFreeze(name, frozen) : `${name} is not frozen.`;
  if (action === 'thaw') {
    const text = frozen ? `${current} That freeze will end now, so that updates can continue.` : current;
    return { label: 'Thaw', text, subject, isPossible: cluster.commands.includes('thaw') };
  }

  const change = frozen ? `${current} Your freeze will replace that one.` : `Set a change freeze on ${name}.`;
  const text = `${change} No node update will start until the time that you choose.`;
  return { label: 'Freeze', text, time: { label: 'Freeze until', value: frozen?.until }, subject, isPossible: true };
}

/** @returns {[string, string][]} Each node that a rollback would resize, and its change. */
const rollbackLines = (/** @type {Update} */ { rollbackSteps = [] }) =>
  rollbackSteps.map(({ node, role = '', fromType, toType }) => [
    `${node} (${ROLES[role] ?? 'voter'})`,
    `${fromType} → ${toType}`,
  ]);

/** @returns {Effect} */
export function effectOnUpdate(
  /** @type {Command} */ command,
  /** @type {Update} */ update,
  /** @type {Cluster} */ cluster,
) {
  const ended = hasEnded(update);
  const subjects = {
    approve: { answers: update.awaits },
    retry: { answers: update.awaits, ended },
    resume: { pauseRevision: update.pauseRevision },
    rollback: { ended },
    pause: {},
    cancel: {},
  };
  const later = update.notices.find(({ code }) => code === 'laterUpdate');
  const state = sentence(later?.message ?? update.summary);
  const pause = ['pause', 'resume'].includes(command) && update.pause ? `${sentence(update.pause)} ` : '';

  return {
    // In a dialog, “Cancel” alone would read as “Close”.
    label: command === 'cancel' ? 'Cancel the update' : labelOf(command, update, cluster),
    text: pause + (update.does[command] ?? `This is no longer possible. ${state}`),
    cause: pause ? undefined : update.waiting?.detail,
    steps: command === 'rollback' ? rollbackLines(update) : [],
    revision: update.lastRevision,
    subject: subjects[command],
    isPossible: update.commands.includes(command),
  };
}

/** @returns {Effect | undefined} Nothing unless the update is a booking that waits. */
export function effectOnBooking(
  /** @type {'move' | 'cancel'} */ action,
  /** @type {string} */ id,
  /** @type {Cluster} */ cluster,
) {
  const booking = cluster.bookings?.find(({ update }) => update === id);
  if (!booking || cluster.update?.update === id) return undefined;

  const subject = `The ${booking.what} on ${zonedTime(booking.dueAt)}`;
  const common = { subject: {}, isPossible: booking.commands.includes(action) };
  if (action === 'cancel') {
    return { ...common, label: 'Cancel the update', text: `${subject} will never run. No node is changed.` };
  }
  const text = `${subject} gets another start time and a new ID. It keeps its options.`;
  return { ...common, label: 'Move the booking', text, time: { label: 'New start time', value: booking.dueAt } };
}
