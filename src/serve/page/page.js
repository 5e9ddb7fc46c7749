// Polls the worker once a second, and renders the page from the latest poll and the address.

/** @import { Target } from './actions.js' */
/** @import { Clusters } from './types.js' */
/** @import { View } from './view.js' */
import { actionButton, describeFreeze } from './actions.js';
import { linkTo, readAddress } from './address.js';
import { copyable } from './advice.js';
import { messageOf, NoResponse, Refused, read } from './api.js';
import { hasStepsInBanner, requestedGate, showAlerts, showSelector, tabTitle } from './attention.js';
import { openConfirmation, refreshConfirmation } from './confirm.js';
import { $, dialog, el, show } from './dom.js';
import { openForm, resetForm } from './form.js';
import { showHistory } from './history.js';
import { showBookings, showUpdates } from './lists.js';
import { showNodes } from './nodes.js';
import { openRetryPlan, refreshPlan } from './plan-dialog.js';
import { resources } from './resource.js';
import { hasToken, isSignedOut, onSignIn, showSignedIn, showSignIn, takeTokenFromAddress } from './session.js';
import { isLost, noteResponse, showStaleness } from './stale.js';
import { nodeNames, sentence, setWorkerTime } from './text.js';
import { renderWarnings, showUpdate } from './update.js';
import { hasEnded, isLoading, selectView } from './view.js';

const POLL_INTERVAL_MS = 1000;

/** Behind another tab, only the title is seen. */
const HIDDEN_POLL_INTERVAL_MS = 10_000;

/** @type {Clusters | undefined} */
let seen;

/** @type {View | undefined} */
let view;

/** The worker's error for the last poll. */
let pollError = '';

/** The numbers of the last poll that was started, and of the last whose result was used. */
const polls = { started: 0, used: 0 };

function showHeading(/** @type {View} */ { seen, cluster }) {
  const { name, summary, frozen, commands } = cluster;
  const status = !isLoading(seen) && summary && `${name}${isLost() ? ', last seen' : ''}: ${summary}`;
  const labels = { start: 'New update', freeze: frozen ? 'Change freeze' : 'Freeze', thaw: 'Thaw' };
  const buttons = commands
    .filter((action) => action !== 'start' || !isLoading(seen))
    .map((action) => el('li', {}, actionButton({ action, cluster: name }, labels[action])));

  show('cluster', status || 'Loading cluster status…');
  show('cluster-commands', buttons);
  show('frozen', frozen && `${describeFreeze(name, frozen)} No node update starts before then.`);
}

function showCluster(/** @type {View} */ view) {
  const { seen, cluster, update, isOpened, isPast, missing } = view;
  showHeading(view);
  showAlerts(view);
  const place = missing ?? (isPast ? 'This is not the cluster’s current update.' : 'This update has ended.');
  show('not-current', isOpened && [el('strong', {}, place), ' ', linkTo(`Show ${cluster.name} now`, cluster.name)]);
  showUpdate(view, { hasSteps: hasStepsInBanner(view), hasApproval: Boolean(requestedGate(cluster)) });

  const events = (cluster.awsEvents ?? []).flatMap(({ what, command }) => [
    el('p', {}, `${sentence(what)} To do so at a time of your choice:`),
    copyable(command),
  ]);
  show('announced', events);
  showNodes(view, showHistory(view), isLost());

  $('idle').hidden = Boolean(update) || isOpened || isLoading(seen);
  $('no-update').hidden = Boolean(cluster.trouble);
  show('last-warnings', !update && cluster.update && renderWarnings(cluster.update, true));
  showBookings(view);
  showUpdates(view);
}

function render() {
  if (isSignedOut()) return;
  view = seen && selectView(seen);
  showStaleness(seen, view?.cluster, pollError);
  $('loading').hidden = Boolean(seen) || !$('stale').hidden;
  $('main').hidden = !view;
  $('unknown-cluster').hidden = !seen || Boolean(view);

  if (seen) {
    showSignedIn(seen);
    showSelector(seen, view?.cluster, isLost());
    refreshPlan(seen);
    refreshConfirmation(seen, view?.update);
    document.title = tabTitle(seen, view);
  }
  if (isLost()) document.title = `▲ ${view?.cluster.name ?? 'esdb-rollout'}: the worker is not responding`;

  const { cluster: name } = readAddress();
  if (view) showCluster(view);
  else if (name) show('unknown-cluster', `This worker has no cluster “${name}”. Choose one of its clusters above.`);
  else show('unknown-cluster', 'This worker’s configuration has no cluster.');
}

async function poll() {
  const number = ++polls.started;
  const token = sessionStorage.getItem('token');
  /** @type {PromiseSettledResult<Clusters>[]} */
  const [result] = await Promise.allSettled([read('api/clusters')]);
  if (number < polls.used || token !== sessionStorage.getItem('token')) return;
  polls.used = number;

  if (result.status === 'fulfilled') {
    seen = result.value;
    pollError = '';
    noteResponse();
    setWorkerTime(seen.at);
    showSignedIn(seen);
    for (const node of seen.clusters.flatMap((cluster) => cluster.nodes)) nodeNames.add(node.name);
  } else if (result.reason instanceof Refused && result.reason.status === 401) {
    showSignIn(hasToken() ? result.reason.message : '');
  } else if (!(result.reason instanceof NoResponse)) {
    pollError = `This page is out of date. ${messageOf(result.reason)}`;
  }
  render();
}

/** Opens the dialog for a button's action. */
function openAction(/** @type {Target} */ target) {
  const cluster = seen?.clusters.find(({ name }) => name === target.cluster);
  if (!seen || !cluster) return;
  const update = [view?.update, cluster.update].find((known) => known?.update === target.update);

  if (target.action === 'start') {
    openForm(seen, cluster);
  } else if (target.action === 'retry' && target.update && (!update || hasEnded(update))) {
    dialog('ask').close();
    openRetryPlan(cluster.name, target.update);
  } else {
    openConfirmation(target, seen, view?.update);
  }
}

/** Forgets what the previous user has read and entered, and reads with the new one. */
function signIn() {
  seen = undefined;
  resetForm();
  poll();
}

document.addEventListener('click', ({ target }) => {
  const json = target instanceof Element && target.closest('button')?.dataset.target;
  if (json) openAction(JSON.parse(json));
});
addEventListener('hashchange', ({ oldURL, newURL }) => {
  // A link with a token must return to the address that it replaced, which only its own event has.
  if (newURL !== location.href) return;
  const token = sessionStorage.getItem('token');
  takeTokenFromAddress(new URL(oldURL).hash);
  if (hasToken() && token !== sessionStorage.getItem('token')) signIn();
  render();
  scrollTo(0, 0);
});
for (const id of ['ask', 'start']) $(id).addEventListener('close', () => isSignedOut() || poll());
resources.addEventListener('change', render);
onSignIn(signIn);
// The time since the last response keeps counting while a poll hangs.
setInterval(() => isLost() && render(), 1000);

takeTokenFromAddress('');
for (;;) {
  // A failure to render one poll must not end the polling.
  if (!isSignedOut()) await poll().catch(reportError);
  await new Promise((resolve) => setTimeout(resolve, document.hidden ? HIDDEN_POLL_INTERVAL_MS : POLL_INTERVAL_MS));
}
