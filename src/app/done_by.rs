//! Finds the later update that has done the work of a failed or cancelled one.

use futures::StreamExt;

use crate::app::admissions::admissions;
use crate::app::failure::Failure;
use crate::app::tracked::{Tracked, read_many};
use crate::domain::ids::UpdateId;
use crate::ports::{Clock, EventLog};

/// How many of the following updates are searched.
const SEARCHED: usize = 50;

/// `None` also if the later updates cannot be read, so that the update's own advice stands.
pub(crate) async fn done_by(tracked: &Tracked, log: &dyn EventLog, clock: &dyn Clock) -> Option<UpdateId> {
    search(tracked, log, clock).await.unwrap_or_else(|failure| {
        tracing::debug!(update = %tracked.update, %failure, "cannot read the later updates");
        None
    })
}

async fn search(tracked: &Tracked, log: &dyn EventLog, clock: &dyn Clock) -> Result<Option<UpdateId>, Failure> {
    let Some(cluster) = tracked.cluster() else { return Ok(None) };
    if !tracked.as_recent().left_work() {
        return Ok(None);
    }

    let admitted = admissions(log, cluster).await?.ever;
    let following = admitted.into_iter().skip_while(|update| *update != tracked.update).skip(1);
    let mut reads = read_many(log, clock, following.take(SEARCHED).collect());
    while let Some((update, later)) = reads.next().await {
        if later?.as_recent().did_the_work_of(tracked.as_recent()) {
            return Ok(Some(update));
        }
    }
    Ok(None)
}
