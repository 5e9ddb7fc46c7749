//! Combines a poll of a cluster with the plan and the recorded outages of its latest update, into a list of members.

use jiff::Timestamp;
use serde::Serialize;

use crate::aggregate::{History, Service};
use crate::domain::availability::{Availability, ClusterPoll, PolledNode};
use crate::domain::cluster::NodeState;
use crate::domain::ids::{Address, InstanceId, NodeName};
use crate::domain::instance::InstanceState;
use crate::domain::verdict::MemberVerdict;
use crate::length;
use crate::status::nodes::current_node::down_since;
use crate::status::notices::update_notices::began_unwatched;
use crate::update::event::{PlannedMember, Role};

/// A member as it is now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Member {
    /// Its name, or else its address.
    pub name: NodeName,
    pub address: Address,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<InstanceId>,
    /// Whether it may be a voter.
    pub voter: bool,
    /// Whether neither gossip nor a plan gives its role.
    #[serde(skip)]
    pub(crate) is_role_unknown: bool,
    pub availability: Availability,
    /// The state that it reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<NodeState>,
    pub serves: bool,
    /// Whether an unfinished update has taken it out of service, or may restart it.
    pub restart_expected: bool,
    /// Since when it has been down, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// Whether it may have gone down before `since`, when nothing was watching.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub or_earlier: bool,
    /// The state of its instance, if it is down and EC2 has reported one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance_state: Option<InstanceState>,
    /// The TLS error, if that is why it does not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_error: Option<String>,
}

pub(crate) fn role_word(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::ReadOnlyReplica => "replica",
    }
}

impl Member {
    /// Its role, if it is in a state in which it serves.
    pub(crate) fn role_word(&self) -> Option<&'static str> {
        match self.state? {
            NodeState::Leader => Some(role_word(Role::Leader)),
            NodeState::Follower => Some(role_word(Role::Follower)),
            NodeState::ReadOnlyReplica => Some(role_word(Role::ReadOnlyReplica)),
            _ => None,
        }
    }

    pub fn is_down(&self) -> bool {
        self.availability == Availability::Down
    }

    /// Whether it is down although no update has taken it out of service, or cannot be verified.
    pub fn needs_attention(&self) -> bool {
        self.is_down() && !self.restart_expected || self.tls_error.is_some()
    }

    /// Its state in a word or two, such as `Follower` or `DOWN 1m05s`.
    pub fn summary(&self, now: Timestamp) -> String {
        let age = self.since.map(|since| format!(" {}", length(since, self.or_earlier, now))).unwrap_or_default();
        match self.state {
            Some(state) => state.to_string(),
            None if self.is_down() && self.restart_expected => format!("down{age}"),
            None if self.is_down() => format!("DOWN{age}"),
            None => "unreachable".to_owned(),
        }
    }
}

/// The number of voters that the cluster should have, if that is known.
pub(crate) fn expected_voters(poll: Option<&ClusterPoll>, history: &History) -> Option<usize> {
    let planned = history.state().plan.as_ref().map(|plan| plan.voters.0);
    let configured = poll.and_then(|poll| poll.voters);
    let voters = if history.state().end.is_none() { planned.or(configured) } else { configured.or(planned) };
    voters.map(|voters| voters as usize)
}

