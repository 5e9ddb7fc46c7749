//! Selects the next node, and decides whether its update can start now. Read-only replicas go first, then followers,
//! and the leader last. A voter that is down or lagging goes before all others, because the quorum already has to do
//! without it.
//!
//! Next comes a replica or follower that restarted outside an update in the last five minutes. `plan/order.rs` has the
//! whole order.

use std::collections::BTreeSet;
use std::time::Duration;

use super::end::failure_end;
use super::external_changes::is_unrecorded_external_stop;
use super::pre_stop_checks::Obstacle;
use super::{Proposal, UpdateContext, record};
use crate::domain::agreement::{Agreement, in_words};
use crate::domain::cluster::NodeState;
use crate::domain::data_loss::CHECK_THE_AGE;
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::instance::InstanceState;
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::domain::verdict::MemberVerdict;
use crate::event::Operation;
use crate::event::operation::NodeChange;
use crate::event::*;
use crate::lifecycle::limits::{CAPACITY_COOLS, CAPACITY_REMEMBERED};
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::observed::{InstanceSeen, Observed};
use crate::lifecycle::safety::{self, PreStopInput};
use crate::lifecycle::state::State;
use crate::plan::Standing;

/// A node that remains to be updated, with its current status.
struct Candidate<'a> {
    member: &'a PlannedMember,
    seen: &'a InstanceSeen,
    standing: Standing,
}

impl<'a> Candidate<'a> {
    fn of(member: &'a PlannedMember, observed: &'a Observed<'_>, cluster: &PreStopInput<'a>) -> Option<Self> {
        let seen = observed.instances.get(&member.instance)?;
        let track = observed.watch.node(&member.node);
        let role = match track.and_then(|track| track.own(cluster.now)) {
            Some(own) if own.is_read_only_replica => Role::ReadOnlyReplica,
            Some(own) if own.state == NodeState::Leader => Role::Leader,
            Some(_) => Role::Follower,
            None => member.role,
        };
        Some(Self { member, seen, standing: Standing::of(member, role, cluster.watch, cluster.max_delay, cluster.now) })
    }

    fn selection_reason(&self, rolling_back: bool, is_last: bool, change: &NodeChange) -> String {
        if rolling_back {
            return format!("rolling back to {}", change.new_type);
        }
        if is_last {
            return "it is a replica that does not respond, so it goes last in a rollback".to_owned();
        }
        if let Some(why) = self.standing.lag()
            && self.standing.is_ill()
        {
            return format!("it {why}, so it goes first");
        }

        match self.standing.role {
            Role::ReadOnlyReplica => "read-only replicas first".to_owned(),
            Role::Follower | Role::Leader if self.standing.restarted => {
                "it restarted recently outside this update, so it goes first".to_owned()
            }
            Role::Follower => "followers before the leader".to_owned(),
            Role::Leader => "leader last".to_owned(),
        }
    }
}

