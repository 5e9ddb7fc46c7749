//! Judges the restarted node, and keeps the update from continuing until it accepts its peers' calls.

use std::time::Duration;

use super::fold::RestartedNode;
use super::watch::{AcceptedCalls, WATCHED_FOR};
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::event::{Event, GateName, Operation, PeerCallsAccepted, PeerCallsDenied};
use crate::update::decide::DecisionContext;
use crate::update::{Decision, PeerCallsPoll};

/// A healthy node gets a peer's call within seconds, so only a longer wait is recorded.
const RECORDED_AFTER: Duration = Duration::from_secs(10);

/// The intervals between reads of the metrics: during the watch, and afterwards, which may be for days.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(5);

impl DecisionContext<'_> {
    fn accepted_calls(&self, node: &NodeName) -> Option<AcceptedCalls> {
        self.signals.peer_calls.accepted_calls(node, self.observed.watch)
    }

    /// The restarted node, unless its metrics have settled the question. Without metrics, only a command is worth the
    /// wait, because no other operation changes a node's configuration.
    fn unverified_node(&self) -> Option<&RestartedNode> {
        let restarted = self.update.peer_calls.restarted.as_ref()?;
        let operation = &self.update.spec.operation;
        let is_settled = match self.accepted_calls(&restarted.node) {
            Some(AcceptedCalls::AtLeastOne) => true,
            Some(AcceptedCalls::Unreadable) => !matches!(operation, Operation::Run(_)),
            Some(AcceptedCalls::NoneYet) | None => false,
        };
        if is_settled || operation.leaves_the_node_serving() { None } else { Some(restarted) }
    }

    /// How long this process has watched the node since it caught up.
    fn watched_for(&self, restarted: &RestartedNode) -> Duration {
        match (restarted.caught_up, self.observed.watch.observed_since()) {
            (Some(caught_up), Some(observed_since)) => self.now.since(caught_up.max(observed_since)),
            _ => Duration::ZERO,
        }
    }

    /// The nodes whose metrics are needed.
    pub(in crate::update) fn peer_calls_poll(&self) -> Option<PeerCallsPoll> {
        let unverified = self.unverified_node();
        let nodes = self.update.peer_calls.denials.keys().chain(unverified.map(|restarted| &restarted.node));
        let members = nodes.filter_map(|node| self.state.member(node));
        let nodes: Vec<_> = members.map(|member| (member.node.clone(), member.address.clone())).collect();
        if nodes.is_empty() {
            return None;
        }

        let is_watching = unverified.is_some_and(|restarted| self.watched_for(restarted) < WATCHED_FOR);
        Some(PeerCallsPoll { nodes, every: if is_watching { POLL_INTERVAL } else { IDLE_POLL_INTERVAL } })
    }

    /// A denial that is not recorded yet, or the end of one.
    pub(in crate::update) fn peer_calls_change(&self) -> Option<Event> {
        let mut denying = self.update.peer_calls.denials.keys();
        if let Some(node) = denying.find(|node| self.accepted_calls(node) == Some(AcceptedCalls::AtLeastOne)) {
            return Some(PeerCallsAccepted { node: node.clone() }.into());
        }

        let node = &self.unverified_node()?.node;
        let peer = self.signals.peer_calls.flapping_at(self.own_entry(node)?.process)?;
        Some(PeerCallsDenied { node: node.clone(), peer: peer.clone() }.into())
    }

    /// The gate before `next` is selected. It does not block a rollback, or the start of a stopped node.
    pub(in crate::update) fn peer_calls_gate(&self, next: &NodeName) -> Option<Decision> {
        if self.update.is_rollback() || self.is_only_started(next) {
            return None;
        }
        self.park_for_denials().or_else(|| self.watch_restarted_node())
    }

    /// The wait before a completion, so that the result covers the last node too.
    pub(in crate::update) fn await_peer_calls(&self) -> Option<Decision> {
        if self.update.is_rollback() || !self.completes() {
            return None;
        }
        self.watch_restarted_node()
    }

    fn watch_restarted_node(&self) -> Option<Decision> {
        let restarted = self.unverified_node()?;
        let watched_for = self.watched_for(restarted);
        if restarted.caught_up.is_none() || watched_for >= WATCHED_FOR {
            return None;
        }

        let detail =
            format!("waiting up to {} s for {} to accept a peer's call", WATCHED_FOR.as_secs(), restarted.node);
        Some(Decision::Wait(self.waiting(None, Code::PEER_CALL_AWAITED, detail, watched_for >= RECORDED_AFTER)))
    }

    fn park_for_denials(&self) -> Option<Decision> {
        let denials = &self.update.peer_calls.denials;
        let (node, denial) = denials.iter().find(|(_, denial)| !denial.is_overridden)?;

        let found = self.update.describe_denial(node, &denial.peer);
        let id = self.observed.update;
        let remedy = format!(
            "check its log, and that it accepts the other nodes' certificates, which from 24.10 need the usage \
             clientAuth; the update continues automatically once its metrics show an accepted call; to continue \
             without that: `esdb-rollout retry {id}`; to end the update: `esdb-rollout cancel {id}`"
        );
        Some(self.park(Some(GateName::PeerCalls), Code::PEER_CALLS_DENIED, found, remedy))
    }
}
