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
    pub state: RunState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunState {
    Running,
    Succeeded,
    Failed,
}

impl Run {
    pub fn is_running(&self) -> bool {
        self.state == RunState::Running
    }

    pub fn succeeded(&self) -> bool {
        self.state == RunState::Succeeded
    }
}

/// How many calls may follow one intent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IntentAllows {
    OneCall,
    ManyCalls,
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

    /// Whether no `outcome` event follows the node's last `intent` event.
    pub(super) fn lacks_outcome(&self, n: usize, intent: &str, outcome: &str) -> bool {
        self.last_of(n, &[intent, outcome]).is_some_and(|e| e.kind == intent)
    }

    /// Adds a run and returns its index.
    pub(super) fn begins(&mut self, now: Duration, what: &'static str, n: usize, id: String) -> usize {
        let is_task = [COMMAND, REBOOT, SCAVENGE].contains(&what);
        let intent = self.last_of(n, &[if is_task { "TaskStarted" } else { "HookStarted" }]).map(|e| e.id);
        if let Some(other) = self.runs.iter().find(|run| run.is_running() && !self.is_unidentified(run)) {
            let earlier = other.what;
            let overlap =
                format!("{what} of {} starts while {earlier} of {} runs", self.names[n], self.names[other.node]);
            self.violation("overlap", now, overlap);
        }

        self.runs.push(Run { what, node: n, intent, id, began: now, state: RunState::Running });
        self.runs.len() - 1
    }

    pub fn run_ends(&mut self, now: Duration, number: usize, succeeded: bool) {
        let run = &mut self.runs[number];
        run.state = if succeeded { RunState::Succeeded } else { RunState::Failed };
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

        // A rerun keeps its id, and a new node update gets a new one.
        let selected = self.last_of(n, &["NodeSelected"]).map_or(now, |e| e.at);
        let earlier = self.runs.iter().rfind(|run| run.what == COMMAND && run.node == n);
        let breaks_rule = |run: &Run| {
            let is_same_node_update = run.began >= selected;
            if is_same_node_update { run.id != id } else { run.id == id }
        };
        if earlier.is_some_and(breaks_rule) {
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

    /// Checks that the caller itself sent the intent within the last five seconds, and that it allows another call.
    pub(super) fn needs_intent(
        &mut self,
        now: Duration,
        me: Incarnation,
        what: &str,
        intent: Option<Entry>,
        allows: IntentAllows,
    ) {
        let in_time = |e: &Entry| self.sent.get(&e.id).is_some_and(|sent| self.is_call_in_time(me, sent.at, now));
        let why = match intent {
            None => "no open intent is recorded",
            Some(e) if e.incarnation != Some(me.0) => "another worker recorded its intent",
            Some(e) if !in_time(&e) => "its intent is too old",
            Some(e) if allows == IntentAllows::OneCall && !self.called.insert(e.id) => {
                "its intent was already used for a call"
            }
            Some(_) => return,
        };
        self.violation("recorded", now, format!("{} calls {what}: {why}", who(me)));
    }

    /// Checks a call that reserves capacity. Its tag has the update and the revision of its intent.
    pub fn reserves(&mut self, now: Duration, me: Incarnation, tag: &str) {
        let is_named_by_tag = |e: &&Entry| self.active.is_some_and(|update| tag == format!("{update}@{}", e.revision));
        let intent = self.history().iter().find(is_named_by_tag).filter(|e| e.kind == "CapacityRequested");
        self.needs_intent(now, me, "a reservation", intent.cloned(), IntentAllows::OneCall);
    }

    /// Checks a call that releases a reservation.
    pub fn releases(&mut self, now: Duration, me: Incarnation) {
        let last = self.history().iter().rfind(|e| e.kind.starts_with("CapacityRelease"));
        let intent = last.filter(|e| e.kind == "CapacityReleaseRequested");
        self.needs_intent(now, me, "the release of a reservation", intent.cloned(), IntentAllows::ManyCalls);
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
            ("CapacityReserved", _) => self.untrue_of_reservation(update, entry),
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
        let outcome = entry.text("outcome");
        let Some(run) = self.runs.iter().rfind(|run| run.intent == intent.map(|e| e.id)) else {
            return if matches!(outcome, "notStarted" | "unknown") { None } else { Some("it never started") };
        };

        match (run.state, outcome) {
            (RunState::Running, _) => Some("it still runs"),
            (RunState::Succeeded, "succeeded" | "unknown") | (RunState::Failed, "failed" | "unknown") => None,
            (RunState::Succeeded, _) => Some("it succeeded"),
            (RunState::Failed, _) => Some("it failed"),
        }
    }

    fn untrue_of_reservation(&self, update: Uuid, entry: &Entry) -> Option<&'static str> {
        let is_made = self.reserved.contains(&format!("{update}@{}", entry.data["request"]));
        match entry.text("outcome") {
            "succeeded" if !is_made => Some("EC2 has made no such reservation"),
            "failed" | "notStarted" if is_made => Some("EC2 has made the reservation"),
            _ => None,
        }
    }

    /// The latest run of this kind on node `n` that a worker can know of.
    fn last_run(&self, n: usize, what: &str) -> Option<&Run> {
        self.runs.iter().rfind(|run| run.node == n && run.what == what && !self.is_unidentified(run))
    }

    /// Whether the instance has been stopped after this time. That ends a command, so it can do no further harm.
    fn was_stopped_after(&self, n: usize, at: Duration) -> bool {
        self.nodes[n].runs_since.is_none_or(|since| since > at)
    }

    /// Why a `TaskEnded` is false, if it is.
    fn untrue_of_task(&self, w: &World, n: usize, entry: &Entry) -> Option<&'static str> {
        let intent = self.last_of(n, &["TaskStarted"])?;
        let process_before = intent.data.get("process").and_then(Value::as_str);
        let has_new_process = process_before
            .is_none_or(|before| self.newest_process(n).is_some_and(|newest| newest.0.to_string() != before));
        if entry.data["restarted"] == true && !has_new_process {
            return Some("the node has not restarted");
        }

        let has_started = self.runs.iter().any(|run| run.intent == Some(intent.id));
        let scavenge = self.last_run(n, SCAVENGE);
        match (operation(self.history()), entry.text("outcome")) {
            (_, "") => Some("it has no outcome"),
            ("Command", "unknown") if self.was_stopped_after(n, intent.at) => None,
            ("Command", _) => self.untrue_outcome(Some(intent), entry),
            (_, "notStarted") => has_started.then_some("it started"),
            ("Scavenge", _) if scavenge.is_some_and(Run::is_running) => Some("the node is still scavenging"),
            ("Scavenge", "succeeded") if !scavenge.is_some_and(Run::succeeded) => Some("no scavenge has succeeded"),
            ("Ec2InstanceReboot", "succeeded") if !has_started && !has_new_process => Some("it was not rebooted"),
            ("Ec2InstanceReboot", "failed") if has_started && self.is_long_back(w, n, entry.at) => Some("it rebooted"),
            _ => None,
        }
    }

    /// Whether node `n` runs, and has responded for so long that a worker must know it `at` this time.
    fn is_long_back(&self, w: &World, n: usize, at: Duration) -> bool {
        w.instance_state(n) == InstanceState::Running
            && self.nodes[n].responsive_since.is_some_and(|since| since + super::DESCRIBED_WITHIN < at)
    }

    /// A node counts as updated only if the operation succeeded on it during this node update.
    fn untrue_of_result(&self, n: usize) -> Option<&'static str> {
        let selected = self.last_of(n, &["NodeSelected"])?.at;
        let has_succeeded = |what| self.last_run(n, what).is_some_and(|run| run.succeeded() && run.began >= selected);

        let is_done = match operation(self.history()) {
            // A resize may find that the type was already changed externally.
            "Ec2InstanceTypeUpdate" => true,
            "Command" => has_succeeded(COMMAND),
            "Scavenge" => has_succeeded(SCAVENGE),
            _ => self.restarts[n].process_began.is_some_and(|at| at + super::NOTICED_WITHIN >= selected),
        };
        (!is_done).then_some("the operation has not succeeded during this node update")
    }

    /// No update ends while one of its runs is unfinished or lacks an outcome, or while a reservation remains.
    fn check_cleanup(&mut self, w: &World, end: &Entry) {
        let is_unfinished =
            |run: &&Run| run.is_running() && !self.was_stopped_after(run.node, run.began) && !self.is_unidentified(run);
        if let Some(run) = self.runs.iter().find(is_unfinished) {
            self.violation("cleanup", end.at, format!("{} of {} still runs", run.what, self.names[run.node]));
        }

        for (intent, outcome) in
            [("TaskStarted", "TaskEnded"), ("HookStarted", "HookEnded"), ("ScavengeRequested", "ScavengeEnded")]
        {
            for n in 0..self.names.len() {
                let has_instance = w.instance_state(n) != InstanceState::Terminated && self.replaced_at(n).is_none();
                if has_instance && self.lacks_outcome(n, intent, outcome) {
                    self.violation("cleanup", end.at, format!("{intent} of {} has no outcome", self.names[n]));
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
