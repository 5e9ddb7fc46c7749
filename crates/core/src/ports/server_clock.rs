//! A server's time, from the `Date` headers of its responses.

use std::sync::{Arc, Mutex, PoisonError};

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use tokio::time::Instant;

/// The latest header, advanced by the monotonic clock, so that a jump of the wall clock shows at once. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct ServerClock(Arc<Mutex<Option<(Timestamp, Instant)>>>);

impl ServerClock {
    /// Notes the header of a response that has just arrived. A missing or malformed one leaves the time as it was.
    pub fn observe(&self, date: Option<&[u8]>) {
        if let Some(time) = date.and_then(|date| DateTimeParser::new().parse_timestamp(date).ok()) {
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((time, Instant::now()));
        }
    }

    pub fn now(&self) -> Option<Timestamp> {
        let (time, received) = (*self.0.lock().unwrap_or_else(PoisonError::into_inner))?;
        time.checked_add(received.elapsed()).ok()
    }
}
