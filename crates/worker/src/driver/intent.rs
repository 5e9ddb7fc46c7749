//! What this process has sent to the store, and the fence of time between an intent and its call: the call follows the first send of the intent
//! within seconds, once, or never.

use std::collections::BTreeMap;
use std::time::Duration;

use uuid::Uuid;

use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::update::action::CallOutcome;
use crate::update::observed::IntentInHand;
use crate::update::state::{Recorded, State};

/// What was sent so long ago and does not stand will never stand: the store has had another leader since. A store may be away for days.
const REMEMBERED_FOR: Duration = Duration::from_secs(60 * 60);

/// What this process knows of what it sent.
#[derive(Debug, Default)]
pub(super) struct Intent {
    /// The open intent, if this process wrote it.
    own: Option<IntentInHand>,
    /// Facts whose append was not acknowledged, by id, and when each was first sent: the same fact sent again is that fact.
    sent: BTreeMap<Uuid, Moment>,
}

impl Intent {
    /// The open intent, if this process wrote it.
    pub fn own(&self) -> Option<&IntentInHand> {
        self.own.as_ref()
    }

    /// These facts are sent now, perhaps again. Says when the first of them was first sent.
    pub fn send(&mut self, ids: &[Uuid], now: Moment) -> Moment {
        self.sent.retain(|_, first| now.since(*first) < REMEMBERED_FOR);
        ids.iter().map(|id| *self.sent.entry(*id).or_insert(now)).min().unwrap_or(now)
    }

    /// An event was folded. An intent that is not the open one any more has been answered, or replaced. If this process sent the event, says
    /// when it first did.
    pub fn folded(&mut self, recorded: &Recorded, state: &State) -> Option<Moment> {
        let open = state.in_hand.as_ref().and_then(|hand| hand.intent.as_ref()).map(|intent| intent.revision);
        self.own = self.own.take().filter(|own| Some(own.revision) == open);
        let first_sent = self.sent.remove(&recorded.id)?;
        if open == Some(recorded.revision) {
            self.own = Some(IntentInHand { revision: recorded.revision, first_sent, acknowledged: None, called: None });
        }
        Some(first_sent)
    }

    /// The store acknowledged an append whose facts stand from `first` on, and were folded. What was sent before it stands, and was read, or never
    /// will.
    pub fn acknowledged(&mut self, first: Revision, at: Moment) {
        self.sent.clear();
        if let Some(intent) = self.own.as_mut().filter(|i| i.revision >= first) {
            intent.acknowledged = Some(at);
        }
    }

    /// Its call is made now.
    pub fn note_call(&mut self, now: Moment) {
        if let Some(intent) = &mut self.own {
            intent.called = Some((now, None));
        }
    }

    /// What came of the call of an intent.
    pub fn note_outcome(&mut self, revision: Revision, at: Moment, outcome: CallOutcome) {
        if let Some(intent) = self.own.as_mut().filter(|i| i.revision == revision) {
            intent.called = Some((at, Some(outcome)));
        }
    }
}
