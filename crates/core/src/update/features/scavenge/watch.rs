//! This process's polls of a running scavenge.

use std::time::Duration;

use crate::domain::scavenge::Scavenged;
use crate::domain::time::Moment;

/// Two polls of a scavenge count as consecutive only if they are at most this far apart.
const SCAVENGE_POLL_GAP: Duration = Duration::from_secs(30);

/// The latest poll of the current node's scavenge.
#[derive(Debug)]
pub struct ScavengePoll {
    pub(super) asked: Moment,
    pub(in crate::update) returned: Moment,
    /// The id of the running scavenge, or the poll's error.
    pub(in crate::update) running: Result<Option<String>, String>,
    /// Since when `running` has had this value. All errors count as one value.
    pub(super) since: Moment,
    /// The result of the update's scavenge, once the node has written it.
    pub(super) result: Option<Scavenged>,
    /// The same result from `/admin/scavenge/last`, which needs no access to streams.
    pub(super) last_result: Option<String>,
}

impl ScavengePoll {
    /// Creates the poll result that follows `previous`.
    pub fn after(
        previous: Option<&Self>,
        asked_and_returned: (Moment, Moment),
        running: Result<Option<String>, String>,
        result: Option<Scavenged>,
    ) -> Self {
        let (asked, returned) = asked_and_returned;
        let since = match previous {
            // Polling pauses while the node is unresponsive. Reset `since` after such a pause, so that the time without
            // polls does not count as observed.
            Some(previous) if asked.since(previous.returned) > SCAVENGE_POLL_GAP => asked,
            Some(previous) if previous.running.as_ref().ok() == running.as_ref().ok() => previous.since,
            _ => asked,
        };
        Self { asked, returned, since, running, result, last_result: None }
    }

    /// Adds the result that `/admin/scavenge/last` reports for the update's scavenge.
    pub fn with_last_result(self, last_result: Option<String>) -> Self {
        Self { last_result, ..self }
    }
}
