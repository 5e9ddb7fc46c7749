// The dialog that shows a plan, and starts exactly that plan. It serves a new update, and the retry of an ended one.

/** @import { Clusters, Plan } from './types.js' */
import { addressOf } from './address.js';
import { showError } from './advice.js';
import { newId, send } from './api.js';
import { $, button, dialog, el, input, show } from './dom.js';
import { canStart, planTitle, renderPlan, waiverEntries } from './plan.js';
import { Attempt, resultOfRequest } from './result.js';
import { now } from './text.js';

/**
 * Where a plan comes from. `fields` are added to the request.
 * @typedef {object} Source
 * @property {string} cluster
 * @property {(fields: object) => Promise<Plan>} plan
 * @property {(id: string, fields: object) => Promise<unknown>} start
 * @property {() => boolean} [isWanted] Whether the first plan should still be shown when it arrives.
 * @property {() => void} [back] Returns to the form.
 * @property {() => void} [started]
 * @property {() => void} [startsNow] Returns to the form, because the start time has passed.
 */

/**
 * One use of the dialog, from its opening until it closes.
 * @typedef {object} Session
 * @property {string} id The new update's ID. It outlasts a change of the plan, because a response may have been lost.
 * @property {Source} [source]
 * @property {Plan} [plan]
 * @property {Attempt} [attempt] The last request to start the update, if it failed.
 * @property {boolean} [isBusy]
 * @property {string[]} waive The waivers with which that plan was made.
 */

/** @type {Session} */
let session = { id: newId(), waive: [] };

/** @type {Clusters | undefined} */
let seen;

/** Makes the open dialog follow a poll. */
export function refreshPlan(/** @type {Clusters} */ latest) {
  seen = latest;
  if (!dialog('start').open || $('plan-form').hidden || session.isBusy) return;
  if (session.attempt?.isOpen) showResult(session);
  else replaceIfDue();
}

/** Withdraws the plan of a booking whose start time has passed. Returns whether it did. */
function replaceIfDue() {
  const { plan, source, waive } = session;
  if (!plan?.notBefore || Date.parse(plan.notBefore) > now() || $('plan-start').hidden) return false;
  if (source?.startsNow) source.startsNow();
  else planAgain(waive);
  return true;
}

/** Starts a session. A response for an earlier one is then ignored. */
export function startPlanning() {
  session = { id: newId(), waive: [] };
  input('start-why').value = '';
  setBusy(false);
}

function setBusy(/** @type {boolean} */ isBusy) {
  session.isBusy = isBusy;
  // After "Back", nobody would see that the request has failed.
  for (const id of ['plan-start', 'plan-again', 'plan-back']) button(id).disabled = isBusy;
  for (const box of $('plan').querySelectorAll('input')) box.disabled = isBusy;
}

/** Offers one of the two buttons, or none. */
function offer(/** @type {'start' | 'again' | 'nothing'} */ next) {
  $('plan-reason').hidden = next !== 'start';
  $('plan-start').hidden = next !== 'start';
  // Enter would still submit the form through a hidden button.
  input('start-why').disabled = next !== 'start';
  $('plan-again').hidden = next !== 'again';
}

/** Plans `source` with these waivers, and shows the plan. */
export async function openPlan(/** @type {Source} */ source, /** @type {string[]} */ waive = []) {
  const mine = session;
  // A waiver needs a reason, which the user enters later.
  const plan = await source.plan(waive.length > 0 ? { waive, why: 'preview' } : {});
  if (session !== mine || !seen || source.isWanted?.() === false) return;

  const isFirst = !mine.plan || $('plan-form').hidden;
  Object.assign(mine, { source, plan, waive });
  show('start-title', planTitle(plan));
  // The checkboxes have a state that their markup lacks.
  show('plan');
  show('plan', renderPlan(plan, waive, seen));
  show('plan-wrong');
  show('plan-start', plan.notBefore ? 'Schedule this update' : 'Start this plan');
  show('plan-back', source.back ? 'Back' : 'Close');
  offer(canStart(plan, waive) ? 'start' : plan.verdict === 'refused' ? 'again' : 'nothing');
  $('start-form').hidden = true;
  $('plan-form').hidden = false;
  if (isFirst) {
    $('plan').querySelector('h3')?.focus();
    $('start').scrollTop = 0;
  }
}

