//! Compatibility wrappers for released functions, which take events in the form that the released `decode` returns.

pub(crate) mod condition;
pub mod projected;

use std::fmt;

use jiff::Timestamp;

use self::projected::Projected;
use crate::advice::account::Account;
use crate::aggregate::{Entry, History, Operation, Spec};
use crate::domain::ids::{NodeName, UpdateId};
use crate::domain::scavenge::Scavenge;
use crate::observed::heard::Heard;
use crate::recorded::current_node::out_since;
use crate::recorded::events;
use crate::recorded::old_streams::estimate_by_text;
use crate::recorded::why::{Why, awaiting_predecessor, why_in};
use crate::render::plan::{PlanView, Wording};
use crate::render::timeline::{Line, essence};
use crate::summary::overview::Overview;
use crate::summary::progress::Progress;
use crate::summary::verdict::Verdict;
use crate::update::event::Event;
use crate::update::state::{Recorded, State};
use crate::update::strategy::Strategy;
use crate::update::task::Run;

impl Account {
    /// Builds the account of an update from its history and the `state` that the history folds to.
    pub fn of(update: UpdateId, state: &State, history: &[Recorded], heard: &Heard, now: Timestamp) -> Self {
        let history = history_of(history);
        Self::build(Progress::in_history(update, state, &history, now), state, &history, heard, now)
    }

    /// Like [`Account::of`], with a [`Progress`] that the caller has already computed.
    pub fn with(progress: Progress, state: &State, history: &[Recorded], heard: &Heard, now: Timestamp) -> Self {
        Self::build(progress, state, &history_of(history), heard, now)
    }
}

/// Builds a [`History`] from the output of the released `decode`. That function drops the operation, so a task is
/// recognised only after its first `TaskStarted`, and its arguments are unknown.
pub fn history_of(recorded: &[Recorded]) -> History {
    let task = events(recorded).find_map(|(_, event)| match event {
        Event::TaskStarted(started) => Some(started.task.as_str()),
        _ => None,
    });
    let operation = task.map(|task| {
        let mut built_in = [Operation::Reboot, Operation::Scavenge(Scavenge::default())].into_iter();
        built_in.find(|operation| operation.task_name() == Some(task)).unwrap_or_else(|| Operation::Run(Run::of(task)))
    });

    let entry = |recorded: &Recorded| {
        let mut entry = Entry::from_recorded(recorded.clone());
        if let (Some(spec), Some(operation)) = (&mut entry.spec, &operation) {
            *spec = Spec::new(operation.clone());
        }
        entry
    };
    recorded.iter().map(entry).collect()
}

impl Progress {
    /// Computes the progress at `now` from an update's history and the `state` that the history folds to.
    pub fn of(update: UpdateId, state: &State, history: &[Recorded], now: jiff::Timestamp) -> Self {
        Self::in_history(update, state, &history.iter().cloned().map(Entry::from_recorded).collect(), now)
    }

    /// A short description of the request, such as `resize to m6i.xlarge`.
    pub fn what(&self) -> String {
        match (&self.strategy, &self.target_instance_type) {
            (Some(Strategy::Ec2InstanceTypeUpdate), Some(target)) => format!("resize to {target}"),
            (Some(Strategy::Ec2InstanceTypeUpdate), None) => "resize".into(),
            (Some(Strategy::Ec2InstanceRestart), _) => "restart".into(),
            (None, _) => "unreadable request".into(),
        }
    }

    /// The most urgent problem, for a list of updates: an unresponsive worker, or nodes that are not running.
    pub fn trouble(&self) -> Option<String> {
        if let Some(silence) = self.silence() {
            return Some(silence);
        }
        self.warns_of_down_nodes().then(|| format!("NOT RUNNING: {}", self.down_names()))
    }

    /// A one-line summary of the update.
    pub fn headline(&self) -> String {
        let spec = self.strategy.map(Spec::from);
        let state = if self.paused && self.verdict() == Verdict::Running { "paused" } else { self.standing() };
        self.headline_with(spec.as_ref(), self.status_text(state, true))
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without polled members, the time is not used.
        self.screen(vec![self.headline()], "waiting", &[], Timestamp::default()).fmt(f)
    }
}

impl Overview {
    /// Builds an overview from the folded `state` alone, which distinguishes only a resize and a restart.
    pub fn new(progress: Progress, state: &State) -> Self {
        Self::with_spec(
            progress,
            state,
            state.request.as_ref().map(|request| request.strategy.into()),
            estimate_by_text(state),
        )
    }
}

impl Line {
    /// The row for an event from the released `codec::decode`. It omits what [`Recorded`] cannot hold: the full
    /// operation ([`Spec`]) and any added fields ([`Extension`](crate::aggregate::Extension)). [`Line::in_history`] includes both.
    pub fn of(recorded: &Recorded) -> Self {
        Self::described_by(recorded, None, essence)
    }
}

impl PlanView {
    /// Formats the verdict, the findings with their remedies, the steps and their impact. With `verbose`, also shows
    /// every check and its requirement.
    pub fn text(&self, verbose: bool) -> String {
        self.render(&Wording::new(self, &Spec::from(self.strategy).operation), verbose).to_string()
    }
}

impl fmt::Display for PlanView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(false))
    }
}

impl Projected {
    /// The update's progress at `now`, as [`Progress::of`] gives it.
    pub fn progress(&self, update: UpdateId, now: Timestamp) -> Progress {
        Progress::build(update, self.state(), &without_events(self.state()), &self.spans, now)
    }
}

fn without_events(state: &State) -> History {
    History::of_spec(state.request.as_ref().map(|request| request.strategy.into()).unwrap_or_default())
}

/// When a node was last taken out of service.
pub fn down_since(history: &[Recorded], node: &NodeName) -> Option<Timestamp> {
    out_since(history, node)
}

/// The most urgent thing that the update is waiting for, or `None` once it has ended.
pub fn why(update: UpdateId, state: &State, now: Timestamp) -> Option<Why> {
    why_in(update, state, &without_events(state), now)
}

/// Like [`awaiting_predecessor`], without the history of the active update.
pub fn awaiting_its_turn(state: &State, active: Option<(UpdateId, &State)>, now: Timestamp) -> Option<Why> {
    let history = active.map(|(_, state)| without_events(state)).unwrap_or_default();
    awaiting_predecessor(state, active.map(|(update, state)| (update, state, &history)), now)
}
