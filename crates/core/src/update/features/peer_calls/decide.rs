//! Judges the restarted node, and keeps the update from continuing until it and its peers accept each other's calls.

use std::time::Duration;

use super::fold::RestartedNode;
use super::watch::WATCHED_FOR;
use crate::domain::gossip_calls::{GossipCalls, OwnCalls};
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::event::{CallDirection, Event, GateName, Operation, PeerCallsAccepted, PeerCallsDenied};
use crate::update::decide::DecisionContext;
use crate::update::{Decision, PeerCallsPoll};

/// A healthy node gets a peer's call within seconds, so only a longer wait is recorded.
const RECORDED_AFTER: Duration = Duration::from_secs(10);

/// How long a node is watched whose metrics count its own calls, but none of a peer. With a long gossip interval, its
/// peers take longer than [`WATCHED_FOR`] to list it as dead twice.
const WATCHED_IF_SUSPECT: Duration = Duration::from_mins(2);

/// The intervals between reads of the metrics: during the watch, and afterwards, which may be for days.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(5);

impl DecisionContext<'_> {
    fn gossip_calls(&self, node: &NodeName) -> Option<GossipCalls> {
        self.signals.peer_calls.calls(node, self.observed.watch)
    }

    /// Whether the node's metrics count a success in both directions, or in the only one that they count.
    fn has_passed(&self, restarted: &RestartedNode) -> bool {
        let node = &restarted.node;
        let Some(calls) = self.gossip_calls(node) else { return false };
        if !calls.has_accepted {
            return false;
        }

        match calls.own {
            OwnCalls::SomeSucceeded => true,
            OwnCalls::AllFailed => false,
            // Before the catch-up, its first call may just not have ended.
            OwnCalls::Uncounted => restarted
                .caught_up
                .is_some_and(|at| self.signals.peer_calls.calls_since(node, self.observed.watch, at).is_some()),
        }
    }

    /// Whether the node's metrics have been unreadable since its catch-up, or so far if it has not caught up.
    fn lacks_metrics(&self, restarted: &RestartedNode) -> bool {
        let since = restarted.caught_up.unwrap_or_default();
        self.signals.peer_calls.is_unreadable_since(&restarted.node, self.observed.watch, since)
    }

    fn have_own_calls_failed(&self, restarted: &RestartedNode) -> bool {
        let have_all_failed = self.gossip_calls(&restarted.node).is_some_and(|calls| calls.own == OwnCalls::AllFailed);
        have_all_failed && !self.lacks_metrics(restarted)
    }

    /// The restarted node, unless the question is settled.
    fn unverified_node(&self) -> Option<&RestartedNode> {
        let restarted = self.update.peer_calls.restarted.as_ref()?;
        let operation = &self.update.spec.operation;
        if operation.leaves_the_node_serving() || restarted.has_denial || self.has_passed(restarted) {
            return None;
        }

        // Without metrics, only a command is worth the wait, because no other operation changes a node's configuration.
        let is_unverifiable = restarted.caught_up.is_some() && self.lacks_metrics(restarted);
        if is_unverifiable && !matches!(operation, Operation::Run(_)) {
            return None;
        }
        Some(restarted)
    }

    /// How long this process has watched the node since it caught up.
    fn watched_for(&self, restarted: &RestartedNode) -> Duration {
        match (restarted.caught_up, self.observed.watch.observed_since()) {
            (Some(caught_up), Some(observed_since)) => self.now.since(caught_up.max(observed_since)),
            _ => Duration::ZERO,
        }
    }

    fn watch_limit(&self, restarted: &RestartedNode) -> Duration {
        let calls = self.gossip_calls(&restarted.node);
        let is_suspect = calls.is_some_and(|calls| calls.own == OwnCalls::SomeSucceeded && !calls.has_accepted);
        if is_suspect && !self.lacks_metrics(restarted) { WATCHED_IF_SUSPECT } else { WATCHED_FOR }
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

        let is_watching = unverified.is_some_and(|restarted| {
            let has_time_left = self.watched_for(restarted) < self.watch_limit(restarted);
            has_time_left && !self.lacks_metrics(restarted) && self.state.parked.is_none()
        });
        Some(PeerCallsPoll { nodes, every: if is_watching { POLL_INTERVAL } else { IDLE_POLL_INTERVAL } })
    }

    /// The end of a denial, or one that is not recorded yet.
    pub(in crate::update) fn peer_calls_change(&self) -> Option<Event> {
        let mut denials = self.update.peer_calls.denials.values().map(|denial| &denial.recorded);
        if let Some(ended) = denials.find(|denial| self.has_denial_ended(denial)) {
            return Some(PeerCallsAccepted { node: ended.node.clone(), direction: ended.direction }.into());
        }

        let restarted = self.unverified_node()?;
        let denial = self.incoming_denial(&restarted.node).or_else(|| self.outgoing_denial(restarted))?;
        Some(denial.into())
    }

    fn has_denial_ended(&self, denial: &PeerCallsDenied) -> bool {
        let Some(calls) = self.gossip_calls(&denial.node) else { return false };
        match denial.direction {
            Some(CallDirection::Incoming) | None => calls.has_accepted,
            Some(CallDirection::Outgoing) => calls.own == OwnCalls::SomeSucceeded,
        }
    }

    fn incoming_denial(&self, node: &NodeName) -> Option<PeerCallsDenied> {
        if self.gossip_calls(node).is_some_and(|calls| calls.has_accepted) {
            return None;
        }

        let peer = self.signals.peer_calls.flapping_at(self.own_entry(node)?.process)?;
        Some(PeerCallsDenied { node: node.clone(), peer: peer.clone(), direction: Some(CallDirection::Incoming) })
    }

    fn outgoing_denial(&self, restarted: &RestartedNode) -> Option<PeerCallsDenied> {
        if self.watched_for(restarted) < WATCHED_FOR || self.lacks_metrics(restarted) {
            return None;
        }

        let node = &restarted.node;
        if !self.signals.peer_calls.is_denied_by_peers(node, self.observed.watch, self.now) {
            return None;
        }
        Some(PeerCallsDenied { node: node.clone(), peer: node.clone(), direction: Some(CallDirection::Outgoing) })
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
        restarted.caught_up?;

        // Failed calls end with a success or a denial, which for a newer process is due after the watch.
        let watched_for = self.watched_for(restarted);
        let limit = self.watch_limit(restarted);
        let awaited = if self.have_own_calls_failed(restarted) {
            "make a successful call to a peer"
        } else if watched_for < limit {
            "accept a peer's call"
        } else {
            return None;
        };

        let detail = format!("waiting up to {} s for {} to {awaited}", limit.as_secs(), restarted.node);
        Some(Decision::Wait(self.waiting(None, Code::PEER_CALL_AWAITED, detail, watched_for >= RECORDED_AFTER)))
    }

    fn park_for_denials(&self) -> Option<Decision> {
        let denials = &self.update.peer_calls.denials;
        let denial = &denials.values().find(|denial| !denial.is_overridden)?.recorded;

        let check = match denial.direction {
            Some(CallDirection::Incoming) | None => {
                "check its log, and that it accepts the other nodes' certificates, which from 24.10 need the usage \
                 clientAuth; the update continues automatically once its metrics show an accepted call"
            }
            Some(CallDirection::Outgoing) => {
                "check the other nodes' logs, and its own certificate, which from 24.10 needs the usage clientAuth; \
                 the update continues automatically once its metrics show a successful call to a peer"
            }
        };

        let found = self.update.describe_denial(denial);
        let id = self.observed.update;
        let remedy = format!(
            "{check}; to continue without that: `esdb-rollout retry {id}`; to end the update: `esdb-rollout cancel {id}`"
        );
        Some(self.park(Some(GateName::PeerCalls), Code::PEER_CALLS_DENIED, found, remedy))
    }
}
