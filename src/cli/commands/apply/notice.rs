//! The warnings that `apply` prints before it runs an update in the foreground.

use std::time::Duration;

use jiff::Timestamp;

use crate::event::window::{date, is_open, next_opening};
use crate::event::{Operation, UpdateRequested};
use crate::plan::expected_node_seconds;
use crate::ports::Clock;
use crate::views::plan::labelled;
use crate::views::screen::Form;

/// The risk of running an update without a standing worker. One may be running unless that `is_certain`.
pub(super) fn risk(operation: &Operation, is_certain: bool, form: Form) -> String {
    let keeps_serving = operation.leaves_the_node_serving();
    match form {
        Form::Short if keeps_serving => {
            let risk = "runs the update. If it is killed, the current node's scavenge keeps running until you run the \
                        same command again";
            let exception = if is_certain { "" } else { ", unless a standing worker is running" };
            labelled("This process", &format!("{risk}{exception}"))
        }
        Form::Short => {
            let reason = if is_certain {
                ": nothing else starts a stopped node"
            } else {
                ", unless a standing worker is running"
            };
            labelled("This machine", &format!("must stay awake and online{reason}"))
        }
        Form::Full => {
            let subject = if is_certain { "This process" } else { "Unless a standing worker is running, this process" };
            let risk = if keeps_serving {
                "the current node's scavenge keeps running"
            } else {
                "or this machine sleeps or loses its network, nothing starts a stopped node"
            };
            format!("{subject} runs the update. If it is killed, {risk} until you run the same command again.")
        }
    }
}

/// The effect of Ctrl-C without a standing worker.
pub(super) fn if_interrupted(operation: &Operation, form: Form) -> String {
    match (operation.leaves_the_node_serving(), form) {
        (true, Form::Short) => labelled("Ctrl-C", "stops the current node's scavenge, and pauses"),
        (true, Form::Full) => "Ctrl-C stops the current node's scavenge, and pauses the update.".to_owned(),
        (false, Form::Short) => labelled("Ctrl-C", "returns the current node to service, and pauses"),
        (false, Form::Full) => "Ctrl-C is safe: it returns the current node to service, and pauses.".to_owned(),
    }
}

/// The expiry of temporary AWS credentials that cannot be renewed, if it is known.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expiry(pub Option<Timestamp>);

/// Estimates when an update ends, given each remaining node's predicted time out of service, in seconds.
pub(super) fn estimated_end(
    request: &UpdateRequested,
    nodes: impl Iterator<Item = Option<f64>>,
    now: Timestamp,
) -> Timestamp {
    let start = estimated_start(request, now);
    let dwell = request.dwell_seconds.unwrap_or_default();
    let seconds: f64 = nodes.map(|seconds| expected_node_seconds(seconds) + dwell).sum();

    let Ok(duration) = Duration::try_from_secs_f64(seconds) else { return Timestamp::MAX };
    start.checked_add(duration).unwrap_or(Timestamp::MAX)
}

/// The first time that the request's start time and maintenance window allow.
fn estimated_start(request: &UpdateRequested, now: Timestamp) -> Timestamp {
    let earliest = request.not_before.map_or(now, |at| at.max(now));
    if let Some(window) = &request.window
        && !is_open(window, earliest)
        && let Some(opening) = next_opening(window, earliest)
    {
        return opening.timestamp();
    }
    earliest
}

/// Returns a warning if the credentials may expire before `end`.
pub(super) fn credentials_warning(expiry: Expiry, end: Timestamp, clock: &dyn Clock) -> Option<String> {
    let time = |at: Timestamp| date(&at.to_zoned_datetime(clock.zone()), clock.wall());
    let expires = match expiry.0 {
        Some(at) if at > end => return None,
        Some(at) => format!("expire at {}", time(at)),
        None => "are temporary, with an unknown expiry".into(),
    };
    Some(format!(
        "WARNING: the AWS credentials {expires}. The update may run until about {}, and a stopped node cannot be \
         started without valid credentials. This process cannot renew them. It reads a credentials file again if you \
         renew that, but not its environment.",
        time(end)
    ))
}
