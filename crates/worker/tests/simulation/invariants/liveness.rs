//! The rules for faults that are never repaired: the operator is alerted, the advice is accepted, a cancellation ends
//! the update, and a rollback restores the voters. They apply once every other fault has been repaired.

use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, Entry, NOTICED_WITHIN, RESULTS, is_rolling_back, operation, set};
use crate::lasting::{Damage, LastingFault};
use crate::on_call::{ADVISED, ON_CALL};

const fn minutes(n: u64) -> Duration {
    Duration::from_secs(60 * n)
}

const ALERTS_WITHIN: Duration = minutes(65);

/// Allows for an orphaned command, its declared restart (10 minutes) and the resume of a group (12 minutes).
const CANCELLED_WITHIN: Duration = minutes(30);

/// An event store that commits nothing for this long has lost its quorum for good. S6 has a shorter limit.
const STORE_LOST_AFTER: Duration = minutes(10);

/// A cancelled update that has alerted for this long, parked for a node that is not back, counts as ended.
const PARKED_FOR: Duration = minutes(5);

#[derive(Debug, Default)]
pub(super) struct LivenessTruth {
    /// When the operator was last told to act, or else when these rules began to apply.
    told_at: Option<Duration>,
    /// Since when nothing has justified the wait of a cancelled update.
    may_end_since: Option<Duration>,
    parked_since: Option<Duration>,
    /// The length of the event store's log, and when it last grew.
    committed: (usize, Duration),
    /// Whether the run ended with an update that can never finish.
    is_stuck: bool,
}

