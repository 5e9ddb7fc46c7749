//! The rules for faults that are never repaired: the operator is alerted, the advice is accepted, a cancellation ends
//! the update, and a rollback restores the voters. They apply once every other fault has been repaired.

use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{
    Checker, Entry, NOTICED_WITHIN, RESULTS, has_event, is_follow_up, is_rolling_back, operation, planned_member,
    since_selection, track_since,
};
use crate::lasting::{Damage, LastingFault};
use crate::on_call::{ADVISED, ON_CALL};
use crate::preconditions::Hazard;

const fn minutes(n: u64) -> Duration {
    Duration::from_secs(60 * n)
}

/// An update that makes no progress must alert within this time.
const ALERTS_WITHIN: Duration = minutes(65);

/// Allows for an orphaned command, its declared restart (10 minutes) and the resume of a group (12 minutes).
const CANCELLED_WITHIN: Duration = minutes(30);

/// An event store that commits nothing for this long has lost its quorum for good. S6 has a shorter limit.
const STORE_LOST_AFTER: Duration = minutes(10);

/// A cancelled update that has alerted for this long, parked for a node that is not back, counts as ended.
const PARKED_FOR: Duration = minutes(5);

#[derive(Debug, Default)]
pub(super) struct LivenessTruth {
    /// When the update last had an alert or made progress, or else when these rules began to apply.
    quiet_since: Option<Duration>,
    /// Since when nothing has justified the wait of a cancelled update.
    may_end_since: Option<Duration>,
    /// Since when a cancelled update has been parked, with an alert, for a node that is not back.
    parked_since: Option<Duration>,
    /// The length of the event store's log, and when it last grew.
    committed_len: usize,
    committed_at: Duration,
    /// Whether the run ended with an update that can never finish.
    is_stuck: bool,
}

/// The position of the operator's `RollbackRequested`, if that is what started the update's rollback.
fn rollback_by_the_operator(history: &[Entry]) -> Option<usize> {
    let at = history.iter().position(|e| e.kind == "RollbackRequested" && e.text("by") == ON_CALL)?;
    let starts_it = is_rolling_back(&history[..=at]) && !is_rolling_back(&history[..at]);
    starts_it.then_some(at)
}

/// Whether the request names the node, and another type for it than the `actual` one.
fn lacks_requested_type(history: &[Entry], node: &str, actual: &str) -> bool {
    let request = &history[0];
    let is_requested = request.list("nodes").any(|requested| requested == node);
    let mut targets = request.text("targetInstanceType").split(',');
    is_requested && !targets.any(|target| target == actual || target == format!("{node}={actual}"))
}

/// Whether the node's last result is `NodeUpdated`, and its `actual` type is not the one from before the update.
fn keeps_new_type(history: &[Entry], node: &str, actual: &str) -> bool {
    let is_updated = crate::policy::results(history).get(node).is_some_and(|result| result.kind == "NodeUpdated");
    is_updated && planned_member(history, node).is_some_and(|member| member["oldType"] != actual)
}

impl Checker {
    /// Whether node `n` has a lasting fault, which no operator repairs.
    pub fn is_broken(&self, n: usize) -> bool {
        self.lasting.iter().any(|fault| matches!(fault, LastingFault::Node(broken, _) if *broken == n))
    }

    /// Whether a lasting fault fails every start of node `n`, which the update has tried and has not given up.
    pub(super) fn cannot_start(&self, w: &World, n: usize) -> bool {
        if self.current_node() != Some(n) || !self.nodes[n].start_failed {
            return false;
        }

        let member = planned_member(self.history(), &self.names[n]);
        let stop = self.last_of(n, &["InstanceStopRequested"]);
        let last_fallback = stop.and_then(|e| e.list("returnTypes").last()).or(member.map(|member| &member["oldType"]));

        self.lasting.iter().any(|fault| match fault {
            LastingFault::SoldOut(sold_out) => {
                let has_no_fallback = last_fallback.is_some_and(|fallback| fallback == sold_out);
                // A fallback needs a recorded intent.
                let cannot_record_fallback = w.instance_type(n) == *sold_out && self.store_needs(w, n);
                has_no_fallback || cannot_record_fallback
            }
            fault => *fault == LastingFault::Node(n, Damage::NeverStarts),
        })
    }

    /// Whether node `n` belongs to the event store, and can never write again.
    pub fn store_volume_hangs(&self, n: usize) -> bool {
        self.is_own_store && self.lasting.contains(&LastingFault::Node(n, Damage::VolumeHangs))
    }

    /// Whether lasting faults of other voters leave the event store no quorum without voter `n`.
    fn store_needs(&self, w: &World, n: usize) -> bool {
        let is_lost = |m: usize| {
            let hangs = self.lasting.contains(&LastingFault::Node(m, Damage::VolumeHangs));
            hangs || (self.is_broken(m) && !super::responds(w, m))
        };
        let working = (0..self.voters).filter(|m| *m != n && !is_lost(*m)).count();
        self.is_own_store && n < self.voters && 2 * working <= self.voters
    }

