// Selects the cluster and the update that the address names.

/** @import { Cluster, Clusters, Update, Updates } from './types.js' */
import { readAddress, replaceAddress } from './address.js';
import { messageOf, read } from './api.js';
import { Resource } from './resource.js';

/**
 * @typedef {object} View
 * @property {Clusters} seen The latest poll.
 * @property {Cluster} cluster
 * @property {Update} [update] The update whose card is shown.
 * @property {boolean} isOpened Whether the address names another update than the cluster's view would show.
 * @property {boolean} isPast Whether that update is not the cluster's active or latest one.
 * @property {string} [missing] Why the page cannot show what the address names.
 */

/** Enough for every update that a cluster will ever have. */
const ALL = 1_000_000;

export const hasEnded = (/** @type {{ verdict: string }} */ { verdict }) =>
  ['completed', 'failed', 'cancelled', 'rejected'].includes(verdict);

/** Until the worker's first read of the event store finishes, a missing update does not mean that there is none. */
export const isLoading = (/** @type {Clusters} */ seen) =>
  !seen.readAt && !seen.clusters.some((cluster) => cluster.trouble || cluster.update);

/** Whether a cluster needs more than an approval. */
export const hasProblem = (/** @type {Cluster} */ { needsOperator = [] }) =>
  needsOperator.some(({ kind }) => kind !== 'approval');

/**
 * The updates that the page has shown while their cluster was not idle. They stay in view after their end.
 * @type {Set<string>}
 */
const watched = new Set();

export const updateInView = (/** @type {Cluster} */ { idle, update }) =>
  update && (!idle || watched.has(update.update)) ? update : undefined;

/**
 * Returns an update of a cluster. `resource` reads it unless the poll has it.
 * @param {Resource<Update>} resource
 * @param {Clusters} seen
 * @param {Cluster} cluster
 * @param {string} id
 * @returns {Update | undefined}
 */
export function findUpdate(resource, seen, cluster, id) {
  if (cluster.update?.update === id) return cluster.update;

  // The advice for an ended update changes only once a later one has done its work.
  const isFinal = resource.value?.update === id && hasEnded(resource.value);
  const version = isFinal ? `${cluster.update?.update} ${cluster.update?.verdict}` : seen.at;
  return resource.get(id, version, () => read(`api/updates/${encodeURIComponent(id)}`));
}

/** @type {Resource<Update>} */
const opened = new Resource();

/** @type {Resource<Updates>} */
const searched = new Resource();

/** Completes the first characters of an ID, as a terminal shows them. Returns the ID, or else why there is none. */
function completeId(/** @type {Clusters} */ seen, /** @type {string} */ prefix) {
  const version = searched.value?.loading ? seen.at : '';
  const list = searched.get(prefix, version, () => read(`api/updates?limit=${ALL}`));
  if (searched.error) return { missing: `Update ${prefix} cannot be shown. ${messageOf(searched.error)}` };
  if (!list || list.loading) return { missing: `Looking for update ${prefix}…` };

  const matches = list.updates.filter(({ update }) => update.startsWith(prefix.toLowerCase()));
  if (matches.length === 1) return { id: matches[0].update };
  const count = matches.length > 0 ? 'More than one' : list.complete ? 'No' : 'No readable';
  return { missing: `${count} update has an ID that starts with “${prefix}”.` };
}

/** The cluster for an address that names none. */
function mostUrgent(/** @type {Cluster[]} */ clusters) {
  const isBusy = (/** @type {Cluster} */ { update }) => update && !hasEnded(update);
  return (
    clusters.find(hasProblem) ??
    clusters.find((cluster) => cluster.needsOperator) ??
    clusters.find(isBusy) ??
    clusters[0]
  );
}

/**
 * Builds the view, and completes the address.
 * @param {Clusters} seen
 * @returns {View | undefined} Nothing if the worker lacks the cluster.
 */
export function selectView(seen) {
  const address = readAddress();
  const cluster = address.cluster
    ? seen.clusters.find(({ name }) => name === address.cluster)
    : mostUrgent(seen.clusters);
  if (!cluster) return undefined;
  if (!address.cluster && !isLoading(seen)) replaceAddress(cluster.name);

  const inView = updateInView(cluster);
  let id = address.update;
  if (!id || id === inView?.update) {
    if (inView) watched.add(inView.update);
    return { seen, cluster, update: inView, isOpened: false, isPast: false };
  }

  if (id.length < 32) {
    const completed = completeId(seen, id);
    if (!completed.id) return { seen, cluster, isOpened: true, isPast: false, missing: completed.missing };
    replaceAddress(cluster.name, completed.id);
    id = completed.id;
  }

  const update = findUpdate(opened, seen, cluster, id);
  if (!update) {
    const missing = opened.error ? `This update cannot be shown. ${messageOf(opened.error)}` : 'Loading the update…';
    return { seen, cluster, isOpened: true, isPast: false, missing };
  }
  if (update.cluster && update.cluster !== cluster.name) {
    replaceAddress(update.cluster, update.update);
    return selectView(seen);
  }
  return { seen, cluster, update, isOpened: update !== inView, isPast: update.update !== cluster.update?.update };
}
