//! Acknowledges or refuses operator commands.

use std::fmt::Display;

use crate::domain::ids::{Revision, UpdateId};
use crate::domain::reason::Code;
use crate::event::*;
use crate::lifecycle::state::{State, UnansweredCommand};
use crate::plan::answer_waiver;

/// Returns the event that acknowledges or refuses the oldest pending command, if one is due now.
pub fn answer_command(state: &State, id: &dyn Display) -> Option<Event> {
    state.unanswered.iter().find_map(|command| acknowledge(command, state, id))
}

/// Why a worker will refuse the pending pause, resumption or rollback at `revision`, unless a later command changes that.
pub fn expected_refusal(state: &State, revision: Revision, id: UpdateId) -> Option<Vec<Reason>> {
    let pending = state.unanswered.iter().find(|pending| pending.revision == revision)?;
    let command = pending.command.as_deref().ok()?;
    if !matches!(command, Event::PauseRequested(_) | Event::ResumeRequested(_) | Event::RollbackRequested(_)) {
        return None;
    }

    let mut before = state.clone();
    before.unanswered.retain(|earlier| earlier.revision < revision);
    before.paused = before.expected_pause();

    let answer = acknowledge(pending, &before, &id)?;
    let Event::CommandRefused(refused) = answer else { return None };
    Some(refused.reasons)
}

/// Returns `None` if a later event of the update acknowledges the command implicitly.
#[expect(clippy::wildcard_enum_match_arm, reason = "only commands are pending")]
fn acknowledge(unanswered: &UnansweredCommand, state: &State, id: &dyn Display) -> Option<Event> {
    let command = || CommandRef { type_name: unanswered.type_name.clone(), revision: unanswered.revision };
    let refuse = |code: Code, found: &str, wanted: &str, remedy: &str| -> Option<Event> {
        let reasons = vec![Reason::of(code, found, wanted, remedy)];
        Some(CommandRefused { command: command(), reasons }.into())
    };

    let requested = match &unanswered.command {
        Err(problem) => {
            return refuse(Code::UNREADABLE, problem, "a documented command, as JSON", "append a corrected command");
        }
        Ok(event) => event,
    };
    if state.end.is_some() {
        let remedy = format!(
            "to repeat the update: `esdb-rollout retry {id}`; to roll it back{}: `esdb-rollout rollback {id}`",
            state.rollback_target()
        );
        return refuse(Code::ENDED, "the update has ended", "", &remedy);
    }

    let see_status = format!("check the update's status: `esdb-rollout status {id}`");
    let is_granted = state.granting.first() == Some(&unanswered.revision);
    match &**requested {
        Event::UpdateRequested(_) => refuse(
            Code::SECOND_REQUEST,
            "this stream already has a request",
            "",
            "append the new request to a new stream, named clusterUpdate- followed by a new UUID",
        ),
        Event::PauseRequested(_) if Some(unanswered.revision) < state.rollback_at => {
            let remedy = format!("to pause the rollback: `esdb-rollout pause {id}`");
            refuse(Code::ROLLING_BACK, "a rollback was requested after this pause", "", &remedy)
        }
        Event::PauseRequested(pause) if !pause.takes_effect(state.paused.as_ref()) => {
            refuse(Code::ALREADY_PAUSED, "the update is already paused", "", "no action is needed")
        }
        Event::PauseRequested(pause) => Some(UpdatePaused { by: pause.by.clone(), why: pause.why.clone() }.into()),
        Event::ResumeRequested(_) if state.paused.is_none() => {
            refuse(Code::NOT_PAUSED, "the update is not paused", "", &see_status)
        }
        Event::ResumeRequested(ResumeRequested { by, why }) => resumed(by, why),
        Event::RetryRequested(RetryRequested { by, why, .. })
        | Event::ApprovalGranted(ApprovalGranted { by, why, .. })
            if is_granted =>
        {
            resumed(by, why)
        }
        Event::RollbackRequested(rollback) if state.rollback.as_ref() != Some(rollback) => {
            let (found, remedy) = why_no_rollback(state, id, see_status);
            refuse(Code::NOTHING_TO_ROLL_BACK, found, "", &remedy)
        }
        Event::RetryRequested(_) if state.cancelled.is_some() => refuse(
            Code::NOTHING_TO_RETRY,
            "the update is being cancelled",
            "",
            "no action is needed: the update ends automatically",
        ),
        Event::RetryRequested(retry) => {
            let found = format!("the update is not waiting for a retry of revision {}", retry.answers);
            let wanted = "the revision of the UpdateParked event or failure that blocks the update";
            refuse(Code::NOTHING_TO_RETRY, &found, wanted, &see_status)
        }
        Event::ApprovalGranted(approval) => {
            let found = format!("the update is not waiting for approval of revision {}", approval.answers);
            let wanted = "the revision of the latest ApprovalAwaited event, if it is not approved yet";
            refuse(Code::NOTHING_TO_APPROVE, &found, wanted, &see_status)
        }
        Event::CheckWaived(waiver) => answer_waiver(waiver, command(), state.plan.is_some()),
        // A cancellation, or the request for the rollback in progress, is acknowledged by the update's final event.
        _ => None,
    }
}

/// The finding and remedy for a rollback request that had no effect.
fn why_no_rollback(state: &State, id: &dyn Display, see_status: String) -> (&'static str, String) {
    if state.cancelled.is_some() {
        let remedy =
            format!("after it has ended, roll it back{}: `esdb-rollout rollback {id}`", state.rollback_target());
        return ("the update is being cancelled", remedy);
    }
    if state.rollback.is_none() {
        return ("the update has not changed anything yet", format!("to cancel it: `esdb-rollout cancel {id}`"));
    }

    let remedy = if state.paused.is_some() {
        format!("the rollback is paused; to continue it: `esdb-rollout resume {id}`")
    } else {
        see_status
    };
    ("the update is already being rolled back", remedy)
}

fn resumed(by: &Option<String>, why: &Option<String>) -> Option<Event> {
    Some(UpdateResumed { by: by.clone(), why: why.clone() }.into())
}