impl UpdateContext<'_> {
    /// Selects the next node, or returns the reason why it cannot be selected yet.
    pub(super) fn select(&self) -> Proposal {
        let members = self.members_left();
        if let Some(replica) = members.iter().find(|member| self.is_replica_without_instance(member)) {
            return to_be_left_out(replica, "its instance is gone");
        }

        let candidates: Vec<Candidate<'_>> =
            members.iter().filter_map(|member| Candidate::of(member, self.observed, &self.cluster)).collect();
        if candidates.len() < members.len() {
            let why = self.observed.fleet_trouble.map_or("not described yet", |trouble| &trouble.why);
            return self.delayed(Code::DESCRIBING_INSTANCES, why, vec![]);
        }

        let first = candidates
            .iter()
            .min_by_key(|candidate| (candidate.standing.sort_key(self.is_rollback), &candidate.member.node));
        if let Some(next) = first
            && let Some(request) = &self.state.request
        {
            return self.select_candidate(next, request);
        }
        self.wait(Code::NOTHING_LEFT, "no node is left", vec![])
    }

    /// The members that remain to be updated or, in a rollback, to be restored.
    fn members_left(&self) -> Vec<&PlannedMember> {
        let state = self.state;
        let left: BTreeSet<&NodeName> =
            if state.goes_back() { state.to_roll_back().collect() } else { state.remaining().collect() };
        self.cluster.plan.members.iter().filter(|member| left.contains(&member.node)).collect()
    }

    fn is_replica_without_instance(&self, member: &PlannedMember) -> bool {
        let observed = self.observed;

        // EC2 may have forgotten the instance of a dead replica.
        let ec2_has_responded = observed.fleet_trouble.is_none() && !observed.instances.is_empty();
        let is_forgotten = ec2_has_responded && !observed.instances.contains_key(&member.instance);
        if is_forgotten && self.cluster.absent_replica(member).is_some() {
            return true;
        }
        member.role == Role::ReadOnlyReplica && observed.is_replaced(member, self.now)
    }

    /// Selects or skips the node that is first in the order, unless it has to wait.
    fn select_candidate(&self, next: &Candidate<'_>, request: &UpdateRequested) -> Proposal {
        let state = self.state;
        let node = &next.member.node;
        let instance_state = next.seen.instance.state;
        if is_unrecorded_external_stop(state, next.member, next.seen) {
            let detail = format!("EC2 reports that {node} is {instance_state}");
            return self.wait(Code::FOREIGN_STOP_SETTLING, detail, vec![]);
        }

        let rolling_back = state.goes_back();
        let recorded_type = state.recorded_type(next.member);
        let change = change(state, self.operation, request, node, next.seen, recorded_type, rolling_back);
        let change = with_scarce_types_last(change, state, node, self.now);
        if let Some(already) = &change.already
            && instance_state == InstanceState::Running
        {
            return self.skip(next, already);
        }
        if self.cluster.absent_replica(next.member) == Some(MemberVerdict::Unreachable) {
            return to_be_left_out(next.member, "it is unreachable");
        }

        if let Some(wait) = self.not_described(next.seen) {
            return wait;
        }
        if let Some(wait) = self.blocked_by_own_instance(node) {
            return wait;
        }
        if let Some(wait) = self.capacity_awaited(next, &change) {
            return wait;
        }
        if let Some(approval) = self.request_approval(next, request) {
            return approval;
        }
        if let Some(blocked) = self.run_pre_stop_checks(node) {
            return blocked;
        }

        record(NodeSelected {
            node: node.clone(),
            attempt: 1,
            role: next.standing.role,
            because: next.selection_reason(rolling_back, next.standing.goes_last(self.is_rollback), &change),
            observed: safety::evidence(&self.cluster),
        })
    }

    /// Skips a node that needs no change, once it is known to be healthy or to be an absent replica.
    fn skip(&self, next: &Candidate<'_>, already: &str) -> Proposal {
        let node = &next.member.node;
        let is_absent_replica = self.cluster.absent_replica(next.member).is_some();
        if !is_absent_replica && let Some(why) = next.standing.lag() {
            return self.delayed(Code::NODE_NOT_READY, format!("{node} {why}"), vec![]);
        }
        let agreement = self.cluster.agreement(None);
        if !matches!(agreement, Agreement::Yes { .. }) {
            return self.wait(Code::AGREEMENT_AWAITED, in_words(agreement.doubts()), vec![]);
        }

        let health = if is_absent_replica { "but it is not responding" } else { "and it is running and has caught up" };
        record(NodeSkipped {
            node: node.clone(),
            attempt: 1,
            role: next.standing.role,
            because: format!("{already}, {health}"),
            observed: safety::evidence(&self.cluster),
        })
    }

    /// Waits if EC2 recently had no capacity for the type. Waiting is free while the node is in service, whereas every
    /// failed start extends its downtime.
    fn capacity_awaited(&self, next: &Candidate<'_>, change: &NodeChange) -> Option<Proposal> {
        if next.seen.instance.state != InstanceState::Running {
            return None;
        }

        let node = &next.member.node;
        let first_type = change.return_types.first()?;
        let ago = time_since_no_capacity(self.state, node, first_type, self.now)?;
        let time_left = CAPACITY_COOLS.saturating_sub(ago);
        if time_left.is_zero() {
            return None;
        }

        let detail =
            format!("EC2 recently had no capacity for {} in the zone of the next node, {node}", change.new_type);
        Some(self.delayed(Code::CAPACITY_AWAITED, detail, vec![Measurement::SecondsLeft.of(time_left.as_secs_f64())]))
    }

    /// Requests an approval before the next node, if the request has a gate there or a node may have lost its data.
    fn request_approval(&self, next: &Candidate<'_>, request: &UpdateRequested) -> Option<Proposal> {
        let gate = self.gate_before(next, request)?;

        let node = &next.member.node;
        let detail = match gate {
            Gate::DataUnknown => format!(
                "cannot confirm that {} kept its data; before the next voter is stopped, {CHECK_THE_AGE}",
                self.state.data_unknown.iter().map(|(_, node)| node.as_str()).collect::<Vec<_>>().join(", ")
            ),
            Gate::BeforeLeader | Gate::AfterFirst | Gate::EachNode => format!("{node} is next"),
        };
        Some(record(ApprovalAwaited { gate, node: Some(node.clone()), detail }))
    }

    /// The first gate that needs an approval before `next` is selected.
    fn gate_before(&self, next: &Candidate<'_>, request: &UpdateRequested) -> Option<Gate> {
        let state = self.state;
        // Each node that may have lost its data needs an approval before the next voter is stopped.
        if !state.data_unknown.is_empty() && next.standing.role != Role::ReadOnlyReplica {
            return Some(Gate::DataUnknown);
        }
        // During a rollback, the request's gates need no approval.
        if state.goes_back() {
            return None;
        }

        let gates = request.gates.as_ref()?;
        let needs_approval =
            |gate: Gate| gates.contains(&gate) && !state.approved.contains(&(gate, Some(next.member.node.clone())));
        let nodes_with = |result: NodeResult| state.results.values().filter(|outcome| outcome.result == result).count();
        let updated = nodes_with(NodeResult::Updated);
        let has_started = updated > 0 || nodes_with(NodeResult::RolledBack) > 0;

        if needs_approval(Gate::AfterFirst) && updated == 1 {
            Some(Gate::AfterFirst)
        } else if needs_approval(Gate::EachNode) && has_started {
            Some(Gate::EachNode)
        } else if needs_approval(Gate::BeforeLeader) && next.standing.role == Role::Leader {
            Some(Gate::BeforeLeader)
        } else {
            None
        }
    }

    /// Runs the pre-stop checks before the node is selected, so that no node is tagged or demoted during the wait.
    fn run_pre_stop_checks(&self, node: &NodeName) -> Option<Proposal> {
        let blockers = safety::stop_blockers(&self.cluster, node);
        self.obstacle(node, &blockers).map(|obstacle| match obstacle {
            Obstacle::Transient(next) => next,
            Obstacle::Permanent(code, remedy) => record(self.end_for_obstacle(code, &remedy)),
        })
    }

    /// The final event if a permanent obstacle blocks the next node.
    fn end_for_obstacle(&self, code: Code, remedy: &str) -> Event {
        // During a rollback after a failure, the update ends with that original failure.
        if let Some(original) = &self.state.failure
            && code != Code::UNEXPECTED_MEMBER
        {
            return failure_end(self.state, self.observed, &original.code, &original.remedy, self.now);
        }
        failure_end(self.state, self.observed, code.as_str(), remedy, self.now)
    }
}