/// The position of the operator's `RollbackRequested`, if that is what started the update's rollback.
fn rollback_by_the_operator(history: &[Entry]) -> Option<usize> {
    let at = history.iter().position(|e| e.kind == "RollbackRequested" && e.text("by") == ON_CALL)?;
    let starts_it = is_rolling_back(&history[..=at]) && !is_rolling_back(&history[..at]);
    starts_it.then_some(at)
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

        let member = self.history().iter().flat_map(|e| e.list("members")).find(|m| m["node"] == self.names[n]);
        let stop = self.last_of(n, &["InstanceStopRequested"]);
        let last_type = stop.and_then(|e| e.list("returnTypes").last()).or(member.map(|m| &m["oldType"]));
        self.lasting.iter().any(|fault| match fault {
            LastingFault::SoldOut(t) if last_type.is_some_and(|last| last == t) => true,
            // A fallback needs a recorded intent.
            LastingFault::SoldOut(t) => w.instance_type(n) == *t && self.store_needs(w, n),
            fault => *fault == LastingFault::Node(n, Damage::NeverStarts),
        })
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
        let is_of_it =
            |e: &Entry| e.kind.starts_with(prefix) || (prefix == "Group" && e.data.get("adoptedGroups").is_some());
        self.liveness.is_stuck && self.history().iter().any(is_of_it)
    }

    fn is_caught_up(&self, n: usize) -> bool {
        self.nodes[n].caught_up_at.is_some_and(|at| at + NOTICED_WITHIN > self.observed_at)
    }

    /// The current node, if the update has begun to change it and it is not back, or no worker can see that it is.
    fn awaited_node(&self) -> Option<usize> {
        let is_out_of_reach = |n: usize| self.was_unreachable(n, self.observed_at);
        let lacks_leader = (0..self.voters).any(|n| self.nodes[n].leads_since.is_some() && is_out_of_reach(n));
        let n = self.current_node().filter(|n| !self.is_caught_up(*n) || is_out_of_reach(*n) || lacks_leader)?;
        let mut of_node_update = self.history().iter().rev().take_while(|e| e.kind != "NodeSelected");
        of_node_update.any(|e| e.is_intent() && e.kind != "TagRequested").then_some(n)
    }

    /// Checks the active update, given whether its status has an alert and whether it is parked. Returns whether the
    /// run is over, because nothing more can happen.
    pub fn check_liveness(&mut self, now: Duration, has_alert: bool, is_parked: bool) -> bool {
        if self.liveness.committed.0 != self.read_to {
            self.liveness.committed = (self.read_to, now);
        }

        let store_idle_for = now - self.liveness.committed.1;
        let is_progress = |e: &&Entry| e.is_command() || e.is_end() || RESULTS.contains(&e.kind.as_str());
        let progress = self.histories.values().filter_map(|history| history.iter().rfind(is_progress));
        let progressed_at = progress.map(|e| e.at).max().unwrap_or_default();

        let is_cancelled = self.history().iter().any(|e| e.kind == "CancelRequested");
        let is_awaited = self.awaited_node().is_some();
        let has_store = store_idle_for < minutes(1);
        let has_broken_voter = (0..self.voters).any(|n| self.is_broken(n));

        let truth = &mut self.liveness;
        // Until the repair, workers crash, and each new process counts its blocked hour from the start.
        let told_at = if has_alert { now } else { truth.told_at.unwrap_or(now).max(progressed_at) };
        truth.told_at = Some(told_at);
        set(&mut truth.may_end_since, is_cancelled && !is_awaited && has_store, now);
        set(&mut truth.parked_since, is_cancelled && is_awaited && is_parked && has_alert, now);
        let lasts = |since: Option<Duration>, limit| since.is_some_and(|since| now - since > limit);
        truth.is_stuck =
            (has_broken_voter && store_idle_for > STORE_LOST_AFTER) || lasts(truth.parked_since, PARKED_FOR);

        if lasts(truth.may_end_since, CANCELLED_WITHIN) {
            let what = "the update was cancelled, has no node to wait for, and has not ended";
            self.violation("cancel", now, what.into());
        } else if now - told_at > ALERTS_WITHIN {
            self.violation("alert", now, "the update has made no progress for 65 minutes, without an alert".into());
        }

        self.liveness.is_stuck || !self.violations.is_empty()
    }

    /// Checks the responses to the operator's commands.
    pub(super) fn check_on_call(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let history = &self.histories[&update];
        let refused = entry.data["command"]["revision"].as_u64().and_then(|revision| history.get(revision as usize));
        if let Some(command) = refused.filter(|command| command.text("why") == ADVISED) {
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
        let is_follow_up = history[0].data.get("rollbackOf").is_some();
        let rollback_from = if is_follow_up { 0 } else { rollback_by_the_operator(history)? };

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

        let results = crate::policy::results(history);
        let is_unrestored = |n: &usize| {
            let name = self.names[*n].as_str();
            let actual = w.instance_type(*n);
            if is_follow_up {
                let request = &history[0];
                let mut wanted = request.text("targetInstanceType").split(',');
                return request.list("nodes").any(|node| node == name)
                    && !wanted.any(|wanted| wanted == actual || wanted == format!("{name}={actual}"));
            }

            let member = history.iter().flat_map(|e| e.list("members")).find(|member| member["node"] == name);
            results.get(name).is_some_and(|result| result.kind == "NodeUpdated")
                && member.is_some_and(|member| member["oldType"] != actual)
        };
        (0..self.voters).find(is_unrestored).map(|n| self.names[n].as_str())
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
        // This operator does not remove a tag that EC2 refused to remove earlier.
        let is_tagged = w.facts().instances.iter().any(|instance| instance.details.tags.contains_key(super::FENCE_TAG));
        // A worker that runs on a member plans no update of it, and this operator does not move the worker.
        let is_on_a_member = entry.incarnation.is_some_and(|worker| self.runs_on.contains_key(&Incarnation(worker)));
        let is_justified = |code: &str| (is_tagged && code == "fence") || (is_on_a_member && code == "ownMachine");
        if entry.kind == "UpdateRejected"
            && entry.list("reasons").all(|reason| reason["code"].as_str().is_some_and(is_justified))
        {
            return true;
        }

        // An undo with a window yields to one of the same resize, which is judged instead.
        let request = &history[0].data;
        let successor = entry.text("supersededBy").parse::<Uuid>().ok().and_then(|id| self.histories.get(&id));
        let is_continued = successor.is_some_and(|next| next[0].data["rollbackOf"] == request["rollbackOf"]);
        if request.get("rollbackOf").is_some() && request["window"].is_object() && is_continued {
            return true;
        }

        // No node is stopped beside a member that has joined since the plan.
        let is_planned = |n: usize| history.iter().flat_map(Entry::planned).any(|node| node == self.names[n]);
        let has_joined = |n: usize| self.nodes[n].replacement.is_some() && !is_planned(n) && super::responds(w, n);
        entry.text("code") == "unexpectedMember" && (self.voters..self.nodes.len()).any(has_joined)
    }
}
