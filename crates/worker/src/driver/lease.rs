//! The lease on an update: acquiring it, monitoring another holder, handing it over, and taking it over on expiry.
//!
//! A worker acquires the lease by appending `WorkerAssigned`, and renews it with its heartbeats (`crate::heartbeat`).
//! The expiry rules are in [`crate::lease`].
//!
//! A holder that may not start its node offers the lease, and keeps retrying. A process that has made an offer takes no
//! other for that node. One that could not confirm that the update is its cluster's takes none until it can.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Driver, NextIteration, READ_INTERVAL};
use crate::discovery::admission_poll_interval;
use crate::domain::ids::{Incarnation, NodeName, Revision};
use crate::domain::owner::Owner;
use crate::domain::reason;
use crate::domain::time::Moment;
use crate::event::{AssignedBecause, NodeOutcome, UpdateRejected, WorkerAssigned};
use crate::heartbeat::beat_of;
use crate::lease::{Silence, expires_early};
use crate::lifecycle::state::{Holder, State};
use crate::ports::{ReadError, StoredEvent};
use crate::store::heartbeats::heartbeat_of;
use crate::store::queue::WhyQueued;
use crate::update::admission::{Candidate, Verdict};
use crate::{HeartbeatStatus, Stop};

/// How often a worker with no free slot checks for one.
const SLOT_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// This worker's view of the lease, whichever worker holds it.
#[derive(Default)]
pub(super) struct LeaseState {
    /// Tracks the expiry of another worker's lease.
    silence: Silence,
    /// When the lease holder's heartbeat was last read.
    read_at: Option<Moment>,
    /// When this worker last started to append a `WorkerAssigned`.
    take_over_sent: Option<Moment>,
    /// The revision and send time of the `WorkerAssigned` with which this worker took over from another.
    took_over: Option<(Revision, Moment)>,
    /// The node that made this worker offer the update for handover, and that node's result at the time.
    offered: Option<(NodeName, Option<NodeOutcome>)>,
    /// Whether this worker has offered the update because it could handle no node.
    has_offered_all: bool,
}

impl LeaseState {
    /// When this worker took over from another, if it did.
    pub fn took_over_at(&self) -> Option<Moment> {
        self.took_over.map(|(_, at)| at)
    }

    /// Whether this worker offered the update for handover because it cannot handle a node, and that node is still
    /// pending. Such a worker declines other workers' offers, or else two workers that cannot continue would pass the
    /// update back and forth.
    fn needs_another_worker(&self, state: &State) -> bool {
        self.offered.as_ref().is_some_and(|(node, outcome)| state.results.get(node) == outcome.as_ref())
    }

    /// Detects a takeover by this worker, whether its append was acknowledged or only found by a later read.
    fn note_take_over(&mut self, state: &State, me: Incarnation) {
        let is_own_takeover = |holder: &&Holder| holder.incarnation == me && holder.reason != AssignedBecause::Admitted;
        let Some(holder) = state.holder.as_ref().filter(is_own_takeover) else {
            self.took_over = None;
            return;
        };

        let is_noted = self.took_over.is_some_and(|(revision, _)| revision == holder.revision);
        if !is_noted {
            tracing::info!("took over the update");
            self.took_over = Some((holder.revision, self.take_over_sent.unwrap_or(holder.seen)));
        }
    }
}

impl Driver {
    /// Whether this worker holds the lease.
    pub(super) fn holds_lease(&self) -> bool {
        self.aggregate.state().holder.as_ref().is_some_and(|h| h.incarnation == self.worker.writer.incarnation)
    }

    /// Updates the worker slots and the takeover state to match the current lease holder.
    pub(super) fn note_holder(&mut self) {
        let me = self.worker.writer.incarnation;
        if self.holds_lease() {
            self.shared.slots.hold(self.update, self.aggregate.is_exempt_from_limits());
        } else {
            self.shared.slots.free(self.update);
            self.shared.slots.offer(self.update, me, false);
        }
        self.lease.note_take_over(self.aggregate.state(), me);
    }

