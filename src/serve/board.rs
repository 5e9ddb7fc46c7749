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

use super::on_demand::{Looker, OnDemand, on_demand};
use crate::aggregate::{Operation, Warning};
use crate::app::admissions::{admissions_without_leader, queue_wait_in};
use crate::app::tracked::{Tracked, read_many};
use crate::codec::{Admissions, written_at};
use crate::config::Config;
use crate::domain::ids::{ClusterName, InstanceType, NodeName, Revision, UpdateId, WorkerName};
use crate::domain::time::Moment;
use crate::ports::{Clock, EventLog, ReadError};
use crate::update::event::Reason;
use crate::views::hearing::Hearing;
use crate::views::trouble::{Account, Heard};
use crate::worker::{
    AwsEvent, Freeze, Queue, events_of_aws, frozen, heir, listen, read_all, read_entries, read_without_leader,
};

/// Minimum interval between refreshes, regardless of the number of clients.
const AGAIN_AFTER: Duration = Duration::from_millis(250);

/// Maximum age of a snapshot that is served without waiting. A client that polls every second gets the snapshot that
/// its previous request triggered.
const FRESH: Duration = Duration::from_secs(2);

/// Time that a request waits for a refresh. After that it gets the last snapshot, with its age.
pub(super) const PATIENCE: Duration = Duration::from_secs(1);

/// Interval between checks of why queued updates have no worker.
const QUEUE_EVERY: Duration = Duration::from_secs(10);

/// Number of ended updates that are read before the running ones are refreshed again.
const A_TURN: usize = 200;

/// The verdict of an update whose stream the event store refuses to read.
const UNREADABLE: &str = "unreadable";

/// One entry in the list of updates.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Summary {
    pub update: UpdateId,
    pub cluster: ClusterName,
    pub verdict: &'static str,
    /// The verdict as `list` displays it, such as `rolled back` for a `cancelled` verdict after a rollback.
    pub standing: &'static str,
    pub strategy: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<Operation>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    pub target_instance_type: Option<InstanceType>,
    pub by: Option<String>,
    pub why: Option<String>,
    pub requested_at: Option<jiff::Timestamp>,
    pub seconds: f64,
    pub elections: u32,
    pub not_running: Vec<NodeName>,
    /// The reasons for a rejection.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<Reason>,
}

impl Summary {
    pub fn of(cluster: &ClusterName, account: Account) -> Self {
        let overview = account.progress;
        let (standing, strategy, operation) =
            (overview.standing(), overview.strategy_name(), overview.operation().cloned());
        let (progress, warnings) = (overview.progress, overview.warnings);
        Self {
            update: progress.update,
            cluster: cluster.clone(),
            verdict: progress.verdict,
            standing,
            strategy,
            operation,
            warnings,
            target_instance_type: progress.target_instance_type,
            by: progress.by,
            why: progress.why,
            requested_at: progress.requested_at,
            seconds: progress.seconds,
            elections: progress.elections,
            not_running: progress.not_running,
            reasons: progress.reasons,
        }
    }
}

/// An update with its full history, and observations from other streams.
#[derive(Clone, Debug)]
pub(super) struct WholeUpdate {
    pub followed: Arc<Tracked>,
    /// Monitors the heartbeats of the lease holder.
    hearing: Option<Hearing>,
    /// The lease holder's liveness, and the reason why no worker has picked up the update.
    pub heard: Heard,
}

impl WholeUpdate {
    /// Wraps an update that has no observations yet.
    pub fn of(followed: Tracked) -> Self {
        Self { followed: Arc::new(followed), hearing: None, heard: Heard::default() }
    }

    /// Whether the update is still waiting for a worker.
    fn is_untaken(&self) -> bool {
        self.followed.state().holder.is_none() && self.followed.state().end.is_none()
    }

    /// Builds the update's current status.
    pub fn account(&self, clock: &dyn Clock) -> Account {
        self.followed.account(&self.heard, clock)
    }
}

/// The updates of one cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Updates {
    /// Every admitted update, oldest first, followed by the one that is waiting to supersede the active update.
    pub order: Vec<UpdateId>,
    /// The active update.
    pub active: Option<UpdateId>,
    /// The running updates and the latest update.
    pub whole: BTreeMap<UpdateId, WholeUpdate>,
    /// Summaries of the older updates that have been read so far.
    pub ended: BTreeMap<UpdateId, Arc<Summary>>,
    /// The change freeze that is in effect.
    pub frozen: Option<Freeze>,
    /// AWS scheduled events for the cluster's instances.
    pub announced: Vec<AwsEvent>,
    /// The error of the last refresh, if it failed.
    pub trouble: Option<String>,
    /// Whether the last attempt to read the ended updates failed.
    pub ended_unreadable: bool,
}

