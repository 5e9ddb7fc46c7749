//! Who holds the update: it is begun where nobody does, watched where another does, and taken over where that one is silent.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{After, Driver, READ_EVERY};
use crate::aggregate::Decision;
use crate::discovery::rest_after_all;
use crate::domain::ids::{Incarnation, NodeName, Revision};
use crate::domain::time::Moment;
use crate::heartbeat::{beat_of, heartbeat_of};
use crate::lease::{HEARTBEAT_EVERY, LEASE, Silence};
use crate::ports::ReadError;
use crate::queue::WhyQueued;
use crate::update::event::{AssignedBecause, NodeOutcome, WorkerAssigned};
use crate::update::react::Waiting;
use crate::update::state::{Holder, State};
use crate::{Acknowledged, Stop};

/// A worker whose hands are full looks again after this long. As a rule it is woken before, as soon as a hand is free.
const HANDS_EVERY: Duration = Duration::from_secs(5);

/// Whoever has given no sign of life for so long has missed one.
const MISSED: Duration = HEARTBEAT_EVERY.saturating_add(Duration::from_millis(2500));

/// What this worker knows of the holder, itself or another.
#[derive(Default)]
pub(super) struct Holding {
    /// Of another holder.
    silence: Silence,
    /// When the holder's heartbeat was last asked for.
    read_at: Option<Moment>,
    /// When this worker last began to send a `WorkerAssigned`.
    take_over_sent: Option<Moment>,
    /// The `WorkerAssigned` by which this worker took the update from another, by its revision, and when it was sent.
    took_over: Option<(Revision, Moment)>,
    /// The node that made this worker offer the update to the others, and that node's result at the time.
    offered: Option<(NodeName, Option<NodeOutcome>)>,
}

impl Holding {
    /// When this worker took the update from another, if it did.
    pub fn took_over_at(&self) -> Option<Moment> {
        self.took_over.map(|(_, at)| at)
    }

    /// Whether this worker offered the update because of a node, and that node is still to be done. Then it does not take back what another worker offers:
    /// two that cannot go on would pass the update to and fro.
    fn is_for_another(&self, state: &State) -> bool {
        self.offered.as_ref().is_some_and(|(node, outcome)| state.results.get(node) == outcome.as_ref())
    }

    /// Notices that this worker holds an update that it took from another, whether its append was acknowledged or found by reading.
    fn note_take_over(&mut self, state: &State, me: Incarnation) {
        let taken = |h: &&Holder| h.incarnation == me && h.reason != AssignedBecause::Admitted;
        self.took_over = match (state.holder.as_ref().filter(taken), self.took_over) {
            (Some(holder), Some((revision, at))) if holder.revision == revision => Some((revision, at)),
            (Some(holder), _) => {
                tracing::info!("took the update over");
                Some((holder.revision, self.take_over_sent.unwrap_or(holder.seen)))
            }
            (None, _) => None,
        };
    }
}

impl Driver {
    /// Whether this worker holds the update.
    pub(super) fn is_mine(&self) -> bool {
        self.aggregate.state().holder.as_ref().is_some_and(|h| h.incarnation == self.worker.writer.incarnation)
    }

    /// Notices who holds the update now.
    pub(super) fn note_holder(&mut self) {
        let me = self.worker.writer.incarnation;
        if self.is_mine() {
            self.shared.hands.hold(self.update);
        } else {
            self.shared.hands.let_go(self.update);
            self.shared.hands.offer(self.update, me, false);
        }
        self.holding.note_take_over(self.aggregate.state(), me);
    }

    /// Takes an update that nobody has begun, where a hand is free, and the limits let it.
    pub(super) async fn begin(&mut self) -> After {
        if *self.stop.borrow() != Stop::No || self.aggregate.state().end.is_some() {
            return self.take(AssignedBecause::Admitted).await;
        }
        if !self.shared.hands.reserve(self.update) {
            self.notices.say("noFreeHand", "this worker has as many updates in hand as it may");
            return After::Rest(HANDS_EVERY);
        }
        let asked = self.shared.reads.load(Ordering::SeqCst);
        let crate::Worker { log, clock, clusters, limits, .. } = &self.worker;
        let may = self
            .shared
            .queue
            .lock()
            .await
            .may_begin(&**log, &**clock, clusters.keys(), *limits, self.update, asked)
            .await;
        let why = match may {
            Ok(Ok(())) => {
                let after = self.take(AssignedBecause::Admitted).await;
                if !self.is_mine() {
                    self.shared.hands.let_go(self.update);
                }
                return after;
            }
            // It is driven again when there is room.
            Ok(Err(WhyQueued::Room { .. } | WhyQueued::NotAdmitted)) => return After::Leave,
            Ok(Err(waits @ WhyQueued::Failures { .. })) => waits.to_string(),
            Err(error) => error.to_string(),
        };
        self.shared.hands.let_go(self.update);
        self.notices.say("notBegun", &why);
        After::Rest(rest_after_all(&self.worker))
    }

