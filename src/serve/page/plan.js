// Renders a plan.

/** @import { Children } from './dom.js' */
/** @import { Cluster, Clusters, Finding, Plan, TypeSize } from './types.js' */
import { describeFreeze, ROLES } from './actions.js';
import { linkTo } from './address.js';
import { renderRemedy } from './advice.js';
import { el } from './dom.js';
import { renderBooking, renderProspect } from './lists.js';
import { capitalize, clock, plural, renderText, sentence, took, zonedTime } from './text.js';

/** @type {Record<string, string>} */
const GATES = { beforeLeader: 'before the leader', afterFirst: 'after the first node', eachNode: 'before each node' };

/** The form's field for each option that a stored remedy may name. */
const FIELDS = {
  '--canary': 'Canary',
  '--fallback-types': 'Fallback types',
  eachNode: 'Wait for approval before each node',
  '--nodes': 'Nodes',
  '--not-before': 'Start time',
  '--window': 'Maintenance window',
};

const paragraph = (/** @type {Children} */ ...children) => el('p', {}, ...children);

export function planTitle(/** @type {Plan} */ { cluster, targetInstanceType, spec: { operation } }) {
  const subject = operation.command ? `Command ${operation.command} on` : `${capitalize(operation.name)} of`;
  return `${subject} ${cluster}${targetInstanceType ? ` to ${targetInstanceType}` : ''}`;
}

/** An update that changes no node still records its waivers, which is how a data loss is reviewed. */
export const canStart = (/** @type {Plan} */ plan, /** @type {string[]} */ waive) =>
  plan.verdict !== 'refused' && (plan.hasWork || waive.length > 0);

const entryOf = (/** @type {Finding} */ { code, node }) => (node ? `${code}@${node}` : code);

/** The entries of `waive` that cover exactly what the plan shows for a check. */
export function waiverEntries(/** @type {Plan} */ plan, /** @type {string} */ code) {
  return [...new Set(plan.checks.filter((check) => check.code === code && check.outcome !== 'passed').map(entryOf))];
}

/** The findings that an operator should read, grouped by their check and remedy. */
function findings(/** @type {Plan} */ plan, /** @type {string[]} */ waive) {
  const isShown = (/** @type {Finding} */ check) => {
    if (check.waivedBy) return waive.includes(entryOf(check));
    if (plan.reasons.some((reason) => reason.code === check.code)) return false;
    if (check.outcome === 'failed') return check.severity !== 'info' || plan.waivable?.includes(check.code);
    // Once something refuses, what could not be checked is of no use yet.
    return check.outcome === 'unknown' && check.severity !== 'info' && plan.verdict !== 'refused';
  };
  /** @type {Finding[]} */
  const all = [...plan.reasons, ...plan.checks.filter(isShown)];
  return [...Map.groupBy(all, ({ code, remedy }) => `${code} ${remedy}`).values()];
}

/** One line for each distinct text, after the nodes to which it applies. */
function findingLines(/** @type {Finding[]} */ group) {
  const lacksItsNode = (/** @type {Finding} */ { found, message = found }) => message !== found;
  return [...Map.groupBy(group, ({ found }) => found)].map(([found, equal]) => {
    const nodes = equal.filter(lacksItsNode).map(({ node }) => node);
    return nodes.length > 0 ? `${nodes.join(', ')}: ${found}` : found;
  });
}

/**
 * The page's wording of a finding whose stored text assumes the command line.
 * @param {Finding[]} group
 * @param {Plan} plan
 * @param {Cluster | undefined} cluster
 * @returns {{ lines?: string[], advice?: HTMLElement[] }}
 */
function pageWording(group, plan, cluster) {
  const [{ code, wanted, remedy = '' }] = group;
  if (code === 'frozen' && cluster?.frozen) {
    const advice = 'wait for the end of the freeze, end it with “Thaw”, or book a new update for a later start time';
    return { lines: [describeFreeze(cluster.name, cluster.frozen).slice(0, -1)], advice: renderRemedy(advice) };
  }
  if (code === 'clusterBusy') {
    const link = linkTo('that update', plan.cluster);
    return {
      advice: [paragraph('Wait for the end of ', link, ', or cancel it, and plan again. Or book a start time.')],
    };
  }
  if (code === 'unknownNode') {
    const lines = group.map(({ found }) => `the cluster has no node “${found}”`);
    return { lines, advice: renderRemedy(`expected ${wanted}; ${remedy}`) };
  }
  if (code === 'unknownInstanceType' && plan.hint) return { advice: renderRemedy(plan.hint) };
  return {};
}