impl Updates {
    /// Returns the active update, or else the latest.
    pub fn foremost(&self) -> Option<&WholeUpdate> {
        self.active.as_ref().or(self.order.last()).and_then(|id| self.whole.get(id))
    }

    /// Whether every update has been read.
    pub fn are_complete(&self) -> bool {
        self.order.len() == self.whole.len() + self.ended.len()
    }

    /// Whether some updates are still being read. After a failed read they are missing, but not loading.
    pub fn is_loading(&self) -> bool {
        !self.are_complete() && self.trouble.is_none() && !self.ended_unreadable
    }

    /// Returns summaries of the updates that have been read, newest first.
    pub fn summaries<'a>(
        &'a self,
        cluster: &'a ClusterName,
        clock: &'a dyn Clock,
    ) -> impl Iterator<Item = Summary> + 'a {
        self.order.iter().rev().filter_map(move |id| match self.whole.get(id) {
            Some(whole) => Some(Summary::of(cluster, whole.account(clock))),
            None => self.ended.get(id).map(|ended| Summary::clone(ended)),
        })
    }
}

/// A snapshot of everything that the server reads from the event store.
#[derive(Clone, Debug, Default)]
pub(super) struct Board {
    pub clusters: BTreeMap<ClusterName, Updates>,
    /// The last heartbeat of this worker and of each lease holder.
    pub beats: BTreeMap<WorkerName, jiff::Timestamp>,
    /// The start of the last successful refresh, for the cluster where that is oldest.
    pub read: Option<Moment>,
}

impl Board {
    /// Returns an update if its full history is cached.
    pub fn whole(&self, update: UpdateId) -> Option<&WholeUpdate> {
        self.clusters.values().find_map(|updates| updates.whole.get(&update))
    }
}

/// The background task that refreshes the cache.
struct BoardReader {
    ways: Ways,
    clusters: Vec<ClusterReader>,
    /// The admissions of all clusters, and the time at which they were read.
    queue: (Queue, Option<Moment>),
}

/// The dependencies that every read needs.
struct Ways {
    config: Config,
    me: WorkerName,
    log: Arc<dyn EventLog>,
    clock: Arc<dyn Clock>,
}

struct ClusterReader {
    name: ClusterName,
    admissions: Admissions,
    updates: Updates,
    /// The start of the last successful refresh.
    read: Option<Moment>,
    /// The start of the first refresh that has failed since then.
    unread: Option<Moment>,
}

/// Starts the task that refreshes the cache. It reads nothing until a client requests a snapshot.
pub(super) fn board(config: Config, me: WorkerName, log: Arc<dyn EventLog>, clock: Arc<dyn Clock>) -> OnDemand<Board> {
    let (looker, board) = on_demand(AGAIN_AFTER, FRESH, clock.clone());
    let of = |name: &ClusterName| ClusterReader {
        name: name.clone(),
        admissions: Admissions::default(),
        updates: Updates::default(),
        read: None,
        unread: None,
    };
    let clusters = config.clusters.keys().map(of).collect();
    let reader = BoardReader { ways: Ways { config, me, log, clock }, clusters, queue: (Queue::default(), None) };
    tokio::spawn(reader.run(looker));
    board
}

impl BoardReader {
    async fn run(mut self, looker: Looker<Board>) {
        loop {
            looker.asked().await;
            loop {
                let began = self.ways.clock.now();
                let board = self.read_board().await;
                looker.show(began, board);
                if !self.read_ended().await {
                    break;
                }
            }
        }
    }

    /// Reads the new events of all running updates, concurrently.
    async fn read_board(&mut self) -> Board {
        let Self { ways, clusters, queue } = self;
        let workers = holders(clusters).chain([ways.me.clone()]).collect::<BTreeSet<_>>();
        let looks = clusters.iter_mut().map(|cluster| async {
            let began = ways.clock.now();
            let looked = cluster.read_updates(ways).await;
            if looked.is_ok() {
                (cluster.read, cluster.unread) = (Some(began), None);
            } else if let Err(ReadError::Unavailable { .. }) = &looked {
                let since = *cluster.unread.get_or_insert(began);
                cluster.look_without_leader(ways.clock.now().since(since), ways).await;
            }
            cluster.updates.trouble = looked.err().map(|error| error.to_string());
        });
        let (_, beats) = join(join_all(looks), join_all(workers.into_iter().map(|worker| ways.beat(worker)))).await;
        let untaken = clusters.iter_mut().flat_map(|c| c.updates.whole.values_mut()).filter(|whole| whole.is_untaken());
        ways.say_what_holds_back(untaken.collect(), queue).await;
        Board {
            read: clusters.iter().map(|c| c.read).min().flatten(),
            clusters: clusters.iter().map(|c| (c.name.clone(), c.updates.clone())).collect(),
            beats: beats.into_iter().flatten().collect(),
        }
    }

