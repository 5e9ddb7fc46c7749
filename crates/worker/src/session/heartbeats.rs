//! Monitors the heartbeats of a cluster's standing workers, and of an update's lease holder.
//!
//! The checkpoint names the standing workers. That one is alive is shown by two reads of its stream: the new heartbeat
//! was written after the first of them. A heartbeat that follows a gap as long as the lease shows nothing, because a
//! frozen event store can write it long after its worker has died.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::codec::{HandedOver, WorkerHeartbeat};
use crate::domain::ids::{ClusterName, Revision, UpdateId, WorkerName};
use crate::domain::time::Moment;
use crate::foreground::{HolderHeartbeat, LISTEN_FOR, Signals};
use crate::lease::{HEARTBEAT_EVERY, LEASE};
use crate::lifecycle::state::Holder;
use crate::ports::{Clock, EventLog};
use crate::store::heartbeats::{StandingWorker, heartbeat_of, standing_workers};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What is known about one worker.
#[derive(Default)]
struct Monitored {
    /// When the last successful read was sent, and the revision that it found.
    read: Option<(Moment, Option<Revision>)>,
    /// When the last read that found an earlier revision was sent, or else the first read.
    changed_at: Moment,
    heartbeat: Option<WorkerHeartbeat>,
    /// The worker has written a heartbeat at or after this moment.
    alive_at: Option<Moment>,
}

#[derive(Default)]
struct Workers {
    by_name: BTreeMap<WorkerName, Monitored>,
    holder: Option<WorkerName>,
    /// Whether no standing worker is expected, and none has served the cluster recently.
    none_is_known: bool,
    /// When the machine last woke up.
    woke_at: Option<Moment>,
}

pub struct Heartbeats {
    /// `None` if standing workers do not matter.
    cluster: Option<ClusterName>,
    expects_a_worker: bool,
    since: Moment,
    workers: Mutex<Workers>,
}

impl Heartbeats {
    pub fn new(cluster: Option<ClusterName>, now: Moment) -> Self {
        Self { cluster, expects_a_worker: true, since: now, workers: Mutex::default() }
    }

    /// Unless a standing worker is expected, only an earlier heartbeat is a reason to wait for one. It is safe to miss
    /// it, because the lease admits one worker.
    pub fn expecting_a_worker(self, expects_a_worker: bool) -> Self {
        Self { expects_a_worker, ..self }
    }

