//! Reads the updates on which the meaning of `rollback` and `retry` depends.

use futures::StreamExt;

use crate::app::Warn;
use crate::app::admissions::admissions;
use crate::app::failure::Failure;
use crate::app::waiting_requests::unassigned_requests;
use crate::domain::ids::ClusterName;
use crate::ports::{Clock, EventLog};
use crate::store::tracked::{Tracked, concurrently, read_many};
use crate::update::admission::{claim, is_forgotten};

/// How many of a cluster's updates are searched for its latest resize.
const SEARCHED: usize = 100;

/// How many updates before a resize are read, to find its earlier attempts.
const EARLIER: usize = 8;

/// Reads the updates of `clusters` back to `named`, or else to each cluster's latest resize. Those of each cluster
/// are ordered oldest first, with the requests that wait for a worker.
pub(crate) async fn read(
    clusters: &[ClusterName],
    named: Option<&Tracked>,
    log: &dyn EventLog,
    clock: &dyn Clock,
    warn: Warn,
) -> Result<Vec<Tracked>, Failure> {
    // These come first, because a worker may admit a request meanwhile.
    let waiting = unassigned_requests(log, clock, clusters, warn).await?;
    let mut updates = Vec::new();
    for read in concurrently(clusters.iter().map(|cluster| admitted(cluster, named, log, clock)).collect()).await {
        updates.extend(read?);
    }
    // A worker will reject a forgotten request, so a command must not continue it.
    let claimants = Vec::from_iter(updates.iter().flat_map(|tracked| tracked.history.recorded()).filter_map(claim));
    let may_run =
        |request: &Tracked| claimants.contains(&request.update) || !is_forgotten(request.state(), clock.wall());
    for request in waiting.into_iter().filter(may_run).chain(named.cloned()) {
        insert(request, &mut updates);
    }

    if named.is_none() {
        let undone = Vec::from_iter(updates.iter().filter_map(|tracked| tracked.history.update().spec().rollback_of));
        for update in undone {
            if updates.iter().all(|known| known.update != update) {
                let tracked = Tracked::read_if_any(log, clock, update).await?;
                insert(tracked, &mut updates);
            }
        }
    }
    Ok(updates)
}

/// The same for one cluster, without the requests that wait for a worker.
pub(super) async fn admitted(
    cluster: &ClusterName,
    named: Option<&Tracked>,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Vec<Tracked>, Failure> {
    let admitted = admissions(log, cluster).await?.ever;
    let is_subject = |tracked: &Tracked| match named {
        Some(named) if admitted.contains(&named.update) && !was_booked(named) => tracked.update == named.update,
        // Only its request orders a booking, or an update that was never admitted. Another booking may have been
        // admitted long after its own request.
        Some(named) => {
            let is_earlier = tracked.state().request_order <= named.state().request_order;
            is_earlier && tracked.cluster().is_some() && !was_booked(tracked)
        }
        None => {
            let is_unfinished = tracked.cluster().is_some() && !tracked.as_recent().has_ended();
            tracked.as_recent().is_resize() || is_unfinished
        }
    };

    let most = if named.is_some() { usize::MAX } else { SEARCHED };
    let mut reads = read_many(log, clock, admitted.iter().rev().take(most).copied().collect());
    let mut updates = Vec::new();
    while !updates.last().is_some_and(is_subject)
        && let Some((update, read)) = reads.next().await
    {
        let tracked = read.map_err(|error| Failure::from(error).during(format!("reading update {update}")))?;
        updates.push(tracked);
    }

    // Without an id, the operator may mean the resize before an update that has changed nothing.
    let may_be_meant = |tracked: &Tracked| {
        let update = tracked.as_recent();
        update.is_resize() && if update.has_ended() { update.changed_a_node() } else { update.has_started() }
    };
    let mut is_subject_read = named.is_some();
    let mut earlier = 0;
    while earlier < EARLIER
        && let Some((update, read)) = reads.next().await
    {
        if updates.last().is_some_and(may_be_meant) {
            is_subject_read = true;
        }
        if is_subject_read {
            earlier += 1;
        }
        match read {
            Ok(tracked) => updates.push(tracked),
            Err(error) => tracing::warn!(%update, %error, "cannot read an earlier update"),
        }
    }

    updates.reverse();
    Ok(updates)
}

fn was_booked(tracked: &Tracked) -> bool {
    tracked.state().request.as_ref().is_some_and(|request| request.is_booking())
}

/// Adds an update that is not listed yet, before the first one of its cluster that was requested later.
fn insert(new: Tracked, updates: &mut Vec<Tracked>) {
    if updates.iter().any(|known| known.update == new.update) {
        return;
    }

    let is_later =
        |known: &Tracked| known.cluster() == new.cluster() && known.state().request_order > new.state().request_order;
    let mut position = updates.iter().position(is_later).unwrap_or(updates.len());
    // A deleted update may have been requested later too.
    while position > 0 && updates[position - 1].as_recent().is_deleted() {
        position -= 1;
    }
    updates.insert(position, new);
}
