// The dialog that confirms an action.
//
// Its text follows every poll. Its request names the pause, gate, failure or freeze that the user has reviewed, so the
// worker refuses it if that has been replaced, even before a poll shows the change.

/** @import { Effect, Target } from './actions.js' */
/** @import { Clusters, Plan, Update } from './types.js' */
import { effectOnBooking, effectOnCluster, effectOnUpdate } from './actions.js';
import { addressOf } from './address.js';
import { messageOf, newId, send } from './api.js';
import { $, button, dialog, el, input, show } from './dom.js';
import { renderOutline } from './plan.js';
import { Resource } from './resource.js';
import { Attempt, resultOfCommand, resultOfFreeze, resultOfRequest } from './result.js';
import { fieldValue, now, renderText, sentence, timeZone } from './text.js';
import { findUpdate } from './view.js';

/** Stopping an update is harmless and can be urgent, and so is letting it continue. A move keeps its reason. */
const NEED_NO_REASON = ['pause', 'resume', 'thaw', 'move'];

/** @type {Record<string, string>} */
const CHANGES = {
  approve: 'The update has reached another gate',
  resume: 'The update has been paused again',
  retry: 'The update’s failure has changed',
  rollback: 'The update has ended',
  freeze: 'The cluster’s freeze has changed',
  thaw: 'The cluster’s freeze has changed',
};

/**
 * @typedef {object} Confirmation
 * @property {Target} target
 * @property {Effect} effect What the dialog shows.
 * @property {Effect} reviewed The effect when the dialog was opened.
 * @property {Clusters} seen The latest poll.
 * @property {string} newUpdate The ID of the update that the action may start.
 * @property {boolean} isSending
 * @property {Attempt} [attempt] The last request, if it failed.
 */

/** @type {Confirmation | undefined} */
let open;

/** @type {Resource<Update>} */
const subject = new Resource();

/** @type {Resource<Plan>} */
const rollbackPlan = new Resource();

/** @returns {Effect | undefined} */
function currentEffect(/** @type {Target} */ target, /** @type {Clusters} */ seen, /** @type {Update=} */ shown) {
  const { action, update: id = '' } = target;
  const cluster = seen.clusters.find(({ name }) => name === target.cluster);
  if (!cluster || action === 'start') return undefined;
  if (action === 'freeze' || action === 'thaw') return effectOnCluster(action, cluster);

  const ofBooking = (action === 'move' || action === 'cancel') && effectOnBooking(action, id, cluster);
  if (ofBooking) return ofBooking;
  if (action === 'move')
    return { label: 'Move the booking', text: 'It no longer waits.', subject: {}, isPossible: false };
  const update = shown?.update === id ? shown : findUpdate(subject, seen, cluster, id);
  return update && effectOnUpdate(action, update, cluster);
}

/**
 * Opens the dialog. If it is open already, the user has reviewed a change, and keeps what they have entered.
 * @param {Target} target
 * @param {Clusters} seen
 * @param {Update} [shown] The update whose card is shown.
 * @returns {void}
 */
export function openConfirmation(target, seen, shown) {
  const effect = currentEffect(target, seen, shown);
  if (!effect) return;
  open = { target, effect, reviewed: effect, seen, newUpdate: newId(), isSending: false };

  if (!dialog('ask').open) {
    const isOptional = NEED_NO_REASON.includes(target.action);
    input('why').value = '';
    input('why').required = !isOptional;
    $('why-label').textContent = isOptional ? 'Reason (optional)' : 'Reason (required; recorded in the history)';
    input('until').value = effect.time?.value ? fieldValue(effect.time.value) : '';
    input('until').min = fieldValue(now());
    input('until').disabled = !effect.time;
    $('ask-until').hidden = !effect.time;
    $('until-label').textContent = `${effect.time?.label} (${timeZone})`;
    dialog('ask').showModal();
  }
  render(open);
  input('why').focus();
}

/** Makes the open dialog follow a poll. */
export async function refreshConfirmation(/** @type {Clusters} */ seen, /** @type {Update=} */ shown) {
  const mine = open;
  if (!mine || !dialog('ask').open) return;
  mine.seen = seen;
  if (mine.attempt?.isOpen) await mine.attempt.check();

  // The user's own action makes itself impossible, so the text stays unless that is known to be absent.
  const kind = mine.attempt?.result.kind ?? 'absent';
  if (!mine.isSending && (kind === 'absent' || kind === 'rejected')) {
    mine.effect = currentEffect(mine.target, seen, shown) ?? mine.effect;
  }
  if (open === mine) render(mine);
}

