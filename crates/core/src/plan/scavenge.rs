//! The preflight checks that apply only to a scavenge.

use super::check::{CheckInput, NodeInput};
use super::cluster::{DISK_NOT_REPORTED, disk_not_reported};
use super::finding::Finding;
use super::server::version;
use crate::domain::disk::gigabytes;
use crate::event::{Operation, Role};

/// The size of a chunk file.
const CHUNK_BYTES: u64 = 256 << 20;

/// The number of chunks for which a scavenge needs space, in addition to one chunk copy per thread. One is for the
/// chunk that the new scavenge point opens, one for merging small chunks, and one for the scavenge's own database.
const SPARE_CHUNKS: u64 = 3;

pub(super) fn disk_space(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let Operation::Scavenge(options) = input.spec.operation() else { return Finding::NOT_APPLICABLE };
    let Some(disk) = input.observed.watch.node(node.name).and_then(|track| track.disk()) else {
        return without_a_disk(input, node);
    };

    let needed = (u64::from(options.threads_used()) + SPARE_CHUNKS) * CHUNK_BYTES;
    if disk.available >= needed {
        return Finding::passed(format!("at least {} free", gigabytes(needed)));
    }
    Finding::failed(format!(
        "{} has {} left on {disk}, and the scavenge needs {}",
        node.name,
        gigabytes(disk.available),
        gigabytes(needed)
    ))
}

/// The finding for a node that has not reported its disk.
fn without_a_disk(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    // A node that gossip does not describe gets the grace period to join.
    if input.verdict(node.name).is_unresponsive() && input.planned(node.name).is_some() {
        return Finding::unknown(DISK_NOT_REPORTED.into());
    }
    if !input.responds(node.name) {
        let pending = format!("{} has not reported its database disk", node.name);
        return input.pending_during_grace_period(pending, |_| Finding::unknown(DISK_NOT_REPORTED.into()));
    }
    disk_not_reported(input, node)
}

pub(super) fn archiver(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    let is_replica = input.planned(node.name).is_some_and(|member| member.role == Role::ReadOnlyReplica);
    let may_archive = is_replica && version(input, node).is_some_and(|(version, _)| version.supports_archivers());
    if !may_archive {
        return Finding::NOT_APPLICABLE;
    }

    match input.options(node.name) {
        None => Finding::NOT_APPLICABLE,
        Some(Ok(options)) if !options.is_archiver => Finding::passed("Archiver is off".into()),
        Some(Ok(_)) => Finding::failed(format!("{} is an archiver, so deleted data stays on its disk", node.name)),
        Some(Err(why)) => Finding::unknown(why.clone()),
    }
}

/// `/info/options` omits the settings of plugins, so only the version shows that a node may have these indexes.
pub(super) fn indexes(input: &CheckInput<'_>, node: &NodeInput<'_>) -> Finding {
    match version(input, node) {
        Some((version, text)) if version.has_secondary_indexes() => Finding::unknown(format!(
            "server {text} builds secondary indexes by default, which a scavenge does not clean"
        )),
        Some(_) | None => Finding::NOT_APPLICABLE,
    }
}

pub(super) fn auto_scavenge(input: &CheckInput<'_>) -> Finding {
    let status = match &input.observed.watch.survey_details().auto_scavenge {
        None => return Finding::NOT_APPLICABLE,
        Some(Err(why)) => return Finding::unknown(why.clone()),
        Some(Ok(None)) => return Finding::passed("not enabled".into()),
        Some(Ok(Some(status))) => status,
    };

    let schedule = status.schedule.as_ref().map(|cron| format!(", with the schedule `{cron}`")).unwrap_or_default();
    let is_idle = matches!(status.state.as_str(), "NotConfigured" | "Paused");
    Finding::failed_if(!is_idle, format!("auto-scavenge is in the state {}{schedule}", status.state))
}
