//! Reads what a cluster's updates have done since a booking was requested, from their releases.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt};

use crate::codec::{decode_admission, stored_order};
use crate::domain::ids::{ClusterName, Revision};
use crate::event::{AdmissionEvent, StoredOrder};
use crate::ports::{EventLog, ReadError, StoredEvent};
use crate::reads::{RECENT_UPDATES, UNTIMED, fold_aggregate, read_all, read_recent_admissions};
use crate::tracked::CONCURRENT_READS;
use crate::update::follow_up::{RecentUpdate, Summarised};

/// The updates that a cluster has admitted since a request was stored, oldest first. A history is read only if its update
/// is active, or was released by an earlier release or by hand.
pub async fn admitted_since(
    log: &dyn EventLog,
    cluster: &ClusterName,
    requested: StoredOrder,
) -> Result<Vec<Summarised>, ReadError> {
    let mut admitted = Vec::new();
    let mut summaries = BTreeMap::new();
    for stored in admissions_since(log, cluster, requested).await? {
        match decode_admission(&stored) {
            Some(AdmissionEvent::UpdateAdmitted(admission)) => admitted.push(admission.update),
            Some(AdmissionEvent::UpdateReleased(release)) => _ = summaries.insert(release.update, release.summary),
            None => {}
        }
    }

    let summarise = |id| {
        let summary = summaries.remove(&id).flatten();
        async move {
            if summary.is_some() {
                return Ok(Summarised { id, summary });
            }
            match fold_aggregate(log, id, UNTIMED).await {
                Ok(update) => Ok(RecentUpdate { id, update: &update }.summarised()),
                Err(ReadError::Refused { .. }) => Ok(Summarised { id, summary: None }),
                Err(error @ (ReadError::Denied { .. } | ReadError::Unavailable { .. })) => Err(error),
            }
        }
    };
    futures::stream::iter(admitted).map(summarise).buffered(CONCURRENT_READS).try_collect().await
}

/// Reads further back only while the events are later than the request, so the age of the cluster does not matter.
async fn admissions_since(
    log: &dyn EventLog,
    cluster: &ClusterName,
    requested: StoredOrder,
) -> Result<Vec<StoredEvent>, ReadError> {
    let mut events = read_recent_admissions(log, cluster, RECENT_UPDATES).await?;
    while let Some(first) = events.first()
        && stored_order(first) > requested
    {
        let from = Revision(first.revision.0.saturating_sub(7 * events.len() as u64));
        if from == first.revision {
            break;
        }
        let more = read_all(log, &cluster.admission_stream(), from).await?;
        if more.len() <= events.len() {
            break;
        }
        events = more;
    }

    events.retain(|stored| stored_order(stored) > requested);
    Ok(events)
}
