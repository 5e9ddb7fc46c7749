//! The warnings that `apply` prints before it runs an update in the foreground.

use std::time::Duration;

use jiff::Timestamp;

use crate::event::window::date;
use crate::event::{Operation, UpdateRequested};
use crate::plan::expected_node_seconds;
use crate::ports::Clock;
use crate::views::Text;
use crate::views::plan::{due_start, labelled};

/// The risk of running an update without a standing worker. One may be running unless that `is_certain`.
pub(super) fn risk(operation: &Operation, is_certain: bool) -> Text {
    let exception = if is_certain { "" } else { ", unless a standing worker is running" };
    if operation.leaves_the_node_serving() {
        let risk = "runs the update. If it is killed, the current node's scavenge keeps running until you run the same \
                    command again";
        return labelled("This process", format!("{risk}{exception}"));
    }

    let reason = if is_certain { ": nothing else starts a stopped node" } else { exception };
    labelled("This machine", format!("must stay awake and online{reason}"))
}

/// The effect of Ctrl-C without a standing worker.
pub(super) fn if_interrupted(operation: &Operation) -> Text {
    if operation.leaves_the_node_serving() {
        labelled("Ctrl-C", "stops the current node's scavenge, and pauses")
    } else {
        labelled("Ctrl-C", "returns the current node to service, and pauses")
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
    let start = due_start(request, now);
    let dwell = request.dwell_seconds.unwrap_or_default();
    let seconds: f64 = nodes.map(|seconds| expected_node_seconds(seconds) + dwell).sum();

    let Ok(duration) = Duration::try_from_secs_f64(seconds) else { return Timestamp::MAX };
    start.checked_add(duration).unwrap_or(Timestamp::MAX)
}

/// Returns a warning if the credentials may expire before `end`.
pub(super) fn credentials_warning(expiry: Expiry, end: Timestamp, clock: &dyn Clock) -> Option<Text> {
    let time = |at: Timestamp| date(&at.to_zoned_datetime(clock.zone()), clock.wall());
    let expires = match expiry.0 {
        Some(at) if at > end => return None,
        Some(at) => format!("expire at {}", time(at)),
        None => "are temporary, with an unknown expiry".into(),
    };
    Some(Text::warning(format!(
        "the AWS credentials {expires}. The update may run until about {}, and a stopped node cannot be \
         started without valid credentials. This process cannot renew them. It reads a credentials file again if you \
         renew that, but not its environment.",
        time(end)
    )))
}
