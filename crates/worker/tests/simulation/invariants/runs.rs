//! Compares what ran in the simulated world with the stream: every run is recorded, and every recorded outcome is true.

use std::time::Duration;

use esdb_rollout_core::domain::ids::{Incarnation, InstanceId};
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::world::World;
use serde_json::Value;
use uuid::Uuid;

use super::{Checker, Entry, operation, who};

/// The kinds of run other than hooks.
pub(super) const COMMAND: &str = "command";
const REBOOT: &str = "reboot";
pub(super) const SCAVENGE: &str = "scavenge";

/// A command, hook, reboot or scavenge that has started in the world.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub what: &'static str,
    pub node: usize,
    /// The id of the event that announced it.
    pub intent: Option<Uuid>,
    /// The run id. For a scavenge, this is the id that the node assigned.
    pub id: String,
    pub began: Duration,
    /// When it ended, and whether it succeeded.
    pub ended: Option<(Duration, bool)>,
}

impl Run {
    pub fn succeeded(&self) -> bool {
        self.ended.is_some_and(|(_, succeeded)| succeeded)
    }
}

impl Checker {
    /// The history of the active update.
    pub fn history(&self) -> &[Entry] {
        self.active.and_then(|update| self.histories.get(&update)).map_or(&[], Vec::as_slice)
    }

    /// The last event of one of these types about a node.
    pub(super) fn last_of(&self, n: usize, kinds: &[&str]) -> Option<&Entry> {
        self.history().iter().rev().find(|e| kinds.contains(&e.kind.as_str()) && e.text("node") == self.names[n])
    }

    /// Adds a run and returns its index.
    pub(super) fn begins(&mut self, now: Duration, what: &'static str, n: usize, id: String) -> usize {
        let is_task = [COMMAND, REBOOT, SCAVENGE].contains(&what);
        let intent = self.last_of(n, &[if is_task { "TaskStarted" } else { "HookStarted" }]).map(|e| e.id);
        if let Some(other) = self.runs.iter().find(|run| run.ended.is_none() && !self.is_unidentified(run)) {
            let earlier = other.what;
            let overlap =
                format!("{what} of {} starts while {earlier} of {} runs", self.names[n], self.names[other.node]);
            self.violation("overlap", now, overlap);
        }

        self.runs.push(Run { what, node: n, intent, id, began: now, ended: None });
        self.runs.len() - 1
    }

    pub fn run_ends(&mut self, now: Duration, number: usize, succeeded: bool) {
        let run = &mut self.runs[number];
        run.ended = Some((now, succeeded));
        let what = run.what;
        let node = self.names[run.node].clone();
        self.note(now, format_args!("{what} of {node} {}", if succeeded { "succeeds" } else { "does not succeed" }));
    }

    /// Checks the start of a command. [`Checker::call`] has already checked its intent.
    pub fn command_begins(&mut self, now: Duration, n: usize, id: Uuid) -> usize {
        let id = id.to_string();
        if self.last_of(n, &["TaskStarted"]).is_some_and(|e| e.text("run") != id) {
            self.violation("recorded", now, format!("a command runs as {id}, which is not the run id of its intent"));
        }

        let selected = self.last_of(n, &["NodeSelected"]).map_or(now, |e| e.at);
        let earlier = self.runs.iter().rfind(|run| run.what == COMMAND && run.node == n);
        if earlier.is_some_and(|run| (run.id == id) != (run.began >= selected)) {
            let what = format!("{id} does not uniquely identify this node update of {}", self.names[n]);
            self.violation("run id", now, what);
        }

        if !self.command_leaves_nodes_serving {
            self.count_disruption(now, n);
        }

        self.begins(now, COMMAND, n, id)
    }

    /// Records that EC2 has rebooted an instance.
    pub fn rebooted(&mut self, w: &World, instance: &InstanceId) {
        let Some(n) = self.of_instance(&instance.0) else { return };
        self.count_disruption(w.now(), n);
        if self.last_of(n, &["TaskStarted", "InstanceRebootRequested"]).is_some_and(|e| e.kind == "TaskStarted") {
            self.arrives(w.now(), REBOOT, n);
            let run = self.begins(w.now(), REBOOT, n, String::new());
            self.run_ends(w.now(), run, true);
            self.restarted_by_us(w, n);
        }
    }

