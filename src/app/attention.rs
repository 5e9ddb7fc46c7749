//! Reads the updates from which [`Status::add_attention`] lists what needs an operator.

use std::collections::BTreeSet;

use crate::codec::{Admissions, decode_admission};
use crate::domain::ids::{ClusterName, UpdateId};
use crate::event::AdmissionEvent;
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::index;
use crate::store::reads::{RECENT_UPDATES, read_recent_admissions};
use crate::store::tracked::{Tracked, concurrently};
use crate::views::attention::{Attention, KnownUpdate, LISTED_FOR};
use crate::views::status::Status;

/// How many updates are read in search of a failure, and of each kind of request that may be a rejected booking.
const SEARCHED: usize = 12;

/// Those of a cluster's updates that may need an operator, or may have settled one that did.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unsettled {
    /// The admitted ones come last, oldest first.
    updates: Vec<Tracked>,
}

impl Unsettled {
    /// On an ordinary day, only the latest update is read, unless that is already `known`.
    pub async fn read(
        cluster: &ClusterName,
        known: Option<&Tracked>,
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Result<Self, ReadError> {
        let now = clock.wall();
        let (admissions, listed) =
            tokio::try_join!(read_recent_admissions(log, cluster, RECENT_UPDATES), latest_listed(cluster, log))?;
        let admitted = Admissions::fold(&admissions).ever;
        let releases = Vec::from_iter(admissions.iter().rev().filter_map(|stored| match decode_admission(stored)? {
            AdmissionEvent::UpdateReleased(release) => Some((stored.created, release)),
            AdmissionEvent::UpdateAdmitted(_) => None,
        }));
        let recent = || releases.iter().take_while(|(at, _)| now.duration_since(*at) < LISTED_FOR);

        // Only the release of a planned update has `unreviewed`.
        let planned = releases.iter().find(|(_, release)| release.unreviewed.is_some());
        let unplanned = recent().filter(|(_, release)| release.unreviewed.is_none()).take(SEARCHED);
        let unadmitted = listed.into_iter().filter(|update| !admitted.contains(update)).take(SEARCHED);
        let released = planned.into_iter().chain(unplanned).map(|(_, release)| release.update);

        let mut found = Self { updates: Vec::from_iter(known.cloned()) };
        let first = admitted.last().copied().into_iter().chain(released).chain(unadmitted).collect();
        found.read_more(first, log, clock).await?;
        found.updates.retain(|tracked| tracked.is_for(cluster));

        let mut further = Vec::new();
        if !found.known().any(KnownUpdate::has_selected_a_node) {
            further.extend(recent().take(SEARCHED));
        }
        if let Some(rejected_at) = found.known().filter_map(|update| update.rejected_when_due(now)).min() {
            further.extend(recent().take_while(|(at, _)| *at >= rejected_at));
        }
        let further = further.into_iter().map(|(_, release)| release.update).collect();
        found.read_more(further, log, clock).await?;

        found.updates.sort_by_key(|tracked| admitted.iter().position(|update| *update == tracked.update));
        Ok(found)
    }

    /// The updates, of which the `newer` ones replace those that were read. The last of them must be the cluster's active
    /// or latest update.
    pub fn with<'a>(&'a self, newer: impl IntoIterator<Item = &'a Tracked>) -> Vec<&'a Tracked> {
        let mut updates = Vec::from_iter(&self.updates);
        for tracked in newer {
            updates.retain(|known| known.update != tracked.update);
            updates.push(tracked);
        }
        updates
    }

    fn known(&self) -> impl Iterator<Item = KnownUpdate<'_>> {
        self.updates.iter().map(known)
    }

    async fn read_more(
        &mut self,
        mut unread: BTreeSet<UpdateId>,
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Result<(), ReadError> {
        unread.retain(|update| self.updates.iter().all(|tracked| tracked.update != *update));
        let reads = unread.into_iter().map(|update| Tracked::read_unless_refused(log, clock, update));
        for read in concurrently(reads.collect()).await {
            self.updates.push(read?);
        }
        Ok(())
    }
}

/// Calls [`Status::add_attention`].
pub(crate) fn add(status: &mut Status, only_awaits_approval: bool, updates: &[&Tracked]) -> Option<Attention> {
    status.add_attention(only_awaits_approval, &Vec::from_iter(updates.iter().copied().map(known)))
}

fn known(tracked: &Tracked) -> KnownUpdate<'_> {
    KnownUpdate { id: tracked.update, history: &tracked.history }
}

/// The cluster's latest requests, newest first.
async fn latest_listed(cluster: &ClusterName, log: &dyn EventLog) -> Result<Vec<UpdateId>, ReadError> {
    let entries = index::read_latest(log, index::PAGE - 1).await?.entries;
    let of_the_cluster = entries.iter().rev().filter(|entry| entry.may_be_for(std::slice::from_ref(cluster)));
    Ok(of_the_cluster.take(RECENT_UPDATES).map(|entry| entry.update).collect())
}