    /// Whether an update that can never finish may leave its tag or a changed priority on node `n`.
    pub(super) fn is_stuck_at(&self, n: usize) -> bool {
        let election = self.last_of(n, &["ElectionPriorityRequested", "ElectionPriorityRestored"]);
        self.liveness.is_stuck && (self.current_node() == Some(n) || election.is_some_and(Entry::is_intent))
    }

    /// Whether such an update has an event whose type starts with `prefix`, and so may owe its cleanup.
    pub(super) fn is_stuck_after(&self, prefix: &str) -> bool {
        let needs_cleanup =
            |e: &Entry| e.kind.starts_with(prefix) || (prefix == "Group" && e.data.get("adoptedGroups").is_some());
        self.liveness.is_stuck && self.history().iter().any(needs_cleanup)
    }

    fn is_caught_up(&self, n: usize) -> bool {
        self.nodes[n].caught_up_at.is_some_and(|at| at + NOTICED_WITHIN > self.observed_at)
    }

    /// The current node, if the update has begun to change it and it is not back, or no worker can see that it is.
    fn awaited_node(&self) -> Option<usize> {
        let n = self.current_node()?;

        let is_out_of_reach = |m: usize| self.was_unreachable(m, self.observed_at);
        let is_leader_out_of_reach =
            (0..self.voters).any(|m| self.nodes[m].leads_since.is_some() && is_out_of_reach(m));
        let is_visibly_back = self.is_caught_up(n) && !is_out_of_reach(n) && !is_leader_out_of_reach;
        let is_forgotten = self.forgets_terminated && self.lasting.contains(&LastingFault::Node(n, Damage::Terminated));
        if is_visibly_back || is_forgotten {
            return None;
        }

        let has_begun = since_selection(self.history()).any(|e| e.is_intent() && e.kind != "TagRequested");
        has_begun.then_some(n)
    }

    /// Checks the active update, given whether its status has an alert and whether it is parked. Returns whether the
    /// run is over, because nothing more can happen.
    pub fn check_liveness(&mut self, now: Duration, has_alert: bool, is_parked: bool) -> bool {
        if self.liveness.committed_len != self.read_to {
            self.liveness.committed_len = self.read_to;
            self.liveness.committed_at = now;
        }
        let store_idle_for = now - self.liveness.committed_at;

        // Until the repair, workers crash, and each new process counts its blocked hour from the start.
        let quiet_since =
            if has_alert { now } else { self.liveness.quiet_since.unwrap_or(now).max(self.progressed_at()) };
        self.liveness.quiet_since = Some(quiet_since);

        // A cancelled update either waits for its node, or must end.
        let is_cancelled = has_event(self.history(), "CancelRequested");
        let awaits_node = self.awaited_node().is_some();
        let has_store = store_idle_for < minutes(1);
        track_since(&mut self.liveness.may_end_since, is_cancelled && !awaits_node && has_store, now);
        track_since(&mut self.liveness.parked_since, is_cancelled && awaits_node && is_parked && has_alert, now);

        let exceeds = |since: Option<Duration>, limit| since.is_some_and(|since| now - since > limit);
        let has_broken_voter = (0..self.voters).any(|n| self.is_broken(n));
        let is_store_lost = has_broken_voter && store_idle_for > STORE_LOST_AFTER;
        self.liveness.is_stuck = is_store_lost || exceeds(self.liveness.parked_since, PARKED_FOR);

        if exceeds(self.liveness.may_end_since, CANCELLED_WITHIN) {
            let what = "the update was cancelled, has no node to wait for, and has not ended";
            self.violation("cancel", now, what.into());
        } else if now - quiet_since > ALERTS_WITHIN {
            self.violation("alert", now, "the update has made no progress for 65 minutes, without an alert".into());
        }

        self.liveness.is_stuck || !self.violations.is_empty()
    }

    /// When any update last had a command, a node's result or its end.
    fn progressed_at(&self) -> Duration {
        let is_progress = |e: &&Entry| e.is_command() || e.is_end() || e.is_one_of(RESULTS);
        let progress = self.histories.values().filter_map(|history| history.iter().rfind(is_progress));
        progress.map(|e| e.at).max().unwrap_or_default()
    }

    /// Checks the responses to the operator's commands.
    pub(super) fn check_on_call(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let refused = entry.data["command"]["revision"].as_u64().and_then(|revision| history.get(revision as usize));
        // A rollback lifts the pause itself.
        let is_overtaken = |command: &Entry| {
            let later = &history[command.revision as usize..];
            command.kind == "ResumeRequested" && has_event(later, "RollbackRequested")
        };
        if let Some(command) = refused.filter(|command| command.text("why") == ADVISED && !is_overtaken(command)) {
            self.violation("advice", entry.at, format!("the advised {} is refused: {}", command.kind, entry.data));
        } else if let Some(voter) = self.unrestored_voter(w, history, entry) {
            let what = format!("only replicas are broken, and the rollback left {voter} unrestored: {}", entry.data);
            self.violation("rollback", entry.at, what);
        }
    }