    /// Reads a batch of ended updates for each cluster. Returns whether the result needs to be published.
    async fn read_ended(&mut self) -> bool {
        let mut changed = false;
        for cluster in self.clusters.iter_mut().filter(|cluster| cluster.updates.trouble.is_none()) {
            let before = (cluster.updates.ended.len(), cluster.updates.ended_unreadable);
            cluster.read_ended(&self.ways).await;
            changed |= before != (cluster.updates.ended.len(), cluster.updates.ended_unreadable);
        }
        changed
    }
}

/// Returns the lease holders as of the last refresh.
fn holders(clusters: &[ClusterReader]) -> impl Iterator<Item = WorkerName> {
    let states = clusters.iter().flat_map(|c| c.updates.whole.values()).map(|whole| whole.followed.state());
    states.filter(|state| state.end.is_none()).filter_map(|state| Some(state.holder.as_ref()?.worker.clone()))
}

impl Ways {
    /// Returns the time of a worker's last heartbeat, if it can be read.
    async fn beat(&self, worker: WorkerName) -> Option<(WorkerName, jiff::Timestamp)> {
        let last = self.log.read_last(&worker.stream()).await.ok().flatten()?;
        Some((worker, written_at(&last)))
    }

    /// Reads the new events of an update, and checks its lease holder's heartbeat.
    async fn read_on(&self, mut whole: WholeUpdate) -> Result<WholeUpdate, ReadError> {
        let (log, clock) = (&*self.log, &*self.clock);
        let news =
            read_entries(log, whole.followed.update, whole.followed.history.next_revision(), clock.now()).await?;
        if !news.is_empty() {
            Arc::make_mut(&mut whole.followed).history.extend(news);
        }
        let held_back = whole.heard.held_back.take().filter(|_| whole.is_untaken());
        let state = whole.followed.state();
        let Some(holder) = state.holder.as_ref().filter(|_| state.end.is_none()) else {
            (whole.hearing, whole.heard) = (None, Heard::default());
            whole.heard.held_back = held_back;
            return Ok(whole);
        };
        let same = whole.hearing.take().filter(|hearing| hearing.incarnation() == holder.incarnation);
        let mut hearing = same.unwrap_or_else(|| Hearing::of(holder, clock.now()));
        listen(&mut hearing, log, clock).await;
        whole.heard = hearing.heard(clock.now());
        if holder.worker == self.me
            && let Some(silent) = whole.heard.silent.take()
        {
            // This worker is evidently alive, so its heartbeats are missing because the event store does not accept
            // them.
            whole.heard = Heard::with_store_away(Duration::from_secs_f64(silent));
        }
        whole.hearing = Some(hearing);
        Ok(whole)
    }

    /// Determines why queued updates have no worker. This reads other clusters' streams and rarely changes, so it is
    /// rate-limited.
    async fn say_what_holds_back(&self, untaken: Vec<&mut WholeUpdate>, (queue, read): &mut (Queue, Option<Moment>)) {
        let now = self.clock.now();
        if untaken.is_empty() || read.is_some_and(|read| now.since(read) < QUEUE_EVERY) {
            return;
        }
        // The next refresh retries a failed read.
        if queue.read(&*self.log, self.config.clusters.keys()).await.is_err() {
            return;
        }
        for whole in untaken {
            let why = queue_wait_in(queue, &*self.log, &*self.clock, &self.config, whole.followed.update).await;
            whole.heard.held_back = why.unwrap_or_default();
        }
        *read = Some(now);
    }
}

