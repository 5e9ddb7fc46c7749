//! Routes the control commands that are typed at a keyboard.

use crate::app::failure::Failure;
use crate::app::steer::SteeringCommand;
use crate::cli::command_line::CliCommand;
use crate::cli::commands::steer::interactive::{Accepted, Control};
use crate::cli::commands::steer::{ApproveArgs, CancelArgs, ResumeArgs};
use crate::cli::named::Selection;
use crate::cli::output::keyboard::Keyboard;

/// Whether [`execute`] handles a command. With `--yes`, a session leader, as under `ssh -t`, is a script.
pub(super) fn is_control(command: &CliCommand, yes: bool, keyboard: &Keyboard) -> bool {
    if yes && keyboard.leads_the_session() {
        return false;
    }

    match command {
        CliCommand::Resume(args) => !args.after_failures,
        CliCommand::Retry { .. } | CliCommand::Rollback { .. } | CliCommand::Cancel(_) | CliCommand::Approve(_) => true,
        _ => false,
    }
}

/// Runs a command for which [`is_control`] holds. Returns the update, if this process is to run it.
pub(super) async fn execute(
    control: &Control<'_>,
    command: CliCommand,
    selection: &Selection,
) -> Result<Option<Accepted>, Failure> {
    match command {
        CliCommand::Approve(ApproveArgs { id, answers: None, asked }) if !control.yes => {
            control.approve(id, asked).await
        }
        CliCommand::Approve(ApproveArgs { id, answers, asked }) => {
            control.steer(id, SteeringCommand::Approve, answers, asked).await
        }
        CliCommand::Resume(ResumeArgs { id: Some(id), asked, .. }) => control.resume(id, asked).await,
        CliCommand::Cancel(CancelArgs { id, asked }) => control.steer(id, SteeringCommand::Cancel, None, asked).await,
        CliCommand::Retry { args } => control.follow_up(&args.retry(), selection).await,
        CliCommand::Rollback { args, when } => {
            control.follow_up(&args.rollback(when, selection.has_id), selection).await
        }
        _ => unreachable!("the caller checks `is_control`"),
    }
}
