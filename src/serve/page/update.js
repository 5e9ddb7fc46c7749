// Shows an update's card: its state, its failure, what it waits for, and its buttons.

/** @import { Failure, Notice, Update, Waiver } from './types.js' */
/** @import { View } from './view.js' */
import { commandButton, controlsOf } from './actions.js';
import { linkTo } from './address.js';
import { besideSteps, renderNotice, renderReasons, renderRemedy, renderRemedyOf, renderSteps } from './advice.js';
import { $, badge, el, show } from './dom.js';
import { isLost } from './stale.js';
import { authorOf, capitalize, clock, renderRequest, renderText, sentence, took, zonedTime } from './text.js';
import { hasEnded } from './view.js';

/** Whether the current node is returning with its previous type, which will fail the update. */
export const isFailing = (/** @type {Update} */ { inHand, nodeStatus }) =>
  inHand !== null && nodeStatus[inHand]?.state === 'failed';

function showHeading(/** @type {Update} */ update) {
  const { state, subject, progress, timeLeft } = update.heading;
  const colour = ['failing', 'needs attention'].includes(state) ? 'failed' : update.state;
  const segments = update.nodes.map(({ name }) => el('i', { 'data-state': update.nodeStatus[name].state }));
  // Without a worker that responds, the update may not be running at all.
  const isOutdated = isLost() && !hasEnded(update);

  $('update').dataset.state = isOutdated ? 'unknown' : colour;
  show('title', isOutdated ? badge('unknown') : badge(colour, state), ' ', renderRequest(capitalize(subject)));
  show('summary', isOutdated ? `Last seen: ${progress}` : capitalize(progress + timeLeft));
  show('progress', segments);
}

/** Who requested the update, when and why. */
function about(/** @type {Update} */ update) {
  const { requestedAt, why, takeover, worker } = update;
  return [
    `Requested by ${authorOf(update)}`,
    ...(requestedAt ? [' on ', clock(requestedAt)] : []),
    why ? `: “${why}”.` : '.',
    ...(takeover ? [' Taken over on ', clock(takeover.at), ` by ${takeover.attribution}.`] : []),
    !hasEnded(update) && worker && ` Its worker is ${worker}.`,
  ];
}

/** The sentences below the summary. */
function lead(/** @type {Update} */ update, /** @type {Update['waiting']} */ waiting) {
  const parts = [];
  // A freeze has its own line.
  if (waiting && waiting.code !== 'frozen') {
    const { notBefore, waitingNumbers } = update;
    const isScheduled = waiting.code === 'notBefore' && notBefore;
    const detail = isScheduled ? `booked to start on ${zonedTime(notBefore)}` : waiting.detail;
    parts.push(sentence(waitingNumbers ? `${detail} (${waitingNumbers})` : detail));
  }
  if (update.pause && update.waiting?.code !== 'paused') parts.push(sentence(update.pause));
  if (update.upcomingApproval && !isFailing(update)) parts.push(update.upcomingApproval);
  if (update.code && !update.failure?.cause) parts.push(`Failure code: ${update.code}.`);
  return parts.join(' ');
}

/** One line for each waiver. The API repeats a waiver for each node that needs it. */
function waiverLines(/** @type {Waiver[]} */ waivers) {
  const groups = Map.groupBy(waivers, (waiver) => JSON.stringify([waiver.check, authorOf(waiver), waiver.why]));
  return [...groups.values()].map((group) => {
    const [first] = group;
    const nodes = group.map(({ node }) => node);
    const where = nodes.every(Boolean) ? ` on ${nodes.join(', ')}` : '';
    return `check ${first.check}${where} was waived by ${authorOf(first)}: ${first.why ?? 'no reason given'}`;
  });
}

function renderFailure(/** @type {Failure} */ { code, cause, ec2Message, details = [], output = [] }) {
  return [
    cause && el('p', {}, el('strong', {}, renderText(capitalize(cause))), code && ` [${code}]`),
    ec2Message && el('p', {}, `EC2 error: “${ec2Message}”`),
    ...details.map((detail) => el('p', {}, capitalize(detail))),
    output.length > 0 && el('pre', { class: 'output' }, output.join('\n')),
  ];
}

