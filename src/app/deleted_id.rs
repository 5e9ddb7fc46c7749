//! Refuses an id whose stream has lost events. A request there would not be the stream's first event, so no worker could
//! run it, and a repeated job could not report what its first run did.

use crate::app::failure::Failure;
use crate::domain::ids::UpdateId;
use crate::ports::EventLog;
use crate::store::reads::has_lost_events;

/// Fails if the stream of an id that a requester has chosen was deleted or truncated.
pub(crate) async fn refuse_if_deleted(log: &dyn EventLog, update: UpdateId) -> Result<(), Failure> {
    if !has_lost_events(log, &update.stream()).await? {
        return Ok(());
    }
    Err(Failure::refused(format!("the history of update {update} was deleted or truncated, so nothing was started"))
        .with_remedy("an earlier request with this id may have run, so check the cluster, and then use another id"))
}