impl ClusterReader {
    async fn read_updates(&mut self, ways: &Ways) -> Result<(), ReadError> {
        let next = self.admissions.last.map_or(Revision(0), Revision::next);
        let stream = self.name.admission_stream();
        let known = self.updates.whole.values().filter(|whole| whole.followed.state().end.is_none());
        let known: Vec<WholeUpdate> = known.cloned().collect();
        let name = self.name.clone();
        let frozen = frozen(&*ways.log, &name, ways.clock.wall());
        let announced = events_of_aws(&*ways.log, &name, ways.clock.wall());
        let (admitted, read, frozen, announced) =
            join4(read_all(&*ways.log, &stream, next), self.read_on(known, ways), frozen, announced).await;
        self.admissions.read_on(&admitted?);
        read?;
        self.updates.frozen = frozen?;
        // A user who cannot read the AWS events can still see the updates.
        self.updates.announced = announced.unwrap_or_default();
        let Admissions { active, ever, .. } = &self.admissions;
        let heir = match active.and_then(|active| self.updates.whole.get(&active)) {
            // A superseding update exists only if the active one was cancelled in its favour.
            Some(whole) if whole.followed.state().cancelled.as_ref().is_some_and(|c| c.superseded_by.is_some()) => {
                let heir = heir(&*ways.log, &*ways.clock, whole.followed.update, &self.name).await?;
                heir.filter(|heir| !ever.contains(heir))
            }
            Some(_) | None => None,
        };
        self.updates.order = ever.iter().copied().chain(heir).collect();
        self.updates.active = *active;
        let kept: BTreeSet<UpdateId> = active.iter().chain(ever.last()).chain(&heir).copied().collect();
        let whole = std::mem::take(&mut self.updates.whole);
        let (whole, let_go): (BTreeMap<_, _>, BTreeMap<_, _>) =
            whole.into_iter().partition(|(id, _)| kept.contains(id));
        self.updates.whole = whole;
        for (id, whole) in let_go.into_iter().filter(|(id, _)| ever.contains(id)) {
            let summary = Summary::of(&self.name, whole.followed.account(&Heard::default(), &*ways.clock));
            self.updates.ended.insert(id, Arc::new(summary));
        }
        let unread = |id: UpdateId| WholeUpdate::of(Tracked::empty(id));
        let new = kept.into_iter().filter(|id| !self.updates.whole.contains_key(id)).map(unread).collect();
        self.read_on(new, ways).await
    }

    /// Reads the running updates from individual nodes, while the event store has had no leader for `away`.
    async fn look_without_leader(&mut self, away: Duration, ways: &Ways) {
        if self.read.is_none() && self.updates.whole.is_empty() {
            // The cache is empty if the page is first opened during the outage, as happens after an alert.
            let Admissions { active, ever, .. } = admissions_without_leader(&*ways.log, &self.name).await;
            (self.updates.active, self.updates.order) = (active, ever);
            self.updates.whole =
                active.map(|active| (active, WholeUpdate::of(Tracked::empty(active)))).into_iter().collect();
        }
        let under_way = self.updates.whole.values_mut().filter(|whole| whole.followed.state().end.is_none());
        join_all(under_way.map(|whole| async move {
            let update = whole.followed.update;
            let Some((history, heard)) = read_without_leader(&*ways.log, &*ways.clock, update, away).await else {
                whole.heard = Heard::with_store_away(away);
                return;
            };
            // The nodes that respond can lag behind what has already been read.
            if history.next_revision() >= whole.followed.history.next_revision() {
                whole.followed = Arc::new(Tracked { update, history });
            }
            whole.heard = heard;
        }))
        .await;
    }

    async fn read_on(&mut self, updates: Vec<WholeUpdate>, ways: &Ways) -> Result<(), ReadError> {
        for read in join_all(updates.into_iter().map(|whole| ways.read_on(whole))).await {
            let whole = read?;
            self.updates.whole.insert(whole.followed.update, whole);
        }
        Ok(())
    }

    /// Reads the newest batch of ended updates that have no summary yet.
    async fn read_ended(&mut self, ways: &Ways) {
        let Updates { order, whole, ended, ended_unreadable, .. } = &mut self.updates;
        let missing = order.iter().rev().filter(|id| !whole.contains_key(id) && !ended.contains_key(id));
        let mut reads = read_many(&*ways.log, &*ways.clock, missing.copied().take(A_TURN).collect());
        let summarize = |tracked: Tracked| Summary::of(&self.name, tracked.account(&Heard::default(), &*ways.clock));
        *ended_unreadable = false;
        while let Some((id, read)) = reads.next().await {
            let summary = match read {
                Ok(tracked) => summarize(tracked),
                // The stream was deleted permanently, so it is not read again.
                Err(ReadError::Refused { found, .. }) => Summary {
                    verdict: UNREADABLE,
                    standing: UNREADABLE,
                    why: Some(found),
                    ..summarize(Tracked::empty(id))
                },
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
