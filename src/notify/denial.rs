//! Detects that the event store denies this process the access that an update needs. No event can record that.

use std::time::Duration;

use crate::app::access::check::test_append;
use crate::app::tracked::Tracked;
use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::ports::{AppendError, Clock, EventLog, ReadError};
use crate::views::trouble::Heard;

/// How long a denial must last before it is reported. A node that is starting denies access for a few seconds.
const REPORTED_AFTER: Duration = Duration::from_secs(15);

/// How long a stream must have had no new event before the permission to append is tested.
const TESTED_AFTER: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct DenialWatch {
    /// The stream's last revision, and when it was first read.
    last_event: Option<(Option<Revision>, Moment)>,
    /// Since when access has been denied, and the latest error.
    denial: Option<(Moment, String)>,
}

impl DenialWatch {
    /// Notes a read of the update. If that succeeded while a node waits for the next event, also tests an append.
    pub async fn note_read(
        &mut self,
        error: Option<&ReadError>,
        tracked: &Tracked,
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) {
        let (now, revision) = (clock.now(), tracked.state().last_revision());
        self.last_event.take_if(|(known, _)| *known != revision);
        let (_, read_at) = *self.last_event.get_or_insert((revision, now));
        let is_stalled = tracked.history.update().node_is_out_of_service() && now.since(read_at) >= TESTED_AFTER;
        let cause = match error {
            Some(error @ ReadError::Denied { .. }) => Some(error.to_string()),
            None if is_stalled => match test_append(log, &tracked.update.stream()).await {
                Err(error @ AppendError::Denied { .. }) => Some(error.to_string()),
                Ok(()) | Err(_) => None,
            },
            Some(_) | None => None,
        };
        let since = self.denial.as_ref().map_or(now, |(since, _)| *since);
        self.denial = cause.map(|cause| (since, cause));
    }

    pub fn is_denied(&self) -> bool {
        self.denial.is_some()
    }

    /// The observations, if a denial has lasted long enough to be reported.
    pub fn heard(&self, now: Moment) -> Option<Heard> {
        let (since, cause) = self.denial.as_ref()?;
        let lasted = now.since(*since);
        (lasted >= REPORTED_AFTER).then(|| Heard::with_denial(lasted, cause.clone()))
    }
}
