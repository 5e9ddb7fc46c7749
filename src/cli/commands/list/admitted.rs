//! Reads the updates of a cluster that a worker has admitted.

use futures::StreamExt;

use super::UpdateList;
use crate::app::admissions::DELETED_MAX;
use crate::app::failure::Failure;
use crate::cli::output::print::note;
use crate::codec::Admissions;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::ports::{Clock, EventLog, ReadError, StoredEvent};
use crate::store::admission::superseding_update;
use crate::store::reads::read_recent_admissions;
use crate::store::tracked::read_many;

#[derive(Default)]
pub(super) struct AdmittedUpdates {
    /// The request that supersedes the active update, and then the admitted ones, newest first.
    pub list: UpdateList,
    admissions: Admissions,
    superseding: Option<UpdateId>,
}

impl AdmittedUpdates {
    pub async fn read(
        cluster: &ClusterName,
        limit: usize,
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Result<Self, Failure> {
        let mut list = UpdateList::default();
        let admissions_max = limit.saturating_add(DELETED_MAX);
        let admissions = match read_recent_admissions(log, cluster, admissions_max).await {
            Ok(events) => Admissions::fold(&events),
            Err(error) => {
                list.skip(error, format!("the updates of {cluster}"))?;
                return Ok(Self { list, ..Self::default() });
            }
        };
        let Admissions { active, ref ever, .. } = admissions;
        let superseding = match active {
            Some(active) => superseding_update(log, clock, active, cluster)
                .await
                .map_err(|e| Failure::from(e).during(format!("reading update {active}")))?,
            None => None,
        };
        list.is_cut = ever.len() >= admissions_max;

        let admitted = ever.iter().copied().rev().filter(|update| superseding != Some(*update));
        let mut candidates = Vec::from_iter(superseding.into_iter().chain(admitted)).into_iter();
        let mut wanted = limit;
        while wanted > 0 {
            let mut reads = read_many(log, clock, candidates.by_ref().take(wanted).collect());
            wanted = 0;
            while let Some((update, read)) = reads.next().await {
                match read {
                    Ok(tracked) if !tracked.is_empty() => list.updates.push(tracked),
                    // It was released and then deleted, so the next candidate takes its place.
                    Ok(_) if active != Some(update) => wanted += 1,
                    Ok(_) => {
                        list.is_incomplete = true;
                        note(&format!(
                            "update {update} blocks {cluster}, and its stream was deleted; confirm that all instances \
                             are running, then append UpdateReleased with {{\"update\": \"{update}\"}} to {}",
                            cluster.admission_stream()
                        ));
                    }
                    Err(error) => {
                        let is_active = if active == Some(update) { " (active)" } else { "" };
                        list.skip(error, format!("update {update} of {cluster}{is_active}"))?;
                    }
                }
            }
        }
        list.is_cut |= candidates.next().is_some();
        Ok(Self { list, admissions, superseding })
    }

    pub fn includes(&self, update: UpdateId) -> bool {
        self.superseding == Some(update) || self.admissions.ever.contains(&update)
    }

    /// Whether another read of the admission stream's `end` may show more than these updates.
    pub fn may_be_older_than(&self, end: Result<Option<StoredEvent>, ReadError>) -> bool {
        match end {
            Ok(end) => end.map(|event| event.revision) > self.admissions.last,
            Err(ReadError::Unavailable { .. }) => true,
            Err(ReadError::Denied { .. } | ReadError::Refused { .. }) => false,
        }
    }
}
