//! Caches the updates of the configured clusters. The cache is refreshed only while clients request it.
//!
//! Running updates and each cluster's latest update are kept with their full history, and read incrementally. Older
//! updates never change, so only their summaries are kept.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{join, join_all, join4};
use serde::Serialize;

use super::on_demand::{OnDemand, Publisher, on_demand};
use crate::app::admissions::admissions_without_leader;
use crate::codec::{Admissions, written_at};
use crate::config::Config;
use crate::domain::availability::ClusterPoll;
use crate::domain::ids::{ClusterName, InstanceType, NodeName, Revision, UpdateId, WorkerName};
use crate::domain::time::Moment;
use crate::domain::words::count;
use crate::event::{Operation, Reason};
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::admission::superseding_update;
use crate::store::freeze::read_freeze;
use crate::store::reads::{is_deleted, read_all, read_update};
use crate::store::status::{Intervals, Scope, StatusReader, read_without_leader};
use crate::store::tracked::{Tracked, read_many};
use crate::update::Warning;
use crate::views::Text;
use crate::views::progress::Progress;
use crate::views::trouble::{LiveObservations, UpdateStatus};
use crate::worker::{AwsEvent, Freeze, events_of_aws};

/// Minimum interval between refreshes, regardless of the number of clients.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// Maximum age of a snapshot that is served without waiting. A client that polls every second gets the snapshot that
/// its previous request triggered.
const MAX_AGE: Duration = Duration::from_secs(2);

/// Time that a request waits for a refresh. After that it gets the last snapshot, with its age.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(1);

/// The other streams belong to other clusters too, and rarely change.
const INTERVALS: Intervals = Intervals { heartbeat: Duration::ZERO, other_streams: Duration::from_secs(10) };

/// Number of ended updates that are read before the running ones are refreshed again.
const BATCH_SIZE: usize = 200;

/// The verdict of a released update whose stream was deleted, or cannot be read.
pub(super) const UNREADABLE: &str = "unreadable";

const DELETED: &str = "its stream was deleted";

/// One entry in the list of updates.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct Summary {
    pub update: UpdateId,
    pub cluster: ClusterName,
    pub verdict: &'static str,
    /// The word that `list` displays.
    pub state: &'static str,
    /// `state` in words, such as `rolled back` for a `cancelled` verdict after a rollback.
    pub standing: &'static str,
    /// The request in words, such as `resize to m6i.xlarge`, and any fallback types that were used.
    pub what: String,
    #[cfg_attr(test, schemars(with = "Option<crate::event::spec_fields::Strategy>"))]
    pub strategy: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<Operation>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning<Text>>,
    pub target_instance_type: Option<InstanceType>,
    pub by: Option<String>,
    pub why: Option<String>,
    #[cfg_attr(test, schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    pub requested_at: Option<jiff::Timestamp>,
    pub seconds: f64,
    pub elections: u32,
    pub not_running: Vec<NodeName>,
    /// The reasons for a rejection.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<Reason>,
    /// The start time, while it is a booking.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    pub due_at: Option<jiff::Timestamp>,
}

impl Summary {
    pub fn of(cluster: &ClusterName, tracked: &Tracked, clock: &dyn Clock) -> Self {
        Self::with_progress(cluster, tracked, tracked.progress(clock))
    }

    fn with_progress(cluster: &ClusterName, tracked: &Tracked, overview: Progress) -> Self {
        Self {
            update: overview.update,
            cluster: cluster.clone(),
            verdict: overview.verdict.name(),
            state: overview.state().word(),
            standing: overview.standing(),
            what: overview.what() + &other_types(&overview),
            strategy: overview.strategy,
            operation: overview.operation().cloned(),
            warnings: overview.warnings,
            target_instance_type: overview.target_instance_type,
            by: overview.by,
            why: overview.why,
            requested_at: overview.requested_at,
            seconds: overview.seconds,
            elections: overview.elections,
            not_running: overview.not_running,
            reasons: overview.reasons,
            due_at: tracked.booking().map(|booking| booking.due_at),
        }
    }