/** Makes the session's plan again. Until that succeeds, nothing can be started. */
async function planAgain(/** @type {string[]} */ waive) {
  const mine = session;
  if (!mine.source) return;
  setBusy(true);
  // Closing the dialog is harmless while it only plans.
  button('plan-back').disabled = Boolean(mine.source.back);
  try {
    await openPlan(mine.source, waive);
  } catch (error) {
    if (session !== mine) return;
    if (!mine.plan) show('plan');
    offer('again');
    showError('plan-wrong', error);
  }
  if (session === mine) setBusy(false);
}

/** Opens the dialog with the plan of the update that retries an ended one. */
export function openRetryPlan(/** @type {string} */ cluster, /** @type {string} */ ended) {
  startPlanning();
  session.source = {
    cluster,
    plan: (fields) => send(`api/updates/${ended}/retry-plan`, fields),
    start: (newUpdate, fields) => send(`api/updates/${ended}/retry`, { ...fields, ended: true, newUpdate }),
  };
  show('start-title', `Retry an update of ${cluster}`);
  show('plan', el('p', { role: 'status' }, 'Running preflight checks…'));
  show('plan-wrong');
  show('plan-back', 'Close');
  offer('nothing');
  $('start-form').hidden = true;
  $('plan-form').hidden = false;
  dialog('start').showModal();
  planAgain([]);
}

/** Shows what a failed start has done. Its ID is kept, so that no second update can start, unless that was rejected. */
async function showResult(/** @type {Session} */ mine) {
  const { attempt, source } = mine;
  await attempt?.check();
  if (!attempt || session !== mine || mine.attempt !== attempt) return;

  if (attempt.result.kind === 'rejected') {
    mine.id = newId();
    offer('again');
  } else if (attempt.result.kind === 'done') {
    source?.started?.();
    mine.source = undefined;
    show('plan-back', 'Close');
    offer('nothing');
  }
  attempt.show('plan-wrong', !$('plan-start').hidden);
}

$('plan').addEventListener('change', async ({ target }) => {
  const { plan, waive } = session;
  if (!plan || !(target instanceof HTMLInputElement)) return;
  const entries = waiverEntries(plan, target.value);
  const others = waive.filter((entry) => !entries.includes(entry));
  await planAgain(target.checked ? [...others, ...entries] : others);
  document.getElementById(target.id)?.focus();
});
$('plan-again').addEventListener('click', () => planAgain(session.waive));
$('plan-back').addEventListener('click', () => (session.source?.back ?? (() => dialog('start').close()))());
$('plan-form').addEventListener('click', ({ target }) => {
  if (target instanceof Element && target.closest('a')) dialog('start').close();
});
$('plan-form').addEventListener('submit', async (event) => {
  event.preventDefault();
  const mine = session;
  const { source, plan, waive } = mine;
  if (!source || !plan || (!mine.attempt?.isOpen && replaceIfDue())) return;

  // Any election changes the digest, so a booking that had one would be rejected when it is due.
  const planDigest = plan.notBefore ? undefined : plan.digest;
  setBusy(true);
  show('plan-wrong');
  try {
    await source.start(mine.id, { planDigest, why: input('start-why').value, ...(waive.length > 0 && { waive }) });
    if (session !== mine) return;
    source.started?.();
    dialog('start').close();
    location.hash = addressOf(source.cluster);
  } catch (error) {
    const { id } = mine;
    const cluster = () => seen?.clusters.find(({ name }) => name === source.cluster);
    mine.attempt = new Attempt(error, () => resultOfRequest(id, cluster()));
    await showResult(mine);
    // The user must learn of the failure even if they have closed the dialog.
    if (session === mine && !dialog('start').open) dialog('start').showModal();
    $('plan-wrong').scrollIntoView({ block: 'nearest' });
  }
  if (session === mine) setBusy(false);
});
