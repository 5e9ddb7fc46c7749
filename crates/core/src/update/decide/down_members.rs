//! The gates for members that are down: a read-only replica that has failed or is unreachable, and a voter that is starting.
//!
//! An update waits for a starting voter only once, and a rollback never does.

use std::time::Duration;

use super::DecisionContext;
use crate::domain::ec2::attributed;
use crate::domain::ids::NodeName;
use crate::domain::instance::{Instance, InstanceState};
use crate::domain::membership::RESTORE_ROUTE;
use crate::domain::reason::{Code, MEMBER_DOWN};
use crate::domain::time::lasting;
use crate::domain::verdict::{MemberVerdict, Uncertainty};
use crate::event::{CheckOutcome, GateName, LeftOutCause, NodeResult, Operation, PlannedMember, ReplicaLeftOut, Role};
use crate::update::Decision;

/// How long a voter that was started from outside may take to catch up, before it counts as down and goes first.
const STARTS_WITHIN: Duration = Duration::from_mins(5);

impl DecisionContext<'_> {
    /// The gate for the replicas that cannot be updated.
    pub(super) fn failed_replicas(&self, next: &NodeName) -> Option<Decision> {
        self.down_replicas(next)
            .or_else(|| self.unreachable_replica(next))
            .or_else(|| self.skip_absent_replica(next))
            .or_else(|| self.silent_replica(next))
    }

    /// Blocks beside a selected replica that may have failed. A sole voter that is down is proposed without the
    /// agreement that would wait for that replica, and leaves no peer to confirm a failure.
    fn silent_replica(&self, next: &NodeName) -> Option<Decision> {
        if self.update.is_rollback() || self.is_overridden(GateName::ReplicaFailed) {
            return None;
        }

        let cluster = self.lifecycle_context()?.cluster;
        for node in &cluster.plan.order {
            let replica = self.state.member(node)?;
            if replica.role != Role::ReadOnlyReplica || node == next || !self.has_failed(replica) {
                continue;
            }
            let MemberVerdict::Unknown(uncertainty) = cluster.verdict(node) else { continue };
            if uncertainty != Uncertainty::NoPeer {
                return Some(self.wait(Some(node), Code::ANSWER_AWAITED, format!("waiting for {node} to respond")));
            }

            let found = format!("the replica {node} does not respond, and neither does any other node");
            let repair = replica_repair(self.replica_instance(node));
            let skips = !self.state.results.contains_key(node);
            return Some(self.park_for_replicas(Code::REPLICA_FAILED, found, &repair, skips));
        }
        None
    }

    /// Leaves out the next node, if it is a replica that is unreachable or was replaced.
    fn skip_absent_replica(&self, next: &NodeName) -> Option<Decision> {
        let replica = self.state.member(next)?;
        if replica.role != Role::ReadOnlyReplica {
            return None;
        }

        let cluster = self.lifecycle_context()?.cluster;
        let cause = if cluster.absent_replica(replica) == Some(MemberVerdict::Unreachable) {
            LeftOutCause::Unreachable
        } else if self.observed.is_replaced(replica, self.now) {
            LeftOutCause::Replaced
        } else {
            return None;
        };
        Some(Decision::record(ReplicaLeftOut { node: next.clone(), skipped: true, cause: Some(cause) }))
    }

    /// Parks before an unreachable replica is left out, except in a rollback.
    pub(super) fn unreachable_replica(&self, node: &NodeName) -> Option<Decision> {
        let replica = self.state.member(node)?;
        let cluster = self.lifecycle_context()?.cluster;
        if cluster.absent_replica(replica) != Some(MemberVerdict::Unreachable) {
            return None;
        }
        if self.update.is_rollback() || self.is_overridden(GateName::ReplicaFailed) {
            return None;
        }

        let found = self.observed.watch.describe_unreachable(node, &replica.address, self.now);
        let repair = format!("{RESTORE_ROUTE}, and the update continues automatically");
        Some(self.park_for_replicas(Code::NODE_NOT_REACHED, found, &repair, true))
    }

    /// Parks if a selected replica has failed during the update, because the change may be the cause.
    fn down_replicas(&self, next: &NodeName) -> Option<Decision> {
        let cluster = self.lifecycle_context()?.cluster;
        let selected = cluster.plan.members.iter().filter(|member| cluster.plan.order.contains(&member.node));
        let mut down =
            selected.filter(|member| cluster.absent_replica(member).is_some_and(|verdict| verdict.is_down()));

        // A rollback does not park, and skips a replica whose instance is gone.
        if self.update.is_rollback() {
            let gone = down.find(|member| member.node == *next && self.has_no_instance(member))?;
            return Some(Decision::record(ReplicaLeftOut { node: gone.node.clone(), skipped: true, cause: None }));
        }

        let failed: Vec<ReplicaLeftOut> = down
            .filter(|replica| self.has_failed(replica))
            .map(|replica| ReplicaLeftOut {
                node: replica.node.clone(),
                skipped: !self.state.results.contains_key(&replica.node),
                cause: None,
            })
            .collect();
        if failed.is_empty() {
            return None;
        }
        if self.is_overridden(GateName::ReplicaFailed) {
            return Some(Decision::Record(failed.into_iter().map(Into::into).collect()));
        }

        let found = failed.iter().map(|replica| self.describe_failed_replica(replica)).collect::<Vec<_>>().join("; ");
        let repair = replica_repair(self.replica_instance(&failed[0].node));
        let skips = failed.iter().any(|replica| replica.skipped);
        Some(self.park_for_replicas(Code::REPLICA_FAILED, found, &repair, skips))
    }

    fn replica_instance(&self, node: &NodeName) -> Option<&Instance> {
        let replica = self.state.member(node)?;
        self.observed.instances.get(&replica.instance).map(|seen| &seen.instance)
    }

    fn describe_failed_replica(&self, replica: &ReplicaLeftOut) -> String {
        let cause = match self.replica_instance(&replica.node) {
            Some(instance) if instance.state != InstanceState::Running => {
                format!(": {} is {}", instance.id, attributed(instance))
            }
            _ => String::new(),
        };
        let when = if replica.skipped { "before" } else { "after" };
        format!("the replica {} went down {when} its turn{cause}", replica.node)
    }

    /// `skips` is whether a `retry` would leave a replica without its update.
    fn park_for_replicas(&self, code: Code, found: String, repair: &str, skips: bool) -> Decision {
        let operation = &self.update.spec.operation;
        let leaves_data = matches!(operation, Operation::Scavenge(_)) && skips;
        let cost = if leaves_data { ", although deleted data stays there and the scavenge then fails" } else { "" };
        let (verb, end) = if operation.is_reversible() { ("undo", "rollback") } else { ("end", "cancel") };

        let id = self.observed.update;
        let remedy = format!(
            "{repair}; to continue without it{cost}: `esdb-rollout retry {id}`; to {verb} the update: `esdb-rollout \
             {end} {id}`"
        );
        self.park(Some(GateName::ReplicaFailed), code, found, remedy)
    }

    /// Whether a replica that is down is in a worse state than the plan showed, and no operator has accepted that.
    fn has_failed(&self, replica: &PlannedMember) -> bool {
        let mut checks = self.state.plan.iter().flat_map(|plan| &plan.checks);
        let was_down = checks.any(|check| {
            check.code == MEMBER_DOWN
                && check.node.as_ref() == Some(&replica.node)
                && check.outcome != Some(CheckOutcome::Unknown)
        });

        match self.state.results.get(&replica.node) {
            None => !was_down || self.has_no_instance(replica),
            Some(outcome) if outcome.result == NodeResult::Skipped && was_down => false,
            Some(_) => !self.update.down_members.left_out.contains(&replica.node),
        }
    }

    /// Whether the member's instance was terminated. EC2 stops describing it an hour later.
    fn has_no_instance(&self, member: &PlannedMember) -> bool {
        let state = self.observed.instances.get(&member.instance).map(|seen| seen.instance.state);
        matches!(state, None | Some(InstanceState::ShuttingDown | InstanceState::Terminated))
    }

    /// Lets a voter whose instance has just been started catch up, once in an update. Its data could not be verified
    /// if it were stopped now.
    pub(super) fn starting_voter(&self, node: &NodeName) -> Option<Decision> {
        let member = self.state.member(node)?;
        let is_node_selected = self.state.current.is_some();
        if member.role == Role::ReadOnlyReplica || self.update.is_rollback() || is_node_selected {
            return None;
        }
        let cluster = self.lifecycle_context()?.cluster;
        if cluster.verdict(node) == MemberVerdict::Serving {
            return None;
        }

        let waited = match self.update.down_members.start_awaited.get(node) {
            Some(first_wait) => {
                // After a takeover, the monotonic clock counts only from when this process read the event. The wall
                // clock also covers the time that the previous worker waited.
                let by_wall_clock = Duration::try_from(self.observed.wall.duration_since(first_wait.at));
                self.now.since(first_wait.seen).max(by_wall_clock.unwrap_or_default())
            }
            None => self.since_start_of(member)?,
        };
        if waited >= STARTS_WITHIN {
            return None;
        }

        let detail = format!("{node} was just started; waiting up to {} for it to catch up", lasting(STARTS_WITHIN));
        Some(self.delay(Some(node), Code::VOTER_STARTING, detail))
    }

    /// How long the member's instance has been pending or running, if it is known to have been stopped before.
    fn since_start_of(&self, member: &PlannedMember) -> Option<Duration> {
        let seen = self.observed.instances.get(&member.instance)?;
        let recorded = self.update.open_outage(Some(&member.node)).and_then(|outage| outage.instance_state);
        let was_off = self.signals.outages.saw_instance_off(&member.node)
            || recorded.or(member.instance_state).is_some_and(|state| state != InstanceState::Running);
        let is_on = matches!(seen.instance.state, InstanceState::Pending | InstanceState::Running);
        (was_off && is_on).then(|| self.now.since(seen.state_since))
    }
}

/// What an operator can do about a failed replica, given its instance if EC2 describes it.
fn replica_repair(instance: Option<&Instance>) -> String {
    match instance.map(|instance| (instance.state, &instance.id)) {
        None | Some((InstanceState::ShuttingDown | InstanceState::Terminated, _)) => {
            "replace it after this update".to_owned()
        }
        Some((InstanceState::Stopping | InstanceState::Stopped, id)) => {
            format!("start it, and the update continues automatically: `aws ec2 start-instances --instance-ids {id}`")
        }
        Some(_) => "check its log and start its server, and the update continues automatically".to_owned(),
    }
}