    fn of_released(cluster: &ClusterName, tracked: &Tracked, clock: &dyn Clock) -> Self {
        if tracked.is_empty() {
            return Self::unreadable(cluster, tracked.update, DELETED.to_owned(), clock);
        }
        Self::of(cluster, tracked, clock)
    }

    fn unreadable(cluster: &ClusterName, update: UpdateId, why: String, clock: &dyn Clock) -> Self {
        let empty = Self::of(cluster, &Tracked::empty(update), clock);
        Self { verdict: UNREADABLE, state: UNREADABLE, standing: UNREADABLE, why: Some(why), ..empty }
    }
}

/// A clause such as `, but 2 nodes got m6a.xlarge`. It is empty if every updated node has its target type.
fn other_types(overview: &Progress) -> String {
    let counts = overview.other_types();
    if counts.is_empty() {
        return String::new();
    }

    let clauses = counts.into_iter().map(|(other, nodes)| format!("{} got {other}", count(nodes, "node")));
    format!(", but {}", Vec::from_iter(clauses).join(" and "))
}

/// An update with its full history, and observations from other streams.
#[derive(Clone, Debug)]
pub(super) struct LoadedUpdate {
    pub tracked: Arc<Tracked>,
    pub reader: StatusReader,
}

impl LoadedUpdate {
    /// Wraps an update whose other streams have not been read yet.
    pub fn of(tracked: Tracked, scope: &Scope) -> Self {
        Self { tracked: Arc::new(tracked), reader: StatusReader::new(scope.clone(), INTERVALS) }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.tracked.state().end.is_some()
    }

    /// Whether the update was cancelled in favour of another one.
    fn is_superseded(&self) -> bool {
        self.tracked.state().cancelled.as_ref().is_some_and(|cancelled| cancelled.superseded_by.is_some())
    }

    /// Builds the update's current status.
    pub fn status(&self, poll: Option<&ClusterPoll>, clock: &dyn Clock) -> UpdateStatus {
        self.reader.status(&self.tracked, poll, clock)
    }
}

/// The updates of one cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct ClusterUpdates {
    /// Every admitted update, oldest first. If an update is waiting to supersede the active update, it comes last.
    pub order: Vec<UpdateId>,
    /// The active update.
    pub active: Option<UpdateId>,
    /// The running updates and the latest update.
    pub loaded: BTreeMap<UpdateId, LoadedUpdate>,
    /// Summaries of the older updates that have been read so far.
    pub ended: BTreeMap<UpdateId, Arc<Summary>>,
    /// The change freeze that is in effect.
    pub frozen: Option<Freeze>,
    /// The revision of its event.
    pub freeze_revision: Option<Revision>,
    /// AWS scheduled events for the cluster's instances.
    pub scheduled_events: Vec<AwsEvent>,
    /// The error of the last refresh, if it failed.
    pub read_error: Option<String>,
    /// Whether the last attempt to read the ended updates failed.
    pub ended_unreadable: bool,
}

impl ClusterUpdates {
    /// Returns the active update, or else the latest that has a stream.
    pub fn active_or_latest(&self) -> Option<&LoadedUpdate> {
        match self.active {
            Some(active) => self.loaded.get(&active),
            None => self.order.iter().rev().find_map(|id| self.loaded.get(id)),
        }
    }

    /// Whether every update has been read.
    pub fn is_complete(&self) -> bool {
        self.order.len() == self.loaded.len() + self.ended.len()
    }

    /// Whether some updates are still being read. After a failed read this is false, even though some updates are
    /// missing.
    pub fn is_loading(&self) -> bool {
        !self.is_complete() && self.read_error.is_none() && !self.ended_unreadable
    }

    /// Returns summaries of the updates that have been read, newest first.
    pub fn summaries<'a>(
        &'a self,
        cluster: &'a ClusterName,
        clock: &'a dyn Clock,
    ) -> impl Iterator<Item = Summary> + 'a {
        self.order.iter().rev().filter_map(move |id| match self.loaded.get(id) {
            Some(loaded) => Some(Summary::with_progress(cluster, &loaded.tracked, loaded.status(None, clock).progress)),
            None => self.ended.get(id).map(|ended| Summary::clone(ended)),
        })
    }
}