    /// Checks a call as it takes effect, which can be seconds after it was made.
    fn arrives(&mut self, now: Duration, what: &str, n: usize) {
        if self.last_of(n, &["TaskStarted", "TaskEnded"]).is_some_and(|e| e.text("outcome") == "notStarted") {
            let what = format!("{what} of {} starts, and is recorded as not started", self.names[n]);
            self.violation("recorded", now, what);
        }
    }

    /// Checks that the caller itself sent the intent within the last five seconds. With `once`, the intent must not
    /// have been used for another call.
    pub(super) fn needs_intent(&mut self, now: Duration, me: Incarnation, what: &str, e: Option<Entry>, once: bool) {
        let in_time = |e: &Entry| self.sent.get(&e.id).is_some_and(|(at, _)| self.is_call_in_time(me, *at, now));
        let why = match e {
            None => "no open intent is recorded",
            Some(e) if e.incarnation != Some(me.0) => "another worker recorded its intent",
            Some(e) if !in_time(&e) => "its intent is too old",
            Some(e) if once && !self.called.insert(e.id) => "its intent was already used for a call",
            Some(_) => return,
        };
        self.violation("recorded", now, format!("{} calls {what}: {why}", who(me)));
    }

    pub fn reserves(&mut self, now: Duration, me: Incarnation, tag: &str) {
        let of = |e: &&Entry| self.active.is_some_and(|update| tag == format!("{update}@{}", e.revision));
        let intent = self.history().iter().find(of).filter(|e| e.kind == "CapacityRequested");
        self.needs_intent(now, me, "a reservation", intent.cloned(), true);
    }

    pub fn releases(&mut self, now: Duration, me: Incarnation) {
        let last = self.history().iter().rfind(|e| e.kind.starts_with("CapacityRelease"));
        let intent = last.filter(|e| e.kind == "CapacityReleaseRequested");
        self.needs_intent(now, me, "the release of a reservation", intent.cloned(), false);
    }

    /// Checks the newest event of a history against the runs.
    pub(super) fn check_runs(&mut self, w: &World, update: Uuid, entry: &Entry) {
        let n = self.node_of(entry);
        if let Some(n) = n {
            self.check_erased(w, n, entry);
        }

        let untrue = match (entry.kind.as_str(), n) {
            ("TaskEnded", Some(n)) => self.untrue_of_task(w, n, entry),
            ("HookEnded", Some(n)) => self.untrue_outcome(self.last_of(n, &["HookStarted"]), entry),
            ("ScavengeStarted" | "ScavengeEnded", Some(n)) => self.untrue_of_scavenge(n, entry),
            ("NodeUpdated", Some(n)) => self.untrue_of_result(n),
            ("CapacityReserved", _) => {
                let made = self.reserved.get(&format!("{update}@{}", entry.data["request"]));
                match entry.text("outcome") {
                    "succeeded" if made.is_none() => Some("EC2 has made no such reservation"),
                    "failed" | "notStarted" if made.is_some() => Some("EC2 has made the reservation"),
                    _ => None,
                }
            }
            ("CapacityReleased", _) => w.reservations().first().map(|_| "a reservation is left"),
            _ => None,
        };

        if let Some(untrue) = untrue {
            let what = format!("{} at {} {}: {untrue}", entry.kind, entry.revision, entry.text("outcome"));
            self.violation("outcome", entry.at, what);
        }

        if entry.is_end() && self.active == Some(update) {
            self.check_cleanup(w, entry);
        }
    }

