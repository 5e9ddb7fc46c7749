//! Decides which reason is the most urgent. The modules next to this one word each reason.

use super::blocked::{delayed, illegal_history, parked};
use super::ending::ending;
use super::node::{current_step, in_task, running_hook};
use super::operator::held_by_a_person;
use super::request::not_started;
use super::{Why, canary, notes};
use crate::domain::ids::UpdateId;
use crate::domain::reason::Code;
use crate::lifecycle::state::{State, Step};
use crate::recorded::park::ongoing_park;
use crate::text::line::Text;
use crate::update::History;

/// The inputs from which a reason is derived.
#[derive(Clone, Copy)]
struct Context<'a> {
    update: UpdateId,
    state: &'a State,
    history: &'a History,
    now: jiff::Timestamp,
}

/// Where a reason comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    IllegalHistory,
    Park,
    /// A park whose cause still keeps the current node down, while the worker retries.
    EarlierPark,
    Hook,
    /// A pause or an approval gate.
    Operator,
    Task,
    Delay,
    Request,
    Step,
    Canary,
    Ending,
}

impl Source {
    /// Most urgent first.
    const ALL: [Self; 11] = [
        Self::IllegalHistory,
        Self::Park,
        Self::EarlierPark,
        Self::Hook,
        Self::Operator,
        Self::Task,
        Self::Delay,
        Self::Request,
        Self::Step,
        Self::Canary,
        Self::Ending,
    ];

    fn blocks(self) -> bool {
        matches!(self, Self::IllegalHistory | Self::Park | Self::Operator | Self::Delay)
    }

    fn reason(self, Context { update, state, history, now }: Context<'_>) -> Option<Why> {
        match self {
            Self::IllegalHistory => illegal_history(state),
            Self::Park => Some(parked(state.parked.as_ref()?, state, history)),
            Self::EarlierPark => Some(parked(ongoing_park(state, history)?, state, history)),
            Self::Hook => running_hook(state, history, now),
            Self::Operator => blocking_pause_or_approval(update, state, history),
            Self::Task => in_task(state, history, now),
            Self::Delay => delayed(state, now),
            Self::Request => not_started(update, state, now),
            Self::Step => current_step(state, now),
            Self::Canary => canary::activity(history, now),
            Self::Ending => ending(state, &history.update().spec().operation),
        }
    }

    /// The facts from other events that are shown after this source's reason.
    fn notes(self, state: &State, history: &History) -> Vec<Text> {
        match self {
            Self::Park | Self::EarlierPark => {
                notes::rollback_request(state).into_iter().chain(notes::start_error(state, history)).collect()
            }
            Self::Operator => notes::unfinished_work(state, history),
            Self::Delay | Self::Step | Self::Task => {
                notes::start_error(state, history).into_iter().chain(notes::restart_before_failure(history)).collect()
            }
            Self::IllegalHistory | Self::Hook | Self::Request | Self::Canary | Self::Ending => Vec::new(),
        }
    }
}

/// The most urgent thing that the update is waiting for, or `None` once it has ended. `history` may have no events.
pub fn why(update: UpdateId, state: &State, history: &History, now: jiff::Timestamp) -> Option<Why> {
    if state.end.is_some() {
        return None;
    }

    let context = Context { update, state, history, now };
    for source in Source::ALL {
        if let Some(why) = source.reason(context) {
            let mut clauses = vec![why.detail];
            clauses.extend(source.notes(state, history));
            return Some(Why { detail: Text::join(clauses, "; "), ..why });
        }
    }
    Some(Why::of(Code::BETWEEN_NODES, "selecting the next node"))
}

/// The park, pause, approval or delay that blocks the update, whatever it does meanwhile.
pub fn blocker(update: UpdateId, state: &State, now: jiff::Timestamp) -> Option<Why> {
    if state.end.is_some() {
        return None;
    }

    let context = Context { update, state, history: &History::default(), now };
    Source::ALL.into_iter().filter(|source| source.blocks()).find_map(|source| source.reason(context))
}

/// The pause or pending approval that blocks the update, either between nodes or before the current node is stopped.
fn blocking_pause_or_approval(update: UpdateId, state: &State, history: &History) -> Option<Why> {
    state.plan.as_ref()?;

    if let Some(current) = &state.current {
        // After a failure or a rollback request, a node that has not been stopped is released without waiting for an
        // operator.
        let is_released = !current.rolling_back && (state.failure.is_some() || state.rollback.is_some());
        if current.step >= Step::Stopping || is_released {
            return None;
        }
    }

    held_by_a_person(update, state, history.recorded())
}