/// Proposes a replica that cannot be updated. The gate for failed replicas blocks it, or leaves it out.
fn to_be_left_out(replica: &PlannedMember, because: &str) -> Proposal {
    record(NodeSelected {
        node: replica.node.clone(),
        attempt: 1,
        role: replica.role,
        because: because.into(),
        observed: vec![],
    })
}

/// Whether the request allows `instance_type` as a fallback.
pub(super) fn is_fallback(request: &UpdateRequested, instance_type: &InstanceType) -> bool {
    request.fallback_types.as_ref().is_some_and(|types| types.contains(instance_type))
}

/// How long ago EC2 had no capacity for the type in the node's zone, unless a start has succeeded since.
fn time_since_no_capacity(
    state: &State,
    node: &NodeName,
    instance_type: &InstanceType,
    now: Moment,
) -> Option<Duration> {
    let zone = state.member(node)?.zone.clone();
    state.lacked.get(&(instance_type.clone(), zone)).map(|at| now.since(*at))
}

/// The types to try, in order, if `node` were selected now. Its current type is last. Returns `None` until EC2 has
/// described its instance.
pub(crate) fn start_types(
    state: &State,
    operation: &Operation,
    observed: &Observed<'_>,
    node: &NodeName,
    now: Moment,
) -> Option<Vec<InstanceType>> {
    let member = state.member(node)?;
    let request = state.request.as_ref()?;
    let seen = observed.instances.get(&member.instance)?;

    let change = change(state, operation, request, node, seen, state.recorded_type(member), state.goes_back());
    Some(with_scarce_types_last(change, state, node, now).return_types)
}

/// The change to apply to a node: the operation's change, or its rollback.
pub(super) fn change(
    state: &State,
    operation: &Operation,
    request: &UpdateRequested,
    node: &NodeName,
    seen: &InstanceSeen,
    old_type: &InstanceType,
    rolling_back: bool,
) -> NodeChange {
    if rolling_back && let Some(member) = state.member(node) {
        return NodeChange::rollback(&seen.instance, &member.old_type, old_type);
    }
    operation.change(request, node, &seen.instance, old_type)
}

/// Moves the types that recently lacked capacity behind the others.
pub(super) fn with_scarce_types_last(
    mut change: NodeChange,
    state: &State,
    node: &NodeName,
    now: Moment,
) -> NodeChange {
    let is_scarce = |instance_type: &InstanceType| {
        time_since_no_capacity(state, node, instance_type, now).is_some_and(|ago| ago < CAPACITY_REMEMBERED)
    };

    // The last type is known to start, so it stays last as the final fallback.
    if let Some((_, others)) = change.return_types.split_last_mut() {
        others.sort_by_key(is_scarce);
    }
    change
}
