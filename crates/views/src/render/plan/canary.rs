//! A plan's lines about its canary.

use super::fact::{Fact, labelled};
use crate::event::{CanarySpec, PlannedMember, Role, UpdatePlanned};
use crate::lifecycle::limits::CANARY_RESIGNATIONS_MAX;
use crate::text::line::Text;
use crate::text::short_seconds;

/// The line of a plan.
pub(crate) fn planned(spec: CanarySpec) -> Text {
    let time = short_seconds(spec.seconds);
    labelled("Canary", format!("the first voter that has a new type leads for {time} before another is stopped"))
}

/// A plan's line about elections. Their winner is not certain, so their number is not either.
pub(crate) fn planned_elections() -> Text {
    let text = format!(
        "pause for a few seconds at each election: up to {CANARY_RESIGNATIONS_MAX} to elect the canary, and as many \
         to replace it if it fails"
    );
    labelled("Writes", text)
}

/// A plan's line about a canary that has a lower priority than another voter. Nothing ends its leadership if it passes.
pub(crate) fn low_priority(plan: &UpdatePlanned) -> Option<Fact> {
    let canary = expected_canary(plan)?;
    let voters = plan.members.iter().filter(|member| member.role != Role::ReadOnlyReplica);
    let preferred = voters.max_by_key(|member| member.priority)?;
    let moves_to_lower_priority = canary.role != Role::Leader && canary.priority < preferred.priority;
    if !moves_to_lower_priority {
        return None;
    }

    let text = format!(
        "will be the canary {}, even after the update, although its priority ({}) is lower than that of {} ({})",
        canary.node, canary.priority, preferred.node, preferred.priority
    );
    Some(Fact::new("The leader", &text, &format!("The leader {text}.")))
}

/// The voter that `Update::due_canary` selects if the update follows its plan.
fn expected_canary(plan: &UpdatePlanned) -> Option<&PlannedMember> {
    let voters = Vec::from_iter(plan.members.iter().filter(|member| member.role != Role::ReadOnlyReplica));
    let ordered = plan.order.iter().filter_map(|node| voters.iter().copied().find(|voter| voter.node == *node));
    let resized = Vec::from_iter(ordered.filter(|voter| voter.new_type != voter.old_type));

    // A voter that already has a target type is tried before any other is resized, and a follower before the leader.
    let has_a_target_type = |voter: &&PlannedMember| resized.iter().any(|other| other.new_type == voter.old_type);
    let ready = voters.iter().copied().filter(has_a_target_type).min_by_key(|voter| voter.role == Role::Leader);
    ready.or(resized.first().copied())
}
