//! Decides which gossip entries are members of a cluster.
//!
//! A starting node adds each of its gossip seeds as a *placeholder*, with a zero process id. A member replaces it only
//! if it advertises exactly the seed's address, so in many healthy clusters placeholders stay. Their state and liveness
//! say nothing about any node. A node that was removed also stays in gossip, as a dead entry.
//!
//! All gossip passes through `Gossip::from`, which removes the placeholders.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster::{MemberEntry, NodeState, View};
use super::ids::{Address, NodeName};
use super::instance::Instance;
use super::quorum::Voters;
use super::verdict::MemberVerdict;

/// One node's gossip, separated into members and placeholders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gossip {
    /// The members, alive or dead.
    pub view: View,
    /// The addresses of the placeholders. Each is an alias of a member, a retired node, or a node that is down.
    pub placeholders: BTreeSet<Address>,
}

impl From<View> for Gossip {
    fn from(mut view: View) -> Self {
        let is_placeholder = |entry: &mut MemberEntry| entry.process.0.is_nil() || entry.state == NodeState::Manager;
        let placeholders = view.members.extract_if(.., is_placeholder).map(|entry| entry.address).collect();

        // A replacement can take over the address for clients, while its peers still list the node that it replaced.
        if view.members.iter().any(|entry| !entry.is_alive) {
            let alive: Vec<Address> = view.members.iter().filter(|m| m.is_alive).map(|m| m.address.clone()).collect();
            view.members.retain(|entry| entry.is_alive || !alive.contains(&entry.address));
        }
        Self { view, placeholders }
    }
}

/// What the nodes of a cluster report about its members, before an update is planned.
#[derive(Clone, Debug, Default)]
pub struct Membership {
    /// An entry for each member: a live one, if any node reports one.
    listed: BTreeMap<Address, MemberEntry>,
    /// The own entry of each member that responded at its address.
    own: BTreeMap<Address, MemberEntry>,
    placeholders: BTreeSet<Address>,
}

/// Whether the cluster has all its voters without those that are dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WithoutDeadVoters {
    /// All voters respond and agree on the leader, so the dead ones are no longer members.
    Complete,
    /// Enough voters are alive, but they do not all respond or agree yet.
    Unconfirmed,
    /// The dead voters are members.
    Incomplete,
}

impl Membership {
    /// Adds the gossip of a configured seed, which determines the members.
    pub fn add_seed(&mut self, seed: &Address, gossip: Gossip) {
        for entry in &gossip.view.members {
            self.listed.entry(entry.address.clone()).or_insert_with(|| entry.clone());
        }
        self.add_member(seed, gossip);
    }

    /// Adds the gossip with which a node responded at `asked`.
    pub fn add_member(&mut self, asked: &Address, gossip: Gossip) {
        for alive in gossip.view.members.iter().filter(|entry| entry.is_alive) {
            self.listed.entry(alive.address.clone()).and_modify(|known| known.clone_from(alive));
        }
        if let Some(own) = gossip.view.own().filter(|own| own.address == *asked) {
            self.own.insert(asked.clone(), own.clone());
        }
        self.placeholders.extend(gossip.placeholders);
    }

    /// The members, in address order.
    pub fn members(&self) -> impl Iterator<Item = &MemberEntry> {
        self.listed.values()
    }

    pub fn member(&self, address: &Address) -> Option<&MemberEntry> {
        self.listed.get(address)
    }

    pub fn placeholders(&self) -> &BTreeSet<Address> {
        &self.placeholders
    }

    /// The verdict on a member, from this one round of responses.
    pub fn verdict(&self, member: &MemberEntry) -> MemberVerdict {
        match self.own.get(&member.address) {
            Some(own) => MemberVerdict::of_responding(own.state),
            None => MemberVerdict::of_silent(Some(member.is_alive), None),
        }
    }

    pub fn is_dead_replica(&self, address: &Address) -> bool {
        self.member(address).is_some_and(|member| member.is_read_only_replica && self.verdict(member).is_down())
    }

    pub fn dead_voters(&self) -> impl Iterator<Item = &Address> {
        self.members().filter(|m| !m.is_read_only_replica && self.verdict(m).is_down()).map(|member| &member.address)
    }

    /// Whether gossip lists all but one of the `voters`, dead or alive.
    pub fn lacks_one_voter(&self, voters: Voters) -> bool {
        self.listed_voters() + 1 == voters.0 as usize
    }

    /// Decides whether the dead voters still belong to a cluster of `voters`.
    pub fn without_dead_voters(&self, voters: Voters) -> WithoutDeadVoters {
        let cluster_size = voters.0 as usize;
        let listed = self.listed_voters();
        let dead = self.dead_voters().count();
        if dead == 0 || listed - dead != cluster_size {
            return WithoutDeadVoters::Incomplete;
        }

        let live_voters = || self.own.values().filter(|own| !own.is_read_only_replica && own.is_alive);
        let Some(leader) = live_voters().find(|own| own.state == NodeState::Leader) else {
            return WithoutDeadVoters::Unconfirmed;
        };
        let followers =
            live_voters().filter(|own| own.state == NodeState::Follower && own.epoch == leader.epoch).count();
        if followers + 1 == cluster_size { WithoutDeadVoters::Complete } else { WithoutDeadVoters::Unconfirmed }
    }

    /// The number of voters that gossip lists, dead or alive.
    fn listed_voters(&self) -> usize {
        self.members().filter(|member| !member.is_read_only_replica).count()
    }
}

