//! How a request's times and gates were understood.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use crate::domain::reason;
use crate::update::event::{CheckOutcome, PlannedCheck, UpdateRequested};
use crate::update::plan::find;
use crate::update::window::{date, in_words, is_open, next_opening};

/// One line with each scheduling option that the request sets. `None` if it sets none.
pub(super) fn line(request: &UpdateRequested, now: Timestamp) -> Option<String> {
    let start = request.not_before.map(|at| match at.to_zoned(TimeZone::UTC) {
        zoned if at > now => format!("starts {}", in_words(&zoned, now)),
        zoned => format!("starts now, because {} has passed", date(&zoned, now)),
    });
    let earliest = request.not_before.map_or(now, |at| at.max(now));
    let window = request.window.as_ref().and_then(|window| {
        let opens = if is_open(window, earliest) { "is open at the start, and next opens" } else { "opens" };
        let length = exactly(f64::from(window.minutes) * 60.0);
        Some(format!("the window of {length} {opens} {}", in_words(&next_opening(window, earliest)?, now)))
    });
    let gates: Vec<String> = request.gates.iter().flatten().map(ToString::to_string).collect();
    let gates = (!gates.is_empty()).then(|| format!("waits for approval at {}", gates.join(", ")));
    let dwell = request.dwell_seconds.map(|seconds| format!("{} between nodes", exactly(seconds)));
    let timeout = request.node_timeout_seconds.map(|seconds| format!("each node times out after {}", exactly(seconds)));
    let parts: Vec<String> = [start, window, gates, dwell, timeout].into_iter().flatten().collect();
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Formats a duration without rounding it: `2m 30s`.
fn exactly(seconds: f64) -> String {
    format!("{:#}", SignedDuration::from_millis((seconds * 1000.0).round() as i64))
}

/// The warning for a start time in the past. A worker cannot make this check, because it plans only after that time.
pub fn past_start(request: &UpdateRequested, now: Timestamp) -> Option<PlannedCheck> {
    let (at, check) = (request.not_before.filter(|at| *at <= now)?, find(reason::NOT_BEFORE_PASSED)?);
    Some(PlannedCheck {
        code: check.code.into(),
        found: format!("the start time {at} is in the past, so it delays nothing"),
        outcome: Some(CheckOutcome::Failed),
        severity: Some(check.severity),
        wanted: Some(check.wanted.into()),
        remedy: Some(check.remedy.into()),
        ..PlannedCheck::default()
    })
}
