//! Reads what a cluster's updates have done since a request was stored, from their releases.

use futures::{StreamExt, TryStreamExt};

use crate::codec::{decode_admission, stored_order};
use crate::domain::ids::{ClusterName, Revision};
use crate::event::{AdmissionEvent, StoredOrder};
use crate::ports::{EventLog, ReadError, StoredEvent};
use crate::reads::{RECENT_UPDATES, UNTIMED, fold_aggregate, read_all, read_recent_admissions};
use crate::tracked::CONCURRENT_READS;
use crate::update::admission::Admitted;
use crate::update::follow_up::RecentUpdate;

/// The updates that a cluster has admitted since a request was stored, after some earlier ones, oldest first. A history
/// is read only if its update is active, or was released since then by an earlier release or by hand.
pub async fn admitted_since(
    log: &dyn EventLog,
    cluster: &ClusterName,
    requested: StoredOrder,
) -> Result<Vec<Admitted>, ReadError> {
    let mut updates: Vec<Admitted> = Vec::new();
    for stored in admissions_since(log, cluster, requested).await? {
        let order = stored_order(&stored);
        match decode_admission(&stored) {
            Some(AdmissionEvent::UpdateAdmitted(admission)) => {
                updates.push(Admitted { id: admission.update, admitted: order, released: None, summary: None });
            }
            Some(AdmissionEvent::UpdateReleased(release)) => {
                if let Some(update) = updates.iter_mut().rfind(|update| update.id == release.update) {
                    update.released = Some(order);
                    update.summary = release.summary;
                }
            }
            None => {}
        }
    }

    let summarise = |admitted: Admitted| async move {
        if admitted.summary.is_some() || !admitted.outlasts(requested) {
            return Ok(admitted);
        }
        let id = admitted.id;
        match fold_aggregate(log, id, UNTIMED).await {
            Ok(update) => Ok(Admitted { summary: RecentUpdate { id, update: &update }.summary(), ..admitted }),
            Err(ReadError::Denied { .. } | ReadError::Refused { .. }) => Ok(admitted),
            Err(error @ ReadError::Unavailable { .. }) => Err(error),
        }
    };
    futures::stream::iter(updates).map(summarise).buffered(CONCURRENT_READS).try_collect().await
}

/// Reads further back only while the events are later than the request, so the age of the cluster does not matter.
async fn admissions_since(
    log: &dyn EventLog,
    cluster: &ClusterName,
    requested: StoredOrder,
) -> Result<Vec<StoredEvent>, ReadError> {
    let mut events = read_recent_admissions(log, cluster, RECENT_UPDATES).await?;
    // The second event may release the update that was active at the request.
    while let [first, second, ..] = &events[..]
        && stored_order(second) > requested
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
    Ok(events)
}
