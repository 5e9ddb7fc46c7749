//! The note that precedes this program's first event in a cluster that is its own event store.

use crate::app::first_write::{CONSEQUENCES, Candidate, untouched_cluster};
use crate::app::poll::ClusterClients;
use crate::cli::output::print::note;
use crate::config::Settings;
use crate::ports::EventLog;

/// The clusters that may be the event store. One with invalid settings is left to the commands that need it.
pub(crate) fn candidates(settings: &Settings) -> impl Iterator<Item = Candidate<'_>> {
    settings.config.clusters.iter().filter_map(|(name, cluster)| {
        let admin = settings.admin(name, cluster).ok()?;
        Some((name, &*cluster.seeds, admin))
    })
}

/// The note's text, if it applies.
pub(crate) async fn text(settings: &Settings, log: &dyn EventLog) -> Option<&'static str> {
    let applies = untouched_cluster(log, candidates(settings)).await.is_some();
    applies.then_some(CONSEQUENCES)
}

/// Prints the note, if it applies.
pub(crate) async fn announce(settings: &Settings, log: &dyn EventLog) {
    if let Some(text) = text(settings, log).await {
        note(&format!("note: {text}"));
    }
}
