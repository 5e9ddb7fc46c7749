//! Reads a cluster's audit trail for `list --since` and `history --since`, and says what it lacks.

use std::collections::BTreeSet;

use jiff::Timestamp;

use crate::app::audit_trail::AuditTrail;
use crate::app::failure::Failure;
use crate::app::unknown_cluster::unknown_cluster;
use crate::cli::client::Client;
use crate::cli::output::print::{note, warn};
use crate::domain::ids::ClusterName;
use crate::domain::words::count;
use crate::exit::Exit;
use crate::views::{Text, text};

pub(crate) async fn read(cluster: &ClusterName, since: Timestamp, client: Client<'_>) -> Result<AuditTrail, Failure> {
    let Client { config, log, clock, .. } = client;
    if let Some(message) = unknown_cluster(log, clock, config, cluster).await? {
        return Err(Failure::usage(message));
    }
    Box::pin(AuditTrail::read(log, clock, cluster, since, note)).await
}

/// Warns of the streams that are truncated or unreadable, and fails for the latter.
pub(crate) fn conclude(trails: &[AuditTrail], client: Client<'_>) -> Result<Exit, Failure> {
    for (stream, first) in BTreeSet::from_iter(trails.iter().flat_map(|trail| &trail.truncated)) {
        let first = Text::time(*first);
        client.note(Text::caution(text!(
            "the events of {stream} before {} are deleted, so changes may be missing",
            first
        )));
    }

    let unreadable = Vec::from_iter(trails.iter().flat_map(|trail| &trail.unreadable));
    if unreadable.is_empty() {
        return Ok(Exit::Completed);
    }
    for error in &unreadable {
        warn(&error.to_string());
    }
    let cause = format!("the list is incomplete, because {} could not be read", count(unreadable.len(), "stream"));
    Err(Failure::new(Exit::Other, cause).with_remedy("if access was denied, repeat this as an admin"))
}
