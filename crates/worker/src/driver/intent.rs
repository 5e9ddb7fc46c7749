//! Tracks the events that this process has sent, to bound the time between an intent and its call. The call is made
//! at most once, and only within seconds of the first attempt to append the intent.

use std::collections::BTreeMap;
use std::time::Duration;

use uuid::Uuid;

use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::lifecycle::action::CallOutcome;
use crate::lifecycle::limits::backdated;
use crate::lifecycle::observed::CurrentIntent;
use crate::lifecycle::state::{Recorded, State};

/// How long an unacknowledged event is tracked. An event that is not stored by then never will be, because the event
/// store has changed leader in the meantime. The limit bounds memory, as an outage can last for days.
const REMEMBERED_FOR: Duration = Duration::from_hours(1);

/// This process's open intent and unacknowledged events.
#[derive(Debug, Default)]
pub(super) struct Intent {
    /// The open intent, if this process wrote it.
    own: Option<CurrentIntent>,
    /// The first send time of each unacknowledged event, by id. A retry has the same id and keeps the first time.
    sent: BTreeMap<Uuid, Moment>,
}

impl Intent {
    /// The open intent, if this process wrote it.
    pub fn own(&self) -> Option<&CurrentIntent> {
        self.own.as_ref()
    }

    /// Notes that these events are being sent, possibly as a retry. Returns the earliest of their first send times.
    pub fn send(&mut self, ids: &[Uuid], now: Moment) -> Moment {
        self.sent.retain(|_, first| now.since(*first) < REMEMBERED_FOR);
        for id in ids {
            self.sent.entry(*id).or_insert(now);
        }
        ids.iter().map(|id| self.sent[id]).min().unwrap_or(now)
    }

    /// Notes a folded event, and forgets an intent that is no longer open. If this process sent the event, returns its
    /// first send time.
    pub fn folded(&mut self, recorded: &Recorded, state: &State) -> Option<Moment> {
        let open_intent = state.current.as_ref().and_then(|current| current.intent.as_ref());
        let open_revision = open_intent.map(|intent| intent.revision);
        if self.own.as_ref().is_some_and(|intent| Some(intent.revision) != open_revision) {
            self.own = None;
        }

        let first_sent = self.sent.remove(&recorded.id)?;
        if open_revision == Some(recorded.revision) {
            self.own =
                Some(CurrentIntent { revision: recorded.revision, first_sent, acknowledged: None, called: None });
        }
        Some(first_sent)
    }

    /// Notes an acknowledged append whose events start at revision `first` and have been folded. Every event sent
    /// earlier has either been read by now or will never be stored.
    pub fn acknowledged(&mut self, first: Revision, at: Moment) {
        self.sent.clear();
        if let Some(intent) = &mut self.own
            && intent.revision >= first
        {
            intent.acknowledged = Some(at);
        }
    }

    /// Ends the time for the call of every intent that has been sent.
    pub fn expire(&mut self) {
        for first_sent in self.sent.values_mut() {
            *first_sent = backdated(*first_sent);
        }
        if let Some(intent) = &mut self.own
            && intent.called.is_none()
        {
            intent.first_sent = backdated(intent.first_sent);
            intent.acknowledged = intent.acknowledged.map(backdated);
        }
    }

    /// Notes that the open intent's call is being made.
    pub fn note_call(&mut self, now: Moment) {
        if let Some(intent) = &mut self.own {
            intent.called = Some((now, None));
        }
    }

    /// Notes the outcome of the call for the intent at `revision`.
    pub fn note_outcome(&mut self, revision: Revision, at: Moment, outcome: CallOutcome) {
        if let Some(intent) = &mut self.own
            && intent.revision == revision
        {
            intent.called = Some((at, Some(outcome)));
        }
    }
}
