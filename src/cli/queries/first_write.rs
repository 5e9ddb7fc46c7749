//! The note that precedes this program's first event in a cluster that is its own event store.

use crate::app::first_write::{CONSEQUENCES, Candidate, untouched_cluster};
use crate::cli::command_line::CliCommand;
use crate::cli::note;
use crate::cli::queries::cluster_polls::ClusterClients;
use crate::config::Settings;
use crate::ports::EventLog;

/// Whether a command can append to an event store that has no update yet. `apply` has the note above its question.
pub(crate) fn may_write_first(command: &CliCommand) -> bool {
    match command {
        CliCommand::Init(_)
        | CliCommand::Start { .. }
        | CliCommand::Freeze(_)
        | CliCommand::Notify(_)
        | CliCommand::Probe(_) => true,
        CliCommand::Resume(args) => args.after_failures,
        CliCommand::Worker { args, .. } => args.from_beginning,
        _ => false,
    }
}

/// The clusters that may be the event store. One with invalid settings is left to the commands that need it.
pub(crate) fn candidates(settings: &Settings) -> impl Iterator<Item = Candidate<'_>> {
    let clusters = settings.config.clusters.iter();
    clusters.filter_map(|(name, cluster)| Some((name, &*cluster.seeds, settings.admin(name, cluster).ok()?)))
}

/// The note's text, if it applies.
pub(crate) async fn text(settings: &Settings, log: &dyn EventLog) -> Option<&'static str> {
    untouched_cluster(log, candidates(settings)).await.and(Some(CONSEQUENCES))
}

/// Prints the note, if it applies.
pub(crate) async fn announce(settings: &Settings, log: &dyn EventLog) {
    text(settings, log).await.iter().for_each(|text| note(&format!("note: {text}")));
}