/// A snapshot of everything that the server reads from the event store.
#[derive(Clone, Debug, Default)]
pub(super) struct UpdateCache {
    pub clusters: BTreeMap<ClusterName, ClusterUpdates>,
    /// The last heartbeat of this worker and of each lease holder.
    pub heartbeats: BTreeMap<WorkerName, jiff::Timestamp>,
    /// When the last successful refresh started, for the cluster whose data is oldest.
    pub read: Option<Moment>,
}

impl UpdateCache {
    /// Returns an update if its full history is cached.
    pub fn loaded(&self, update: UpdateId) -> Option<&LoadedUpdate> {
        self.clusters.values().find_map(|updates| updates.loaded.get(&update))
    }
}

/// The background task that refreshes the cache.
struct CacheReader {
    context: ReadContext,
    clusters: Vec<ClusterReader>,
}

/// The dependencies that every read needs.
struct ReadContext {
    scope: Scope,
    me: WorkerName,
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
}

struct ClusterReader {
    name: ClusterName,
    admissions: Admissions,
    updates: ClusterUpdates,
    /// The start of the last successful refresh.
    read: Option<Moment>,
    /// When the current run of failed refreshes began.
    failing_since: Option<Moment>,
}

/// Starts the task that refreshes the cache. It reads nothing until a client requests a snapshot.
pub(super) fn spawn(
    config: Config,
    me: WorkerName,
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
) -> OnDemand<UpdateCache> {
    let (publisher, cache) = on_demand(REFRESH_INTERVAL, MAX_AGE, clock.clone());
    let reader_of = |name: &ClusterName| ClusterReader {
        name: name.clone(),
        admissions: Admissions::default(),
        updates: ClusterUpdates::default(),
        read: None,
        failing_since: None,
    };
    let clusters = config.clusters.keys().map(reader_of).collect();
    let reader = CacheReader { context: ReadContext { scope: config.scope(), me, log, clock }, clusters };
    tokio::spawn(reader.run(publisher));
    cache
}

impl CacheReader {
    async fn run(mut self, publisher: Publisher<UpdateCache>) {
        loop {
            publisher.requested().await;
            loop {
                let started = self.context.clock.now();
                let cache = self.refresh().await;
                publisher.publish(started, cache);
                if !self.read_ended().await {
                    break;
                }
            }
        }
    }

    /// Reads the new events of all running updates, concurrently.
    async fn refresh(&mut self) -> UpdateCache {
        let Self { context, clusters } = self;
        let workers = holders(clusters).chain([context.me.clone()]).collect::<BTreeSet<_>>();
        let heartbeats = workers.into_iter().map(|worker| context.last_heartbeat(worker));
        let refreshes = clusters.iter_mut().map(|cluster| async {
            let started = context.clock.now();
            let result = cluster.read_updates(context).await;
            if result.is_ok() {
                cluster.read = Some(started);
                cluster.failing_since = None;
            } else if let Err(ReadError::Unavailable { .. }) = &result {
                let since = *cluster.failing_since.get_or_insert(started);
                cluster.refresh_without_leader(context.clock.now().since(since), context).await;
            }
            cluster.updates.read_error = result.err().map(|error| error.to_string());
        });
        let (_, heartbeats) = join(join_all(refreshes), join_all(heartbeats)).await;

        UpdateCache {
            read: clusters.iter().map(|cluster| cluster.read).min().flatten(),
            clusters: clusters.iter().map(|cluster| (cluster.name.clone(), cluster.updates.clone())).collect(),
            heartbeats: heartbeats.into_iter().flatten().collect(),
        }
    }

    /// Reads a batch of ended updates for each cluster. Returns whether the result needs to be published.
    async fn read_ended(&mut self) -> bool {
        let mut changed = false;
        for cluster in self.clusters.iter_mut().filter(|cluster| cluster.updates.read_error.is_none()) {
            let before = (cluster.updates.ended.len(), cluster.updates.ended_unreadable);
            cluster.read_ended(&self.context).await;
            changed |= before != (cluster.updates.ended.len(), cluster.updates.ended_unreadable);
        }
        changed
    }
}

