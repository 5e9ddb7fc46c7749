//! Decides from the nodes' gossip which of them leads the event store.
//!
//! The configured hosts define the event store. A member that was only discovered may have left it since, and may lead
//! a database of its own, so its claim needs the confirmation of a configured host, or else of most known voters.

use std::collections::BTreeSet;

use esdb_rollout_core::domain::cluster::{MemberEntry, NodeState, View};
use esdb_rollout_core::domain::ids::Address;

/// The responses of one discovery.
#[derive(Default)]
pub(super) struct LeaderSearch {
    /// The voters of earlier discoveries.
    pub voters: BTreeSet<Address>,
    pub of_hosts: Vec<View>,
    /// The views of the discovered members that are not configured.
    pub of_members: Vec<View>,
}

impl LeaderSearch {
    fn views(&self) -> impl Iterator<Item = &View> {
        self.of_hosts.iter().chain(&self.of_members)
    }

    /// The view of a node that reports itself as the leader, if it is a configured host or one of them agrees.
    pub fn certain_leader(&self) -> Option<&View> {
        let is_named = |node: &Address| self.of_hosts.iter().any(|view| names_as_leader(view, node));
        self.views().find(|view| names_as_leader(view, &view.server) && is_named(&view.server))
    }

    /// The leader that the configured hosts report, or else the one that most known voters report.
    pub fn reported_leader(&self) -> Option<&Address> {
        if let Some(leader) = self.of_hosts.iter().flat_map(leaders).max_by_key(|leader| leader.epoch) {
            return Some(&leader.address);
        }

        let mut candidates = self.views().flat_map(leaders).map(|leader| &leader.address);
        candidates.find(|candidate| self.most_voters(|view| names_as_leader(view, candidate)))
    }

    /// Whether the remaining responses are not needed for a result.
    pub fn has_enough_responses(&self) -> bool {
        !self.of_hosts.is_empty() || self.most_voters(|_| true)
    }

    /// The views that describe the event store: those of the configured hosts, and those that name its leader.
    pub fn trusted_views(&self) -> impl Iterator<Item = &View> {
        let leader = self.reported_leader();
        let agrees = move |view: &&View| leader.is_some_and(|leader| names_as_leader(view, leader));
        self.of_hosts.iter().chain(self.of_members.iter().filter(agrees))
    }

    fn most_voters(&self, agree: impl Fn(&View) -> bool) -> bool {
        let agrees = |voter: &&Address| self.views().any(|view| view.server == **voter && agree(view));
        2 * self.voters.iter().filter(agrees).count() > self.voters.len()
    }
}

pub(super) fn leaders(view: &View) -> impl Iterator<Item = &MemberEntry> {
    view.members.iter().filter(|member| member.is_alive && member.state == NodeState::Leader)
}

pub(super) fn names_as_leader(view: &View, node: &Address) -> bool {
    leaders(view).any(|leader| leader.address == *node)
}
