//! Checks scavenges: every call has an intent, only the update's own runs are stopped, each recorded outcome is true,
//! and a node counts as scavenged only if the deleted secret has left its disk.

use std::fmt::Display;
use std::time::Duration;

use esdb_rollout_core::domain::ids::Incarnation;
use esdb_rollout_sim::world::World;

use super::runs::{IntentAllows, Run, RunState, SCAVENGE};
use super::{Checker, Entry, operation};
use crate::scavenges::has_secret;

impl Checker {
    pub fn starts_scavenge(&mut self, now: Duration, me: Incarnation, n: usize, call: &dyn Display) {
        if self.any_call(now, me, call, Some(n)).is_none() {
            return;
        }
        let intent = self.last_of(n, &["ScavengeRequested", "ScavengeEnded"]).filter(|e| e.kind != "ScavengeEnded");
        self.needs_intent(now, me, "the start of a scavenge", intent.cloned(), IntentAllows::OneCall);
        self.check_drained(now, n);
    }

    pub fn scavenge_begins(&mut self, w: &World, n: usize, id: &str) {
        let last = self.last_of(n, &["ScavengeRequested", "ScavengeEnded"]);
        if last.is_some_and(|e| e.text("outcome") == "notStarted") {
            self.violation("recorded", w.now(), format!("{id} starts, and is recorded as not started"));
        }
        self.begins(w.now(), SCAVENGE, n, id.to_owned());
    }

    pub fn stops_scavenge(&mut self, now: Duration, me: Incarnation, n: usize, id: &str) {
        let intent = self.last_of(n, &["TaskStopRequested", "TaskEnded"]).filter(|e| e.kind != "TaskEnded");
        self.needs_intent(now, me, "the stop of a scavenge", intent.cloned(), IntentAllows::OneCall);
        if self.scavenge(id).is_none() {
            self.violation("recorded", now, format!("{id} is stopped, but another party started it"));
        }
    }

    /// Detects the ends of the scavenges that workers started.
    pub(super) fn observe_scavenges(&mut self, w: &World) {
        for number in 0..self.runs.len() {
            let run = &self.runs[number];
            if run.what == SCAVENGE && run.is_running() && w.facts().scavenges.get(&run.node) != Some(&run.id) {
                let succeeded = w.scavenge_succeeded(&run.id);
                self.run_ends(w.now(), number, succeeded);
            }
        }
    }

    /// The scavenge with this id, if a worker started it.
    fn scavenge(&self, id: &str) -> Option<&Run> {
        self.runs.iter().find(|run| run.what == SCAVENGE && run.id == id)
    }

    /// Records that the response with a scavenge's id has reached its worker.
    pub fn scavenge_acknowledged(&mut self, id: &str) {
        self.acknowledged_scavenges.insert(id.to_owned());
    }

    /// Whether this is a scavenge whose id was lost: with the response, or with the lease before it was recorded.
    /// Workers cannot tell it from another party's, so they must leave it running.
    pub(super) fn is_unidentified(&self, run: &Run) -> bool {
        if run.what != SCAVENGE {
            return false;
        }

        let events = || self.histories.values().flatten();
        if events().any(|e| e.kind == "ScavengeStarted" && e.text("scavengeId") == run.id) {
            return false;
        }

        let is_response_lost = !self.acknowledged_scavenges.contains(&run.id);
        is_response_lost || events().any(|e| e.kind == "WorkerAssigned" && e.at >= run.began)
    }

    /// Why a `ScavengeStarted` or `ScavengeEnded` is false, if it is.
    pub(super) fn untrue_of_scavenge(&self, n: usize, entry: &Entry) -> Option<&'static str> {
        let id = entry.text("scavengeId");
        let outcome = entry.text("outcome");
        if id.is_empty() {
            return (outcome == "succeeded").then_some("it names no run");
        }

        let Some(run) = self.scavenge(id).filter(|run| run.node == n) else {
            return Some("no worker started this scavenge on the node");
        };

        match (run.state, outcome) {
            // `ScavengeStarted` has no outcome.
            (_, "") => None,
            (RunState::Running, _) => Some("it still runs"),
            (RunState::Failed, "succeeded") => Some("it did not succeed"),
            (RunState::Succeeded, "failed") => Some("it succeeded"),
            _ => None,
        }
    }

    pub(super) fn check_erased(&mut self, w: &World, n: usize, entry: &Entry) {
        if entry.kind == "NodeUpdated" && operation(self.history()) == "Scavenge" && has_secret(w, n) {
            let what = format!("{} counts as scavenged, and still has the secret", self.names[n]);
            self.violation("erased", entry.at, what);
        }
    }
}