/// Returns the lease holders as of the last refresh.
fn holders(clusters: &[ClusterReader]) -> impl Iterator<Item = WorkerName> {
    clusters
        .iter()
        .flat_map(|cluster| cluster.updates.loaded.values())
        .filter(|loaded| !loaded.has_ended())
        .filter_map(|loaded| loaded.tracked.state().holder.as_ref())
        .map(|holder| holder.worker.clone())
}

impl ReadContext {
    /// Returns the time of a worker's last heartbeat, if it can be read.
    async fn last_heartbeat(&self, worker: WorkerName) -> Option<(WorkerName, jiff::Timestamp)> {
        let last = self.log.read_last(&worker.stream()).await.ok().flatten()?;
        Some((worker, written_at(&last)))
    }

    /// Reads the new events of an update, and its status.
    async fn catch_up(&self, mut loaded: LoadedUpdate) -> Result<LoadedUpdate, ReadError> {
        let log = &*self.log;
        let clock = &*self.clock;
        let entries =
            read_update(log, loaded.tracked.update, loaded.tracked.history.next_revision(), clock.now()).await?;
        if !entries.is_empty() {
            Arc::make_mut(&mut loaded.tracked).history.extend(entries);
        }

        loaded.reader.poll_or_log(&loaded.tracked, log, clock).await;

        let is_held_by_me = loaded.tracked.state().holder.as_ref().is_some_and(|holder| holder.worker == self.me);
        if is_held_by_me && let Some(silent) = loaded.reader.heard.silent {
            // This worker is alive, so its heartbeats are missing because the event store does not accept them.
            loaded.reader.replace(LiveObservations::with_store_away(Duration::from_secs_f64(silent)));
        }
        Ok(loaded)
    }
}

impl ClusterReader {
    async fn read_updates(&mut self, context: &ReadContext) -> Result<(), ReadError> {
        let next = self.admissions.last.map_or(Revision(0), Revision::next);
        let stream = self.name.admission_stream();
        let running = self.updates.loaded.values().filter(|loaded| !loaded.has_ended()).cloned().collect();
        let name = self.name.clone();
        let frozen = read_freeze(&*context.log, &name, context.clock.wall());
        let scheduled_events = events_of_aws(&*context.log, &name, context.clock.wall());
        let (admitted, caught_up, frozen, scheduled_events) =
            join4(read_all(&*context.log, &stream, next), self.catch_up(running, context), frozen, scheduled_events)
                .await;

        self.admissions.read_on(&admitted?);
        let latest = self.latest_kept(context).await?;
        caught_up?;
        (self.updates.freeze_revision, self.updates.frozen) = frozen?.unzip();
        // A user who cannot read the AWS events can still see the updates.
        self.updates.scheduled_events = scheduled_events.unwrap_or_default();

        let Admissions { active, ever, .. } = &self.admissions;
        let superseding = match active.and_then(|active| self.updates.loaded.get(&active)) {
            Some(loaded) if loaded.is_superseded() => {
                let superseding =
                    superseding_update(&*context.log, &*context.clock, loaded.tracked.update, &self.name).await?;
                superseding.filter(|update| !ever.contains(update))
            }
            Some(_) | None => None,
        };
        self.updates.order = ever.iter().copied().chain(superseding).collect();
        self.updates.active = *active;

        let kept: BTreeSet<UpdateId> = [*active, latest, superseding].into_iter().flatten().collect();
        self.evict_all_but(&kept, &*context.clock);
        let missing = kept.into_iter().filter(|id| !self.updates.loaded.contains_key(id));
        let unread = missing.map(|id| LoadedUpdate::of(Tracked::empty(id), &context.scope)).collect();
        self.catch_up(unread, context).await
    }

