//! The worker's retry delays and backoff.
//!
//! The aggregate decides when a failed stop, start or other call of an update is retried, with the limits in
//! [`crate::lifecycle::limits`]. The adapters have their own backoff for retries within a single call.

use std::time::Duration;

use crate::domain::ids::InstanceId;
use crate::lifecycle::limits::spread;

/// The delay before a failed event store call is retried. It is constant because the event store client has already
/// spent several seconds retrying with exponential backoff and jitter.
pub(crate) const STORE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The delay after an append fails or has an unknown outcome. The event store client has normally spent several
/// seconds retrying already, so this delay only prevents a busy loop when calls fail immediately.
pub(crate) const APPEND_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The delay after the event store refuses an append. Only an operator can fix that, but the delay is short because a
/// node may be down.
pub(crate) const REFUSED_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The delay before a failed audit is repeated with new observations. The delay matches the node polling interval of
/// `Cadence::BUSY`.
pub(crate) const AUDIT_RETRY_DELAY: Duration = Duration::from_millis(250);

/// The delay after a failed probe call. It is short because the event store client has already retried the call.
pub(crate) const PROBE_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The first delay before a node is queried again for its uptime and disk. It is short because the next stop may be
/// imminent.
pub(crate) const FIRST_PROCESS_QUERY_DELAY: Duration = Duration::from_secs(1);

/// Doubles the delay between queries for a node's uptime and disk, up to 15 seconds.
pub(crate) fn next_process_query_delay(previous: Duration) -> Duration {
    (2 * previous).min(Duration::from_secs(15))
}

/// The number of consecutive failures at which [`describe_delay`] stops growing.
pub(crate) const MAX_DESCRIBE_FAILURES: u32 = 5;

/// The delay before instances are described again after `failures` consecutive failures: linear backoff with jitter
/// derived from `seed`. The whole account shares EC2's rate limit, so callers that were throttled together must not
/// retry together.
pub(crate) fn describe_delay(interval: Duration, seed: &InstanceId, failures: u32) -> Duration {
    spread(interval * (1 + failures), seed, failures)
}