/// The members, by name. Without a poll, they are the members of an unfinished update, and none is known to be up.
pub(crate) fn of(poll: Option<&ClusterPoll>, history: &History) -> Vec<Member> {
    let state = history.state();
    let (planned, is_unfinished) = (state.plan.as_ref().map_or(&[][..], |plan| &plan.members), state.end.is_none());
    let has_a_response = poll.is_some_and(ClusterPoll::has_a_response);
    let member = |polled: &PolledNode| {
        let planned = planned.iter().find(|member| member.address == polled.address);
        // If no node responds, a seed may be only another name for a member.
        let is_listed = has_a_response || state.plan.is_none() || planned.is_some();
        let is_former = is_unfinished && state.plan.is_some() && planned.is_none() && polled.by_peers != Some(true);
        (is_listed && !is_former).then(|| combine(polled, planned, history, has_a_response))
    };
    let mut members: Vec<Member> = poll.iter().flat_map(|poll| &poll.nodes).filter_map(member).collect();

    // Gossip drops a dead node after a while. After the update, only a missing voter is certainly not a retired node.
    let voters = expected_voters(poll, history);
    let absent = || poll.iter().flat_map(|poll| &poll.absent);
    for forgotten in planned.iter().filter(|member| poll.is_none_or(|poll| poll.node(&member.address).is_none())) {
        let lacks_voters = Some(members.iter().filter(|member| member.voter).count()) < voters;
        if is_unfinished || poll.is_some() && lacks_voters && forgotten.role != Role::ReadOnlyReplica {
            let polled = absent().find(|node| node.address == forgotten.address).cloned();
            let mut polled = polled.unwrap_or_else(|| PolledNode::silent(forgotten.address.clone()));
            polled.by_peers = has_a_response.then_some(false);
            members.push(combine(&polled, Some(forgotten), history, has_a_response));
        }
    }
    // As in a plan, the only configured node that is absent is the only voter that is missing.
    let configured = absent().filter(|node| node.name.is_some() && planned.iter().all(|m| m.address != node.address));
    if let [dropped] = Vec::from_iter(configured)[..]
        && Some(members.iter().filter(|member| member.voter).count() + 1) == voters
    {
        members.push(combine(dropped, None, history, has_a_response));
    }
    let is_alive = |m: &Member| m.serves || has_a_response && m.availability == Availability::Unreachable;
    if Some(members.iter().filter(|member| member.voter && is_alive(member)).count()) == voters {
        // A dead voter is then a former one, unless an update is still waiting for it.
        let is_awaited = |member: &Member| is_unfinished && state.member(&member.name).is_some();
        members.retain(|member| !(member.voter && member.is_down()) || is_awaited(member));
    }
    // With exactly as many candidates as voters, each of them is one.
    if Some(members.iter().filter(|member| member.voter).count()) == voters {
        members.iter_mut().for_each(|member| member.is_role_unknown = false);
    }
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

fn combine(polled: &PolledNode, planned: Option<&PlannedMember>, history: &History, has_a_response: bool) -> Member {
    let (update, is_unfinished) = (history.update(), history.state().end.is_none());
    let name = planned.map(|member| member.node.clone()).or_else(|| polled.name.clone());
    let name = name.unwrap_or_else(|| NodeName(polled.address.to_string()));
    let recorded = update.open_outage(Some(&name)).filter(|outage| !outage.is_flapping);
    let current = update.current_node().filter(|current| *current.node == name);
    let restart_expected = current.is_some_and(|current| current.is_restart_expected) && recorded.is_none();
    let is_recorded_down = recorded.is_some() || current.is_some_and(|current| current.service == Service::Down);
    let availability = match polled.verdict() {
        MemberVerdict::Unknown(_) if !has_a_response && is_unfinished && is_recorded_down => Availability::Down,
        verdict => verdict.into(),
    };
    let is_down = availability == Availability::Down;
    // A node may have been up since the update ended.
    let recorded = recorded.filter(|_| is_unfinished);
    let since = recorded.map(|outage| outage.since).or_else(|| down_since(history, &name).filter(|_| restart_expected));
    let instance = planned.map(|member| &member.instance).filter(|instance| instance.is_known());
    let is_voter = polled.is_voter.or(planned.map(|member| member.role != Role::ReadOnlyReplica));
    Member {
        address: polled.address.clone(),
        instance: polled.instance.as_ref().or(instance).cloned(),
        voter: is_voter != Some(false),
        // With a response, a node that gossip omits is listed only as the missing voter.
        is_role_unknown: is_voter.is_none() && !has_a_response,
        availability,
        state: polled.state,
        serves: polled.serves(),
        restart_expected,
        since: since.or(polled.silent_since).filter(|_| is_down),
        or_earlier: is_down && recorded.is_some_and(|outage| began_unwatched(outage, history)),
        instance_state: polled.instance_state.or(recorded.and_then(|outage| outage.instance_state)).filter(|_| is_down),
        tls_error: polled.tls_error.clone(),
        name,
    }
}
