//! Invariants of the restarts that a reboot or a command causes, immediately or minutes later. The node counts as out
//! of service until it has caught up after them.

use std::time::Duration;

use esdb_rollout_core::domain::ids::ProcessId;
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, Entry, NOTICED_WITHIN, may_give_up, responds, since_selection};

/// The restarts of one node.
#[derive(Clone, Debug, Default)]
pub(super) struct Restarts {
    /// The node's current process, and its most recent one.
    process: Option<ProcessId>,
    newest: Option<ProcessId>,
    /// When a process of the node last exited, and when one last started.
    process_ended: Option<Duration>,
    pub process_began: Option<Duration>,
    scheduled: Option<Scheduled>,
    /// The intent of the last attempt that failed without touching the node.
    refused: Option<Uuid>,
    /// Since when the node has been out of service after a restart that the update caused.
    pub down_since: Option<Duration>,
    /// When the update last caused one.
    caused_at: Option<Duration>,
    /// When a command formatted the node's volume.
    pub formatted_at: Option<Duration>,
}

/// A restart that a command has scheduled.
#[derive(Clone, Copy, Debug)]
struct Scheduled {
    run: usize,
    /// A process exit after this time, for any reason, is indistinguishable from the scheduled restart.
    mistakable_after: Duration,
    /// How many times the instance had been stopped.
    stops: u32,
}

impl Checker {
    pub(super) fn observe_processes(&mut self, w: &World) {
        for (n, restarts) in self.restarts.iter_mut().enumerate() {
            let process = Some(w.process_id(n)).filter(|process| *process != ProcessId(Uuid::nil()));
            if restarts.process.is_some() && restarts.process != process {
                restarts.process_ended = Some(w.now());
            }
            if process.is_some() && restarts.newest.is_some() && restarts.newest != process {
                restarts.process_began = Some(w.now());
            }

            restarts.process = process;
            restarts.newest = process.or(restarts.newest);

            // A stop of the instance cancels a scheduled restart.
            let truth = &self.nodes[n];
            restarts.scheduled.take_if(|scheduled| scheduled.stops != truth.stops);
            restarts.down_since.take_if(|since| truth.caught_up_at > Some(*since));
        }
    }

    pub(super) fn newest_process(&self, n: usize) -> Option<ProcessId> {
        self.restarts[n].newest
    }

    /// Records that a command that has just finished scheduled a restart of the machine or the service.
    pub fn restart_scheduled(&mut self, n: usize, run: usize, is_machine: bool) {
        let began = self.runs[run].began;
        let ended = self.observed_at;
        // The process that `TaskStarted` names was seen a moment before the command started.
        let mistakable_after = if is_machine { ended } else { began.saturating_sub(NOTICED_WITHIN) };
        self.restarts[n].scheduled = Some(Scheduled { run, mistakable_after, stops: self.nodes[n].stops });
    }

    pub fn is_rerun(&self, run: usize) -> bool {
        self.runs[..run].iter().any(|earlier| earlier.id == self.runs[run].id)
    }

    /// Whether an earlier attempt of the node's current update has restarted it.
    pub fn has_restarted_since_selection(&self, n: usize) -> bool {
        self.last_of(n, &["NodeSelected"]).is_some_and(|selected| self.restarts[n].caused_at >= Some(selected.at))
    }

    /// Records that an attempt has failed without touching the node.
    pub fn command_is_refused(&mut self, now: Duration, run: usize) {
        self.restarts[self.runs[run].node].refused = self.runs[run].intent;
        self.run_ends(now, run, false);
    }

    /// Whether the node's update has announced one attempt only, which was refused.
    fn only_attempt_was_refused(&self, n: usize) -> bool {
        let attempts = since_selection(self.history()).filter(|e| e.kind == "TaskStarted");
        attempts.map(|e| Some(e.id)).eq([self.restarts[n].refused])
    }

    pub fn restart_is_scheduled(&self, n: usize, run: usize) -> bool {
        self.restarts[n].scheduled.is_some_and(|scheduled| scheduled.run == run)
    }

    /// Whether a restart is scheduled, and no other restart has happened that a worker would mistake for it.
    fn restart_is_outstanding(&self, n: usize) -> bool {
        let restarts = &self.restarts[n];
        restarts.scheduled.is_some_and(|scheduled| restarts.process_ended <= Some(scheduled.mistakable_after))
    }