/** The plan of an update that rolls back an ended one. The button does not wait for it. */
function renderRollbackPlan(/** @type {Confirmation} */ { target, effect, seen, newUpdate }) {
  if (target.action !== 'rollback' || !effect.subject.ended || !effect.isPossible) return {};
  const plan = rollbackPlan.get(newUpdate, '', () => send(`api/updates/${target.update}/rollback-plan`, {}));
  if (plan) return { outline: renderOutline(plan, seen) };
  const status = rollbackPlan.error
    ? `There is no plan. ${messageOf(rollbackPlan.error)}`
    : 'Running preflight checks…';
  return { status: el('p', { class: 'soft', role: 'status' }, status) };
}

function render(/** @type {Confirmation} */ confirmation) {
  const { target, effect, reviewed, isSending, attempt } = confirmation;
  const { label, text, cause, steps = [], isPossible } = effect;
  const isDone = attempt?.result.kind === 'done';
  const hasChanged = isPossible && !isDone && JSON.stringify(effect.subject) !== JSON.stringify(reviewed.subject);
  const { outline, status } = attempt?.isOpen || isDone ? {} : renderRollbackPlan(confirmation);
  const lines = steps.map(([node, change]) => el('li', {}, `${node}: `, el('strong', { class: 'whole' }, change)));

  show('ask-title', `${label}?`);
  show('ask-text', renderText(text));
  show('ask-steps', !outline && lines);
  show('ask-plan', outline, status);
  $('ask-changed').hidden = !hasChanged;
  const change = `${CHANGES[target.action]} since you opened this dialog.`;
  show('ask-change', hasChanged && renderText(cause ? `${change} ${sentence(cause)}` : change));
  button('ask-review').dataset.target = JSON.stringify(target);
  show('ask-do', label);
  button('ask-do').hidden = isDone;
  // A freeze that shortens no other needs no review, and may be urgent.
  button('ask-do').disabled = isSending || isDone || !isPossible || (hasChanged && target.action !== 'freeze');
  if (attempt && !isSending) attempt.show('ask-wrong', !button('ask-do').disabled);
  else show('ask-wrong');
}

async function carryOut(/** @type {Confirmation} */ { target, reviewed, newUpdate }, /** @type {string=} */ time) {
  const { action, cluster, update } = target;
  const body = { why: input('why').value, ...reviewed.subject };
  if (!update) {
    await send(`api/clusters/${encodeURIComponent(cluster)}/${action}`, { ...body, until: time });
    return;
  }

  const ofNewUpdate = ['rollback', 'move'].includes(action) && { newUpdate, notBefore: time };
  /** @type {{ update?: string }} */
  const response = await send(`api/updates/${update}/${action}`, { ...body, ...ofNewUpdate });
  if (response.update) location.hash = addressOf(cluster);
}

/** @returns {Promise<import('./result.js').Result>} */
async function readResult(/** @type {Confirmation} */ confirmed, /** @type {string=} */ time) {
  const { target, reviewed, seen, newUpdate } = confirmed;
  const { action, update = '' } = target;
  const cluster = seen.clusters.find(({ name }) => name === target.cluster);
  if (action === 'freeze' || action === 'thaw') return resultOfFreeze(target.cluster, time);
  if (action === 'start' || action === 'move' || reviewed.subject.ended) return resultOfRequest(newUpdate, cluster);
  return resultOfCommand(action, update, seen.you, reviewed.revision ?? 0);
}

$('ask-leave').addEventListener('click', () => dialog('ask').close());
$('ask-form').addEventListener('submit', async (event) => {
  event.preventDefault();
  const confirmed = open;
  if (!confirmed) return;

  const time = confirmed.reviewed.time && new Date(input('until').value).toISOString();
  // A rejected update keeps its ID for good.
  if (confirmed.attempt?.result.kind === 'rejected') confirmed.newUpdate = newId();
  confirmed.isSending = true;
  render(confirmed);
  try {
    await carryOut(confirmed, time);
    if (open === confirmed) dialog('ask').close();
  } catch (error) {
    confirmed.attempt = new Attempt(error, () => readResult(confirmed, time));
    await confirmed.attempt.check();
    // The user must learn of the failure even if they have closed the dialog.
    if (open === confirmed && !dialog('ask').open) dialog('ask').showModal();
  }
  confirmed.isSending = false;
  if (open === confirmed) render(confirmed);
});
