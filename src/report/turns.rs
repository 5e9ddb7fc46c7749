//! Splits a history into node updates, and computes how long each node was out of service.

use std::ops::Range;

use jiff::Timestamp;

use crate::domain::ids::NodeName;
use crate::update::event::Event;
use crate::update::state::{Body, InHand, Recorded, State, Step, round_ms};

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
    const OF_A_TASK: [(Phase, Step); 3] =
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
pub struct Out {
    pub from: Timestamp,
    /// `None` while the node is out of service, or if the update ended before it returned.
    pub to: Option<Timestamp>,
    /// The seconds spent in each phase, in order.
    pub spent: Vec<(Phase, f64)>,
}

impl Out {
    fn of(hand: &InHand, until: Timestamp) -> Option<Self> {
        // A node whose process survived its task stayed in service.
        let was_restarted = hand.marks.contains_key(&Step::Started) && !hand.ran_on();
        let (from, phases) = match hand.marks.get(&Step::Stopping) {
            Some(stop) => (*stop, Phase::ALL.as_slice()),
            None => (*hand.marks.get(&Step::Rebooting).filter(|_| was_restarted)?, Phase::OF_A_TASK.as_slice()),
        };
        let was_stopped = hand.marks.range(Step::Stopped..=Step::CaughtUp).next().is_some();
        // A stop that never took effect left the node in service.
        if !was_stopped && hand.step != Step::Stopping {
            return None;
        }
        let mut spent = Vec::new();
        let mut since = from;
        for (phase, end) in phases.iter().copied() {
            match hand.marks.get(&end) {
                Some(at) => {
                    spent.push((phase, seconds(since, *at)));
                    since = *at;
                }
                // A restart skips the type change.
                None if hand.marks.range(end..=Step::CaughtUp).next().is_some() => {}
                None => {
                    spent.push((phase, seconds(since, until)));
                    break;
                }
            }
        }
        Some(Self { from, to: hand.marks.get(&Step::CaughtUp).copied(), spent })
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
pub struct Turn {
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
    pub is_way_back: bool,
    pub out: Option<Out>,
    /// Whether the node update has finished.
    pub is_over: bool,
    /// The code and remedy, if the node failed or was rolled back.
    pub trouble: Option<(String, String)>,
}

impl Turn {
    fn of(hand: &InHand, facts: Range<usize>, last: Option<&Event>, until: Timestamp) -> Self {
        let trouble = match last {
            Some(Event::NodeRolledBack(e)) => Some((e.code.clone(), e.remedy.clone())),
            Some(Event::NodeFailed(e)) => Some((e.code.clone(), e.remedy.clone())),
            Some(_) | None => None,
        };
        let mark = |step: Step| hand.marks.get(&step).copied();
        Self {
            node: hand.node.clone(),
            facts,
            taken: mark(Step::Selected).unwrap_or(until),
            until,
            task: mark(Step::Rebooting).filter(|_| mark(Step::Stopping).is_none()),
            is_way_back: hand.rolling_back,
            out: Out::of(hand, until),
            is_over: last.is_some(),
            trouble,
        }
    }
}

/// An update's folded state, and its node updates in order.
pub struct Turns {
    pub state: State,
    pub turns: Vec<Turn>,
}

impl Turns {
    pub fn of(history: &[Recorded], now: Timestamp) -> Self {
        let mut state = State::default();
        let mut turns = Vec::new();
        let mut first = 0;
        for (place, recorded) in history.iter().enumerate() {
            let event = match &recorded.body {
                Body::Event(event) => Some(&**event),
                Body::Unreadable { .. } | Body::Newer { .. } => None,
            };
            if state.in_hand.is_none() {
                first = place;
            }
            let hand = state.in_hand.as_ref().filter(|_| event.is_some_and(ends_a_turn)).cloned();
            state.evolve(recorded);
            if let Some(hand) = hand.filter(|_| state.in_hand.is_none()) {
                turns.push(Turn::of(&hand, first..place + 1, event, recorded.at));
            }
        }
        turns.extend(state.in_hand.as_ref().map(|hand| Turn::of(hand, first..history.len(), None, now)));
        Self { state, turns }
    }
}

fn ends_a_turn(event: &Event) -> bool {
    matches!(event, Event::NodeUpdated(_) | Event::NodeRolledBack(_) | Event::NodeFailed(_)) || event.ends_the_update()
}