/**
 * Renders what the update continued in spite of, and what a rollback did not undo.
 * @param {Update} update
 * @param {boolean} isLinked Whether each warning links to the update, because its card is not shown.
 * @returns {HTMLElement[]}
 */
export function renderWarnings(update, isLinked) {
  const { writesWarning, drift, unmeasuredSeconds, notUndoneMessage } = update;
  const texts = [
    writesWarning,
    drift &&
      !drift.ignored &&
      `${drift.message} Types: ${drift.nodes.map(({ node, type }) => `${node} = ${type}`).join(', ')}`,
    unmeasuredSeconds && `write availability was not measured for ${took(unmeasuredSeconds)}`,
    notUndoneMessage,
  ];
  return texts.filter(Boolean).map((text) => {
    const source = isLinked && [' from the ', linkTo('last update', update.cluster ?? '', update.update)];
    return el('p', { class: 'warning' }, el('strong', {}, 'Warning'), source, ': ', renderText(`${text}.`));
  });
}

/**
 * Shows the advice that the cluster's banner does not have.
 * @param {View} view
 * @param {Update} update
 * @param {boolean} hasStepsInBanner
 * @returns {void}
 */
function showAdvice({ cluster, isPast }, update, hasStepsInBanner) {
  const status = isPast ? update : cluster;
  const controls = controlsOf(cluster, update);
  const failureSteps = update.failure?.steps ?? [];
  const steps = !isPast && hasStepsInBanner ? [] : (status.steps ?? []);
  const beside = besideSteps(controls, status.steps ?? []);

  // What the update waits for is said once: by its alert if it has one, and otherwise in the lead.
  const isWait = (/** @type {Notice} */ { code }) => code === update.waiting?.code;
  const hasAlert = status.notices.some((notice) => notice.severity === 'alert' && isWait(notice));
  const waiting = hasAlert ? undefined : update.waiting;
  const inSteps = status.notices.some((notice) => isWait(notice) && notice.inSteps);

  const isInBanner = (/** @type {Notice} */ { code, node }) =>
    cluster.notices.some((other) => other.severity !== 'info' && other.code === code && other.node === node);
  const isOfFailure = (/** @type {Notice} */ { code }) => code === update.failure?.code;
  const isVerdict = (/** @type {Notice} */ notice) =>
    isOfFailure(notice) && notice.code === 'canaryFailed' && !notice.title;
  const notices = status.notices.filter((notice) =>
    notice.severity === 'info' ? !isWait(notice) && !isVerdict(notice) : !isInBanner(notice) && !isVerdict(notice),
  );
  const { remedy } = update.failure ?? update;

  show('lead', lead(update, waiting));
  show(
    'remedy',
    waiting && renderRemedyOf({ ...waiting, inSteps }, beside),
    remedy && renderRemedy(remedy, beside),
    renderReasons(update.reasons ?? [], beside),
    waiverLines(update.waivers ?? []).map((line) => el('p', {}, sentence(line))),
  );
  show('failure-steps', renderSteps(failureSteps, controls, Boolean(status.steps)));
  show(
    'notices',
    notices.flatMap((notice) => [renderNotice(notice), ...(isOfFailure(notice) ? [] : renderRemedyOf(notice, beside))]),
    renderSteps(steps, controls),
  );
}

/**
 * @param {View} view
 * @param {{ hasSteps: boolean, hasApproval: boolean }} banner What the cluster's banner shows.
 * @returns {void}
 */
export function showUpdate(view, banner) {
  const { cluster, update, isPast } = view;
  $('update').hidden = !update;
  if (!update) return show('commands');

  const { failure, taskFailure, doneBy } = update;
  const later = doneBy && linkTo(doneBy.slice(0, 8), cluster.name, doneBy);
  const commands = update.commands.filter((command) => command !== 'approve' || isPast || !banner.hasApproval);

  showHeading(update);
  show('about', about(update));
  show('failure', renderFailure(failure ?? { cause: taskFailure?.message, output: taskFailure?.output }));
  show('done-by', later && ['The later update ', later, ' has done the work that this one left.']);
  show('warnings', renderWarnings(update, false));
  showAdvice(view, update, banner.hasSteps);
  show(
    'commands',
    commands.map((command) => el('li', {}, commandButton(command, update, cluster))),
  );
}
