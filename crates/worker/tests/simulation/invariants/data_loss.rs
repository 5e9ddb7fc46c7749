//! The parts of the `data` rule that span attempts and updates. A volume that a command has formatted is not reported as
//! kept after a rerun. After a node has lost its data, or may have, no later update selects another voter, and no canary
//! is elected, until an operator has reviewed that. A node may have lost its data if its instance was terminated during
//! a command, or if a failed command may reboot it while no update waits for that.

use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::canary::is_recovery;
use super::runs::{COMMAND, RunState};
use super::{Checker, Entry, answered_by, is_follow_up, operation};
use crate::policy::decides_failure;

/// The event's verdict on the node's data: `yes`, `no` or `unknown`.
fn data_kept(entry: &Entry) -> Option<&str> {
    entry.data["dataKept"]["kept"].as_str()
}

/// Whether the event ends a node's update because its instance is gone.
fn reports_lost_instance(entry: &Entry) -> bool {
    entry.kind == "NodeFailed" && matches!(entry.text("code"), "instanceTerminated" | "instanceForgotten")
}

/// Whether the event ends a node's update without a judgement of its data.
fn is_unconfirmed(entry: &Entry) -> bool {
    entry.kind == "NodeFailed" && entry.text("code") == "catchUpUnconfirmed"
}

/// Whether an update has given a reason to doubt a node's data.
fn has_cause_for_doubt(history: &[Entry]) -> bool {
    let is_command = operation(history) == "Command";
    let is_cause = |e| data_kept(e) == Some("unknown") || is_unconfirmed(e) || (is_command && reports_lost_instance(e));
    history.iter().any(is_cause) || (is_command && lacks_a_rerun(history))
}

/// Whether a task was interrupted, and its node's update has ended without a judgement of the data.
fn lacks_a_rerun(history: &[Entry]) -> bool {
    let mut interruptions = history.iter().filter(|e| e.kind == "TaskEnded" && e.text("code") == "interrupted");
    interruptions.any(|interruption| {
        let later = history.iter().filter(|e| e.revision > interruption.revision);
        !later.take_while(|e| e.kind != "NodeSelected").any(|e| e.kind == "CaughtUp")
    })
}

/// The most that a node with its data is taken to receive. Up to half of a small log may be resent without suspicion.
/// The extra 10% covers writes since the event was sent.
pub(super) fn plausibly_received(log_size: i64, size_before: i64) -> i64 {
    let missed = log_size - size_before;
    (2 * missed + log_size / 2) * 11 / 10
}

impl Checker {
    pub(super) fn check_earlier_losses(&mut self, update: Uuid, entry: &Entry) {
        self.track_unreviewed(update, entry);
        if let Some(what) = self.ignored_loss(update, entry) {
            self.violation("data", entry.at, what);
        }
    }

    /// Empties the volume of a node whose process has just exited, unless that has happened before.
    pub fn format_volume(&mut self, w: &mut World, n: usize) {
        if self.has_formatted_a_volume() {
            return;
        }

        w.lose_data(n, 0);
        if w.held(n) == 0 {
            self.restarts[n].formatted_at = Some(w.now());
            self.note(w.now(), format!("the volume of {} is formatted", self.names[n]));
        }
    }

    pub fn has_formatted_a_volume(&self) -> bool {
        self.restarts.iter().any(|restarts| restarts.formatted_at.is_some())
    }

    /// The intent of the first task that has really begun on node `n` since its selection.
    pub(super) fn first_attempt(&self, n: usize) -> Option<&Entry> {
        let has_begun = |intent: &&Entry| self.runs.iter().any(|run| run.node == n && run.intent == Some(intent.id));
        let selected = self.last_of(n, &["NodeSelected"])?;
        let intents = self.history().iter().filter(|e| e.revision > selected.revision && e.kind == "TaskStarted");
        intents.filter(has_begun).min_by_key(|intent| intent.revision)
    }

    /// Whether the current update of node `n` has formatted its volume, and a worker can still see that.
    pub(super) fn is_formatting_evident(&self, w: &World, n: usize, caught_up: &Entry) -> bool {
        let Some(first) = self.first_attempt(n) else { return false };
        if self.restarts[n].formatted_at < Some(first.at) {
            return false;
        }
        if caught_up.data["dataKept"]["how"] == "its process did not restart" {
            return true;
        }

        // The leader's count starts again with each process and each election.
        let Some(leader) = w.leader() else { return false };
        let Some(log_size) = w.own_writer(leader) else { return false };
        let Some(size_before) = first.data["baseline"]["nodeWriter"].as_i64() else { return false };
        let plausibly_received = plausibly_received(log_size, size_before);
        w.replication(leader).iter().any(|replica| {
            replica.endpoint.host == w.address(n).host && replica.total_bytes_sent as i64 > plausibly_received
        })
    }

    /// Notes each loss and doubt, and forgets those that an operator has reviewed.
    fn track_unreviewed(&mut self, update: Uuid, entry: &Entry) {
        match (entry.kind.as_str(), self.node_of(entry)) {
            ("CaughtUp", Some(n)) => match data_kept(entry) {
                Some("no") => self.unreviewed_losses.push((update, n)),
                Some("unknown") => self.unreviewed_doubts.push((update, n)),
                _ => {}
            },
            ("NodeFailed", Some(n)) if reports_lost_instance(entry) && self.has_run_its_command(n) => {
                self.unreviewed_doubts.push((update, n));
            }
            ("NodeFailed", Some(n)) if is_unconfirmed(entry) => self.unreviewed_doubts.push((update, n)),
            ("RestartNotSeen", Some(n)) if self.command_may_reboot_late && self.has_failed_its_command(n) => {
                self.unreviewed_reboots.push(n);
            }
            ("ApprovalGranted", _) => self.review_by_approval(update, entry),
            ("UpdatePlanned", _) => self.review_by_waivers(update),
            ("RetryRequested", _) => self.review_by_retry(update, entry),
            _ if entry.is_end() => self.unreviewed_doubts.extend(self.formatted_unjudged(update).map(|n| (update, n))),
            _ => {}
        }
    }

