//! Lists what a rollback would change, for the page's confirmation dialog.

use serde::Serialize;

use crate::domain::ids::{InstanceType, NodeName};
use crate::update::event::{PlannedMember, Role};
use crate::update::plan::rank;
use crate::update::state::{State, Step};
use crate::views::status::Status;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RollbackStep {
    pub node: NodeName,
    /// The current role. That of a voter is unknown unless the leader is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    /// The most recently recorded type.
    from_type: InstanceType,
    pub to_type: InstanceType,
}

/// The nodes that a rollback would resize, in the order that follows from `status`.
pub(super) fn rollback_steps(state: &State, status: &Status) -> Vec<RollbackStep> {
    // A node that has not been started yet returns with its old type, and needs no step.
    let current = state.in_hand.iter().filter(|current| current.step >= Step::Starting && !current.rolling_back);
    let nodes: Vec<&NodeName> = match state.end {
        Some(_) => state.left_changed().collect(),
        None => state.to_roll_back().chain(current.map(|current| &current.node)).collect(),
    };
    let step = |member: &PlannedMember| RollbackStep {
        node: member.node.clone(),
        role: match &status.leader {
            _ if member.role == Role::ReadOnlyReplica => Some(member.role),
            Some(leader) if *leader == member.node => Some(Role::Leader),
            Some(_) => Some(Role::Follower),
            None => None,
        },
        from_type: state.recorded_type(member).clone(),
        to_type: member.old_type.clone(),
    };
    let mut steps = Vec::from_iter(nodes.into_iter().filter_map(|node| state.member(node)).map(step));
    steps.retain(|step| step.from_type != step.to_type);
    steps.sort_by_cached_key(|step| {
        let role = step.role.unwrap_or(Role::Follower);
        let is_down = status.members.iter().any(|m| m.name == step.node && m.is_down() && !m.restart_expected);
        // A replica that is down goes last, and a voter that is down first.
        (is_down && role == Role::ReadOnlyReplica, !is_down, rank(role), step.node.clone())
    });
    steps
}
