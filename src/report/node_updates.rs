//! Splits a history into node updates, and computes how long each node was out of service.

use std::ops::Range;

use jiff::Timestamp;

use crate::domain::ids::NodeName;
use crate::event::Event;
use crate::lifecycle::state::{NodeUpdate, Recorded, State, Step, round_ms};

/// A phase of a node's time out of service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// A task that restarts the node. It replaces `Stop`, `Modify` and `Start`.
    Task,
    Stop,
    Modify,
    Start,
    Rejoin,
    CatchUp,
}

impl Phase {
    /// The phases of a resize or restart in order, each with the step that ends it.
    const ALL: [(Phase, Step); 5] = [
        (Phase::Stop, Step::Stopped),
        (Phase::Modify, Step::Modified),
        (Phase::Start, Step::Started),
        (Phase::Rejoin, Step::Rejoined),
        (Phase::CatchUp, Step::CaughtUp),
    ];

    /// The phases of a task in order, each with the step that ends it.
    const TASK_PHASES: [(Phase, Step); 3] =
        [(Phase::Task, Step::Started), (Phase::Rejoin, Step::Rejoined), (Phase::CatchUp, Step::CaughtUp)];

    /// The label in the report.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Task => "task",
            Phase::Stop => "stop",
            Phase::Modify => "change type",
            Phase::Start => "start",
            Phase::Rejoin => "rejoin",
            Phase::CatchUp => "catch up",
        }
    }
}

/// A period in which a node was out of service.
#[derive(Clone, Debug, PartialEq)]
pub struct Outage {
    pub from: Timestamp,
    /// `None` while the node is out of service, or if the update ended before it returned.
    pub to: Option<Timestamp>,
    /// The seconds spent in each phase, in order.
    pub spent: Vec<(Phase, f64)>,
}

impl Outage {
    fn of(current: &NodeUpdate, until: Timestamp) -> Option<Self> {
        let was_restarted = current.marks.contains_key(&Step::Started) && !current.kept_running;
        let (from, phases) = match (current.marks.get(&Step::Stopping), current.task_started_at()) {
            (Some(stop), _) => (*stop, Phase::ALL.as_slice()),
            (None, Some(task)) if was_restarted => (task, Phase::TASK_PHASES.as_slice()),
            // A node whose process survived its task stayed in service.
            (None, _) => return None,
        };

        let was_stopped = current.marks.range(Step::Stopped..=Step::CaughtUp).next().is_some();
        // A stop that never took effect left the node in service.
        if !was_stopped && current.step != Step::Stopping {
            return None;
        }

        let mut spent = Vec::new();
        let mut since = from;
        for (phase, end) in phases.iter().copied() {
            match current.marks.get(&end) {
                Some(at) => {
                    spent.push((phase, seconds(since, *at)));
                    since = *at;
                }
                // A restart skips the type change.
                None if current.marks.range(end..=Step::CaughtUp).next().is_some() => {}
                None => {
                    spent.push((phase, seconds(since, until)));
                    break;
                }
            }
        }
        Some(Self { from, to: current.marks.get(&Step::CaughtUp).copied(), spent })
    }

    pub fn seconds(&self) -> f64 {
        self.spent.iter().map(|(_, seconds)| seconds).sum()
    }
}

/// Clamped at zero, because the clocks of different writers can disagree.
fn seconds(from: Timestamp, to: Timestamp) -> f64 {
    round_ms(to.duration_since(from).as_secs_f64().max(0.0))
}

/// One update of one node, from its selection to its result.
#[derive(Clone, Debug, PartialEq)]
pub struct ReportedNodeUpdate {
    pub node: NodeName,
    /// The indexes of its events in the history.
    pub facts: Range<usize>,
    /// When the node was selected.
    pub taken: Timestamp,
    /// When the node update finished, or the time of the report if it has not.
    pub until: Timestamp,
    /// When the node's task started, if the operation has one.
    pub task: Option<Timestamp>,
    /// Whether this is the rollback of a node that had been updated.
    pub is_rollback: bool,
    pub out: Option<Outage>,
    /// Whether the node update has finished.
    pub is_over: bool,
    /// The code and remedy, if the node failed or was rolled back.
    pub trouble: Option<(String, String)>,
}

impl ReportedNodeUpdate {
    fn of(current: &NodeUpdate, facts: Range<usize>, last: Option<&Event>, until: Timestamp) -> Self {
        let trouble = match last {
            Some(Event::NodeRolledBack(e)) => Some((e.code.clone(), e.remedy.clone())),
            Some(Event::NodeFailed(e)) => Some((e.code.clone(), e.remedy.clone())),
            Some(_) | None => None,
        };
        Self {
            node: current.node.clone(),
            facts,
            taken: current.marks.get(&Step::Selected).copied().unwrap_or(until),
            until,
            task: current.task_started_at(),
            is_rollback: current.rolling_back,
            out: Outage::of(current, until),
            is_over: last.is_some(),
            trouble,
        }
    }
}

/// An update's folded state, and its node updates in order.
pub struct NodeUpdates {
    pub state: State,
    pub node_updates: Vec<ReportedNodeUpdate>,
}

impl NodeUpdates {
    pub fn of(history: &[Recorded], now: Timestamp) -> Self {
        let mut state = State::default();
        let mut node_updates = Vec::new();
        let mut first = 0;
        for (index, recorded) in history.iter().enumerate() {
            if state.current.is_none() {
                first = index;
            }

            // The event that ends a node update also removes the current node from the state.
            let event = recorded.event();
            let ending = if event.is_some_and(ends_a_node_update) { state.current.clone() } else { None };
            state.evolve(recorded);
            if let Some(ended) = ending
                && state.current.is_none()
            {
                node_updates.push(ReportedNodeUpdate::of(&ended, first..index + 1, event, recorded.at));
            }
        }

        if let Some(current) = &state.current {
            node_updates.push(ReportedNodeUpdate::of(current, first..history.len(), None, now));
        }
        Self { state, node_updates }
    }
}

fn ends_a_node_update(event: &Event) -> bool {
    matches!(event, Event::NodeUpdated(_) | Event::NodeRolledBack(_) | Event::NodeFailed(_)) || event.ends_the_update()
}
