//! Lists what a rollback would change, for the page's confirmation dialog.

use serde::Serialize;

use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::verdict::MemberVerdict;
use crate::event::{PlannedMember, Role};
use crate::lifecycle::state::{State, Step};
use crate::plan::Standing;
use crate::views::members::Member;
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

/// The nodes that a rollback would resize, in the planner's order for the roles and outages in `status`.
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
        let is_down = |member: &Member| member.name == step.node && member.is_down() && !member.restart_expected;
        let verdict = if status.members.iter().any(is_down) { MemberVerdict::Down } else { MemberVerdict::Serving };
        let standing = Standing { role: step.role.unwrap_or(Role::Follower), verdict, restarted: false };
        (standing.sort_key(true), step.node.clone())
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
