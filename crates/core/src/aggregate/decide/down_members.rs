//! The gates for members that are down: a read-only replica that has failed or is unreachable, and a voter that is starting.
//!
//! An update waits for a starting voter only once, and a rollback never does.

use std::time::Duration;

use super::DecisionContext;
use crate::aggregate::{Decision, GateName, LeftOutCause, Operation, ReplicaLeftOut};
use crate::domain::ec2::attributed;
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::membership::RESTORE_ROUTE;
use crate::domain::reason::Code;
use crate::domain::reason::MEMBER_DOWN;
use crate::domain::time::lasting;
use crate::domain::verdict::MemberVerdict;
use crate::update::event::{CheckOutcome, NodeResult, PlannedMember, Role};

/// How long a voter that was started from outside may take to catch up, before it counts as down and goes first.
const STARTS_WITHIN: Duration = Duration::from_secs(5 * 60);

impl DecisionContext<'_> {
    /// The gate for the replicas that cannot be updated.
    pub(super) fn failed_replicas(&self, next: &NodeName) -> Option<Decision> {
        self.down_replicas(next).or_else(|| self.unreachable_replica(next)).or_else(|| {
            let replica = self.state.member(next).filter(|member| member.role == Role::ReadOnlyReplica)?;
            let cause = match self.lifecycle()?.cluster.absent_replica(replica) {
                Some(MemberVerdict::Unreachable) => LeftOutCause::Unreachable,
                _ => self.observed.is_replaced(replica, self.now).then_some(LeftOutCause::Replaced)?,
            };
            Some(Decision::record(ReplicaLeftOut { node: next.clone(), skipped: true, cause: Some(cause) }))
        })
    }

    /// Parks before an unreachable replica is left out, except in a rollback.
    pub(super) fn unreachable_replica(&self, node: &NodeName) -> Option<Decision> {
        let replica = self.state.member(node)?;
        let is_unreachable = self.lifecycle()?.cluster.absent_replica(replica)? == MemberVerdict::Unreachable;
        (is_unreachable && !self.update.is_rollback() && !self.is_overridden(GateName::ReplicaFailed)).then(|| {
            let found = self.observed.watch.describe_unreachable((node, &replica.address), self.now);
            let repair = format!("{RESTORE_ROUTE}, and the update continues automatically");
            self.park_for_replicas(Code::NODE_NOT_REACHED, found, &repair, true)
        })
    }

    /// Parks if a selected replica has failed during the update, because the change may be the cause. A rollback does
    /// not park, and skips a replica whose instance is gone.
    fn down_replicas(&self, next: &NodeName) -> Option<Decision> {
        let cluster = self.lifecycle()?.cluster;
        let selected = cluster.plan.members.iter().filter(|member| cluster.plan.order.contains(&member.node));
        let mut down =
            selected.filter(|member| cluster.absent_replica(member).is_some_and(|verdict| verdict.is_down()));
        if self.update.is_rollback() {
            let gone = down.find(|member| member.node == *next && self.has_no_instance(member))?;
            return Some(Decision::record(ReplicaLeftOut { node: gone.node.clone(), skipped: true, cause: None }));
        }
        let leave_out = |node: &NodeName| ReplicaLeftOut {
            node: node.clone(),
            skipped: !self.state.results.contains_key(node),
            cause: None,
        };
        let failed: Vec<ReplicaLeftOut> = down.filter(|m| self.has_failed(m)).map(|m| leave_out(&m.node)).collect();
        if failed.is_empty() {
            return None;
        }
        if self.is_overridden(GateName::ReplicaFailed) {
            return Some(Decision::Record(failed.into_iter().map(Into::into).collect()));
        }
        let instance =
            |e: &ReplicaLeftOut| Some(&self.observed.instances.get(&self.state.member(&e.node)?.instance)?.instance);
        let describe = |e: &ReplicaLeftOut| {
            let off = instance(e).filter(|instance| instance.state != InstanceState::Running);
            let cause = off.map(|off| format!(": {} is {}", off.id, attributed(off))).unwrap_or_default();
            format!("the replica {} went down {} its turn{cause}", e.node, if e.skipped { "before" } else { "after" })
        };
        let first = instance(&failed[0]).map(|instance| (instance.state, &instance.id));
        let repair = match first {
            None | Some((InstanceState::ShuttingDown | InstanceState::Terminated, _)) => {
                "replace it after this update".to_owned()
            }
            Some((InstanceState::Stopping | InstanceState::Stopped, id)) => format!(
                "start it, and the update continues automatically: `aws ec2 start-instances --instance-ids {id}`"
            ),
            Some(_) => "check its log and start its server, and the update continues automatically".to_owned(),
        };
        let found = failed.iter().map(describe).collect::<Vec<_>>().join("; ");
        Some(self.park_for_replicas(Code::REPLICA_FAILED, found, &repair, failed.iter().any(|e| e.skipped)))
    }

    /// `skips` is whether a `retry` would leave a replica without its update.
    fn park_for_replicas(&self, code: Code, found: String, repair: &str, skips: bool) -> Decision {
        let (id, operation) = (self.observed.update, &self.update.spec.operation);
        let leaves_data = matches!(operation, Operation::Scavenge(_)) && skips;
        let cost = if leaves_data { ", although deleted data stays there and the scavenge then fails" } else { "" };
        let (verb, end) = if operation.is_reversible() { ("undo", "rollback") } else { ("end", "cancel") };
        let remedy = format!(
            "{repair}; to continue without it{cost}: `esdb-rollout retry {id}`; to {verb} the update: `esdb-rollout \
             {end} {id}`"
        );
        self.park(Some(GateName::ReplicaFailed), code, found, remedy)
    }

    /// Whether a replica that is down is in a worse state than the plan showed, and no operator has accepted that.
    fn has_failed(&self, replica: &PlannedMember) -> bool {
        let mut checks = self
            .state
            .plan
            .iter()
            .flat_map(|plan| &plan.checks)
            .filter(|check| check.outcome != Some(CheckOutcome::Unknown));
        let was_down = checks.any(|check| check.code == MEMBER_DOWN && check.node.as_ref() == Some(&replica.node));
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
        let is_exempt =
            member.role == Role::ReadOnlyReplica || self.update.is_rollback() || self.state.in_hand.is_some();
        if is_exempt || self.lifecycle()?.cluster.verdict(node) == MemberVerdict::Serving {
            return None;
        }
        let waited = match self.update.down_members.start_awaited.get(node) {
            // Only the wall clock spans a takeover.
            Some(first) => self
                .now
                .since(first.seen)
                .max(self.observed.wall.duration_since(first.at).try_into().unwrap_or_default()),
            None => self.since_start_of(member)?,
        };
        let detail = format!("{node} was just started; waiting up to {} for it to catch up", lasting(STARTS_WITHIN));
        (waited < STARTS_WITHIN).then(|| self.delay(Some(node), Code::VOTER_STARTING, detail))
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