    /// Acquires the lease on an update that has not started, if a slot is free and the limits allow it.
    pub(super) async fn acquire_new_lease(&mut self) -> NextIteration {
        if *self.stop.borrow() != Stop::No || self.aggregate.state().end.is_some() {
            return self.acquire_lease(AssignedBecause::Admitted).await;
        }

        let mut limits = self.worker.limits;
        if self.aggregate.is_exempt_from_limits() {
            limits.fleet = usize::MAX;
            limits.failures = None;
            self.shared.slots.hold(self.update, true);
        } else if !self.shared.slots.reserve(self.update) {
            self.wait_log.log_once(reason::NO_FREE_HAND, "this worker is running its maximum number of updates");
            return NextIteration::Sleep(SLOT_POLL_INTERVAL);
        }

        let reads_before = self.shared.reads.load(Ordering::SeqCst);
        let crate::Worker { log, clock, clusters, .. } = &self.worker;
        let permission = self
            .shared
            .queue
            .lock()
            .await
            .may_begin(&**log, &**clock, clusters.keys(), limits, self.update, reads_before)
            .await;

        let why = match permission {
            Ok(Ok(())) => {
                let after = self.acquire_lease(AssignedBecause::Admitted).await;
                if !self.holds_lease() {
                    self.shared.slots.free(self.update);
                }
                return after;
            }
            // Discovery starts a new driver when the update reaches the front of the queue.
            Ok(Err(WhyQueued::Room { .. } | WhyQueued::NotAdmitted)) => return NextIteration::Exit,
            Ok(Err(waits @ WhyQueued::Failures { .. })) => waits.to_string(),
            Err(error) => error.to_string(),
        };

        self.shared.slots.free(self.update);
        self.wait_log.log_once(reason::NOT_BEGUN, &why);
        NextIteration::Sleep(admission_poll_interval(&self.worker))
    }

    /// Acquires the lease by appending `WorkerAssigned`, unless this worker is stopping or the update has finished. A
    /// booking that has missed its limit is rejected instead, and a worker with a wrong clock leaves it to another.
    async fn acquire_lease(&mut self, reason: AssignedBecause) -> NextIteration {
        if *self.stop.borrow() != Stop::No {
            return NextIteration::Exit;
        }
        if self.aggregate.state().end.is_some() {
            return self.finish().await;
        }
        match self.verdict_of_the_time().await {
            Some(Verdict::Reject(reasons)) => return self.record(UpdateRejected { reasons }).await,
            Some(Verdict::Wait(_)) => return NextIteration::Sleep(SLOT_POLL_INTERVAL),
            Some(Verdict::Admit) | None => {}
        }

        let assigned = WorkerAssigned {
            worker: self.worker.writer.worker.clone(),
            incarnation: self.worker.writer.incarnation,
            reason,
        };
        self.lease.take_over_sent = Some(self.now());
        self.record(assigned).await
    }

    async fn verdict_of_the_time(&self) -> Option<Verdict> {
        let state = self.aggregate.state();
        if state.holder.is_some() {
            return None;
        }
        let time = self.shared.time_for(state, &self.worker, &self.handle).await;
        Candidate::stored(self.update, state, time)?.verdict_of_the_time()
    }

    /// Takes the lease from another worker, unless the update belongs to another cluster that runs. If that is stopped,
    /// a standing worker takes the lease in order to record why the update waits, and to end it after a cancellation.
    async fn take_over(&mut self, reason: AssignedBecause) -> NextIteration {
        if self.ownership.check(self.aggregate.state(), &self.handle).await {
            // The holder may have resumed during the check, so read its heartbeat again.
            self.lease.read_at = None;
            return NextIteration::Again;
        }
        let is_standing = self.shared.scope.is_standing();
        let is_stopped = matches!(self.ownership.owner(), Owner::AnotherCluster(other) if other.is_stopped);
        if is_standing && is_stopped {
            return self.acquire_lease(reason).await;
        }
        if let Some(error) = self.ownership.error(self.update, self.aggregate.state()) {
            if is_standing && self.wait_log.is_new_code(reason::CLUSTER_DIFFERS) {
                tracing::error!(%error, "not taking over the update");
            }
            return NextIteration::Sleep(READ_INTERVAL);
        }
        self.acquire_lease(reason).await
    }

