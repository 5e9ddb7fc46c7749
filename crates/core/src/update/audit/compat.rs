//! Released items that the program itself no longer uses.

use std::time::Duration;

use super::Violation;
use crate::update::action::{Action, Call, Warrant};
use crate::update::limits::{TICKET_AFTER_APPENDS_FAIL, TICKET_AFTER_REPLACEMENT};
use crate::update::state::State;

/// What a worker that does not hold the lease has observed about a node that is down. Applies while the event store
/// accepts no writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stranded {
    /// How long the event store has not accepted writes, as far as this process knows.
    pub away_for: Duration,
    /// The number of consecutive descriptions in which the instance was `stopped`.
    pub stopped_times: u32,
    /// How long EC2 has reported the instance as `stopped`.
    pub stopped_for: Duration,
    /// Whether the event store currently reports a leader, although it accepts no writes from this worker.
    pub leads: bool,
    /// Whether the instance has another update's tag.
    pub anothers: bool,
}

/// Audits a recovery start by a worker that does not hold the lease. After the event store has accepted no writes for a
/// minute, that worker may start the instance of the latest stop intent, unchanged. If the store has a leader, the
/// lease holder may still be active, so the instance must also have been stopped for a minute.
///
/// The built-in workers do not call this function: they find the instance by its tag, without reading the history.
pub fn audit_rescue(action: &Action, state: &State, stranded: &Stranded) -> Result<(), Vec<Violation>> {
    let is_recovery_start = recovery_start(state).as_ref() == Some(action);
    let is_left_alone = !stranded.leads || stranded.stopped_for >= TICKET_AFTER_APPENDS_FAIL;
    let rules = [
        ("S4", is_recovery_start, "the action is not the start of a node that this update stopped"),
        (
            "S4",
            stranded.away_for >= TICKET_AFTER_REPLACEMENT,
            "the event store has been unavailable for less than a minute",
        ),
        ("S4", is_left_alone, "the event store may have a leader, so the lease holder may still recover the node"),
        ("S9", !stranded.anothers, "the instance has another update's tag"),
        ("S6", stranded.stopped_times >= 2, "EC2 has not confirmed twice that the instance is stopped"),
    ];

    let broken = rules.into_iter().filter(|(_, holds, _)| !holds);
    let violations: Vec<Violation> = broken.map(|(rule, _, found)| Violation { rule, found: found.into() }).collect();
    if violations.is_empty() { Ok(()) } else { Err(violations) }
}

/// The start that the latest stop intent authorizes, while its node is out of service.
fn recovery_start(state: &State) -> Option<Action> {
    if state.end.is_some() || state.broken.is_some() {
        return None;
    }
    let current = state.in_hand.as_ref().filter(|current| current.step.out_of_service())?;
    let stop_intent = current.ticket?;

    Some(Action {
        node: current.node.clone(),
        call: Call::StartInstance { instance: current.instance.clone() },
        warrant: Warrant::ReturnTicket(stop_intent),
    })
}
