// Says which actions the page offers, what each would do now, and renders their buttons.

/** @import { Controls } from './advice.js' */
/** @import { Cluster, Clusters, Command, Freeze, Update } from './types.js' */
import { el } from './dom.js';
import { authorOf, dayAndTime, sentence } from './text.js';
import { hasEnded } from './view.js';

/**
 * What a button acts on.
 * @typedef {{ action: Command | 'start' | 'freeze' | 'thaw', cluster: string, update?: string }} Target
 */

/**
 * What an action would do now.
 * @typedef {object} Effect
 * @property {string} label
 * @property {string} text
 * @property {[string, string][]} [steps] Each node that would change, and its change.
 * @property {string} [cause] The pause, gate or failure that the action responds to, in words.
 * @property {object} subject The fields of the request that identify what the action responds to. The worker refuses the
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

/** The notice about a later update that has changed what this one left, if there is one. */
const laterUpdateOf = (/** @type {Update} */ { notices }) => notices.find(({ code }) => code === 'laterUpdate');

/** The update's commands, without those that a later update has made pointless. */
export function offeredCommands(/** @type {Update} */ update) {
  if (laterUpdateOf(update)) return [];
  return update.commands.filter((command) => !(command === 'retry' && update.doneBy));
}

/**
 * The controls that replace commands in the advice about an update.
 * @param {Clusters} seen
 * @param {Cluster} cluster
 * @param {Update | undefined} update
 * @param {string} place Where the update's buttons are.
 * @returns {Controls}
 */
export function controlsOf(seen, cluster, update, place = 'on this page') {
  /** @type {Controls} */
  const controls = { buttons: {}, commands: new Map(), mayNotApprove: update && !update.commands.includes('approve') };
  if (seen.maySteer && cluster.frozen) {
    controls.commands.set(`esdb-rollout thaw --cluster ${cluster.name}`, '“Thaw” on this page');
  }
  if (!update) return controls;

  for (const command of offeredCommands(update)) {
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
  return `Cluster ${cluster} is frozen until ${dayAndTime(freeze.until)}, by ${authorOf(freeze)}${why}`;
}

/** @returns {Effect} */
export function effectOnCluster(/** @type {'freeze' | 'thaw'} */ action, /** @type {Cluster} */ cluster) {
  const { name, frozen, freezeRevision } = cluster;
  const subject = { seen: freezeRevision === undefined ? [] : [freezeRevision] };
  const current = frozen ? describeFreeze(name, frozen) : `${name} is not frozen.`;
  if (action === 'thaw') {
    const text = frozen ? `${current} That freeze will end now, so that updates can continue.` : current;
    return { label: 'Thaw', text, subject, isPossible: Boolean(frozen) };
  }

  const change = frozen ? `${current} Your freeze will replace that one.` : `Set a change freeze on ${name}.`;
  const text = `${change} No node update will start until the time that you choose.`;
  return { label: 'Freeze', text, subject, isPossible: true };
}

/**
 * Each node that a rollback would resize, and its change. EC2's type takes precedence over the recorded one.
 * @returns {[string, string][]}
 */
function rollbackLines(/** @type {Update} */ { rollbackSteps = [] }, /** @type {Cluster} */ cluster) {
  return rollbackSteps.map(({ node, role = '', fromType, toType }) => {
    const current = cluster.nodes.find(({ name }) => name === node)?.instanceType ?? fromType;
    return [`${node} (${ROLES[role] ?? 'voter'})`, current === toType ? `already ${toType}` : `${current} → ${toType}`];
  });
}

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
  // A command that stops an update stays possible whatever the update does meanwhile, unless it ends.
  const isStop = ['pause', 'cancel', 'rollback'].includes(command);
  const later = laterUpdateOf(update);
  const does = later ? undefined : update.does[command];
  const isPossible = Boolean(does) || (isStop && !ended);
  const consequence = isPossible ? 'This may have no effect any more.' : 'This is no longer possible.';

  return {
    // In a dialog, “Cancel” alone would read as “Close”.
    label: command === 'cancel' ? 'Cancel the update' : labelOf(command, update, cluster),
    text: does ?? `${consequence} ${sentence(later?.message ?? update.summary)}`,
    cause: update.waiting?.detail,
    steps: command === 'rollback' && !later ? rollbackLines(update, cluster) : [],
    subject: subjects[command],
    isPossible,
  };
}

/** @returns {Effect | undefined} Nothing unless the update is a booking that waits. */
export function effectOnBooking(/** @type {string} */ id, /** @type {Cluster} */ cluster) {
  const booking = cluster.bookings?.find(({ update }) => update === id);
  if (!booking || cluster.update?.update === id) return undefined;
  const text = `The ${booking.what} on ${dayAndTime(booking.dueAt)} will never run. No node is changed.`;
  return { label: 'Cancel the update', text, subject: {}, isPossible: true };
}
