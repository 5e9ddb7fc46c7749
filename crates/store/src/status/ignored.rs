//! Explains why a request never gets a worker.

use crate::checkpoint::Checkpoint;
use crate::codec::access::not_listed;
use crate::domain::reason::Code;
use crate::ports::{EventLog, ReadError};
use crate::reads::recent_admissions;
use crate::requests::is_trusted;
use crate::tracked::Tracked;
use crate::views::why::Why;
use crate::views::{Suggestion, text};
use crate::waiting::is_found;

/// Returns the reason why no worker will ever process a request, or `None` if one still can.
pub(super) async fn why_ignored(log: &dyn EventLog, tracked: &Tracked) -> Result<Option<Why>, ReadError> {
    let state = tracked.state();
    let Some(request) = state.request.as_ref() else { return Ok(None) };
    if state.cancelled.is_some() {
        return Ok(Some(Why::of(
            Code::CANCELLING,
            "the request was cancelled before a worker picked it up, and will never run",
        )));
    }

    if state.is_truncated {
        let detail = "no worker will process this request, because the first events of its stream were deleted";
        return Ok(Some(Why::of(Code::ASKED_TOO_EARLY, detail).remedy("submit the request again, under a new ID")));
    }

    let cluster = &request.cluster;
    let why = match why_not_found(log, tracked).await {
        Ok(Some(why)) => why,
        Ok(None) => return Ok(None),
        Err(error @ (ReadError::Denied { .. } | ReadError::Refused { .. })) => {
            tracing::debug!(%error, "cannot check whether a worker will process the request");
            return Ok(None);
        }
        Err(error @ ReadError::Unavailable { .. }) => return Err(error),
    };

    // This comes last, because a worker may admit the request meanwhile.
    let is_admitted = recent_admissions(log, cluster).await?.active == Some(tracked.update);
    Ok(if is_admitted { None } else { Some(why) })
}

/// Why discovery does not find a request.
async fn why_not_found(log: &dyn EventLog, tracked: &Tracked) -> Result<Option<Why>, ReadError> {
    let checkpoint = Checkpoint::read(log).await?.record;
    if let Some(checkpoint) = &checkpoint
        && is_found(log, checkpoint, tracked).await?
    {
        return Ok(None);
    }

    if !is_trusted(log, tracked.update).await? {
        return Ok(Some(Why::of_reason(&not_listed())));
    }
    if checkpoint.is_none() {
        let detail = "the event store is not initialized, so no worker will process this request";
        let remedy = text!("run `{}`, start a worker, and submit the request again", Suggestion::Bare("init"));
        return Ok(Some(Why::of(Code::STORE_NOT_INITIALISED, detail).remedy(remedy)));
    }

    let detail = "no worker will process this request, because it was submitted before `init`, or an earlier \
                  version has ignored it";
    Ok(Some(Why::of(Code::ASKED_TOO_EARLY, detail).remedy("submit the request again")))
}
