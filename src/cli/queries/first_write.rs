//! The note that precedes this program's first event in a cluster that is its own event store.

use crate::app::first_write::{CONSEQUENCES, Candidate, untouched_cluster};
use crate::app::poll::ClusterClients;
use crate::cli::output::print::note;
use crate::config::Settings;
use crate::ports::EventLog;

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