    /// Why the recorded outcome of a command or hook is false, if it is.
    fn untrue_outcome(&self, intent: Option<&Entry>, entry: &Entry) -> Option<&'static str> {
        let run = self.runs.iter().rfind(|run| run.intent == intent.map(|e| e.id));
        match (entry.text("outcome"), run.map(|run| run.ended)) {
            (_, Some(None)) => Some("it still runs"),
            ("succeeded", Some(Some((_, true)))) | ("failed", Some(Some((_, false)))) => None,
            ("notStarted", None) | ("unknown", _) => None,
            (_, None) => Some("it never started"),
            (_, Some(Some((_, true)))) => Some("it succeeded"),
            (_, Some(Some((_, false)))) => Some("it failed"),
        }
    }

    fn untrue_of_task(&self, w: &World, n: usize, entry: &Entry) -> Option<&'static str> {
        let intent = self.last_of(n, &["TaskStarted"])?;
        let before = intent.data.get("process").and_then(Value::as_str);
        let is_replaced = before.is_none_or(|before| self.newest_process(n).is_some_and(|p| p.0.to_string() != before));
        if entry.data["restarted"] == true && !is_replaced {
            return Some("the node has not restarted");
        }

        let own = self.runs.iter().rfind(|run| run.intent == Some(intent.id));
        let last = self.runs.iter().rfind(|run| run.node == n && run.what == SCAVENGE && !self.is_unidentified(run));

        // Stopping the instance ends the command, so it can do no further harm.
        let was_stopped = self.nodes[n].runs_since.is_none_or(|since| since > intent.at);
        match (operation(self.history()), entry.text("outcome")) {
            (_, "") => Some("it has no outcome"),
            ("Command", "unknown") if was_stopped => None,
            ("Command", _) => self.untrue_outcome(Some(intent), entry),
            (_, "notStarted") => own.map(|_| "it started"),
            ("Scavenge", _) if last.is_some_and(|run| run.ended.is_none()) => Some("the node is still scavenging"),
            ("Scavenge", "succeeded") if !last.is_some_and(Run::succeeded) => Some("no scavenge has succeeded"),
            ("Ec2InstanceReboot", "succeeded") if own.is_none() && !is_replaced => Some("it was not rebooted"),
            ("Ec2InstanceReboot", "failed") if own.is_some() && w.instance_state(n) == InstanceState::Running => {
                let since = self.nodes[n].responsive_since?;
                (since + super::DESCRIBED_WITHIN < entry.at).then_some("it rebooted")
            }
            _ => None,
        }
    }

    /// A node counts as updated only if the operation succeeded on it during this node update.
    fn untrue_of_result(&self, n: usize) -> Option<&'static str> {
        let selected = self.last_of(n, &["NodeSelected"])?.at;
        let succeeded = |what| {
            let last = self.runs.iter().rfind(|run| run.node == n && run.what == what && !self.is_unidentified(run));
            last.is_some_and(|run| run.succeeded() && run.began >= selected)
        };

        let is_done = match operation(self.history()) {
            "Command" => succeeded(COMMAND),
            "Scavenge" => succeeded(SCAVENGE),
            _ => self.restarts[n].process_began.is_some_and(|at| at + super::NOTICED_WITHIN >= selected),
        };

        // A resize may find that the type was already changed externally.
        let is_resize = operation(self.history()) == "Ec2InstanceTypeUpdate";
        (!is_done && !is_resize).then_some("the operation has not succeeded during this node update")
    }

    /// No update ends while one of its runs is unfinished or lacks an outcome, or while a reservation remains.
    fn check_cleanup(&mut self, w: &World, end: &Entry) {
        let was_stopped = |run: &Run| self.nodes[run.node].runs_since.is_none_or(|since| since > run.began);
        if let Some(run) =
            self.runs.iter().find(|run| run.ended.is_none() && !was_stopped(run) && !self.is_unidentified(run))
        {
            self.violation("cleanup", end.at, format!("{} of {} still runs", run.what, self.names[run.node]));
        }

        for pair in [["TaskStarted", "TaskEnded"], ["HookStarted", "HookEnded"], ["ScavengeRequested", "ScavengeEnded"]]
        {
            for n in 0..self.names.len() {
                let is_there = w.instance_state(n) != InstanceState::Terminated && self.replaced_at(n).is_none();
                if is_there && self.last_of(n, &pair).is_some_and(|e| e.kind == pair[0]) {
                    self.violation("cleanup", end.at, format!("{} of {} has no outcome", pair[0], self.names[n]));
                }
            }
        }

        if let Some(reservation) = w.reservations().first() {
            self.violation("reserved", end.at, format!("{} is left as the update ends", reservation.id));
        }
    }

    /// Whether the node's last command, reboot or scavenge succeeded, if it had one. Used to check the status view.
    pub fn task_succeeded(&self, n: usize) -> Option<bool> {
        let last = self.runs.iter().rfind(|run| run.node == n && [COMMAND, REBOOT, SCAVENGE].contains(&run.what));
        last.map(Run::succeeded)
    }
}