    /// A voter that the operator's rollback has not restored when it ends, or when the operator has to give it up.
    fn unrestored_voter(&self, w: &World, history: &[Entry], entry: &Entry) -> Option<&str> {
        let give_up = history.iter().find(|e| e.kind == "CancelRequested" || e.is_end())?;
        if give_up.revision != entry.revision || operation(history) != "Ec2InstanceTypeUpdate" {
            return None;
        }

        // The rollback is either an update of its own, or the operator's command to this one.
        let rollback_from = if is_follow_up(history) { 0 } else { rollback_by_the_operator(history)? };

        // The update never abandons a replica that it has taken out of service.
        if !self.are_only_replicas_broken() || self.awaited_node().is_some() {
            return None;
        }

        if self.may_leave_voters_unrestored(w, history, entry) {
            return None;
        }

        // The rule `data` forbids a further stop after a node has lost its data.
        let lost_data = |e: &Entry| {
            e.kind == "NodeFailed"
                && e.text("code") == "dataLost"
                && self.node_of(e).is_some_and(|n| self.nodes[n].has_shrunk)
        };
        if history[rollback_from..].iter().any(lost_data) {
            return None;
        }

        let is_unrestored = if is_follow_up(history) { lacks_requested_type } else { keeps_new_type };
        let n = (0..self.voters).find(|n| is_unrestored(history, &self.names[*n], w.instance_type(*n)))?;
        Some(&self.names[n])
    }

    fn are_only_replicas_broken(&self) -> bool {
        let is_of_replica = |fault: &LastingFault| match fault {
            LastingFault::Node(n, _) | LastingFault::Unreachable(n) | LastingFault::Replaced { n, .. } => {
                *n >= self.voters
            }
            _ => false,
        };
        self.voters > 2 && self.lasting.iter().all(is_of_replica) && (0..self.voters).all(|n| self.is_caught_up(n))
    }

    /// Whether the event that gives up the rollback has a valid reason.
    fn may_leave_voters_unrestored(&self, w: &World, history: &[Entry], entry: &Entry) -> bool {
        self.is_justified_rejection(w, entry)
            || self.yields_to_same_undo(history, entry)
            || self.is_blocked_by_new_member(w, history, entry)
    }

    fn is_justified_rejection(&self, w: &World, entry: &Entry) -> bool {
        if entry.kind != "UpdateRejected" {
            return false;
        }

        entry.list("reasons").all(|reason| match reason["code"].as_str() {
            // This operator does not remove a tag that EC2 refused to remove earlier.
            Some("fence") => {
                w.facts().instances.iter().any(|instance| instance.details.tags.contains_key(super::FENCE_TAG))
            }
            // A worker that runs on a member plans no update of it, and this operator does not move the worker.
            Some("ownMachine") => {
                entry.incarnation.is_some_and(|worker| self.runs_on.contains_key(&Incarnation(worker)))
            }
            // The rule `name` judges it.
            Some("otherName") => true,
            Some("overwritesLaterResize") => (0..self.nodes.len()).any(|n| self.has_type_of_deleted_resize(w, n)),
            Some("storeOpen") => self.access.is_open(),
            Some("votersDiffer") => {
                (0..self.voters).any(|n| self.hazard_since(Hazard::ClusterSize(n), self.sent_at(entry)).is_some())
            }
            _ => false,
        })
    }

    /// An undo with a window yields to one of the same resize, which is judged instead. So does a queued one.
    fn yields_to_same_undo(&self, history: &[Entry], entry: &Entry) -> bool {
        let request = &history[0].data;
        let successor = entry.text("supersededBy").parse::<Uuid>().ok().and_then(|id| self.histories.get(&id));
        let is_continued = successor.is_some_and(|next| next[0].data["rollbackOf"] == request["rollbackOf"]);

        let is_withdrawn = entry.kind == "CancelRequested" && !has_event(history, "WorkerAssigned");
        let is_replaced = self.last_undo_sent.as_ref().is_some_and(|(next, undone)| {
            let is_another = self.histories.get(next).is_none_or(|next| next[0].id != history[0].id);
            is_another && request["rollbackOf"] == *undone
        });
        is_follow_up(history) && ((request["window"].is_object() && is_continued) || (is_withdrawn && is_replaced))
    }

    /// No node is stopped beside a member that has joined since the plan.
    fn is_blocked_by_new_member(&self, w: &World, history: &[Entry], entry: &Entry) -> bool {
        let is_planned = |n: usize| history.iter().flat_map(Entry::planned).any(|node| node == self.names[n]);
        let has_joined = |n: usize| self.nodes[n].replacement.is_some() && !is_planned(n) && super::responds(w, n);
        entry.text("code") == "unexpectedMember" && (self.voters..self.nodes.len()).any(has_joined)
    }
}
