//! The backoff before a failed call or a failed start is retried. The intervals are defined in `limits.rs`.

use std::time::Duration;

use super::NodeContext;
use crate::domain::ec2::{CallClass, classify};
use crate::lifecycle::limits::{CALL_RETRY_AFTER, CAPACITY_RETRY_AFTER, START_RETRY_MAX, spread};
use crate::lifecycle::state::NodeUpdate;

/// The backoff between a failed start and the next start with the same type. It grows with each attempt for transient
/// errors, and for all errors once no other type is left.
pub fn next_start_after(current: &NodeUpdate) -> Option<Duration> {
    let last = current.failed_starts.last()?;
    let tries = current.failed_starts.iter().filter(|failed| failed.instance_type == last.instance_type).count();
    let tries = u32::try_from(tries).unwrap_or(u32::MAX);

    let is_last = current.is_last_type(&last.instance_type);
    let backoff = match classify(&last.code) {
        CallClass::Retry | CallClass::Unknown | CallClass::Wait => CALL_RETRY_AFTER.saturating_mul(tries),
        CallClass::Terminal if last.again => CALL_RETRY_AFTER.saturating_mul(tries),
        CallClass::Capacity | CallClass::Terminal | CallClass::Denied | CallClass::Unauthenticated if is_last => {
            CAPACITY_RETRY_AFTER.saturating_mul(tries)
        }
        CallClass::Capacity | CallClass::Terminal | CallClass::Denied | CallClass::Unauthenticated => {
            CAPACITY_RETRY_AFTER
        }
    };
    Some(spread(backoff.min(START_RETRY_MAX), &current.instance, tries))
}

impl NodeContext<'_> {
    /// The backoff before the next attempt of a call: linear, capped, and with jitter.
    pub(super) fn backoff(&self, tries: u32) -> Duration {
        spread(CALL_RETRY_AFTER.saturating_mul(tries).min(START_RETRY_MAX), &self.current.instance, tries)
    }
}