    fn workers(&self) -> MutexGuard<'_, Workers> {
        self.workers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_standing(&self, heartbeat: Option<&WorkerHeartbeat>) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        heartbeat.is_some_and(|heartbeat| heartbeat.clusters.contains(cluster))
    }

    /// The standing worker that was alive most recently, and when.
    pub fn standing_worker(&self) -> Option<(Moment, WorkerName)> {
        let workers = self.workers();
        let standing = workers.by_name.iter().filter(|(_, worker)| self.is_standing(worker.heartbeat.as_ref()));
        standing.filter_map(|(name, worker)| Some((worker.alive_at?, name.clone()))).max()
    }

    /// Whether a standing worker may be running that has not been heard yet.
    pub fn is_listening(&self, now: Moment) -> bool {
        let is_early = now.since(self.listening_since()) < LISTEN_FOR;
        is_early && self.standing_worker().is_none() && !self.workers().none_is_known
    }

    pub async fn monitor(&self, log: &dyn EventLog, clock: &dyn Clock) -> Infallible {
        tokio::select! {
            biased;
            never = self.discover(log, clock), if self.cluster.is_some() => never,
            never = self.poll(log, clock) => never,
        }
    }

    async fn discover(&self, log: &dyn EventLog, clock: &dyn Clock) -> Infallible {
        loop {
            let asked = clock.now();
            match standing_workers(log, clock.wall()).await {
                Ok(found) => self.note_discovered(found, asked),
                Err(error) => tracing::debug!(%error, "cannot read the standing workers"),
            }
            tokio::time::sleep(HEARTBEAT_EVERY).await;
        }
    }

    /// Monitors those of the standing workers that serve the cluster.
    fn note_discovered(&self, mut found: Vec<StandingWorker>, asked: Moment) {
        found.retain(|worker| self.is_standing(Some(&worker.heartbeat)));

        let mut workers = self.workers();
        if found.is_empty() && !self.expects_a_worker {
            workers.none_is_known = true;
        }
        for StandingWorker { heartbeat, revision, .. } in found {
            workers.by_name.entry(heartbeat.worker.clone()).or_insert(Monitored {
                read: Some((asked, Some(revision))),
                changed_at: asked,
                heartbeat: Some(heartbeat),
                alive_at: None,
            });
        }
    }

    async fn poll(&self, log: &dyn EventLog, clock: &dyn Clock) -> Infallible {
        loop {
            let names: Vec<WorkerName> = {
                let Workers { by_name, holder, .. } = &mut *self.workers();
                by_name.retain(|name, worker| {
                    holder.as_ref() == Some(name) || self.is_standing(worker.heartbeat.as_ref())
                });
                by_name.keys().cloned().collect()
            };
            futures::future::join_all(names.iter().map(|name| self.read(name, log, clock))).await;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn read(&self, name: &WorkerName, log: &dyn EventLog, clock: &dyn Clock) {
        let asked = clock.now();
        let last = match log.read_last(&name.stream()).await {
            Ok(last) => last,
            Err(error) => {
                tracing::debug!(%error, worker = %name, "cannot read the worker's heartbeat");
                return;
            }
        };
        let revision = last.as_ref().map(|last| last.revision);

        let mut workers = self.workers();
        let worker = workers.by_name.entry(name.clone()).or_default();
        match worker.read {
            // A former leader of the event store can return stale reads for a short time.
            Some((_, known)) if revision < known => return,
            Some((_, known)) if revision == known => {}
            Some((before, _)) => {
                let is_timely = before.since(worker.changed_at) < LEASE;
                if is_timely {
                    worker.alive_at = worker.alive_at.max(Some(before));
                }
                worker.changed_at = before;
            }
            None => worker.changed_at = asked,
        }
        worker.read = Some((asked, revision));
        worker.heartbeat = heartbeat_of(last.as_ref());
    }

    /// Monitors this lease holder from now on.
    pub(super) async fn add_holder(&self, name: &WorkerName, log: &dyn EventLog, clock: &dyn Clock) {
        let previous = self.workers().holder.replace(name.clone());
        if previous.as_ref() != Some(name) {
            self.workers().by_name.entry(name.clone()).or_default();
            self.read(name, log, clock).await;
        }
    }

    /// Forgets which workers were alive, because any of them may have died while this machine was suspended.
    pub(super) fn listen_again(&self, now: Moment) {
        let mut workers = self.workers();
        for worker in workers.by_name.values_mut() {
            *worker = Monitored { heartbeat: worker.heartbeat.take(), ..Monitored::default() };
        }
        workers.woke_at = Some(now);
    }

    fn listening_since(&self) -> Moment {
        self.workers().woke_at.unwrap_or(self.since)
    }

    pub(super) fn report(&self, signals: &mut Signals, update: UpdateId, holder: Option<&Holder>) {
        signals.listening_since = self.listening_since();
        signals.standing_worker_at = self.standing_worker().map(|(at, _)| at);
        signals.knows_no_standing_worker = self.workers().none_is_known;
        signals.holder = holder.and_then(|holder| self.holder_heartbeat(update, holder));
    }

    /// What the lease holder's heartbeat shows. `None` until its stream has been read.
    fn holder_heartbeat(&self, update: UpdateId, holder: &Holder) -> Option<HolderHeartbeat> {
        let workers = self.workers();
        let Some(Monitored { read: Some(_), heartbeat, alive_at, .. }) = workers.by_name.get(&holder.worker) else {
            return None;
        };

        let offer = HandedOver { update, incarnation: holder.incarnation };
        Some(HolderHeartbeat {
            is_standing: heartbeat.as_ref().is_some_and(|heartbeat| !heartbeat.clusters.is_empty()),
            offers_the_lease: heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.handed_over.contains(&offer)),
            alive_at: *alive_at,
        })
    }
}
