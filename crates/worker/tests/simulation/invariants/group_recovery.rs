//! Invariants of the suspension that the lease holder makes without an intent, while the event store has no leader.

use std::time::Duration;

use esdb_rollout_core::domain::cluster::NodeState;
use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::groups::is_in_active_group;
use super::outages::responds;
use super::{ACT_WINDOW, Checker, Entry, since_selection, who};

/// A lease holder that reaches AWS suspends a group again within this time.
const SUSPENDS_WITHIN: Duration = Duration::from_secs(8);

#[derive(Debug, Default)]
pub(super) struct RecoveryTruth {
    /// When the event store last lacked a leader with a majority.
    leaderless_at: Option<Duration>,
    calls: Vec<RecoveryCall>,
    /// Whether the lease holder is dead, or a fault affects its calls.
    is_hindered: bool,
    /// Since when a recovery suspension has been both needed and possible.
    due_since: Option<Duration>,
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
        let has_majority = responding().count() > voters / 2;
        let has_leader = responding().any(|n| store.own_state(n) == NodeState::Leader);
        if !has_majority || !has_leader {
            self.group_recovery.leaderless_at = Some(now);
        }
    }

    /// Whether nothing can undo a lift now: the event store has no leader, and no lease holder can act without it.
    pub(super) fn cannot_suspend(&self, now: Duration) -> bool {
        self.store_is_leaderless(now) && (self.group_recovery.is_hindered || !self.has_a_node_out())
    }

    fn store_is_leaderless(&self, now: Duration) -> bool {
        self.group_recovery.leaderless_at == Some(now)
    }

    /// Checks that the group of the node that the update stopped does not stay active for lack of the event store.
    pub fn check_suspended_again(&mut self, w: &World, holder_reaches_aws: bool) {
        self.group_recovery.is_hindered = !holder_reaches_aws;
        let is_due = holder_reaches_aws && self.store_is_leaderless(w.now()) && self.is_stopped_unprotected(w);
        if !is_due {
            self.group_recovery.due_since = None;
            return;
        }

        let since = *self.group_recovery.due_since.get_or_insert(w.now());
        if w.now() >= since + SUSPENDS_WITHIN {
            self.violation("lifted", w.now(), "the group is not suspended again without the event store".into());
        }
    }

    /// Whether the update has stopped a node whose group would terminate it.
    fn is_stopped_unprotected(&self, w: &World) -> bool {
        let Some(n) = self.current_node() else { return false };
        if w.instance_state(n) == InstanceState::Running || !self.has_a_node_out() {
            return false;
        }
        is_in_active_group(w, n)
    }

    /// Whether a suspension needs no intent, in which case it must be recorded later. A worker that `is_cut_off` from
    /// the event store can tell neither that it has a leader nor that the lease is lost.
    pub(super) fn allows_recovery_suspension(
        &mut self,
        now: Duration,
        me: Incarnation,
        is_cut_off: bool,
        group: &str,
        processes: &[String],
    ) -> bool {
        let Some(update) = self.active else { return false };
        let history = self.history();

        let has_held_lease = history.iter().any(|e| e.kind == "WorkerAssigned" && e.incarnation == Some(me.0));
        let may_miss_takeover = is_cut_off || !self.serves(me);
        let may_act_as_holder = self.holder() == Some(me) || (has_held_lease && may_miss_takeover);
        if !may_act_as_holder {
            return false;
        }

        let was_taken_down = since_selection(history).any(|e| e.is_one_of(&["InstanceStopRequested", "TaskStarted"]));
        if !was_taken_down || self.current_node().is_none() {
            return false;
        }

        let was_just_leaderless = self.group_recovery.leaderless_at.is_some_and(|at| now <= at + ACT_WINDOW);
        if !is_cut_off && !was_just_leaderless {
            return false;
        }

        let last = history.iter().rfind(|e| e.text("group") == group);
        let is_listed = |process: &String| {
            last.is_some_and(|e| {
                e.kind != "GroupSuspensionLifted" && e.list("processes").any(|listed| listed == process)
            })
        };
        let unlisted: Vec<String> = processes.iter().filter(|process| !is_listed(process)).cloned().collect();
        self.group_recovery.calls.push(RecoveryCall { update, by: me, at: now, group: group.to_owned(), unlisted });
        true
    }

    /// Whether the current node has a stop or a task, and has not caught up since.
    fn has_a_node_out(&self) -> bool {
        let steps = ["NodeSelected", "InstanceStopRequested", "TaskStarted", "CaughtUp"];
        self.current_node().and_then(|n| self.last_of(n, &steps)).is_some_and(|e| e.is_intent())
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
        let Some(call) = self.unrecorded_calls().find(ended_it) else { return };
        let what = format!("{} never recorded that it suspended {}", who(call.by), call.group);
        self.violation("recorded", now, what);
    }
}
