//! The reason that a retry records unless the operator gives one. It keeps the earlier reason, such as a ticket.

use super::{Recent, RecentUpdate};
use crate::domain::ids::UpdateId;

pub(super) fn retry_reason<'a>(ended: RecentUpdate<'a>, recent: Recent<'a>) -> String {
    with_retry(original_reason(ended, recent), ended.id)
}

fn with_retry(reason: Option<&str>, retried: UpdateId) -> String {
    match reason {
        Some(reason) => format!("{reason} (retry of {retried})"),
        None => format!("retry of {retried}"),
    }
}

/// The reason of an update's first attempt.
///
/// No field links a retry to the update that it repeats. So an update counts as a retry if it has the reason that a
/// retry of an earlier one gets. If the first attempt is no longer recent, the update's own reason is kept whole.
fn original_reason<'a>(update: RecentUpdate<'a>, recent: Recent<'a>) -> Option<&'a str> {
    let reason = recorded_reason(update)?;

    let earlier_reasons = recent.before(update).map(recorded_reason);
    for original in earlier_reasons.chain([None]) {
        if recent.before(update).any(|retried| with_retry(original, retried.id) == reason) {
            return original;
        }
    }
    Some(reason)
}

fn recorded_reason(update: RecentUpdate<'_>) -> Option<&str> {
    let reason = update.state().request.as_ref()?.why.as_deref()?;
    if reason.trim().is_empty() { None } else { Some(reason) }
}