    /// Takes an update that nobody holds, or whose holder fell silent.
    async fn take(&mut self, reason: AssignedBecause) -> After {
        if *self.stop.borrow() != Stop::No {
            return After::Leave;
        }
        if self.aggregate.state().end.is_some() {
            return self.leave_ended().await;
        }
        let assigned = WorkerAssigned {
            worker: self.worker.writer.worker.clone(),
            incarnation: self.worker.writer.incarnation,
            reason,
        };
        self.holding.take_over_sent = Some(self.now());
        self.record(assigned).await
    }

    /// Offers the update to the other workers for as long as this one must not do what comes next.
    pub(super) fn offer(&mut self, decision: &Decision) {
        let node = match decision {
            Decision::Wait(Waiting { for_another: true, node, .. }) => node.clone(),
            _ => None,
        };
        self.shared.hands.offer(self.update, self.worker.writer.incarnation, node.is_some());
        if let Some(node) = node {
            let outcome = self.aggregate.state().results.get(&node).cloned();
            self.holding.offered = Some((node, outcome));
        }
    }

    /// Another holds the update: listens for its heartbeats, and takes the update over when it offers it or is silent.
    pub(super) async fn watch_holder(&mut self) -> After {
        let Some(holder) = self.aggregate.state().holder.clone() else { return After::Again };
        let now = self.now();
        let rested = self.holding.read_at.map_or(READ_EVERY, |at| now.since(at));
        if rested < READ_EVERY {
            return After::Rest(READ_EVERY - rested);
        }
        self.holding.read_at = Some(now);
        let Acknowledged { beats, elders, first_written, .. } = self.shared.beats.borrow().clone();
        match self.worker.log.read_last(&holder.worker.stream()).await {
            Ok(last)
                if !self.holding.is_for_another(self.aggregate.state())
                    && heartbeat_of(last.as_ref()).is_some_and(|beat| {
                        beat.handed_over.iter().any(|h| h.update == self.update && h.incarnation == holder.incarnation)
                    }) =>
            {
                return self.take(AssignedBecause::HandedOver).await;
            }
            Ok(last) => {
                self.holding.silence.read(holder.incarnation, beat_of(last.as_ref()), beats, self.worker.clock.now());
                // While a node is down, a process that has just begun waits for no lease, for which it may not live. Its predecessor under the same name has missed a
                // heartbeat by then; anybody else had been silent for a whole lease, as the store's clock says. It does so once: the holder may live all the same.
                let is_new = self.holding.take_over_sent.is_none() && self.node_in_hand_is_down();
                let of_elder = elders.silent_for(holder.incarnation).is_some_and(|silent| silent >= MISSED);
                let silent = last.zip(first_written).map(|(last, first)| first.duration_since(last.created));
                let was_silent = silent.and_then(|s| Duration::try_from(s).ok()).is_some_and(|silent| silent >= LEASE);
                if is_new && (of_elder || was_silent) {
                    return self.take(AssignedBecause::Silent).await;
                }
            }
            // The leader's answer: nobody beats there, nor ever will.
            Err(ReadError::Refused { .. }) => {
                self.holding.silence.read(holder.incarnation, None, beats, self.worker.clock.now());
            }
            Err(error @ (ReadError::Denied { .. } | ReadError::Unavailable { .. })) => {
                tracing::warn!(%error, "the holder's heartbeat cannot be read");
                // What is known of its silence is as old as the last read: it may beat again, or another may hold the update.
                return After::Rest(READ_EVERY);
            }
        }
        if self.holding.silence.expired() {
            return self.take(AssignedBecause::Silent).await;
        }
        self.notices.say("heldByAnother", &format!("held by {} ({})", holder.worker, holder.incarnation));
        After::Rest(READ_EVERY)
    }
}