    /// The voter whose volume an update has formatted, if it has not judged that node's data since.
    fn formatted_unjudged(&self, update: Uuid) -> Option<usize> {
        let n = (0..self.voters).find(|n| self.restarts[*n].formatted_at.is_some())?;
        let formatted_at = self.restarts[n].formatted_at?;

        let of_node = || self.histories[&update].iter().filter(|e| self.node_of(e) == Some(n));
        let is_by_this_update = of_node().any(|e| e.kind == "TaskStarted" && e.at <= formatted_at);
        let is_judged = of_node().any(|e| e.kind == "CaughtUp" && e.at > formatted_at);
        (is_by_this_update && !is_judged).then_some(n)
    }

    /// Whether a command has really begun on node `n` since its selection.
    fn has_run_its_command(&self, n: usize) -> bool {
        let Some(selected) = self.last_of(n, &["NodeSelected"]) else { return false };
        self.runs.iter().any(|run| run.what == COMMAND && run.node == n && run.began >= selected.at)
    }

    /// Whether the latest run of the command on node `n` has really failed.
    fn has_failed_its_command(&self, n: usize) -> bool {
        let latest = self.runs.iter().rfind(|run| run.what == COMMAND && run.node == n);
        latest.is_some_and(|run| run.state == RunState::Failed)
    }

    pub fn has_given_up_a_restart(&self) -> bool {
        self.histories.values().flatten().any(|e| e.kind == "RestartNotSeen")
    }

    /// An approval reviews the doubts of its update, if it responds to a gate that follows the latest doubt.
    fn review_by_approval(&mut self, update: Uuid, approval: &Entry) {
        let history = &self.histories[&update];
        if history.iter().any(Entry::is_end) {
            return;
        }

        let Some(gate) = answered_by(history, approval) else { return };
        let latest_doubt = history.iter().rfind(|e| data_kept(e) == Some("unknown"));
        if gate.text("gate") == "dataUnknown" && latest_doubt.is_none_or(|doubt| gate.revision > doubt.revision) {
            self.unreviewed_doubts.retain(|(origin, _)| *origin != update);
        }
    }

    /// A waiver before the plan reviews all losses, or all doubts.
    fn review_by_waivers(&mut self, update: Uuid) {
        let history = &self.histories[&update];
        let waives = |check| history.iter().any(|e| e.kind == "CheckWaived" && e.text("check") == check);
        if waives("earlierDataLoss") {
            self.unreviewed_losses.clear();
        }
        if waives("earlierDataUnknown") {
            self.unreviewed_doubts.clear();
            self.unreviewed_reboots.clear();
        }
    }

    fn review_by_retry(&mut self, update: Uuid, retry: &Entry) {
        let history = &self.histories[&update];

        let reviews_earlier_updates = answered_by(history, retry).is_some_and(|e| e.text("gate") == "dataLoss");
        if reviews_earlier_updates {
            self.unreviewed_reboots.clear();
            self.unreviewed_doubts.retain(|(origin, _)| *origin == update);
            self.unreviewed_losses.retain(|(origin, _)| *origin == update);
        }

        let failure = history.iter().rfind(|e| e.kind == "NodeFailed");
        let reviews_this_update = history[0].text("onFailure") == "hold"
            && failure.is_some_and(|failure| decides_failure(history, retry, failure.revision));
        if reviews_this_update {
            self.unreviewed_losses.retain(|(origin, _)| *origin != update);
        }
    }

    /// How the event disregards an unreviewed loss, or reports one that never happened.
    fn ignored_loss(&self, update: Uuid, entry: &Entry) -> Option<String> {
        let history = &self.histories[&update];
        let mut unreviewed = self.unreviewed_losses.iter().chain(&self.unreviewed_doubts);

        match (entry.kind.as_str(), self.node_of(entry)) {
            ("ElectionRequested", _) if !is_recovery(entry) => {
                let (_, affected) = unreviewed.next()?;
                Some(format!("a canary is elected, and {} may have lost its data", self.names[*affected]))
            }
            ("NodeSelected", Some(n)) if n < self.voters && !is_follow_up(history) => {
                if operation(history) == "Scavenge" || self.command_leaves_nodes_serving {
                    return None;
                }
                let earlier = unreviewed.filter(|(origin, _)| *origin != update).map(|(_, affected)| affected);
                let affected = earlier.chain(&self.unreviewed_reboots).find(|affected| **affected != n)?;
                Some(format!("{} is selected, and {} may have lost its data", self.names[n], self.names[*affected]))
            }
            ("UpdateParked", _) if entry.text("gate") == "dataLoss" => {
                let mut other_updates = self.histories.iter().filter(|(id, _)| **id != update);
                let has_cause = if entry.text("code") == "earlierDataUnknown" {
                    other_updates.any(|(_, events)| has_cause_for_doubt(events))
                        || (self.command_may_reboot_late && self.has_given_up_a_restart())
                } else {
                    other_updates.flat_map(|(_, events)| events).any(|e| data_kept(e) == Some("no"))
                };
                (!has_cause).then(|| "the update parks, although no node has lost its data".to_owned())
            }
            _ => None,
        }
    }
}
