//! Says which actions a caller can take now. The page offers exactly these.

use jiff::Timestamp;
use serde::Serialize;

use super::permissions::{Caller, Permission};
use super::start;
use crate::app::bookings::Forecast;
use crate::app::move_booking::movable;
use crate::app::recent_updates;
use crate::app::steer::{SteeringAction, SteeringCommand, action_for};
use crate::event::PauseRequested;
use crate::ports::{Clock, EventLog};
use crate::store::tracked::Tracked;
use crate::update::Update;
use crate::update::follow_up::{Meaning, Recent, resolve};
use crate::views::trouble::UpdateStatus;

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

/// `recent` has the update, and those of its cluster on which a `retry` or `rollback` of it depends.
pub(super) fn of_update(
    tracked: &Tracked,
    recent: &[&Tracked],
    account: &UpdateStatus,
    caller: &Caller,
) -> Vec<SteeringCommand> {
    let later = &account.later;
    let is_possible = |command: &SteeringCommand| {
        if tracked.state().end.is_none() {
            return applies(*command, tracked.history.update());
        }
        let is_pointless = later.has_undone_it() || (*command == SteeringCommand::Retry && later.done_by.is_some());
        requests_an_update(*command, tracked, recent, account.status.at) && later.active.is_none() && !is_pointless
    };
    let possible = SteeringCommand::ALL.into_iter().filter(is_possible);
    possible.filter(|command| caller.authorize(*command, tracked.state()).is_ok()).collect()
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

/// Whether a command to an update that has ended would request another one. It is resolved as if it had been sent.
fn requests_an_update(command: SteeringCommand, ended: &Tracked, recent: &[&Tracked], now: Timestamp) -> bool {
    let Ok(SteeringAction::Resolve(instruction)) = action_for(ended.update, ended.state(), command, None, None, None)
    else {
        return false;
    };
    let recent = Vec::from_iter(recent.iter().map(|tracked| tracked.as_recent()));
    resolve(&instruction, Recent(&recent), now).is_ok_and(|resolution| matches!(resolution.meaning, Meaning::Submit(_)))
}

/// Reads the `recent` updates for [`of_update`]. If they cannot be read, there are none, so that no follow-up is offered.
pub(super) async fn read_recent(tracked: &Tracked, log: &dyn EventLog, clock: &dyn Clock) -> Vec<Tracked> {
    let is_possible_alone = |command| requests_an_update(command, tracked, &[tracked], clock.wall());
    if tracked.state().end.is_none() || !SteeringCommand::ALL.into_iter().any(is_possible_alone) {
        return Vec::new();
    }

    let clusters = Vec::from_iter(tracked.cluster().cloned());
    let read = recent_updates::read(&clusters, Some(tracked), log, clock, |warning| tracing::warn!("{warning}")).await;
    read.inspect_err(|failure| tracing::warn!(%failure, "cannot read an update's later ones")).unwrap_or_default()
}
