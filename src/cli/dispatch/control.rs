//! Routes the control commands that are typed at a keyboard.

use crate::app::steer::SteeringCommand;
use crate::cli::args::by_and_why::ByAndWhy;
use crate::cli::command_line::CliCommand;
use crate::cli::commands::steer::follow_up::{retry, rollback};
use crate::cli::commands::steer::interactive::{Control, Outcome};
use crate::cli::commands::steer::{ApproveArgs, explain_denial};
use crate::cli::named::{Selection, ShortId};
use crate::cli::output::keyboard::Keyboard;
use crate::cli::queries::other_names;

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
pub(super) async fn execute(control: &Control<'_>, command: CliCommand) -> Outcome {
    let select = async |named| Selection::new(named, control.client).await;
    let in_progress = async |named| select(named).await?.update_to_control(ShortId::TheOnly).await;

    match command {
        CliCommand::Approve(ApproveArgs { update, answers: None, .. }) if !control.yes => {
            control.approve(in_progress(update).await?).await
        }
        CliCommand::Approve(ApproveArgs { update, answers, .. }) => {
            control.steer(in_progress(update).await?, SteeringCommand::Approve, answers).await
        }
        CliCommand::Resume(args) => {
            let selection = select(args.update).await?;
            let selected = selection.update_to_control(ShortId::TheOnly).await;
            if let Err(failure) = &selected {
                other_names::warn_after(failure, &selection).await;
            }

            let update = selected?;
            match control.resume(update).await {
                Err(failure) => Err(explain_denial(failure, update, control.client).await),
                outcome => outcome,
            }
        }
        CliCommand::Cancel(args) => control.steer(in_progress(args.update).await?, SteeringCommand::Cancel, None).await,
        CliCommand::Retry(args) => {
            let selection = select(args.update).await?;
            control.follow_up(&retry(&selection, args.asked).await?, &selection).await
        }
        CliCommand::Rollback(args) => {
            let selection = select(args.update).await?;
            control.follow_up(&rollback(&selection, args.in_window, args.asked).await?, &selection).await
        }
        _ => unreachable!("the caller checks `requester`"),
    }
}
