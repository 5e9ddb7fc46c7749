//! Says which actions a caller can take now. The page offers exactly these.

use serde::Serialize;

use super::cache::LoadedUpdate;
use super::permissions::{Caller, Permission};
use super::start;
use crate::app::bookings::Forecast;
use crate::app::follow_up::Resolved;
use crate::app::move_booking::movable;
use crate::app::steer::SteeringCommand;
use crate::event::PauseRequested;
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::store::tracked::Tracked;
use crate::update::Update;
use crate::update::follow_up::{Instruction, Meaning, Verb};
use crate::views::trouble::LaterUpdates;

#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) enum ClusterAction {
    Start,
    Freeze,
    Thaw,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) enum BookingAction {
    Move,
    Cancel,
}

/// A booking can be made while the cluster is busy or frozen, so `start` depends on neither.
pub(super) fn of_cluster(can_plan: bool, is_frozen: bool, caller: &Caller) -> Vec<ClusterAction> {
    let mut actions = Vec::new();
    if can_plan && caller.permissions.contains(&Permission::Start) {
        actions.push(ClusterAction::Start);
    }
    if caller.permissions.contains(&Permission::Steer) {
        actions.push(ClusterAction::Freeze);
        actions.extend(is_frozen.then_some(ClusterAction::Thaw));
    }
    actions
}

pub(super) fn of_booking(forecast: &Forecast, caller: &Caller, clock: &dyn Clock) -> Vec<BookingAction> {
    if !caller.permissions.contains(&Permission::Steer) {
        return Vec::new();
    }

    let may_book_it = movable(&forecast.tracked, clock).is_ok_and(|moved| start::authorize(caller, &moved).is_ok());
    if may_book_it && !forecast.outlook.is_void() {
        vec![BookingAction::Move, BookingAction::Cancel]
    } else {
        vec![BookingAction::Cancel]
    }
}

pub(super) fn of_update(loaded: &LoadedUpdate, later: &LaterUpdates, caller: &Caller) -> Vec<SteeringCommand> {
    let update = loaded.tracked.history.update();
    let is_possible = |command: &SteeringCommand| {
        if !loaded.has_ended() {
            return applies(*command, update);
        }
        let is_pointless = later.has_undone_it() || (*command == SteeringCommand::Retry && later.done_by.is_some());
        loaded.follow_ups.iter().flatten().any(|follow_up| follow_up == command)
            && later.active.is_none()
            && !is_pointless
    };
    let possible = SteeringCommand::ALL.into_iter().filter(is_possible);
    possible.filter(|command| caller.authorize(*command, update.state()).is_ok()).collect()
}

/// Whether a command applies to an update that has not ended.
fn applies(command: SteeringCommand, update: &Update) -> bool {
    let state = update.state();
    if state.cancelled.is_some() {
        return false;
    }

    match command {
        SteeringCommand::Approve => state.awaited.is_some(),
        SteeringCommand::Retry => state.retryable_revision().is_some(),
        SteeringCommand::Resume => state.expected_pause().is_some(),
        SteeringCommand::Pause => {
            state.plan.is_some() && PauseRequested::default().takes_effect(state.expected_pause().as_ref())
        }
        SteeringCommand::Rollback => {
            let has_node_to_undo = state.current.is_some() || state.to_roll_back().next().is_some();
            update.spec().operation.is_reversible() && state.rollback.is_none() && has_node_to_undo
        }
        SteeringCommand::Cancel => true,
    }
}

/// Those of `retry` and `rollback` that would request an update. They are resolved as if they had been sent. `None` if
/// the event store is unavailable.
pub(super) async fn follow_ups(ended: &Tracked, log: &dyn EventLog, clock: &dyn Clock) -> Option<Vec<SteeringCommand>> {
    let mut possible = Vec::new();
    for command in [SteeringCommand::Retry, SteeringCommand::Rollback] {
        let instruction = Instruction { verb: verb_of(command, ended), by: None, why: None };
        let warn = |warning: &str| tracing::debug!(warning);
        match Box::pin(Resolved::of_named(&instruction, ended.clone(), log, clock, warn)).await {
            Ok(resolved) if matches!(resolved.resolution.meaning, Meaning::Submit(_)) => possible.push(command),
            Err(failure) if failure.exit() == Exit::Unreachable => return None,
            Ok(_) | Err(_) => {}
        }
    }
    Some(possible)
}

/// `command` is `retry` or `rollback`.
pub(super) fn verb_of(command: SteeringCommand, subject: &Tracked) -> Verb {
    match command {
        SteeringCommand::Rollback => Verb::Rollback { of: Some(subject.update), in_window: false },
        _ => Verb::Retry(subject.update),
    }
}
