//! Selects the next node, and decides whether its update can start now. Read-only replicas go first, then followers,
//! and the leader last. A voter that is down or lagging goes before all others, because the quorum already has to do
//! without it.
//!
//! Next comes a replica or follower that restarted outside an update in the last five minutes. `plan/order.rs` has the
//! whole order.

use std::collections::BTreeSet;
use std::time::Duration;

use super::super::event::*;
use super::super::limits::{CAPACITY_COOLS, CAPACITY_REMEMBERED};
use super::super::measurement::Measurement;
use super::super::observed::{InstanceSeen, Observed};
use super::super::plan::Standing;
use super::super::safety::{self, Scene};
use super::super::spec::Operation;
use super::super::state::State;
use super::super::strategy::{NodeChange, Strategy};
use super::end::failure_end;
use super::external_changes::is_unrecorded_external_stop;
use super::pre_stop_checks::Obstacle;
use super::{Proposal, UpdateContext, record};
use crate::domain::agreement::{Agreement, in_words};
use crate::domain::cluster::NodeState;
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::instance::InstanceState;
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::domain::verdict::MemberVerdict;

/// A node that remains to be updated, with its current status.
struct Candidate<'a> {
    member: &'a PlannedMember,
    seen: &'a InstanceSeen,
    standing: Standing,
}

impl<'a> Candidate<'a> {
    fn of(member: &'a PlannedMember, observed: &'a Observed<'_>, cluster: &Scene<'a>) -> Option<Self> {
        let (node, seen) = (&member.node, observed.instances.get(&member.instance)?);
        let track = observed.watch.node(node);
        let role = match track.and_then(|track| track.own(cluster.now)) {
            Some(own) if own.is_read_only_replica => Role::ReadOnlyReplica,
            Some(own) if own.state == NodeState::Leader => Role::Leader,
            Some(_) => Role::Follower,
            None => member.role,
        };
        Some(Self { member, seen, standing: Standing::of(member, role, cluster.watch, cluster.max_delay, cluster.now) })
    }

    fn selection_reason(&self, rolling_back: bool, is_last: bool, change: &NodeChange) -> String {
        match (self.standing.lag(), self.standing.role) {
            _ if rolling_back => format!("rolling back to {}", change.new_type),
            _ if is_last => "it is a replica that does not respond, so it goes last in a rollback".to_owned(),
            (Some(why), _) if self.standing.is_ill() => format!("it {why}, so it goes first"),
            (_, Role::ReadOnlyReplica) => "read-only replicas first".to_owned(),
            _ if self.standing.restarted => "it restarted recently outside this update, so it goes first".to_owned(),
            (_, Role::Follower) => "followers before the leader".to_owned(),
            (_, Role::Leader) => "leader last".to_owned(),
        }
    }
}

