//! One poll of a cluster, and its members' verdicts as the status reports them.

use serde::Serialize;

use super::cluster::{NodeState, View};
use super::ids::{Address, InstanceId, NodeName, ProcessId};
use super::instance::InstanceState;
use super::verdict::MemberVerdict;

/// Whether a member's process is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum Availability {
    /// It responds.
    Up,
    /// It is silent, and EC2 or its peers confirm that it is not running.
    Down,
    /// It is silent, which may be the observer's fault.
    Unreachable,
}

impl Availability {
    /// Classifies a member that does not respond. `by_peers` is the result of [`peers_report_alive`].
    pub fn of_silent(by_peers: Option<bool>, instance: Option<InstanceState>) -> Self {
        MemberVerdict::of_silent(by_peers, instance).into()
    }
}

impl From<MemberVerdict> for Availability {
    fn from(verdict: MemberVerdict) -> Self {
        match verdict {
            MemberVerdict::Serving | MemberVerdict::Lagging(_) => Self::Up,
            MemberVerdict::Down | MemberVerdict::Gone => Self::Down,
            MemberVerdict::Unreachable | MemberVerdict::Unknown(_) => Self::Unreachable,
        }
    }
}

/// Whether any of these views lists the member as alive. `None` if there are no views.
pub fn peers_report_alive<'a>(address: &Address, views: impl IntoIterator<Item = &'a View>) -> Option<bool> {
    let lists_as_alive = |view: &View| view.members.iter().any(|entry| entry.is_alive && entry.address == *address);
    views.into_iter().map(lists_as_alive).reduce(|a, b| a || b)
}

/// One poll of a cluster's nodes, by a client that runs no update.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterPoll {
    /// The members that gossip lists. If no node responds, the addresses that were tried.
    pub nodes: Vec<PolledNode>,
    /// If gossip lacks a voter: the seeds, and the configured and planned nodes, that it does not list.
    pub absent: Vec<PolledNode>,
    /// The configured number of voters.
    pub voters: Option<u32>,
    /// The AWS region, for suggested commands.
    pub region: Option<String>,
    /// Whether the nodes are called with TLS, for suggested commands.
    pub uses_tls: bool,
}

/// One member in a [`ClusterPoll`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolledNode {
    pub address: Address,
    /// Its name and instance in the configuration.
    pub name: Option<NodeName>,
    pub instance: Option<InstanceId>,
    /// `None` if no node lists it.
    pub is_voter: Option<bool>,
    /// The state that it reports, or `None` if it does not respond.
    pub state: Option<NodeState>,
    /// The process that has responded.
    pub process: Option<ProcessId>,
    /// Its server version in gossip. If it does not respond, the one that its peers last saw.
    pub version: Option<String>,
    /// The result of [`peers_report_alive`].
    pub by_peers: Option<bool>,
    /// The state of its instance, if EC2 was asked.
    pub instance_state: Option<InstanceState>,
    /// The TLS error, if that is why it does not respond.
    pub tls_error: Option<String>,
    /// Whether the request timed out, which a slow network can cause.
    pub has_timed_out: bool,
    /// Since when it has been silent, if that is known.
    pub silent_since: Option<jiff::Timestamp>,
}

impl PolledNode {
    /// A node about which nothing is known.
    pub fn silent(address: Address) -> Self {
        Self {
            address,
            name: None,
            instance: None,
            is_voter: None,
            state: None,
            process: None,
            version: None,
            by_peers: None,
            instance_state: None,
            tls_error: None,
            has_timed_out: false,
            silent_since: None,
        }
    }

    /// One poll measures no lag, so a node that has its role counts as serving.
    pub fn verdict(&self) -> MemberVerdict {
        match self.state {
            Some(state) => MemberVerdict::of_responding(state),
            None => MemberVerdict::of_silent(self.by_peers, self.instance_state),
        }
    }

    pub fn availability(&self) -> Availability {
        self.verdict().into()
    }

    /// Whether the node serves clients.
    pub fn serves(&self) -> bool {
        self.verdict() == MemberVerdict::Serving
    }
}

impl ClusterPoll {
    pub fn node(&self, address: &Address) -> Option<&PolledNode> {
        self.nodes.iter().find(|node| node.address == *address)
    }

    /// The members and absent nodes that do not respond.
    pub fn unresponsive(&self) -> impl Iterator<Item = &PolledNode> {
        self.nodes.iter().chain(&self.absent).filter(|node| node.state.is_none())
    }

    pub fn has_a_response(&self) -> bool {
        self.nodes.iter().any(|node| node.state.is_some())
    }
}
