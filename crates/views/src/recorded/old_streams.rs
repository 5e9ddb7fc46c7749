//! Fallbacks for streams of older releases, whose events lack some fields.
//!
//! This is the only module of this crate that derives facts from the prose of events. The phrases here must keep
//! matching what those releases wrote, whatever the current wording is.

use crate::domain::ids::NodeName;
use crate::event::{Event, Evidence};
use crate::lifecycle::state::State;
use crate::recorded::events;
use crate::update::History;
use esdb_rollout_core::plan::foretold;

/// Whether the update was accepted by a worker that recorded none of the added fields.
pub fn lacks_added_fields(history: &History) -> bool {
    !events(history.recorded()).any(|(_, event)| matches!(event, Event::UpdateAccepted(e) if e.spec.is_some()))
}

/// The cause in a failure's remedy, which has no field for it: the clauses before the first that has code.
pub(crate) fn cause_by_text(remedy: &str) -> Option<String> {
    let clauses = Vec::from_iter(remedy.split("; ").take_while(|clause| !clause.contains('`')));
    (!clauses.is_empty()).then(|| clauses.join("; "))
}

/// The nodes that the text of the current park or delay reports as unresponsive.
pub fn unresponsive_by_text(state: &State) -> Vec<NodeName> {
    let text = match (&state.parked, &state.delayed) {
        (Some(parked), _) => parked.found.as_str(),
        (None, Some(delay)) => delay.detail.as_str(),
        (None, None) => return Vec::new(),
    };

    // The leading space keeps a node's name from matching the end of a longer one.
    let text = format!(" {text}");
    let members = state.plan.iter().flat_map(|plan| &plan.members).map(|member| &member.node);
    members.filter(|node| text.contains(&format!(" {node} does not answer"))).cloned().collect()
}

/// EC2's message for `code`, which older workers recorded only as evidence of the form `code: message`.
pub(crate) fn ec2_message_by_text<'a>(code: &str, observed: &'a [Evidence]) -> Option<&'a str> {
    observed.iter().filter(|e| e.by == "ec2").find_map(|e| e.what.strip_prefix(code)?.strip_prefix(": "))
}

/// The estimated seconds per node, parsed from the text of the plan's checks.
pub(crate) fn estimate_by_text(state: &State) -> Option<f64> {
    foretold(state.plan.as_ref()?)
}
