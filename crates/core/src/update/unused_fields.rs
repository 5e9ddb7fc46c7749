//! What becomes of an appended request with fields that have no effect.

use super::Update;
use crate::event::fields::UnusedField;
use crate::event::{Reason, UpdateRejected};

impl Update {
    /// The fields that the update runs without.
    pub fn ignored_fields(&self) -> &[UnusedField] {
        if self.request_mistakes().is_empty() { &self.request_extras.unused_fields } else { &[] }
    }

    /// Why the request would not do what its author meant. An update that a worker has accepted has no mistakes.
    pub fn request_mistakes(&self) -> Vec<Reason> {
        if self.state.accepted_at.is_some() {
            return Vec::new();
        }

        let in_a_new_stream = |reason: Reason| Reason {
            remedy: format!("{}, and append the request to a new stream", reason.remedy),
            ..reason
        };
        self.request_extras
            .unused_fields
            .iter()
            .filter_map(|field| field.mistake.clone())
            .map(in_a_new_stream)
            .collect()
    }

    /// The rejection that is due for those mistakes.
    pub fn rejection_for_mistakes(&self) -> Option<UpdateRejected> {
        let state = &self.state;
        if state.end.is_some() || state.cancelled.is_some() || state.broken.is_some() {
            return None;
        }

        let reasons = self.request_mistakes();
        (!reasons.is_empty()).then_some(UpdateRejected { reasons })
    }
}
