//! Gives a parsed subcommand the update that its command line selects.

use crate::app::failure::Failure;
use crate::cli::command_line::CliCommand;
use crate::cli::commands::status::spans_clusters;
use crate::cli::named::{Selection, ShortId, announce};
use crate::cli::output::print::form;
use crate::config::Config;
use crate::domain::ids::UpdateId;
use crate::ports::{Clock, EventLog};
use crate::views::screen::Form;

/// Returns the id lookup for a `status` command that names no update and no cluster, if several clusters are
/// configured.
pub(super) fn implied(command: &CliCommand, config: &Config) -> Option<ShortId> {
    let CliCommand::Status(args) = command else { return None };
    spans_clusters(args, config).then_some(ShortId::Latest)
}

/// Whether [`apply`] has anything to do. Without an id, `rollback` selects its update itself.
pub(super) fn applies_to(selection: &Selection, command: &CliCommand) -> bool {
    let selects_itself = matches!(command, CliCommand::Rollback(_)) && !selection.has_id;
    !selects_itself && (selection.short_id.is_some() || selection.named_cluster.is_some())
}

/// Gives the command its complete id, and refuses an update of another cluster than `--cluster` names.
pub(super) async fn apply(
    selection: &Selection,
    command: &mut CliCommand,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<(), Failure> {
    if let Some(short_id) = &selection.short_id {
        let selected = short_id.find_in(&selection.clusters, log, clock).await?;
        if !is_named_at_a_terminal(command, selection) || form() == Form::Full {
            announce(&selected);
        }
        command.set_update(selected.update);
    }

    let Some(expected) = &selection.named_cluster else { return Ok(()) };
    let Some(update) = update_of(command) else { return Ok(()) };
    let tracked = crate::app::unfinished::read_even_without_leader(log, clock, update).await?;
    let actual = match tracked.cluster() {
        Some(actual) if actual == expected => return Ok(()),
        Some(actual) => format!("cluster {actual}"),
        None => "no known cluster".to_owned(),
    };
    Err(Failure::usage(format!("update {update} belongs to {actual}, not to {expected}"))
        .with_remedy("correct the id or --cluster"))
}

/// Whether a command's headline at a terminal is enough to name its update. Among several clusters, an error of a
/// control command must name it too.
fn is_named_at_a_terminal(command: &CliCommand, selection: &Selection) -> bool {
    match command {
        CliCommand::Status(_) => true,
        CliCommand::Pause(_)
        | CliCommand::Resume(_)
        | CliCommand::Cancel(_)
        | CliCommand::Approve(_)
        | CliCommand::Retry(_)
        | CliCommand::Rollback(_) => selection.clusters.len() == 1,
        _ => false,
    }
}

/// The existing update that a command is about.
fn update_of(command: &CliCommand) -> Option<UpdateId> {
    match command {
        CliCommand::Apply(args) => args.existing_update(),
        CliCommand::Status(args) => args.id,
        CliCommand::Resume(args) => args.id,
        CliCommand::Watch(args) => Some(args.id),
        CliCommand::History(args) => Some(args.id),
        CliCommand::Report(args) => Some(args.id),
        CliCommand::Pause(args) => Some(args.id),
        CliCommand::Cancel(args) => Some(args.id),
        CliCommand::Approve(args) => Some(args.id),
        CliCommand::Retry(args) => Some(args.id),
        CliCommand::Rollback(args) => Some(args.id),
        _ => None,
    }
}
