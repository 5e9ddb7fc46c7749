//! Which node is next, and whether it may be taken in hand now. Replicas first, then followers, the leader last; but a voter that is down or lags comes
//! before all others, since the quorum is short of it already.

use std::collections::BTreeSet;
use std::time::Duration;

use super::super::event::*;
use super::super::limits::{CAPACITY_COOLS, CAPACITY_REMEMBERED};
use super::super::observed::{InstanceSeen, Observed};
use super::super::plan::Standing;
use super::super::safety::{self, Scene};
use super::super::state::State;
use super::super::strategy::{NodeChange, Strategy};
use super::end::failure_end;
use super::foreign::is_stopped_untold;
use super::obstacles::{Obstacle, UNEXPECTED_MEMBER};
use super::{Next, Situation, number, record};
use crate::domain::agreement::{Agreement, in_words};
use crate::domain::cluster::NodeState;
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::instance::InstanceState;
use crate::domain::time::Moment;

/// A node that is still to be done, as it is now.
struct Candidate<'a> {
    member: &'a PlannedMember,
    seen: &'a InstanceSeen,
    standing: Standing,
}

impl<'a> Candidate<'a> {
    fn of(member: &'a PlannedMember, observed: &'a Observed<'_>, scene: &Scene<'a>) -> Option<Self> {
        let (node, seen) = (&member.node, observed.instances.get(&member.instance)?);
        let track = observed.watch.node(node);
        let role = match track.and_then(|track| track.own(scene.now)) {
            Some(own) if own.is_read_only_replica => Role::ReadOnlyReplica,
            Some(own) if own.state == NodeState::Leader => Role::Leader,
            Some(_) => Role::Follower,
            None => member.role,
        };
        Some(Self { member, seen, standing: Standing::of(node, role, scene.watch, scene.max_delay, scene.now) })
    }

    fn because(&self, rolling_back: bool, change: &NodeChange) -> String {
        match (&self.standing.level, self.standing.role) {
            _ if rolling_back => format!("brought back to {}", change.new_type),
            (Err(why), _) if self.standing.is_ill() => format!("it {why}, and is taken before all others"),
            _ if self.standing.restarted => {
                "it restarted by itself a short while ago, and is taken before the others".to_owned()
            }
            (_, Role::ReadOnlyReplica) => "read-only replicas first".to_owned(),
            (_, Role::Follower) => "followers before the leader".to_owned(),
            (_, Role::Leader) => "the leader last".to_owned(),
        }
    }
}

