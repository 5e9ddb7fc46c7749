//! Invariants of the suspension that the lease holder makes without an intent, while the event store has no leader.

use std::time::Duration;

use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::outages::responds;
use super::{ACT_WINDOW, Checker, Entry, who};

#[derive(Debug, Default)]
pub(super) struct RecoveryTruth {
    /// When the event store last lacked a leader with a majority.
    leaderless_at: Option<Duration>,
    calls: Vec<RecoveryCall>,
}

#[derive(Debug)]
struct RecoveryCall {
    update: Uuid,
    by: Incarnation,
    at: Duration,
    group: String,
    /// The processes for which the stream did not show a suspension by this update.
    unlisted: Vec<String>,
}

impl Checker {
    pub(super) fn observe_store_leader(&mut self, now: Duration, store: &World) {
        let voters = store.config().voters;
        let responding = || (0..voters).filter(|n| responds(store, *n));
        if responding().count() <= voters / 2 || responding().all(|n| store.own_state(n) != NodeState::Leader) {
            self.group_recovery.leaderless_at = Some(now);
        }
    }

    /// Whether a suspension needs no intent, in which case it must be recorded later. A worker that `is_cut_off` from
    /// the event store can tell neither that it has a leader nor that the lease is lost.
    pub(super) fn allows_recovery_suspension(
        &mut self,
        now: Duration,
        (me, is_cut_off): (Incarnation, bool),
        group: &str,
        processes: &[String],
    ) -> bool {
        let history = self.history();
        let is_its_lease = |e: &Entry| e.kind == "WorkerAssigned" && e.incarnation == Some(me.0);
        let is_holder =
            self.holder() == Some(me) || (is_cut_off || !self.serves(me)) && history.iter().any(is_its_lease);
        let mut of_node = history.iter().rev().take_while(|e| e.kind != "NodeSelected");
        let is_out = of_node.any(|e| matches!(&*e.kind, "InstanceStopRequested" | "TaskStarted"))
            && self.current_node().is_some();
        let is_leaderless = is_cut_off || self.group_recovery.leaderless_at.is_some_and(|at| now <= at + ACT_WINDOW);
        let last = history.iter().rfind(|e| e.text("group") == group);
        let is_listed = |p: &String| {
            last.is_some_and(|e| e.kind != "GroupSuspensionLifted" && e.list("processes").any(|listed| listed == p))
        };
        let unlisted: Vec<String> = processes.iter().filter(|p| !is_listed(p)).cloned().collect();
        let update = self.active.filter(|_| is_holder && is_out && is_leaderless);
        let call = update.map(|update| RecoveryCall { update, by: me, at: now, group: group.to_owned(), unlisted });
        self.group_recovery.calls.extend(call);
        update.is_some()
    }

    fn unrecorded_calls(&self) -> impl Iterator<Item = &RecoveryCall> {
        self.group_recovery.calls.iter().filter(|call| {
            let records =
                |e: &Entry| e.kind == "GroupSuspensionRestored" && e.text("group") == call.group && e.at >= call.at;
            !self.histories[&call.update].iter().any(records)
        })
    }

    /// Whether only a worker that never recorded it knew that it had suspended this process.
    pub(super) fn is_suspended_unknown_to_the_stream(&self, group: &str, process: &String) -> bool {
        self.unrecorded_calls().any(|call| call.group == group && call.unlisted.contains(process))
    }

    /// A worker that ends the update has recorded its recovery suspensions.
    pub(super) fn check_recovery_suspensions_recorded(&mut self, now: Duration) {
        let ended_it = |call: &&RecoveryCall| {
            self.histories[&call.update].iter().any(|e| e.is_end() && e.incarnation == Some(call.by.0))
        };
        let what = self
            .unrecorded_calls()
            .find(ended_it)
            .map(|call| format!("{} never recorded that it suspended {}", who(call.by), call.group));
        what.into_iter().for_each(|what| self.violation("recorded", now, what));
    }
}