    /// Drops the history of each update that is not in `kept`, and leaves its summary if it was admitted. An update
    /// in `kept` loses its summary, so that it is not counted twice.
    fn evict_all_but(&mut self, kept: &BTreeSet<UpdateId>, clock: &dyn Clock) {
        self.updates.ended.retain(|id, _| !kept.contains(id));
        for (id, loaded) in std::mem::take(&mut self.updates.loaded) {
            if kept.contains(&id) {
                self.updates.loaded.insert(id, loaded);
            } else if self.admissions.ever.contains(&id) {
                let summary = Summary::of_released(&self.name, &loaded.tracked, clock);
                self.updates.ended.insert(id, Arc::new(summary));
            }
        }
    }

    /// The last admitted update that is active or has a stream. The deleted ones after it count as ended.
    async fn latest_kept(&mut self, context: &ReadContext) -> Result<Option<UpdateId>, ReadError> {
        let ClusterUpdates { loaded, ended, .. } = &mut self.updates;
        for &id in self.admissions.ever.iter().rev() {
            if ended.get(&id).is_some_and(|summary| summary.verdict == UNREADABLE) {
                continue;
            }
            let has_ended = loaded.get(&id).is_some_and(LoadedUpdate::has_ended);
            if has_ended || self.admissions.active == Some(id) || !is_deleted(&*context.log, id).await? {
                return Ok(Some(id));
            }
            loaded.remove(&id);
            ended.insert(id, Arc::new(Summary::unreadable(&self.name, id, DELETED.to_owned(), &*context.clock)));
        }
        Ok(None)
    }

    /// Reads the running updates from individual nodes. `away` is how long the event store has had no leader.
    async fn refresh_without_leader(&mut self, away: Duration, context: &ReadContext) {
        if self.read.is_none() && self.updates.loaded.is_empty() {
            // The cache is empty if the page is first opened during the outage, as happens after an alert.
            let Admissions { active, ever, .. } = admissions_without_leader(&*context.log, &self.name).await;
            self.updates.active = active;
            self.updates.order = ever;
            if let Some(active) = active {
                self.updates.loaded.insert(active, LoadedUpdate::of(Tracked::empty(active), &context.scope));
            }
        }

        let running = self.updates.loaded.values_mut().filter(|loaded| !loaded.has_ended());
        join_all(running.map(|loaded| async move {
            let update = loaded.tracked.update;
            let Some((history, heard)) = read_without_leader(&*context.log, &*context.clock, update, away).await else {
                loaded.reader.replace(LiveObservations::with_store_away(away));
                return;
            };
            // The nodes that respond can lag behind what has already been read.
            if history.next_revision() >= loaded.tracked.history.next_revision() {
                loaded.tracked = Arc::new(Tracked { update, history });
            }
            loaded.reader.replace(heard);
        }))
        .await;
    }

    async fn catch_up(&mut self, updates: Vec<LoadedUpdate>, context: &ReadContext) -> Result<(), ReadError> {
        for read in join_all(updates.into_iter().map(|loaded| context.catch_up(loaded))).await {
            let loaded = read?;
            self.updates.loaded.insert(loaded.tracked.update, loaded);
        }
        Ok(())
    }

    /// Reads the newest batch of ended updates that have no summary yet.
    async fn read_ended(&mut self, context: &ReadContext) {
        let ClusterUpdates { order, loaded, ended, ended_unreadable, .. } = &mut self.updates;
        let missing = order.iter().rev().filter(|id| !loaded.contains_key(id) && !ended.contains_key(id));
        let mut reads = read_many(&*context.log, &*context.clock, missing.copied().take(BATCH_SIZE).collect());

        *ended_unreadable = false;
        while let Some((id, read)) = reads.next().await {
            let summary = match read {
                Ok(tracked) => Summary::of_released(&self.name, &tracked, &*context.clock),
                // The refusal is permanent, so the stream is not read again.
                Err(ReadError::Refused { found, .. }) => Summary::unreadable(&self.name, id, found, &*context.clock),
                Err(error) => {
                    tracing::debug!(update = %id, %error, "cannot read an ended update");
                    *ended_unreadable = true;
                    return;
                }
            };
            ended.insert(id, Arc::new(summary));
        }
    }
}