impl UpdateContext<'_> {
    /// Selects the next node, or returns the reason why it cannot be selected yet.
    pub(super) fn select(&self) -> Proposal {
        let (state, observed, cluster) = (self.state, self.observed, &self.cluster);
        let rolling_back = state.goes_back();
        let left: BTreeSet<&NodeName> =
            if rolling_back { state.to_roll_back().collect() } else { state.remaining().collect() };
        let members: Vec<&PlannedMember> = cluster.plan.members.iter().filter(|m| left.contains(&m.node)).collect();
        // EC2 may have forgotten the instance of a dead replica.
        let has_answered = observed.fleet_trouble.is_none() && !observed.instances.is_empty();
        let has_lost_its_instance = |m: &&PlannedMember| {
            has_answered && !observed.instances.contains_key(&m.instance) && cluster.absent_replica(m).is_some()
                || m.role == Role::ReadOnlyReplica && observed.is_replaced(m, self.now)
        };
        if let Some(replica) = members.iter().copied().find(has_lost_its_instance) {
            return to_be_left_out(replica, "its instance is gone");
        }
        let candidates: Vec<Candidate<'_>> =
            members.iter().filter_map(|m| Candidate::of(m, observed, cluster)).collect();
        if candidates.len() < members.len() {
            let why = observed.fleet_trouble.map_or("not described yet", |trouble| &trouble.why);
            return self.delayed(Code::DESCRIBING_INSTANCES, why, vec![]);
        }
        let first = candidates.iter().min_by_key(|c| (c.standing.sort_key(self.is_rollback), &c.member.node));
        let (Some(next), Some(request)) = (first, &state.request) else {
            return self.wait(Code::NOTHING_LEFT, "no node is left", vec![]);
        };
        let (node, is) = (&next.member.node, next.seen.instance.state);
        if is_unrecorded_external_stop(state, next.member, next.seen) {
            return self.wait(Code::FOREIGN_STOP_SETTLING, format!("EC2 reports that {node} is {is}"), vec![]);
        }
        let has = state.recorded_type(next.member);
        let change = change(state, self.operation, request, node, next.seen, has, rolling_back);
        let change = with_scarce_types_last(change, state, node, self.now);
        if let Some(already) = change.already.as_ref().filter(|_| is == InstanceState::Running) {
            return self.skip(next, already);
        }
        if cluster.absent_replica(next.member) == Some(MemberVerdict::Unreachable) {
            return to_be_left_out(next.member, "it is unreachable");
        }
        self.not_described(next.seen)
            .or_else(|| self.blocked_by_own_instance(node))
            .or_else(|| self.capacity_awaited(next, &change))
            .or_else(|| self.request_approval(next, request))
            .or_else(|| self.run_pre_stop_checks(node))
            .unwrap_or_else(|| {
                let (because, observed) = (
                    next.selection_reason(rolling_back, next.standing.goes_last(self.is_rollback), &change),
                    safety::evidence(cluster),
                );
                record(NodeSelected { node: node.clone(), attempt: 1, role: next.standing.role, because, observed })
            })
    }

    /// Skips a node that needs no change, once it is known to be healthy or to be an absent replica.
    fn skip(&self, next: &Candidate<'_>, already: &str) -> Proposal {
        let (node, agreement) = (next.member.node.clone(), self.cluster.agreement(None));
        let is_absent_replica = self.cluster.absent_replica(next.member).is_some();
        if let (Some(why), false) = (next.standing.lag(), is_absent_replica) {
            return self.delayed(Code::NODE_NOT_READY, format!("{node} {why}"), vec![]);
        }
        if !matches!(agreement, Agreement::Yes { .. }) {
            return self.wait(Code::AGREEMENT_AWAITED, in_words(agreement.doubts()), vec![]);
        }
        let because = format!(
            "{already}, {}",
            if is_absent_replica { "but it is not responding" } else { "and it is running and has caught up" }
        );
        let observed = safety::evidence(&self.cluster);
        record(NodeSkipped { node, attempt: 1, role: next.standing.role, because, observed })
    }

    /// Waits if EC2 recently had no capacity for the type. Waiting is free while the node is in service, whereas every
    /// failed start extends its downtime.
    fn capacity_awaited(&self, next: &Candidate<'_>, change: &NodeChange) -> Option<Proposal> {
        let (node, t) = (&next.member.node, &change.new_type);
        let ago = change.return_types.first().and_then(|t| time_since_no_capacity(self.state, node, t, self.now))?;
        let left = CAPACITY_COOLS.checked_sub(ago).filter(|left| !left.is_zero())?;
        let detail = format!("EC2 recently had no capacity for {t} in the zone of the next node, {node}");
        let left = vec![Measurement::SecondsLeft.of(left.as_secs_f64())];
        (next.seen.instance.state == InstanceState::Running).then(|| self.delayed(Code::CAPACITY_AWAITED, detail, left))
    }

    /// Requests an approval before the next node, if the request has a gate there or a node may have lost its data.
    fn request_approval(&self, next: &Candidate<'_>, request: &UpdateRequested) -> Option<Proposal> {
        let (state, node) = (self.state, &next.member.node);
        let approved = |gate: Gate| state.approved.contains(&(gate, Some(node.clone())));
        // During a rollback, the request's gates need no approval.
        let is_required =
            |gate: Gate| !state.goes_back() && request.gates.iter().flatten().any(|g| *g == gate) && !approved(gate);
        let has_started =
            state.results.values().any(|r| matches!(r.result, NodeResult::Updated | NodeResult::RolledBack));
        let done = state.results.values().filter(|r| r.result == NodeResult::Updated).count();
        let gates = [
            // Each node that may have lost its data needs an approval before the next voter is stopped.
            (Gate::DataUnknown, !state.data_unknown.is_empty() && next.standing.role != Role::ReadOnlyReplica),
            (Gate::AfterFirst, is_required(Gate::AfterFirst) && done == 1),
            (Gate::EachNode, is_required(Gate::EachNode) && has_started),
            (Gate::BeforeLeader, is_required(Gate::BeforeLeader) && next.standing.role == Role::Leader),
        ];
        let (gate, _) = gates.into_iter().find(|(_, open)| *open)?;
        let detail = match gate {
            Gate::DataUnknown => format!(
                "cannot confirm that {} kept its data; compare its database size with the other nodes' before the next \
                 voter is stopped",
                state.data_unknown.iter().map(|(_, node)| node.as_str()).collect::<Vec<_>>().join(", ")
            ),
            Gate::BeforeLeader | Gate::AfterFirst | Gate::EachNode => format!("{node} is next"),
        };
        Some(record(ApprovalAwaited { gate, node: Some(node.clone()), detail }))
    }

    /// Runs the pre-stop checks before the node is selected, so that no node is tagged or demoted during the wait.
    fn run_pre_stop_checks(&self, node: &NodeName) -> Option<Proposal> {
        Some(match self.obstacle(node, &safety::stop_blockers(&self.cluster, node))? {
            Obstacle::Transient(next) => next,
            Obstacle::Permanent(code, remedy) => {
                // During a rollback after a failure, the update ends with that original failure.
                let failure = self.state.failure.as_ref().filter(|_| code != Code::UNEXPECTED_MEMBER);
                let failure = failure.map(|f| (f.code.as_str(), f.remedy.as_str()));
                let (code, remedy) = failure.unwrap_or((code.as_str(), &remedy));
                record(failure_end(self.state, self.observed, code, remedy, self.now))
            }
        })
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

/// How long ago EC2 had no capacity for type `t` in the node's zone, unless a start has succeeded since.
fn time_since_no_capacity(state: &State, node: &NodeName, t: &InstanceType, now: Moment) -> Option<Duration> {
    let zone = state.member(node)?.zone.clone();
    state.lacked.get(&(t.clone(), zone)).map(|at| now.since(*at))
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
    let (member, request) = (state.member(node)?, state.request.as_ref()?);
    let seen = observed.instances.get(&member.instance)?;
    let has = state.recorded_type(member);
    let change = change(state, operation, request, node, seen, has, state.goes_back());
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
    match state.member(node).filter(|_| rolling_back) {
        Some(member) => Strategy::way_back(&seen.instance, &member.old_type, old_type),
        None => operation.change(request, node, &seen.instance, old_type),
    }
}

/// Moves the types that recently lacked capacity behind the others.
pub(super) fn with_scarce_types_last(
    mut change: NodeChange,
    state: &State,
    node: &NodeName,
    now: Moment,
) -> NodeChange {
    // The last type is known to start, so it stays last as the final fallback.
    if let Some((_, others)) = change.return_types.split_last_mut() {
        others
            .sort_by_key(|t| time_since_no_capacity(state, node, t, now).is_some_and(|ago| ago < CAPACITY_REMEMBERED));
    }
    change
}
