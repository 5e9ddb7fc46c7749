//! Invariants of `apply`: each way in which it exits is true of the world at that moment.

use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::foreground::{Ending, Goal};
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::outages::is_down;
use super::{Checker, Entry, NOTICED_WITHIN_RELIABLY, who};
use crate::policy::paused;

/// An exit may rest on a read or a poll that is ten seconds old, and whose response took a few more.
const STALE: Duration = Duration::from_secs(15);

/// A process that has been dead for longer is known to be: a lease, and the interval of the polls.
const DEATH_NOTICED_WITHIN: Duration = Duration::from_secs(25);

/// An exit of `apply`, and the circumstances that the simulation gave it.
pub struct Exited {
    pub update: Uuid,
    pub slot: usize,
    pub session: Incarnation,
    pub workers: Vec<Uuid>,
    pub goal: Goal,
    pub ending: Ending,
    pub interrupted: Option<Duration>,
    pub deadline: Option<Duration>,
    /// Whether no fault has affected its descriptions of the instances.
    pub sees_ec2: bool,
    /// Whether it has not been cut off from the nodes.
    pub sees_nodes: bool,
}

impl Checker {
    /// Records that the process in a slot is running.
    pub fn is_alive(&mut self, slot: usize, is_standing: bool, now: Duration) {
        self.alive_at.insert(slot, (now, is_standing));
    }

    pub fn check_exit(&mut self, w: &World, exited: &Exited) {
        let history = self.histories[&exited.update].clone();
        let exit = Judged { checker: self, w, history: &history, exited, now: w.now() };
        if let Some(untrue) = exit.left_a_node_stopped().or_else(|| exit.untrue_of_the_ending()) {
            let what = format!("{} exits as {:?}, but {untrue}", who(exited.session), exited.ending);
            self.violation("exit", w.now(), what);
        }
    }
}

struct Judged<'a> {
    checker: &'a Checker,
    w: &'a World,
    history: &'a [Entry],
    exited: &'a Exited,
    now: Duration,
}

