//! A change freeze, as shown in a plan.

use jiff::Timestamp;
use serde::Serialize;

use super::schedule;
use crate::domain::reason::Code;
use crate::event::{Reason, UpdateRequested};
use crate::update::admission::Candidate;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlannedFreeze {
    #[cfg_attr(feature = "schema", schemars(with = "crate::domain::time::TimestampSchema"))]
    until: Timestamp,
    /// Who froze the cluster, until when, and why.
    pub(super) message: String,
}

impl PlannedFreeze {
    /// A freeze that ends at `until`.
    pub fn new(until: Timestamp, message: String) -> Self {
        Self { until, message }
    }

    /// Returns the refusal if the freeze is still in effect when the update is due to start, and for as long as
    /// the request is willing to wait.
    pub(super) fn blocks(&self, request: &UpdateRequested, now: Timestamp) -> Option<Reason> {
        if schedule::due_start(request, now) >= self.until {
            return None;
        }
        let booking = Candidate::unstored(request, now).booking();
        if request.spec.start_within_seconds.is_some() && booking.is_some_and(|booking| booking.deadline > self.until) {
            return None;
        }
        Some(Reason::of(
            Code::FROZEN,
            self.message.clone(),
            "no change freeze when the update is due to start",
            "end the freeze, or schedule the update with --not-before; `start` accepts the request, which then waits",
        ))
    }
}
