//! Describes the election and the measurement of a canary.

use jiff::Timestamp;

use super::Why;
use crate::domain::reason::Code;
use crate::event::ElectionPurpose;
use crate::lifecycle::limits::CANARY_RESIGNATIONS_MAX;
use crate::lifecycle::measurement::Measurement;
use crate::recorded::canary::seconds_left;
use crate::update::{Canary, History};

/// What the update is doing for its canary.
pub(crate) fn activity(history: &History, now: Timestamp) -> Option<Why> {
    let update = history.update();
    if let Some(canary) = update.failed_canary() {
        return Some(Why::of(Code::CANARY, format!("the canary {} has failed, and resigns", canary.selected.node)));
    }

    let node = update.due_canary()?;
    let canary = update.canary().filter(|canary| canary.is_undecided());
    let detail = match (update.canary_election(), canary) {
        (Some(election), _) => {
            let wanted = match election.purpose {
                ElectionPurpose::Baseline => format!("a leader to compare the canary {node} with"),
                _ => format!("the canary {node}"),
            };
            format!("electing {wanted} (attempt {} of {CANARY_RESIGNATIONS_MAX})", election.attempt)
        }
        (None, Some(Canary { started: Some(_), .. })) => format!("measuring the canary {node} as the leader"),
        (None, Some(Canary { baseline: Some(_), .. })) => format!("electing the canary {node}"),
        (None, _) => format!("measuring the leader, to compare the canary {node} with it"),
    };

    let left = Measurement::SecondsLeft.of(seconds_left(history, now).ceil());
    Some(Why { numbers: vec![left], ..Why::of(Code::CANARY, detail) })
}