function waiverBox(/** @type {string} */ code, /** @type {number} */ index, /** @type {boolean} */ isWaived) {
  const id = `waive-${code}-${index}`;
  const box = el('input', { id, type: 'checkbox', value: code, checked: isWaived });
  return el('p', { class: 'tick' }, box, el('label', { for: id }, `Waive ${code}`));
}

/** Without `waive`, no waiver is offered. */
function renderFindings(/** @type {Plan} */ plan, /** @type {Clusters} */ seen, /** @type {string[]=} */ waive) {
  const cluster = seen.clusters.find(({ name }) => name === plan.cluster);
  const mayWaive = seen.may.includes('waive');

  return findings(plan, waive ?? []).map((group, index) => {
    const [{ code, remedy, waivedBy }] = group;
    const isWaivable = waive && plan.waivable?.includes(code);
    const commands = new Map(isWaivable && mayWaive ? [[`--waive ${code} --why REASON`, 'the waiver below']] : []);
    const { lines = findingLines(group), advice = remedy ? renderRemedy(remedy, { buttons: {}, commands }) : [] } =
      pageWording(group, plan, cluster);
    const words = advice.flatMap((part) => part.textContent.split(/[^\w-]+/));
    const fields = Object.entries(FIELDS).filter(([option]) => words.includes(option));
    const coded = lines.with(0, `${lines[0]} [${code}]`);

    return el(
      'li',
      {},
      coded.map((line) => paragraph(el('strong', {}, renderText(sentence(line))))),
      advice,
      fields.map(([option, field]) => el('p', { class: 'soft' }, `In the form, ${option} is “${field}”.`)),
      isWaivable && mayWaive && waiverBox(code, index, Boolean(waivedBy)),
      isWaivable && !mayWaive && el('p', { class: 'soft' }, 'Your token cannot waive this check.'),
    );
  });
}

function renderStep(/** @type {Plan['steps'][0]} */ step) {
  const { node, role, fromType, toType, fromVersion = 'unknown', toVersion, outOfServiceSeconds, already } = step;
  const [from, to] = toVersion ? [fromVersion, toVersion] : [fromType, toType];
  const change = already ? 'no change' : from === to ? from : `${from} → ${to}`;
  const outage = already || !outOfServiceSeconds ? '' : `, out of service for about ${took(outOfServiceSeconds)}`;
  return el('li', {}, el('strong', {}, node), ` (${ROLES[role]}): `, el('span', { class: 'whole' }, change), outage);
}

/** Names the nodes that the request does not select. */
function renderLeftOut(/** @type {Plan} */ plan, /** @type {Clusters} */ seen) {
  const nodes = seen.clusters.find(({ name }) => name === plan.cluster)?.nodes ?? [];
  const count = nodes.length - plan.steps.length;
  if (count <= 0) return undefined;

  const names = nodes.map(({ name }) => name).filter((name) => !plan.steps.some(({ node }) => node === name));
  // Until EC2 has named the nodes, the poll has only their addresses.
  const list = names.length === count ? `: ${names.toSorted().join(', ')}` : '';
  return paragraph(el('strong', {}, `This leaves out ${plural(count, 'node')}${list}.`));
}

function renderSchedule(/** @type {Plan} */ { cluster, notBefore, begins, opens }) {
  const rule = 'Nodes are stopped only during the maintenance window';
  const start = begins && paragraph(sentence(begins));
  if (!notBefore) return [opens.length > 0 ? paragraph(`${rule}, which opens ${opens.join('; ')}.`) : start];

  const replanned = '. It is planned again then, so the order of the nodes may change.';
  const overtaken = 'This one is rejected if it would undo an unplanned change.';
  return [
    paragraph('The update starts on ', el('strong', {}, clock(notBefore, zonedTime(notBefore))), replanned),
    ...(opens.length > 0 ? [paragraph(`${rule}.`), start] : []),
    paragraph(`Until then, other updates of ${cluster} can run. ${overtaken}`),
  ];
}