impl Situation<'_> {
    /// Takes the next node in hand, or says what keeps it from being taken.
    pub(super) fn select(&self) -> Next {
        let (state, observed, scene) = (self.state, self.observed, &self.scene);
        let rolling_back = state.goes_back();
        let left: BTreeSet<&NodeName> =
            if rolling_back { state.to_roll_back().collect() } else { state.remaining().collect() };
        let members: Vec<&PlannedMember> = scene.plan.members.iter().filter(|m| left.contains(&m.node)).collect();
        let candidates: Vec<Candidate<'_>> = members.iter().filter_map(|m| Candidate::of(m, observed, scene)).collect();
        if candidates.len() < members.len() {
            let why = observed.fleet_trouble.map_or("not described yet", |trouble| &trouble.why);
            return self.delayed("describingInstances", why, vec![]);
        }
        let first = candidates.iter().min_by_key(|c| (c.standing.sort_key(), &c.member.node));
        let (Some(next), Some(request)) = (first, &state.request) else {
            return self.wait("nothingLeft", "no node is left", vec![]);
        };
        let (node, is) = (&next.member.node, next.seen.instance.state);
        if is_stopped_untold(state, next.member, next.seen) {
            return self.wait("foreignStopSettling", format!("EC2 says that {node} is {is}"), vec![]);
        }
        let has = state.types.get(node).unwrap_or(&next.member.old_type);
        let change = change(state, request, node, next.seen, has, rolling_back, self.now);
        if let Some(already) = change.already.as_ref().filter(|_| is == InstanceState::Running) {
            return self.skip(next, already);
        }
        self.not_described(next.seen)
            .or_else(|| self.own_machine(node))
            .or_else(|| self.capacity_awaited(next, &change))
            .or_else(|| self.approval_asked_for(next, request))
            .or_else(|| self.not_safe_yet(node))
            .unwrap_or_else(|| {
                let (because, observed) = (next.because(rolling_back, &change), safety::evidence(scene));
                record(NodeSelected { node: node.clone(), attempt: 1, role: next.standing.role, because, observed })
            })
    }

    /// There is nothing to do to it: that is written down once it is known to be well.
    fn skip(&self, next: &Candidate<'_>, already: &str) -> Next {
        let (node, agreement) = (next.member.node.clone(), self.scene.agreement(None));
        if let Err(why) = &next.standing.level {
            return self.delayed("nodeNotReady", format!("{node} {why}"), vec![]);
        }
        if !matches!(agreement, Agreement::Yes { .. }) {
            return self.wait("agreementAwaited", in_words(agreement.doubts()), vec![]);
        }
        let because = format!("{already}, it runs and has caught up");
        let observed = safety::evidence(&self.scene);
        record(NodeSkipped { node, attempt: 1, role: next.standing.role, because, observed })
    }

    /// EC2 had no room for the type a moment ago. While the node serves, waiting costs nothing; once it is down, each start that lacks capacity does.
    fn capacity_awaited(&self, next: &Candidate<'_>, change: &NodeChange) -> Option<Next> {
        let (node, t) = (&next.member.node, &change.new_type);
        let ago = change.return_types.first().and_then(|t| lacked(self.state, node, t, self.now))?;
        let left = CAPACITY_COOLS.checked_sub(ago).filter(|left| !left.is_zero())?;
        let detail = format!("EC2 had no capacity for {t} a moment ago in the zone of {node}, which is next");
        let left = vec![number("seconds left", left.as_secs_f64())];
        (next.seen.instance.state == InstanceState::Running).then(|| self.delayed("capacityAwaited", detail, left))
    }

    /// The approval that the request, or a doubt about somebody's data, asks for before the next node.
    fn approval_asked_for(&self, next: &Candidate<'_>, request: &UpdateRequested) -> Option<Next> {
        let (state, node) = (self.state, &next.member.node);
        let approved = |gate: Gate| state.approved.contains(&(gate, Some(node.clone())));
        // Whoever asks to go back has approved of going back.
        let asked =
            |gate: Gate| !state.goes_back() && request.gates.iter().flatten().any(|g| *g == gate) && !approved(gate);
        let begun = state.results.values().any(|r| matches!(r.result, NodeResult::Updated | NodeResult::RolledBack));
        let done = state.results.values().filter(|r| r.result == NodeResult::Updated).count();
        let gates = [
            // Each node whose data is in doubt needs an approval, before the next voter.
            (Gate::DataUnknown, !state.data_unknown.is_empty() && next.standing.role != Role::ReadOnlyReplica),
            (Gate::AfterFirst, asked(Gate::AfterFirst) && done == 1),
            (Gate::EachNode, asked(Gate::EachNode) && begun),
            (Gate::BeforeLeader, asked(Gate::BeforeLeader) && next.standing.role == Role::Leader),
        ];
        let (gate, _) = gates.into_iter().find(|(_, open)| *open)?;
        let detail = match gate {
            Gate::DataUnknown => format!(
                "it is unknown whether {} kept its data; compare its size with the others' before the next voter is stopped",
                state.data_unknown.iter().map(|(_, node)| node.as_str()).collect::<Vec<_>>().join(", ")
            ),
            Gate::BeforeLeader | Gate::AfterFirst | Gate::EachNode => format!("{node} is next"),
        };
        Some(record(ApprovalAwaited { gate, node: Some(node.clone()), detail }))
    }

    /// Nothing is taken in hand before it may be taken out of service: so a wait here holds nothing.
    fn not_safe_yet(&self, node: &NodeName) -> Option<Next> {
        Some(match self.obstacle(node, &safety::stop_blockers(&self.scene, node))? {
            Obstacle::Passing(next) => next,
            Obstacle::Lasting(code, remedy) => {
                // On the way back after a failure that one is the update's.
                let failure = self.state.failure.as_ref().filter(|_| code != UNEXPECTED_MEMBER);
                let failure = failure.map(|f| (f.code.as_str(), f.remedy.as_str()));
                let (code, remedy) = failure.unwrap_or((code, &remedy));
                record(failure_end(self.state, self.observed, code, remedy, self.now))
            }
        })
    }
}

/// How long ago EC2 had no room for that type where the node is, if it has given none since.
fn lacked(state: &State, node: &NodeName, t: &InstanceType, now: Moment) -> Option<Duration> {
    let zone = state.member(node)?.zone.clone();
    state.lacked.get(&(t.clone(), zone)).map(|at| now.since(*at))
}

/// The types with which a node would be started that is taken now, in order: the one that it has is the last. `None` while EC2 has not described it.
pub fn types_to_start(
    state: &State,
    observed: &Observed<'_>,
    node: &NodeName,
    now: Moment,
) -> Option<Vec<InstanceType>> {
    let (member, request) = (state.member(node)?, state.request.as_ref()?);
    let seen = observed.instances.get(&member.instance)?;
    let has = state.types.get(node).unwrap_or(&member.old_type);
    Some(change(state, request, node, seen, has, state.goes_back(), now).return_types)
}

/// What is to be done to a node now: the strategy's change, or its way back. A type for which there was no room lately is not tried first.
pub(super) fn change(
    state: &State,
    request: &UpdateRequested,
    node: &NodeName,
    seen: &InstanceSeen,
    old_type: &InstanceType,
    rolling_back: bool,
    now: Moment,
) -> NodeChange {
    let mut change = match state.member(node).filter(|_| rolling_back) {
        Some(member) => Strategy::way_back(&seen.instance, &member.old_type, old_type),
        None => request.strategy.change(request, node, &seen.instance, old_type),
    };
    // The last one surely starts, and stays for when no other does.
    if let Some((_, others)) = change.return_types.split_last_mut() {
        others.sort_by_key(|t| lacked(state, node, t, now).is_some_and(|ago| ago < CAPACITY_REMEMBERED));
    }
    change
}
