//! Released limits that the program no longer has.

use std::time::Duration;

/// Unused: recovery starts are not limited.
pub const TICKET_STARTS_MAX: u32 = 3;

/// Unused: restarts are not counted.
pub const RESTART_COUNTS_FOR: Duration = Duration::from_secs(60 * 60);

/// Unused: a cluster that was started all at once is not exempt from [`RESTART_REST`](super::RESTART_REST).
pub const STARTED_TOGETHER: Duration = Duration::from_secs(2 * 60);

/// Unused: any long delay sends an alert, see [`HOLD_CALLS_AFTER`](super::HOLD_CALLS_AFTER).
pub const RESTARTS_CALL: usize = 3;
