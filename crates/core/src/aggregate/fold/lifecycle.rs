//! The only place where the aggregate changes the lifecycle's `State`.

use super::Folded;
use crate::aggregate::{Extension, Outcome};
use crate::update::event::Gate;
use crate::update::state::State;

/// Applies an event to `state`, with the data of an added event, which the released fold cannot read. Returns whether
/// the event is legal and counts.
pub(in crate::aggregate) fn evolve_lifecycle(state: &mut State, folded: Folded<'_>) -> bool {
    let counts = state.try_evolve(folded.recorded);
    match folded.extension {
        Some(Extension::CanaryFailed(failed)) => {
            // A retry causes new elections, which need a new approval.
            state.approved.remove(&(Gate::BeforeLeader, Some(failed.node.clone())));
            if let Some(failure) = &mut state.failure
                && failure.revision == folded.recorded.revision
            {
                failure.remedy.clone_from(&failed.remedy);
            }
        }
        Some(Extension::ElectionEnded(ended)) if ended.outcome == Outcome::Succeeded => {
            state.elections = state.elections.saturating_add(1);
        }
        Some(Extension::ReplicaLeftOut(left_out)) if left_out.skipped => {
            state.leave_out(&left_out.node, &left_out.condition())
        }
        _ => {}
    }
    counts
}
