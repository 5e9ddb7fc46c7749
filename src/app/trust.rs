//! Tells the updates that an operator requested from those that any database user may have written.
//!
//! Workers ignore the latter. No command may continue or repeat one either, because an operator would then run a
//! request of another user's choice.

use crate::app::admissions::{admissions, recent_admissions};
use crate::app::failure::Failure;
use crate::codec::access::not_listed;
use crate::ports::EventLog;
use crate::store::locks::restriction_if_readable;
use crate::store::requests::is_trusted;
use crate::store::tracked::Tracked;
use crate::views::Text;

/// Whether an update is listed, was admitted, or needs neither. One without a cluster cannot run anyway.
pub(crate) async fn is_operators(log: &dyn EventLog, tracked: &Tracked) -> Result<bool, Failure> {
    let Some(cluster) = tracked.cluster() else { return Ok(true) };
    if !log.has_users().await {
        return Ok(true);
    }

    // The admissions come first, because a takeover must not depend on the index.
    let update = tracked.update;
    if recent_admissions(log, cluster, 1).await?.active == Some(update) || is_trusted(log, update).await? {
        return Ok(true);
    }
    if tracked.state().holder.is_none() && tracked.state().end.is_none() {
        return Ok(false);
    }

    // Earlier releases listed a request only where locks are used.
    let restriction = restriction_if_readable(log).await?;
    if !restriction.is_some_and(|restriction| restriction.relies_on_the_index(cluster)) {
        return Ok(true);
    }
    Ok(admissions(log, cluster).await?.ever.contains(&update))
}

/// Refuses an update that is not [an operator's](is_operators).
pub(crate) async fn require_operators(log: &dyn EventLog, tracked: &Tracked) -> Result<(), Failure> {
    if is_operators(log, tracked).await? {
        return Ok(());
    }

    let reason = not_listed();
    Err(Failure::refused(format!("update {}: {}", tracked.update, reason.found))
        .with_remedy(Text::stored(&reason.remedy)))
}
