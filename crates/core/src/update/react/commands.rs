//! What answers a command.

use std::fmt::Display;

use super::super::event::*;
use super::super::plan::answer_waiver;
use super::super::state::{State, UnansweredCommand};

/// The fact that answers the oldest command that needs one now.
pub fn answer_command(state: &State) -> Option<Event> {
    answer(state, &"ID")
}

/// The same, with the commands that help for the update `id`.
pub(crate) fn answer(state: &State, id: &dyn Display) -> Option<Event> {
    state.unanswered.iter().find_map(|command| answer_to(command, state, id))
}

/// `None`: what the update does next is the answer.
#[expect(clippy::wildcard_enum_match_arm, reason = "only commands wait for an answer")]
fn answer_to(unanswered: &UnansweredCommand, state: &State, id: &dyn Display) -> Option<Event> {
    let command = || CommandRef { type_name: unanswered.type_name.clone(), revision: unanswered.revision };
    let refuse = |code: &str, found: &str, wanted: &str, remedy: &str| -> Option<Event> {
        let reasons = vec![Reason::new(code, found, wanted, remedy)];
        Some(CommandRefused { command: command(), reasons }.into())
    };
    let asked = match &unanswered.command {
        Err(problem) => {
            return refuse("unreadable", problem, "a command of the contract, as JSON", "append a corrected command");
        }
        Ok(event) => event,
    };
    if state.end.is_some() {
        let remedy =
            format!("to ask for the same again: esdb-rollout retry {id}; to undo it: esdb-rollout rollback {id}");
        return refuse("ended", "the update has ended", "", &remedy);
    }
    let see = format!("see what it does: esdb-rollout status {id}");
    let is_granted = state.granting.first() == Some(&unanswered.revision);
    match &**asked {
        Event::UpdateRequested(_) => refuse(
            "secondRequest",
            "this stream has a request already",
            "",
            "append the new one to a stream of its own, clusterUpdate- and a new UUID",
        ),
        Event::PauseRequested(_) if Some(unanswered.revision) < state.rollback_at => {
            let remedy = format!("to pause that as well: esdb-rollout pause {id}");
            refuse("rollingBack", "somebody has asked for a rollback since", "", &remedy)
        }
        Event::PauseRequested(_) if state.paused.is_some() => {
            refuse("alreadyPaused", "the update is paused already", "", "nothing needs to be done")
        }
        Event::PauseRequested(c) => Some(UpdatePaused { by: c.by.clone(), why: c.why.clone() }.into()),
        Event::ResumeRequested(_) if state.paused.is_none() => {
            refuse("notPaused", "the update is not paused", "", &see)
        }
        Event::ResumeRequested(ResumeRequested { by, why }) => resumed(by, why),
        Event::RetryRequested(RetryRequested { by, why, .. })
        | Event::ApprovalGranted(ApprovalGranted { by, why, .. })
            if is_granted =>
        {
            resumed(by, why)
        }
        Event::RollbackRequested(c) if state.rollback.as_ref() != Some(c) => {
            let (found, remedy) = match (&state.cancelled, &state.rollback) {
                (Some(_), _) => {
                    ("the update is being cancelled", format!("once it has ended, undo it: esdb-rollout rollback {id}"))
                }
                (None, Some(_)) if state.paused.is_some() => (
                    "the update is being rolled back already",
                    format!("it is paused; to go on with the rollback: esdb-rollout resume {id}"),
                ),
                (None, Some(_)) => ("the update is being rolled back already", see),
                (None, None) => ("the update has changed nothing yet", format!("to end it: esdb-rollout cancel {id}")),
            };
            refuse("nothingToRollBack", found, "", &remedy)
        }
        Event::RetryRequested(_) if state.cancelled.is_some() => refuse(
            "nothingToRetry",
            "the update is being cancelled",
            "",
            "nothing needs to be done: it ends by itself once every node runs",
        ),
        Event::RetryRequested(c) => {
            let found = format!("the update does not wait at revision {}", c.answers);
            let wanted = "the revision of the UpdateParked, or of the failure, that it waits at";
            refuse("nothingToRetry", &found, wanted, &see)
        }
        Event::ApprovalGranted(c) => {
            let found = format!("the update awaits no approval of revision {}", c.answers);
            refuse("nothingToApprove", &found, "the revision of the last ApprovalAwaited, once", &see)
        }
        Event::CheckWaived(c) => answer_waiver(c, command(), state.plan.is_some()),
        // A cancellation, and the rollback that is under way, are answered by the end.
        _ => None,
    }
}

fn resumed(by: &Option<String>, why: &Option<String>) -> Option<Event> {
    Some(UpdateResumed { by: by.clone(), why: why.clone() }.into())
}
