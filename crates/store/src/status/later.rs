//! Reads the other updates of a cluster on which the status of an ended or unplanned one depends.

use crate::codec::Admissions;
use crate::domain::ids::Revision;
use crate::ports::{Clock, EventLog, ReadError};
use crate::reads::{RECENT_UPDATES, read_all, recent_admissions};
use crate::tracked::{Tracked, concurrently};
use crate::views::trouble::LaterUpdates;

/// How many of the following updates are searched for one that has done the work that an update left.
pub const SEARCHED_FOR_A_RETRY: usize = 50;

/// How many are searched for the rollback of a resize. They are read at once.
const SEARCHED_FOR_A_ROLLBACK: usize = 12;

/// How many of the cluster's last updates are searched for its latest plan.
const SEARCHED_FOR_A_PLAN: usize = 4;

#[derive(Default)]
pub(super) struct OtherUpdates {
    pub later: LaterUpdates,
    /// The cluster's latest update that has a plan, unless that is the update itself.
    pub latest_planned: Option<Tracked>,
}

pub(super) async fn read(tracked: &Tracked, log: &dyn EventLog, clock: &dyn Clock) -> Result<OtherUpdates, ReadError> {
    let Some(cluster) = tracked.cluster() else { return Ok(OtherUpdates::default()) };
    let update = tracked.as_recent();

    // Only a retry is worth the reads that find an old update among the admissions.
    let mut admitted = recent_admissions(log, cluster).await?.ever;
    if update.left_work() && admitted.len() >= RECENT_UPDATES && !admitted.contains(&update.id) {
        admitted = Admissions::fold(&read_all(log, &cluster.admission_stream(), Revision(0)).await?).ever;
    }

    // An update with a plan was admitted, if only before the recent ones.
    let has_plan = tracked.state().plan.is_some();
    let position = admitted.iter().position(|other| *other == update.id);
    let others = match position {
        Some(position) if has_plan => &admitted[position + 1..],
        Some(_) | None => &admitted[..],
    };
    let following = if update.left_work() {
        SEARCHED_FOR_A_RETRY
    } else if position.is_some() && update.left_a_node_changed() {
        SEARCHED_FOR_A_ROLLBACK
    } else {
        0
    };

    let is_wanted = |index: usize| index < following || index + SEARCHED_FOR_A_PLAN >= others.len();
    let wanted = others.iter().enumerate().filter(|(index, other)| is_wanted(*index) && **other != update.id);
    let reads = wanted.map(|(_, other)| Tracked::read_unless_refused(log, clock, *other));
    let read = concurrently(reads.collect()).await.into_iter().collect::<Result<Vec<_>, _>>()?;

    let recent = Vec::from_iter(read.iter().map(Tracked::as_recent));
    let later = if has_plan { LaterUpdates::of(update, &recent) } else { LaterUpdates::default() };
    let latest_planned = read.into_iter().rfind(|other| other.state().plan.is_some());
    Ok(OtherUpdates { later, latest_planned })
}
