//! How a request's times and gates were understood.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use crate::domain::reason;
use crate::event::window::{date, in_words, is_open, next_opening};
use crate::event::{CheckOutcome, PlannedCheck, UpdateRequested};
use esdb_rollout_core::plan::find;

/// The earliest time at which `notBefore` lets the update start.
pub(super) fn earliest_start(request: &UpdateRequested, now: Timestamp) -> Timestamp {
    request.not_before.map_or(now, |at| at.max(now))
}

/// When the update is due to start: at its earliest start, or when its maintenance window next opens after that.
pub fn due_start(request: &UpdateRequested, now: Timestamp) -> Timestamp {
    let earliest = earliest_start(request, now);
    if let Some(window) = &request.window
        && !is_open(window, earliest)
        && let Some(opening) = next_opening(window, earliest)
    {
        return opening.timestamp();
    }
    earliest
}

/// One line with each scheduling option that the request sets. `None` if it sets none.
pub(super) fn line(request: &UpdateRequested, now: Timestamp, zone: TimeZone) -> Option<String> {
    let start = request.not_before.map(|at| describe_start(at, now, zone));
    let window = describe_window(request, now);
    let gates: Vec<String> = request.gates.iter().flatten().map(ToString::to_string).collect();
    let gates = (!gates.is_empty()).then(|| format!("waits for approval at {}", gates.join(", ")));
    let dwell = request.dwell_seconds.map(|seconds| format!("{} between nodes", exact_duration(seconds)));
    let timeout =
        request.node_timeout_seconds.map(|seconds| format!("each node times out after {}", exact_duration(seconds)));

    let parts: Vec<String> = [start, window, gates, dwell, timeout].into_iter().flatten().collect();
    (!parts.is_empty()).then(|| parts.join("; "))
}

fn describe_start(not_before: Timestamp, now: Timestamp, zone: TimeZone) -> String {
    let zoned = not_before.to_zoned_datetime(zone);
    if not_before > now {
        format!("starts {}", in_words(&zoned, now))
    } else {
        format!("starts now, because {} has passed", date(&zoned, now))
    }
}

fn describe_window(request: &UpdateRequested, now: Timestamp) -> Option<String> {
    let window = request.window.as_ref()?;
    let earliest = earliest_start(request, now);
    let opening = next_opening(window, earliest)?;

    let opens = if is_open(window, earliest) { "is open at the start, and next opens" } else { "opens" };
    let length = exact_duration(f64::from(window.minutes) * 60.0);
    Some(format!("the window of {length} {opens} {}", in_words(&opening, now)))
}

/// Formats a duration without rounding it: `2m 30s`.
fn exact_duration(seconds: f64) -> String {
    format!("{:#}", SignedDuration::from_millis((seconds * 1000.0).round() as i64))
}

/// The warning for a start time in the past. A worker cannot make this check, because it plans only after that time.
pub fn past_start(request: &UpdateRequested, now: Timestamp, zone: TimeZone) -> Option<PlannedCheck> {
    let at = request.not_before.filter(|at| *at <= now)?;
    let check = find(reason::NOT_BEFORE_PASSED)?;
    Some(PlannedCheck {
        code: check.code.into(),
        found: format!(
            "the start time {} is in the past, so it delays nothing",
            date(&at.to_zoned_datetime(zone), now)
        ),
        outcome: Some(CheckOutcome::Failed),
        severity: Some(check.severity),
        wanted: Some(check.wanted.into()),
        remedy: Some(check.remedy.into()),
        ..PlannedCheck::default()
    })
}

/// Describes when the update will start, if its maintenance window or `notBefore` delays it.
pub fn not_yet(request: &UpdateRequested, now: Timestamp, zone: TimeZone) -> Option<String> {
    let earliest = earliest_start(request, now);
    if let Some(window) = &request.window
        && !is_open(window, earliest)
    {
        let at = next_opening(window, earliest)?;
        return Some(format!("no node is updated until the maintenance window opens: {}", in_words(&at, now)));
    }
    if earliest > now {
        let at = earliest.to_zoned_datetime(zone);
        return Some(format!("the update starts {}", in_words(&at, now)));
    }
    None
}