    /// Records that the scheduled restart happens now. If an earlier restart was indistinguishable from it, the worker
    /// has already stopped waiting, and this restart counts as an external fault.
    pub fn scheduled_restart_happens(&mut self, w: &World, n: usize) {
        if self.restart_is_outstanding(n) {
            self.restarted_by_us(w, n);
        } else {
            self.note(w.now(), format!("{} restarts once more, as scheduled", self.names[n]));
        }
        self.restarts[n].scheduled = None;
    }

    /// S1: checks a restart that the update has just caused.
    pub fn restarted_by_us(&mut self, w: &World, n: usize) {
        let now = w.now();
        self.note(now, format!("{} restarts", self.names[n]));
        self.observe_processes(w);
        self.restarts[n].down_since = Some(now);
        self.restarts[n].caused_at = Some(now);

        let is_down = |m: &usize| *m != n && (self.nodes[*m].out_by_update || self.restarts[*m].down_since.is_some());
        if n < self.voters
            && let Some(m) = (0..self.voters).find(is_down)
        {
            let what = format!("{} and {} are both out of service because of the update", self.names[m], self.names[n]);
            self.violation("S1", now, what);
        }
    }

    /// Checks an event against pending and past restarts.
    pub(super) fn check_pending_restarts(&mut self, entry: &Entry) {
        let Some(n) = self.node_of(entry) else { return };
        self.check_no_restart_is_outstanding(n, entry);
        self.check_awaited_restart_is_possible(n, entry);
        self.check_seen_restart_happened(n, entry);
    }

    /// The `pending` rule.
    fn check_no_restart_is_outstanding(&mut self, n: usize, entry: &Entry) {
        let must_be_settled = |m: usize| match entry.kind.as_str() {
            "NodeSelected" => m != n,
            "NodeUpdated" | "RestartSeen" | "RestartNotSeen" => m == n,
            "NodeFailed" if entry.text("code") == "taskFailed" => m == n,
            _ => false,
        };

        if let Some(m) = (0..self.names.len()).find(|m| must_be_settled(*m) && self.restart_is_outstanding(*m)) {
            let what = format!("{} of {}, while {} is about to restart", entry.kind, self.names[n], self.names[m]);
            self.violation("pending", entry.at, what);
        }
    }

    /// The `refused` rule.
    fn check_awaited_restart_is_possible(&mut self, n: usize, entry: &Entry) {
        let has_failed = entry.kind == "TaskEnded" && entry.text("outcome") == "failed";
        let awaits_restart = has_failed && entry.data["restartPending"].is_object();
        if awaits_restart && self.only_attempt_was_refused(n) {
            let what = format!("a restart of {} is awaited, but nothing was sent", self.names[n]);
            self.violation("refused", entry.at, what);
        }
    }

    fn check_seen_restart_happened(&mut self, n: usize, entry: &Entry) {
        if entry.kind != "RestartSeen" {
            return;
        }

        let earliest = self.last_of(n, &["NodeSelected"]).map_or(entry.at, |e| e.at.saturating_sub(NOTICED_WITHIN));
        if self.restarts[n].process_began.is_none_or(|began| began < earliest) {
            self.violation("outcome", entry.at, format!("RestartSeen: {} has not restarted", self.names[n]));
        }
    }
}

impl Checker {
    /// Part of `pending`: only an operator gives up the restart of a command that succeeded and has restarted nothing.
    pub(super) fn check_missing_restart(&mut self, w: &World, update: Uuid, entry: &Entry) {
        if entry.kind != "RestartNotSeen" {
            return;
        }
        let Some(n) = self.node_of(entry) else { return };
        let history = &self.histories[&update];

        let latest = |kind: &str| history.iter().rfind(|e| e.kind == kind);
        let has_succeeded = latest("TaskEnded").is_some_and(|ended| ended.text("outcome") == "succeeded");
        let process = w.process_id(n).0.to_string();
        let has_same_process = latest("TaskStarted").is_some_and(|started| started.text("process") == process);
        let is_retried = since_selection(history).any(|e| e.kind == "RetryRequested");

        if has_succeeded && has_same_process && responds(w, n) && !is_retried && !may_give_up(history) {
            self.violation("pending", w.now(), format!("the update continues without a restart of {}", self.names[n]));
        }
    }
}
