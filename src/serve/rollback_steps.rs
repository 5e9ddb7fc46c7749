//! Lists what a rollback would change, for the page's confirmation dialog.

use serde::Serialize;

use crate::domain::ids::{InstanceType, NodeName};
use crate::event::{PlannedMember, Role};
use crate::lifecycle::state::{State, Step};
use crate::plan::rank;
use crate::views::status::Status;

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
    let members = nodes_to_roll_back(state).into_iter().filter_map(|node| state.member(node));
    let mut steps: Vec<RollbackStep> = members
        .map(|member| RollbackStep {
            node: member.node.clone(),
            role: current_role(member, status),
            from_type: state.recorded_type(member).clone(),
            to_type: member.old_type.clone(),
        })
        .filter(|step| step.from_type != step.to_type)
        .collect();

    steps.sort_by_cached_key(|step| {
        let role = step.role.unwrap_or(Role::Follower);
        let is_down = status
            .members
            .iter()
            .any(|member| member.name == step.node && member.is_down() && !member.restart_expected);
        // A replica that is down goes last, and a voter that is down first.
        (is_down && role == Role::ReadOnlyReplica, !is_down, rank(role), step.node.clone())
    });
    steps
}

fn nodes_to_roll_back(state: &State) -> Vec<&NodeName> {
    if state.end.is_some() {
        return state.left_changed().collect();
    }

    let mut nodes: Vec<&NodeName> = state.to_roll_back().collect();
    // A node that has not been started yet returns with its old type, and needs no step.
    if let Some(current) = &state.current
        && current.step >= Step::Starting
        && !current.rolling_back
    {
        nodes.push(&current.node);
    }
    nodes
}

fn current_role(member: &PlannedMember, status: &Status) -> Option<Role> {
    if member.role == Role::ReadOnlyReplica {
        return Some(Role::ReadOnlyReplica);
    }
    let leader = status.leader.as_ref()?;
    Some(if *leader == member.node { Role::Leader } else { Role::Follower })
}
