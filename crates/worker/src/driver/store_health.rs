//! Tracks whether the event store is reachable and accepts writes.

use crate::domain::time::Moment;
use crate::ports::EventLog;
use crate::update::observed::StoreSeen;

/// The event store's health, as observed through this driver's calls.
#[derive(Debug, Default)]
pub(super) struct StoreHealth {
    /// Since when the event store has been unavailable, and what its nodes report about a leader.
    pub seen: StoreSeen,
    /// When the node was last started, or when the event store last acknowledged one of this update's appends in time
    /// for a call, whichever is later. Write failures before this time do not count towards a recovery start.
    pub served_at: Moment,
}

impl StoreHealth {
    /// Notes a successful call.
    pub fn note_success(&mut self) {
        self.seen = StoreSeen::default();
    }

    /// Notes a failed call that started at `since`, and checks whether any event store node reports a leader.
    pub async fn note_unavailable(&mut self, since: Moment, log: &dyn EventLog, node_is_down: bool) {
        self.seen.away_since.get_or_insert(since);
        let probe = log.probe().await;
        // If no event store node responds, this worker may just be cut off. Assume that there is a leader, unless the
        // update's current node is down.
        self.seen.leader_reported = Some(probe.leader_reported || probe.answered == 0 && !node_is_down);
        self.seen.voters = probe.voters;
    }

    /// Notes a denied or refused call. Such a response ends an outage only if there is a leader, because a node that is
    /// still starting also denies calls.
    pub async fn note_refusal(&mut self, log: &dyn EventLog) {
        if self.seen.away_since.is_some() && log.probe().await.leader_reported {
            self.note_success();
        }
    }
}
