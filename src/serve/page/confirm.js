// The dialog that confirms an action.
//
// Its text follows every poll. Its request names the pause, gate, failure or freeze that the user has reviewed, so the
// worker refuses it if that has been replaced, even before a poll shows the change.

/** @import { Effect, Target } from './actions.js' */
/** @import { Clusters, Update } from './types.js' */
import { effectOnBooking, effectOnCluster, effectOnUpdate } from './actions.js';
import { addressOf } from './address.js';
import { showError } from './advice.js';
import { newId, send } from './api.js';
import { $, button, dialog, el, input, show } from './dom.js';
import { idAfterFailure } from './new-update.js';
import { Resource } from './resource.js';
import { renderText, sentence, timeZone } from './text.js';
import { findUpdate } from './view.js';

/** Stopping an update is harmless and can be urgent, and so is letting it continue. */
const NEED_NO_REASON = ['pause', 'resume', 'thaw'];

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
 * @property {object} reviewed The effect's subject when the dialog was opened.
 * @property {string} newUpdate The ID of the update that the action may start.
 * @property {boolean} isSending
 */

/** @type {Confirmation | undefined} */
let open;

/** @type {Resource<Update>} */
const subject = new Resource();

/** @returns {Effect | undefined} */
function currentEffect(/** @type {Target} */ target, /** @type {Clusters} */ seen, /** @type {Update=} */ shown) {
  const { action, update: id = '' } = target;
  const cluster = seen.clusters.find(({ name }) => name === target.cluster);
  if (!cluster || action === 'start') return undefined;
  if (action === 'freeze' || action === 'thaw') return effectOnCluster(action, cluster);

  const ofBooking = action === 'cancel' && effectOnBooking(id, cluster);
  if (ofBooking) return ofBooking;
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
  open = { target, effect, reviewed: effect.subject, newUpdate: newId(), isSending: false };
  show('ask-wrong');

  if (!dialog('ask').open) {
    const isOptional = NEED_NO_REASON.includes(target.action);
    input('why').value = '';
    input('why').required = !isOptional;
    $('why-label').textContent = isOptional ? 'Reason (optional)' : 'Reason (required; recorded in the history)';
    input('until').value = '';
    input('until').required = target.action === 'freeze';
    $('ask-until').hidden = target.action !== 'freeze';
    dialog('ask').showModal();
  }
  render(open);
  input('why').focus();
}

/** Makes the open dialog follow a poll. */
export function refreshConfirmation(/** @type {Clusters} */ seen, /** @type {Update=} */ shown) {
  if (!open || !dialog('ask').open) return;
  open.effect = currentEffect(open.target, seen, shown) ?? open.effect;
  render(open);
}

function render(/** @type {Confirmation} */ { target, effect, reviewed, isSending }) {
  const { label, text, cause, steps = [], isPossible } = effect;
  const hasChanged = isPossible && JSON.stringify(effect.subject) !== JSON.stringify(reviewed);

  show('ask-title', `${label}?`);
  show('ask-text', renderText(text));
  show(
    'ask-steps',
    steps.map(([node, change]) => el('li', {}, `${node}: `, el('strong', { class: 'whole' }, change))),
  );
  $('ask-changed').hidden = !hasChanged;
  const change = `${CHANGES[target.action]} since you opened this dialog.`;
  show('ask-change', hasChanged && renderText(cause ? `${change} ${sentence(cause)}` : change));
  button('ask-review').dataset.target = JSON.stringify(target);
  show('ask-do', label);
  // A freeze that shortens no other needs no review, and may be urgent.
  button('ask-do').disabled = isSending || !isPossible || (hasChanged && target.action !== 'freeze');
}

async function carryOut(/** @type {Confirmation} */ { target, reviewed, newUpdate }) {
  const { action, cluster, update } = target;
  const why = input('why').value;
  if (!update) {
    const until = action === 'freeze' ? new Date(input('until').value).toISOString() : undefined;
    await send(`api/clusters/${encodeURIComponent(cluster)}/${action}`, { why, until, ...reviewed });
    return;
  }

  const body = { why, ...reviewed, ...(action === 'rollback' && { newUpdate }) };
  /** @type {{ update?: string }} */
  const response = await send(`api/updates/${update}/${action}`, body);
  if (response.update) location.hash = addressOf(cluster);
}

$('until-zone').textContent = timeZone;
$('ask-leave').addEventListener('click', () => dialog('ask').close());
$('ask-form').addEventListener('submit', async (event) => {
  event.preventDefault();
  const confirmed = open;
  if (!confirmed) return;

  confirmed.isSending = true;
  show('ask-wrong');
  render(confirmed);
  try {
    await carryOut(confirmed);
    if (open === confirmed) dialog('ask').close();
  } catch (error) {
    if (confirmed.target.action === 'rollback') {
      confirmed.newUpdate = (await idAfterFailure(confirmed.newUpdate, error)).id;
    }
    if (open !== confirmed) return;
    // The user must learn of the failure even if they have closed the dialog.
    if (!dialog('ask').open) dialog('ask').showModal();
    showError('ask-wrong', error, 'it is unknown whether this was done. Confirming it again is safe');
  }
  confirmed.isSending = false;
  if (open === confirmed) render(confirmed);
});