function renderUsage(/** @type {Plan['sizes']} */ sizes) {
  const gigabytes = (/** @type {number | null} */ bytes) =>
    bytes === null ? 'unknown' : `${Math.round((bytes / 2 ** 30) * 10) / 10} GB`;
  const describe = (/** @type {TypeSize} */ { type, vcpus, memoryBytes, burstable }) =>
    `${type}: ${vcpus ?? 'unknown'} vCPUs, ${gigabytes(memoryBytes)}${burstable ? ', burstable' : ''}`;

  const titles = ['Node', 'Load, 15 min', 'Memory in use', 'Disk free', 'Current type', 'New type'];
  const rows = sizes.map(({ node, load, memoryBytes, diskFreeBytes, diskBytes, now, then }) => {
    const disk = diskBytes ? `${gigabytes(diskFreeBytes)} of ${gigabytes(diskBytes)}` : 'unknown';
    const texts = [node, load?.toFixed(1) ?? 'unknown', gigabytes(memoryBytes), disk, describe(now), describe(then)];
    const cells = texts.map((text, column) => el('td', { 'data-title': titles[column] }, text));
    return el('tr', {}, cells);
  });
  const headings = titles.map((title) => el('th', { scope: 'col' }, title));
  const table = el('table', {}, el('thead', {}, el('tr', {}, headings)), el('tbody', {}, rows));
  return el('details', {}, el('summary', {}, 'Current resource usage'), table);
}

/** What the update will do besides its steps, one sentence each. */
function consequences(/** @type {Plan} */ plan, /** @type {Clusters} */ seen) {
  const { fallbackTypes, elections, erases, queued } = plan;
  const { canary } = plan.spec;
  const gates = (plan.gates ?? []).filter((gate) => gate !== 'beforeLeader' || elections > 0);
  const places = gates.map((gate) => GATES[gate] ?? gate).join(' and ');
  const whose = seen.may.includes('approve') ? 'an' : 'someone else’s';
  const election = elections === 1 ? 'One leader election' : `Each of ${elections} leader elections`;
  return [
    fallbackTypes && `Fallback types, in order: ${fallbackTypes.join(', ')}.`,
    canary && `The first resized voter is tried as the leader for ${took(canary.seconds)}.`,
    places ? `The update waits for ${whose} approval ${places}.` : plan.hasWork && 'The update asks for no approval.',
    elections > 0 && `${election} interrupts writes for a few seconds.`,
    erases && `The scavenge erases ${erases}.`,
    ...plan.notes,
    queued && sentence(queued.message),
  ];
}

function verdictOf(/** @type {Plan} */ plan) {
  const isOnlyFrozen = plan.reasons.length === 1 && plan.reasons[0].code === 'frozen';
  if (isOnlyFrozen) return 'The update cannot start because the cluster is frozen.';
  if (plan.verdict === 'refused') return 'The update would be rejected.';
  if (!plan.hasWork) return 'No node needs a change.';
  const ready = `Ready to ${plan.notBefore ? 'schedule' : 'start'}.`;
  return plan.verdict === 'ready' && affectedBookings(plan).length === 0
    ? ready
    : `${ready} Review the warnings first.`;
}

const affectedBookings = (/** @type {Plan} */ { bookings = [] }) => bookings.filter(({ prospect }) => prospect);

/**
 * The verdict with its reasons, and the nodes in order.
 * @param {Plan} plan
 * @param {Clusters} seen
 * @param {string[]} [waive]
 * @returns {import('./dom.js').Child[]}
 */
export function renderOutline(plan, seen, waive) {
  const heading = el('h3', { tabindex: '-1' }, verdictOf(plan));
  const findings = renderFindings(plan, seen, waive);
  if (plan.verdict === 'refused') return [heading, el('ul', { class: 'objections' }, findings)];

  const bookings = affectedBookings(plan).map((booking) =>
    el('li', {}, paragraph('Booked for ', renderBooking(booking, plan.cluster)), renderProspect(booking)),
  );
  return [
    heading,
    el('ul', { class: 'objections' }, bookings, findings),
    ...(plan.caveats ?? []).map((caveat) => paragraph(el('strong', {}, caveat))),
    el('ol', { class: 'planned' }, plan.steps.map(renderStep)),
  ];
}

/**
 * @param {Plan} plan
 * @param {string[]} waive The waivers with which it was made.
 * @param {Clusters} seen
 * @returns {import('./dom.js').Child[]}
 */
export function renderPlan(plan, waive, seen) {
  const outline = renderOutline(plan, seen, waive);
  if (plan.verdict === 'refused') return outline;

  return [
    ...outline,
    renderLeftOut(plan, seen),
    ...consequences(plan, seen).map((text) => text && paragraph(renderText(text))),
    ...renderSchedule(plan),
    plan.sizes.length > 0 && renderUsage(plan.sizes),
    !plan.hasWork && waive.length > 0 && paragraph('The update only records the waiver.'),
  ];
}
