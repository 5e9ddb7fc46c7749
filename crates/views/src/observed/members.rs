//! Combines a poll of a cluster with the plan and the recorded outages of its latest update, into a list of members.

use jiff::Timestamp;
use serde::Serialize;

use crate::domain::availability::{Availability, ClusterPoll, PolledNode};
use crate::domain::cluster::NodeState;
use crate::domain::ids::{Address, InstanceId, NodeName};
use crate::domain::instance::InstanceState;
use crate::domain::reason::CLUSTER_DIFFERS;
use crate::domain::verdict::MemberVerdict;
use crate::event::{PlannedMember, Role};
use crate::lifecycle::state::State;
use crate::recorded::current_node::down_since;
use crate::recorded::outage::began_unwatched;
use crate::text::{length, role_word};
use crate::update::{History, Outage, Service};

/// A member as it is now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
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
    /// Whether it serves clients.
    pub serves: bool,
    /// Whether an unfinished update has taken it out of service, or may restart it.
    pub restart_expected: bool,
    /// Since when it has been down, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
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

    /// Whether it is down although no update has taken it out of service.
    pub(crate) fn is_unexpectedly_down(&self) -> bool {
        self.is_down() && !self.restart_expected
    }

    /// Whether it is down although no update has taken it out of service, or cannot be verified.
    pub fn needs_attention(&self) -> bool {
        self.is_unexpectedly_down() || self.tls_error.is_some()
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

/// Whether the poll has found a cluster with a leader, but with none of the planned members, as in a restored copy.
pub(crate) fn lacks_the_planned_members(poll: &ClusterPoll, state: &State) -> bool {
    let Some(plan) = &state.plan else { return false };
    let has_a_leader = poll.nodes.iter().any(|node| node.state == Some(NodeState::Leader));
    has_a_leader && plan.members.iter().all(|member| poll.node(&member.address).is_none())
}

/// The members, by name. Without a poll, they are the members of an unfinished update, and none is known to be up.
pub(crate) fn of(poll: Option<&ClusterPoll>, history: &History) -> Vec<Member> {
    // The nodes of another cluster are not down, and nobody must be advised to start them.
    let state = history.state();
    let is_parked_for_it = state.parked.as_ref().is_some_and(|parked| parked.code == CLUSTER_DIFFERS);
    let is_polled_elsewhere = poll.is_some_and(|poll| lacks_the_planned_members(poll, state));
    if is_polled_elsewhere || (state.end.is_none() && is_parked_for_it) {
        return of(poll, &History::default());
    }

    let sources = Sources {
        poll,
        history,
        planned: history.state().plan.as_ref().map_or(&[], |plan| &plan.members),
        expected_voters: expected_voters(poll, history),
        has_a_response: poll.is_some_and(ClusterPoll::has_a_response),
        is_unfinished: history.state().end.is_none(),
    };

    let mut members = sources.polled_members();
    sources.add_planned_members(&mut members);
    sources.add_only_missing_voter(&mut members);
    sources.remove_former_voters(&mut members);

    // With exactly as many candidates as voters, each of them is one.
    if sources.expected_voters == Some(count_voters(&members)) {
        for member in &mut members {
            member.is_role_unknown = false;
        }
    }

    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

fn count_voters(members: &[Member]) -> usize {
    members.iter().filter(|member| member.voter).count()
}

/// What the list of members is derived from.
struct Sources<'a> {
    poll: Option<&'a ClusterPoll>,
    history: &'a History,
    planned: &'a [PlannedMember],
    expected_voters: Option<usize>,
    has_a_response: bool,
    is_unfinished: bool,
}

impl Sources<'_> {
    fn planned_at(&self, address: &Address) -> Option<&PlannedMember> {
        self.planned.iter().find(|member| member.address == *address)
    }

    fn absent_nodes(&self) -> impl Iterator<Item = &PolledNode> {
        self.poll.iter().flat_map(|poll| &poll.absent)
    }

    fn polled_members(&self) -> Vec<Member> {
        let nodes = self.poll.iter().flat_map(|poll| &poll.nodes).filter(|node| self.is_member(node));
        nodes.map(|node| self.combine(node, self.planned_at(&node.address))).collect()
    }

    fn is_member(&self, polled: &PolledNode) -> bool {
        if self.history.state().plan.is_none() || self.planned_at(&polled.address).is_some() {
            return true;
        }

        // If no node responds, a seed may be only another name for a member.
        if !self.has_a_response {
            return false;
        }

        let is_reported_alive = polled.by_peers == Some(true);
        let is_former = self.is_unfinished && !is_reported_alive;
        !is_former
    }

    /// Adds the planned members that the poll lacks, because gossip drops a dead node after a while.
    fn add_planned_members(&self, members: &mut Vec<Member>) {
        for planned in self.planned {
            if self.poll.is_some_and(|poll| poll.node(&planned.address).is_some()) {
                continue;
            }

            // After the update, only a missing voter is certainly not a retired node.
            let lacks_voters = self.expected_voters.is_some_and(|expected| count_voters(members) < expected);
            let is_missing_voter = self.poll.is_some() && lacks_voters && planned.role != Role::ReadOnlyReplica;
            if !self.is_unfinished && !is_missing_voter {
                continue;
            }

            let absent = self.absent_nodes().find(|node| node.address == planned.address).cloned();
            let mut polled = absent.unwrap_or_else(|| PolledNode::silent(planned.address.clone()));
            polled.by_peers = self.has_a_response.then_some(false);
            members.push(self.combine(&polled, Some(planned)));
        }
    }

    /// As in a plan, the only configured node that is absent is the only voter that is missing.
    fn add_only_missing_voter(&self, members: &mut Vec<Member>) {
        let configured =
            self.absent_nodes().filter(|node| node.name.is_some() && self.planned_at(&node.address).is_none());
        if let [absent] = Vec::from_iter(configured)[..]
            && self.expected_voters == Some(count_voters(members) + 1)
        {
            members.push(self.combine(absent, None));
        }
    }

    /// If all expected voters are alive, a dead voter is a former one, unless an update is still waiting for it.
    fn remove_former_voters(&self, members: &mut Vec<Member>) {
        let is_alive = |member: &Member| {
            let has_joined =
                member.serves || matches!(member.state, Some(NodeState::PreReplica | NodeState::CatchingUp));
            has_joined || (self.has_a_response && member.availability == Availability::Unreachable)
        };
        let voters_alive = members.iter().filter(|member| member.voter && is_alive(member)).count();
        if self.expected_voters != Some(voters_alive) {
            return;
        }

        members.retain(|member| {
            let is_dead_voter = member.voter && member.is_down();
            let is_awaited = self.is_unfinished && self.history.state().member(&member.name).is_some();
            !is_dead_voter || is_awaited
        });
    }

    fn combine(&self, polled: &PolledNode, planned: Option<&PlannedMember>) -> Member {
        let name = match (planned, &polled.name) {
            (Some(planned), _) => planned.node.clone(),
            (None, Some(name)) => name.clone(),
            (None, None) => NodeName(polled.address.to_string()),
        };
        let planned_instance = planned.map(|member| &member.instance).filter(|instance| instance.is_known());
        let is_voter = polled.is_voter.or(planned.map(|member| member.role != Role::ReadOnlyReplica));

        let update = self.history.update();
        let outage = update.open_outage(Some(&name)).filter(|outage| !outage.is_flapping);
        let current = update.current_node().filter(|current| *current.node == name);
        let restart_expected = current.is_some_and(|current| current.is_restart_expected) && outage.is_none();
        let is_recorded_down = outage.is_some() || current.is_some_and(|current| current.service == Service::Down);
        let availability = match polled.verdict() {
            MemberVerdict::Unknown(_) if !self.has_a_response && self.is_unfinished && is_recorded_down => {
                Availability::Down
            }
            verdict => verdict.into(),
        };

        let member = Member {
            name,
            address: polled.address.clone(),
            instance: polled.instance.as_ref().or(planned_instance).cloned(),
            // A node of unknown role counts as a voter.
            voter: is_voter.unwrap_or(true),
            // With a response, a node that gossip omits is listed only as the missing voter.
            is_role_unknown: is_voter.is_none() && !self.has_a_response,
            availability,
            state: polled.state,
            serves: polled.serves(),
            restart_expected,
            since: None,
            or_earlier: false,
            instance_state: None,
            tls_error: polled.tls_error.clone(),
        };
        if member.is_down() { self.with_outage(member, polled, outage) } else { member }
    }

    /// Adds the start of its outage and the state of its instance to a member that is down.
    fn with_outage(&self, member: Member, polled: &PolledNode, recorded: Option<&Outage>) -> Member {
        // A node may have been up since the update ended.
        let recorded = if self.is_unfinished { recorded } else { None };
        let recorded_since = match recorded {
            Some(outage) => Some(outage.since),
            None if member.restart_expected => down_since(self.history, &member.name),
            None => None,
        };

        Member {
            since: recorded_since.or(polled.silent_since),
            or_earlier: recorded.is_some_and(|outage| began_unwatched(outage, self.history)),
            instance_state: polled.instance_state.or(recorded.and_then(|outage| outage.instance_state)),
            ..member
        }
    }
}
