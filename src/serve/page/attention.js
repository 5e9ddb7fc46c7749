// Shows what needs an operator: below the heading, in the cluster selector and in the tab's title.

/** @import { Controls } from './advice.js' */
/** @import { AttentionItem, Cluster, Clusters, Notice } from './types.js' */
/** @import { View } from './view.js' */
import { commandButton, controlsOf } from './actions.js';
import { addressOf, linkTo } from './address.js';
import { besideSteps, renderNotice, renderRemedy, renderRemedyOf, renderSteps } from './advice.js';
import { $, el, show } from './dom.js';
import { capitalize, clock, renderRequest, sentence } from './text.js';
import { hasProblem, isLoading, updateInView } from './view.js';

/**
 * For each kind of item that has no notice, the words before its time.
 * @type {Record<string, string>}
 */
const TIME_OF = { failedUpdate: ' on ', rejectedBooking: ' on ', overdueBooking: ' since ' };

const REVIEW_DATA_LOSS =
  'check that every node has its volume mounted, also after a start (findmnt, /etc/fstab). Then choose “New update”, ' +
  'and waive earlierDataLoss in its plan. A resize to the current type changes no node';

/** A cluster in a few words: what it needs most urgently, or else the state of its update, or else its headline. */
function shortStatus(/** @type {Clusters} */ seen, /** @type {Cluster} */ cluster) {
  const [first, ...others] = cluster.needsOperator ?? [];
  const update = updateInView(cluster);
  if (isLoading(seen)) return 'loading…';
  if (first) return first.title.replaceAll('`', '') + (others.length > 0 ? `, and ${others.length} more` : '');
  if (cluster.trouble) return 'its updates cannot be read';
  if (update) return `update ${update.heading.state}`;
  return cluster.brief ?? 'loading…';
}

/** The selector. Without a `current` cluster, it is the way back from a wrong address. */
export function showSelector(/** @type {Clusters} */ seen, /** @type {Cluster | undefined} */ current, isLost = false) {
  $('clusters').hidden = seen.clusters.length < 2 && Boolean(current);
  const links = seen.clusters.map((cluster) => {
    const style = hasProblem(cluster) ? 'alarm' : cluster.needsOperator && 'asks';
    const status = `${isLost ? 'last seen: ' : ''}${shortStatus(seen, cluster)}`;
    const attributes = { href: addressOf(cluster.name), 'aria-current': cluster === current && 'true', class: style };
    return el('a', attributes, cluster.name, el('span', {}, status));
  });
  show('clusters', links);
}

/** The tab's title. Its mark covers every cluster, so that one tab is enough. */
export function tabTitle(/** @type {Clusters} */ seen, /** @type {View | undefined} */ view) {
  const needy = seen.clusters.filter((cluster) => cluster.needsOperator);
  const mark = needy.some(hasProblem) ? '▲ ' : needy.length > 0 ? '● ' : '';
  const describe = (/** @type {Cluster} */ cluster) => `${cluster.name}: ${shortStatus(seen, cluster)}`;
  const others = needy.filter((cluster) => cluster !== view?.cluster).map(describe);
  if (!view) return mark + [...others, 'esdb-rollout'].join(' · ');

  const { cluster, update, isOpened } = view;
  if (cluster.needsOperator) return mark + [describe(cluster), ...others].join(' · ');
  const own = isOpened && update ? `${cluster.name}: ${update.what}, ${update.state}` : describe(cluster);
  return mark + [...others, own].join(' · ');
}

/** The notice of an approval that the request asked for, if nothing is wrong. The banner then has the button. */
export function requestedGate(/** @type {Cluster} */ { attention, update, notices }) {
  if (attention !== 'approval' || update?.waiting?.code !== 'approvalAwaited') return undefined;
  return notices.find(({ code, severity }) => code === 'approvalAwaited' && severity === 'alert');
}

/** Whether the banner has the cluster's next steps. Otherwise its update's card has them. */
export function hasStepsInBanner(/** @type {View} */ { cluster, update, isPast }) {
  if (cluster.notices.some(({ severity }) => severity === 'alert')) return true;
  const isCardShown = Boolean(update) && !isPast;
  return !isCardShown && (!cluster.update?.waiting || cluster.notices.some(({ severity }) => severity !== 'info'));
}

function renderItem(/** @type {AttentionItem} */ { kind, title, update = '', since }, /** @type {View} */ view) {
  const link = update !== view.update?.update && [' ', linkTo('Show it', view.cluster.name, update)];
  const time = since ? [TIME_OF[kind], clock(since)] : [];
  return el('p', {}, el('strong', {}, renderRequest(capitalize(title))), time, '.', link);
}

function renderAlert(/** @type {Notice} */ notice, /** @type {View} */ view, /** @type {Controls} */ controls) {
  const { seen, cluster, update } = view;
  // The card of a failure has the remedy for a node that it left down.
  if (update === cluster.update && notice.code === update?.failure?.code) return [renderNotice(notice)];

  // One step starts all the voters that the quorum lacks.
  const isStartInSteps = cluster.notices.some((other) => other.code === 'quorumLost' && other.inSteps && other.command);
  if (notice.code === 'voterDown' && notice.command && isStartInSteps) return [renderNotice(notice)];

  const mayReview = cluster.commands.includes('start') && seen.may.includes('waive');
  if (notice.code === 'earlierDataLoss' && notice.severity === 'warning' && mayReview) {
    return [renderNotice(notice), ...renderRemedy(REVIEW_DATA_LOSS)];
  }
  return [renderNotice(notice), ...renderRemedyOf(notice, controls)];
}

/** The banner below the heading. It is about the cluster, whichever update is open. */
export function showAlerts(/** @type {View} */ view) {
  const { seen, cluster, isPast } = view;
  if (isLoading(seen)) return show('alerts');

  const current = cluster.update ?? undefined;
  const isCardShown = Boolean(view.update) && !isPast;
  const place = isCardShown ? 'on this page' : 'on the page of the latest update';
  const controls = controlsOf(cluster, isCardShown || updateInView(cluster) ? current : undefined, place);

  const gate = requestedGate(cluster);
  const approve = gate && current?.commands.includes('approve') && commandButton('approve', current, cluster);
  const allSteps = hasStepsInBanner(view) ? (cluster.steps ?? []) : [];
  const steps = allSteps.filter(({ action }) => !(approve && action === 'approve'));

  // The card of a failure has a canary's verdict.
  const isVerdict = (/** @type {Notice} */ { code, title }) =>
    code === 'canaryFailed' && !title && code === view.update?.failure?.code;
  const notices = cluster.notices.filter(
    (notice) => notice.severity !== 'info' && notice !== gate && !isVerdict(notice),
  );
  const isAboutNetwork = notices.some(({ code }) => ['nodeUnreachable', 'storeAway'].includes(code));
  const items = (cluster.needsOperator ?? []).filter(({ kind }) => kind in TIME_OF);

  $('alerts').dataset.state = hasProblem(cluster) ? 'failed' : 'waiting';
  show(
    'alerts',
    gate && el('div', { class: 'heading' }, el('strong', {}, sentence(gate.message)), approve),
    notices.flatMap((notice) => renderAlert(notice, view, besideSteps(controls, steps))),
    isAboutNetwork && el('p', {}, `The machine and the network are those of the worker ${seen.worker}, not yours.`),
    renderSteps(steps, controls),
    items.map((item) => renderItem(item, view)),
  );
}