    /// Offers the update for handover while there is a `node` that requires another worker, or if all do.
    pub(super) fn offer_lease(&mut self, node: Option<NodeName>, all_nodes: bool) {
        self.shared.slots.offer(self.update, self.worker.writer.incarnation, all_nodes || node.is_some());
        self.lease.has_offered_all |= all_nodes;
        if let Some(node) = node {
            let outcome = self.aggregate.state().results.get(&node).cloned();
            self.lease.offered = Some((node, outcome));
        }
    }

    /// Monitors the heartbeats of the lease holder, and takes over when it offers the update or its lease expires.
    pub(super) async fn watch_holder(&mut self) -> NextIteration {
        let Some(holder) = self.aggregate.state().holder.clone() else { return NextIteration::Again };
        let now = self.now();
        let elapsed = self.lease.read_at.map_or(READ_INTERVAL, |at| now.since(at));
        if elapsed < READ_INTERVAL {
            return NextIteration::Sleep(READ_INTERVAL - elapsed);
        }
        self.lease.read_at = Some(now);

        // The check is running, so this does not wait.
        if self.lease.has_offered_all {
            self.ownership.check(self.aggregate.state(), &self.handle).await;
        }

        let HeartbeatStatus { beats, predecessors, first_written, .. } = self.shared.beats.borrow().clone();
        match self.worker.log.read_last(&holder.worker.stream()).await {
            Ok(last) if self.accepts_handover(&holder, last.as_ref()) => {
                return self.take_over(AssignedBecause::HandedOver).await;
            }
            Ok(last) => {
                self.lease.silence.read(holder.incarnation, beat_of(last.as_ref()), beats, self.worker.clock.now());

                // Each process takes over early only once, because the holder may still be alive.
                let is_first_attempt = self.lease.take_over_sent.is_none();
                let as_predecessor = predecessors.silent_for(holder.incarnation);
                let before_start = silence_before_start(last.as_ref(), first_written);
                if is_first_attempt && expires_early(self.current_node_is_down(), as_predecessor, before_start) {
                    return self.take_over(AssignedBecause::Silent).await;
                }
            }
            // The leader refuses the stream permanently, so the holder can never write another heartbeat.
            Err(ReadError::Refused { .. }) => {
                self.lease.silence.read(holder.incarnation, None, beats, self.worker.clock.now());
            }
            Err(error @ (ReadError::Denied { .. } | ReadError::Unavailable { .. })) => {
                tracing::warn!(%error, "cannot read the lease holder's heartbeat");
                // Do not take over on stale data. Since the last read, the holder may have resumed or been replaced.
                return NextIteration::Sleep(READ_INTERVAL);
            }
        }

        if self.lease.silence.expired() {
            return self.take_over(AssignedBecause::Silent).await;
        }
        let detail = format!("lease held by {} ({})", holder.worker, holder.incarnation);
        self.wait_log.log_once(reason::HELD_BY_ANOTHER, &detail);
        NextIteration::Sleep(READ_INTERVAL)
    }

    /// Whether this worker can continue the update, and the holder offers it in its `last` heartbeat.
    fn accepts_handover(&self, holder: &Holder, last: Option<&StoredEvent>) -> bool {
        if self.lease.needs_another_worker(self.aggregate.state()) || self.handle.fleet.account().mismatch().is_some() {
            return false;
        }
        if self.lease.has_offered_all && *self.ownership.owner() != Owner::ThisCluster {
            return false;
        }

        let Some(heartbeat) = heartbeat_of(last) else { return false };
        heartbeat.handed_over.iter().any(|offer| offer.update == self.update && offer.incarnation == holder.incarnation)
    }
}

/// The time from the holder's `last` heartbeat to this process's first, by the event store's clock. `None` if either
/// is unknown, or the holder's is the later one.
fn silence_before_start(last: Option<&StoredEvent>, first_written: Option<jiff::Timestamp>) -> Option<Duration> {
    let last = last?;
    let first_written = first_written?;
    Duration::try_from(first_written.duration_since(last.created)).ok()
}