/// The server option that sets a member's address for clients. Peers get the same host, unless
/// `AdvertiseHostToClientAs` is set.
fn client_address_option(member: &MemberEntry) -> &'static str {
    if member.address.has_host(&member.replication.host) { "NodeHostAdvertiseAs" } else { "AdvertiseHostToClientAs" }
}

/// Describes a live member that does not respond to this machine.
pub(crate) fn unreachable_from_here(member: &MemberEntry) -> String {
    let address = &member.address;
    let option = client_address_option(member);
    format!("this machine cannot reach {address}, the address that the node gives to clients ({option})")
}

/// The remedy for such a member.
pub(crate) const RESTORE_ROUTE: &str =
    "restore this machine's connection to the node (route, security group or certificate)";

/// The finding and the remedy for a cluster that responds at some address, but at none that it gives to clients.
/// `None` if no member is known.
pub fn unreachable_clients_address(membership: &Membership) -> Option<(String, String)> {
    let member = membership.members().next()?;
    let option = client_address_option(member);
    let found = format!("this machine cannot reach any node at the address that it gives to clients ({option})");
    let remedy = format!(
        "an update calls each node at that address, so a tunnel or a load balancer is not enough; run it from a \
         machine that can resolve and reach those addresses, or set {option} on each node to one that this machine \
         reaches"
    );
    Some((found, remedy))
}

/// What a survey found about the nodes that do not respond, or that gossip does not list.
#[derive(Clone, Debug, Default)]
pub struct Absences {
    /// The peers' entry for each member that did not respond. Gossip may drop it before the plan is complete.
    pub unresponsive: BTreeMap<Address, MemberEntry>,
    /// The member that is taken to be the one voter that gossip lacks.
    pub dropped_voter: Option<Address>,
    pub missing: Vec<MissingNode>,
    /// The read-only replicas of earlier plans that are no members now.
    pub former_replicas: BTreeSet<NodeName>,
}

/// A configured seed or node that is no member.
#[derive(Clone, Debug)]
pub struct MissingNode {
    pub name: NodeName,
    pub address: Option<Address>,
    pub instance: Option<Instance>,
    /// Its description in `Survey::absent`.
    pub found: String,
}

/// A gossip entry that an update leaves out.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StaleEntry {
    /// A dead voter, in a cluster that is complete without it.
    Voter(Address),
    /// A dead read-only replica that has no instance and is not in the configuration.
    Replica(Address),
    /// A placeholder that is no alias of a member.
    Seed(Address),
}

impl StaleEntry {
    /// The address of the node, if the entry is of a former member.
    pub fn former_member(&self) -> Option<&Address> {
        match self {
            Self::Voter(address) | Self::Replica(address) => Some(address),
            Self::Seed(_) => None,
        }
    }

    /// Describes the entry and what follows from it.
    pub fn note(&self) -> String {
        match self {
            Self::Voter(_) | Self::Replica(_) => format!("{self}; updates ignore it"),
            Self::Seed(_) => format!("{self}; updates ignore it only while no voter is missing"),
        }
    }
}

impl std::fmt::Display for StaleEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Voter(at) => write!(f, "gossip lists a dead voter at {at}, and the cluster is complete without it"),
            Self::Replica(at) => write!(f, "gossip lists a dead read-only replica at {at}, which has no instance"),
            Self::Seed(at) => write!(f, "the nodes' gossip seed {at} is no member: it was retired, or it is down"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::cluster::tests::entry;

    use NodeState::{Follower, Leader, PreReplica};
    use WithoutDeadVoters::{Complete, Incomplete, Unconfirmed};

    fn dead(n: u16) -> MemberEntry {
        MemberEntry { is_alive: false, ..entry(n, Follower, 3, 0, 1) }
    }

    #[test]
    fn a_dead_entry_does_not_hide_the_member_that_took_over_its_address() {
        let own = entry(1, Follower, 4, 0, 1);
        let replaced = MemberEntry { address: own.address.clone(), ..dead(9) };
        let view = View { server: own.address.clone(), members: vec![replaced, own.clone(), dead(2)] };
        assert_eq!(Gossip::from(view).view.members, [own, dead(2)]);
    }

    #[test]
    fn a_dead_voter_is_a_member_until_all_voters_respond_and_agree() {
        // The state and epoch of each of three live voters, which of them respond, and the number of voters.
        let agreed = [(Leader, 4), (Follower, 4), (Follower, 4)];
        let table = [
            (agreed, 3, 3, Complete),
            (agreed, 3, 4, Incomplete),
            (agreed, 3, 5, Incomplete),
            (agreed, 3, 2, Incomplete),
            (agreed, 2, 3, Unconfirmed),
            ([(Leader, 4), (Follower, 4), (Follower, 3)], 3, 3, Unconfirmed),
            ([(Leader, 4), (Follower, 4), (PreReplica, 4)], 3, 3, Unconfirmed),
            ([(Leader, 4), (Leader, 4), (Follower, 4)], 3, 3, Unconfirmed),
            ([(Follower, 4), (Follower, 4), (Follower, 4)], 3, 3, Unconfirmed),
        ];
        for (states, responding, voters, expected) in table {
            let alive = (1..).zip(states).map(|(n, (state, epoch))| entry(n, state, epoch, 0, 1));
            let members: Vec<MemberEntry> = alive.chain([dead(8), dead(9)]).collect();
            let mut membership = Membership::default();
            for own in &members[..responding] {
                membership
                    .add_seed(&own.address, View { server: own.address.clone(), members: members.clone() }.into());
            }
            assert_eq!(membership.without_dead_voters(Voters(voters)), expected, "{states:?} {responding} {voters}");
        }
    }
}