impl Judged<'_> {
    fn is_recent(&self, at: Duration, within: Duration) -> bool {
        self.now.saturating_sub(at) <= within
    }

    /// Whether another process of this kind has just been running.
    fn has_other_process(&self, is_standing: bool) -> bool {
        self.checker.alive_at.iter().any(|(slot, (at, is_other_standing))| {
            *slot != self.exited.slot && *is_other_standing == is_standing && self.is_recent(*at, DEATH_NOTICED_WITHIN)
        })
    }

    fn reads_the_store(&self) -> bool {
        let contact = self.checker.store_contact.get(&(self.exited.session, self.exited.update));
        contact.is_some_and(|contact| self.is_recent(contact.last, STALE))
    }

    /// Whether a command has arrived that the process may not have read.
    fn was_just_steered(&self) -> bool {
        self.history.iter().any(|e| e.is_command() && e.kind != "PauseRequested" && self.is_recent(e.at, STALE))
    }

    fn end(&self) -> Option<&Entry> {
        self.history.iter().find(|e| e.is_end())
    }

    fn has(&self, kind: &str) -> bool {
        self.history.iter().any(|e| e.kind == kind)
    }

    /// Whether the update is paused, parked or awaiting an approval, or has just been.
    fn is_halted(&self) -> bool {
        let current = self.history.iter().rev().take_while(|e| e.kind != "NodeSelected" || self.is_recent(e.at, STALE));
        let halts =
            |e: &Entry| ["UpdateParked", "ApprovalAwaited", "UpdatePaused", "PauseRequested"].contains(&&*e.kind);
        paused(self.history) || current.into_iter().any(halts)
    }

    fn left_a_node_stopped(&self) -> Option<String> {
        let (n, node) = self.checker.nodes.iter().enumerate().find(|(n, node)| {
            let is_stopped = matches!(self.w.instance_state(*n), InstanceState::Stopping | InstanceState::Stopped);
            node.ours && !node.stopped_externally && is_stopped
        })?;

        let Exited { goal, ending, sees_ec2, .. } = *self.exited;
        let is_new = node.off_since.is_some_and(|since| self.is_recent(since, STALE));
        let is_excused = match self.end() {
            Some(_) => ending == Ending::NodeNotRunning || goal == Goal::Guard,
            None if self.reads_the_store() => {
                (self.has_other_process(true) && (goal != Goal::Recover || is_new))
                    || (self.has_other_process(false) && (goal == Goal::Guard || is_new))
            }
            // Another process has stopped the node. This one cannot read EC2 either, or has read it just before the stop.
            None => {
                (!sees_ec2 || is_new)
                    && self.checker.holder().is_some_and(|holder| !self.exited.workers.contains(&holder.0))
            }
        };
        (!is_excused).then(|| format!("{} is stopped", self.checker.names[n]))
    }

    fn untrue_of_the_ending(&self) -> Option<String> {
        let Exited { goal, ending, interrupted, deadline, .. } = *self.exited;
        let ended_as = |kinds: &[&str]| {
            self.end().is_some_and(|end| kinds.contains(&&*end.kind) && end.list("notRunning").next().is_none())
        };
        let polls_reliably = self.checker.noticed_within == NOTICED_WITHIN_RELIABLY;
        let was_silent = |n: usize| self.checker.was_silent_since(n, self.now.saturating_sub(STALE));
        let mut nodes = 0..self.checker.nodes.len();

        let unless = |is_true: bool, untrue: &str| (!is_true).then(|| untrue.to_owned());
        match ending {
            Ending::Completed if goal == Goal::Guard => None,
            Ending::Completed if goal == Goal::Finish && !ended_as(&["UpdateCompleted"]) => {
                Some("the update has not completed".into())
            }
            Ending::Completed => self.member_that_is_down(nodes.end).or_else(|| self.cleanup_that_is_due()),
            Ending::Rejected => unless(ended_as(&["UpdateRejected"]), "the request was not rejected"),
            Ending::Failed => unless(ended_as(&["UpdateFailed"]), "the update has not failed with every node running"),
            Ending::Cancelled => unless(
                ended_as(&["UpdateCancelled", "UpdateSuperseded"]),
                "it was not cancelled with every node running",
            ),
            Ending::NodeNotRunning => {
                let is_recorded = self.end().is_some_and(|end| end.list("notRunning").next().is_some());
                unless(is_recorded || nodes.any(was_silent) || !polls_reliably, "every node responds")
            }
            Ending::MembersUnknown => unless(nodes.all(was_silent) || !polls_reliably, "a node responds"),
            Ending::NeedsOperator => {
                if !self.is_halted() {
                    return Some("the update needs no operator".into());
                }

                // A process that reaches no node cannot tell.
                let can_tell = polls_reliably && self.exited.sees_nodes && !nodes.all(was_silent);
                if can_tell { self.member_that_is_down(self.checker.voters) } else { None }
            }
            Ending::Interrupted => interrupted.map_or(Some("no signal was sent".into()), |at| self.not_paused(at)),
            Ending::TimedOut => match deadline.filter(|deadline| *deadline <= self.now) {
                Some(at) => self.not_paused(at),
                None => Some("its time has not run out".into()),
            },
            Ending::StoreLost => unless(!self.reads_the_store(), "the event store responds to it"),
            Ending::WorkerFailed => {
                let started = self.checker.came_up[&self.exited.session];
                unless(self.checker.was_denied_for_long(started, self.now), "the event store has not denied it")
            }
            Ending::Unreadable => Some("no scenario gives it a cause".into()),
        }
    }

    /// Looks at the first `count` nodes. The voters come first.
    fn member_that_is_down(&self, count: usize) -> Option<String> {
        let Checker { nodes, names, voters, .. } = self.checker;
        let is_member = |n: usize| n < *voters || self.history.iter().flat_map(Entry::planned).any(|m| m == names[n]);
        let is_long = |n: usize| nodes[n].unresponsive_since.is_some_and(|since| !self.is_recent(since, STALE));
        let down = (0..count).find(|n| is_member(*n) && is_down(self.w, *n) && is_long(*n));
        down.map(|n| format!("{} is down", names[n]))
    }

    /// The checks of an update's final event cover what it leaves behind.
    fn cleanup_that_is_due(&self) -> Option<String> {
        if self.end().is_some() || self.was_just_steered() {
            return None;
        }

        if self.has("CancelRequested") {
            return Some("the update is cancelled, and has not ended".into());
        }

        if !self.is_halted() {
            return Some("the update is still running".into());
        }

        let is_open = |n: usize| self.checker.last_of(n, &["TaskStarted", "TaskEnded"]).is_some_and(|e| e.is_intent());
        if (0..self.checker.nodes.len()).any(is_open) {
            return Some("a task is running".into());
        }
        if paused(self.history) { self.checker.drain_or_reservation(self.w) } else { None }
    }

    /// What is wrong after a signal or timeout that came `at` that time.
    fn not_paused(&self, at: Duration) -> Option<String> {
        let was_steered =
            self.history.iter().any(|e| e.is_command() && e.kind != "PauseRequested" && e.at + STALE >= at);
        let may_write = self.reads_the_store() && self.checker.serves(self.exited.session);
        if was_steered || !may_write || self.has_other_process(true) || self.exited.goal == Goal::Guard {
            return None;
        }

        let is_at_rest = paused(self.history) || self.has("CancelRequested") || self.end().is_some();
        (!is_at_rest).then(|| "the update is not paused".into())
    }
}
