//! The order of the nodes. The plan and the selection of each node use the same rule.

use std::time::Duration;

use crate::domain::catch_up::NotCaughtUp;
use crate::domain::ids::NodeName;
use crate::domain::time::Moment;
use crate::domain::verdict::MemberVerdict;
use crate::domain::watch::{ClusterWatch, Threshold};
use crate::event::{PlannedMember, Role, UpdateRequested};
use crate::lifecycle::observed::Observed;
use crate::lifecycle::safety::recent_external_restart;

/// A role's position in the update order. Replicas come first because they cannot endanger the quorum. The leader comes
/// last because it costs an election.
fn rank(role: Role) -> u8 {
    match role {
        Role::ReadOnlyReplica => 0,
        Role::Follower => 1,
        Role::Leader => 2,
    }
}

/// The properties that determine a node's position in the order.
pub struct Standing {
    pub role: Role,
    pub verdict: MemberVerdict,
    /// Whether the node recently restarted outside of any update, and is not the leader. Such a follower may be
    /// crash-looping, and blocks the stop of other voters until it is updated. A replica counts too, so that it stays
    /// first if the whole cluster has just started.
    pub restarted: bool,
}

impl Standing {
    pub(crate) fn of(
        member: &PlannedMember,
        role: Role,
        watch: &ClusterWatch,
        max_delay: Duration,
        now: Moment,
    ) -> Self {
        let restart = watch.node(&member.node).and_then(|track| recent_external_restart(track, now));
        Self {
            role,
            verdict: watch.verdict(&member.node, &member.address, None, Threshold::Lasting, max_delay, now),
            // The leader does not move up in the order after a restart, because updating it still costs an election.
            restarted: role != Role::Leader && restart.is_some(),
        }
    }

    /// Why the node does not count as caught up, unless it does.
    pub fn lag(&self) -> Option<&NotCaughtUp> {
        match &self.verdict {
            MemberVerdict::Serving => None,
            MemberVerdict::Lagging(why) => Some(why),
            MemberVerdict::Unreachable | MemberVerdict::Down | MemberVerdict::Gone | MemberVerdict::Unknown(_) => {
                Some(&NotCaughtUp::Silent)
            }
        }
    }

    /// Whether the node is a replica that must not delay the others. A rollback restores the voters before it tries to
    /// restart one that is down.
    pub fn goes_last(&self, is_rollback: bool) -> bool {
        if self.role != Role::ReadOnlyReplica {
            return false;
        }
        self.verdict == MemberVerdict::Unreachable || (is_rollback && self.verdict.is_down())
    }

    /// Whether the node is a voter that already does not count towards the quorum. Selecting it costs nothing, whereas
    /// selecting another voter could lose the quorum.
    pub fn is_ill(&self) -> bool {
        let is_transient = matches!(self.lag(), Some(NotCaughtUp::Confirming { .. } | NotCaughtUp::NoLeader));
        self.role != Role::ReadOnlyReplica && self.lag().is_some() && !is_transient
    }

    /// Nodes are updated in ascending order of this key, then by name.
    pub fn sort_key(&self, is_rollback: bool) -> (bool, bool, bool, u8, bool) {
        // Within a role, nodes that are down come first, because the restart may repair them.
        (
            self.goes_last(is_rollback),
            !self.is_ill(),
            !self.is_ill() && !self.restarted,
            rank(self.role),
            !self.verdict.is_down(),
        )
    }
}

/// The order in which the worker would select the nodes now.
pub(super) fn current(
    request: &UpdateRequested,
    is_rollback: bool,
    members: &[PlannedMember],
    observed: &Observed<'_>,
    now: Moment,
) -> Vec<NodeName> {
    let max_delay = observed.policy.max_replication_delay;
    sorted(request, members, |m| Standing::of(m, m.role, observed.watch, max_delay, now).sort_key(is_rollback))
}

/// The order in a healthy cluster. The digest uses it, because lag and recent restarts are transient.
pub(super) fn by_role(request: &UpdateRequested, members: &[PlannedMember]) -> Vec<NodeName> {
    sorted(request, members, |m| rank(m.role))
}

fn sorted<K: Ord>(
    request: &UpdateRequested,
    members: &[PlannedMember],
    key: impl Fn(&PlannedMember) -> K,
) -> Vec<NodeName> {
    let mut order: Vec<&PlannedMember> = members.iter().filter(|m| request.selects(&m.node)).collect();
    order.sort_by_cached_key(|m| (key(m), m.node.clone()));
    order.into_iter().map(|m| m.node.clone()).collect()
}
