//! Methods of [`Case`] for the age of events, the effects of intents, and the details of the next step.

use esdb_rollout_core::update::{Decision, EffectReport};

use super::case::{Case, outline};
use super::decisions::{Fact, done, selected};
use super::*;

impl Case {
    /// Makes every event that is recorded so far this old.
    pub(super) fn age_events(&mut self, seconds: u64) {
        self.seen = vec![ago(seconds); self.scenario.events.len()];
    }

    /// Appends an intent of this worker, whose effect is then running.
    pub(super) fn start_effect(&mut self, intent: Fact) -> Revision {
        let revision = self.record_intent(intent);
        self.signals.attempts.executing(revision);
        revision
    }

    /// Appends an intent of this worker, whose effect has just finished.
    pub(super) fn finish_effect(&mut self, intent: Fact, report: EffectReport) {
        let revision = self.start_effect(intent);
        self.signals.attempts.finished(revision, NOW, report);
    }

    /// A planned update for this request of a task, which has selected esdb-1.
    pub(super) fn selected_for(request: Value) -> Self {
        let mut case = Self::planned();
        case.request(request);
        for member in case.scenario.plan_mut()["members"].as_array_mut().unwrap() {
            member["newType"] = json!("a.old");
        }
        case.record(&[selected(0)]);
        case
    }

    /// Records that the task has succeeded, and that esdb-1 has caught up.
    pub(super) fn return_from_the_task(&mut self, task: &str) {
        let ended = json!({ "task": task, "run": Uuid::nil(), "outcome": "succeeded", "restarted": false });
        self.record(&[("TaskEnded", ended)]);

        let mut returned = done();
        returned.retain(|(fact, _)| ["NodeRejoined", "CaughtUp"].contains(fact));
        self.record(&returned);
    }

    /// The entries that the next step records.
    #[track_caller]
    pub(super) fn next_entries(&mut self) -> Vec<Event> {
        entries_of(self.decide_with(|_, _| {}))
    }

    /// Like [`Self::next`], but a wait is outlined by its code.
    pub(super) fn next_step(&mut self) -> String {
        step_outline(&self.decide_with(|_, _| {}))
    }
}

#[track_caller]
pub(super) fn entries_of(decision: Decision) -> Vec<Event> {
    let Decision::Record(entries) = decision else { panic!("{decision:?}") };
    entries
}

pub(super) fn step_outline(decision: &Decision) -> String {
    if let Decision::Wait(waiting) = decision { format!("wait {}", waiting.code) } else { outline(decision) }
}

/// The start of a task on esdb-1, which responds and still runs the same process.
pub(super) fn task_started(task: &str) -> Fact {
    let positions = json!({ "nodeWriter": 500, "nodeCommit": 500, "leaderWriter": 500, "leaderCommit": 500 });
    ("TaskStarted", json!({ "task": task, "run": Uuid::nil(), "baseline": positions, "process": Uuid::from_u128(1) }))
}

pub(super) fn parked(code: &str) -> Fact {
    ("UpdateParked", json!({ "code": code, "found": "", "remedy": "" }))
}

pub(super) fn delayed(reason: &str) -> Fact {
    ("StepDelayed", json!({ "step": "", "reason": reason, "detail": "" }))
}
