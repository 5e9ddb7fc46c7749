//! Routes the control commands that are typed at a keyboard.

use crate::app::steer::SteeringCommand;
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::command_line::CliCommand;
use crate::cli::commands::steer::interactive::{Control, Outcome};
use crate::cli::commands::steer::{ApproveArgs, CancelArgs, ResumeArgs};
use crate::cli::named::Selection;
use crate::cli::output::keyboard::Keyboard;

/// The requester of a command that [`execute`] handles. With `--yes`, a session leader, as under `ssh -t`, is a script.
pub(super) fn requester(command: &CliCommand, yes: bool, keyboard: &Keyboard) -> Option<ByAndWhy> {
    if yes && keyboard.leads_the_session() {
        return None;
    }

    match command {
        CliCommand::Resume(args) if !args.after_failures => Some(args.asked.clone()),
        CliCommand::Retry(args) => Some(args.asked.clone()),
        CliCommand::Rollback(args) => Some(args.asked.clone()),
        CliCommand::Cancel(args) => Some(args.asked.clone()),
        CliCommand::Approve(args) => Some(args.asked.clone()),
        _ => None,
    }
}

/// Runs a command that has a [`requester`].
pub(super) async fn execute(control: &Control<'_>, command: CliCommand, selection: &Selection) -> Outcome {
    match command {
        CliCommand::Approve(ApproveArgs { id, answers: None, .. }) if !control.yes => control.approve(id).await,
        CliCommand::Approve(ApproveArgs { id, answers, .. }) => {
            control.steer(id, SteeringCommand::Approve, answers).await
        }
        CliCommand::Resume(ResumeArgs { id: Some(id), .. }) => control.resume(id).await,
        CliCommand::Cancel(CancelArgs { id, .. }) => control.steer(id, SteeringCommand::Cancel, None).await,
        CliCommand::Retry(args) => control.follow_up(&args.instruction(), selection).await,
        CliCommand::Rollback(args) => control.follow_up(&args.instruction(selection.has_id), selection).await,
        _ => unreachable!("the caller checks `requester`"),
    }
}
