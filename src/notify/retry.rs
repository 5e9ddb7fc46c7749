//! The retry policy for notifications whose delivery failed with a temporary error.

use std::time::Duration;

use super::checkpoint::Due;

/// The backoff after the first failed attempt. It doubles with each further one.
const INITIAL_BACKOFF: Duration = Duration::from_secs(5);

const MAX_BACKOFF: Duration = Duration::from_mins(5);

/// The maximum number of delivery attempts for a notification. Alerts have no such limit.
const MAX_ATTEMPTS: u32 = 20;

/// The delay after `failures` failed attempts (at least one). The receiver's `retry_after` can lengthen the delay, but
/// not beyond the maximum backoff.
pub(super) fn backoff(failures: u32, retry_after: Option<Duration>) -> Duration {
    let exponential = INITIAL_BACKOFF.saturating_mul(1 << (failures - 1).min(10));
    exponential.max(retry_after.unwrap_or_default()).min(MAX_BACKOFF)
}

/// Whether to drop the notification. An alert is retried for as long as its problem lasts.
pub(super) fn is_exhausted(due: Due, failures: u32) -> bool {
    due != Due::NeedsPerson && failures >= MAX_ATTEMPTS
}
