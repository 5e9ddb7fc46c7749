//! The node that was restarted last, and the nodes that deny their peers' calls or are denied by them.

use std::collections::BTreeMap;

use crate::domain::ids::{NodeName, ProcessId};
use crate::domain::time::Moment;
use crate::event::{CallDirection, Event, GateName, PeerCallsDenied, Role};
use crate::lifecycle::state::State;
use crate::update::Update;
use crate::update::fold::Folded;

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct PeerCallsState {
    /// The node that has rejoined with a new process, until another node is selected.
    pub(super) restarted: Option<RestartedNode>,
    pub(super) denials: BTreeMap<NodeName, Denial>,
}

#[derive(Clone, Debug)]
pub(super) struct RestartedNode {
    pub node: NodeName,
    /// When this process first saw that the node had caught up.
    pub caught_up: Option<Moment>,
    /// Whether a denial is recorded for this restart. After its end, the other direction is still to be judged.
    pub has_denial: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Denial {
    pub recorded: PeerCallsDenied,
    /// Whether an operator has retried the update in spite of it.
    pub is_overridden: bool,
}

impl PeerCallsState {
    /// Folds one event. `state` must already include it. `retried` is the gate that the event overrides.
    pub fn evolve(&mut self, folded: Folded<'_>, state: &State, retried: Option<GateName>) {
        match folded.event {
            Some(Event::NodeSelected(_)) => self.restarted = None,
            Some(Event::NodeRejoined(e)) if is_restart(state, e.instance_id_of_process) => {
                self.restarted = Some(RestartedNode { node: e.node.clone(), caught_up: None, has_denial: false });
            }
            Some(Event::CaughtUp(e)) if is_restart(state, e.instance_id_of_process) => {
                self.restarted = Some(RestartedNode {
                    node: e.node.clone(),
                    caught_up: Some(folded.recorded.seen),
                    has_denial: false,
                });
            }
            Some(Event::PeerCallsDenied(e)) if state.member(&e.node).is_some() => {
                self.mark_restarted(&e.node, true);
                self.denials.insert(e.node.clone(), Denial { recorded: e.clone(), is_overridden: false });
            }
            Some(Event::PeerCallsAccepted(e)) => {
                self.mark_restarted(&e.node, false);
                self.denials.remove(&e.node);
            }
            _ if retried == Some(GateName::PeerCalls) => {
                for denial in self.denials.values_mut() {
                    denial.is_overridden = true;
                }
            }
            _ => {}
        }
    }

    fn mark_restarted(&mut self, node: &NodeName, has_denial: bool) {
        if let Some(restarted) = &mut self.restarted
            && restarted.node == *node
        {
            restarted.has_denial = has_denial;
        }
    }
}

/// Whether `process` has replaced that of the current node. A single node has no peers, so its restart does not count.
fn is_restart(state: &State, process: ProcessId) -> bool {
    let has_peers = state.plan.as_ref().is_some_and(|plan| plan.voters.0 > 1);
    has_peers && state.current.as_ref().is_some_and(|current| current.original_process() != Some(process))
}

impl Update {
    /// What a denial looks like, and what it means for the cluster.
    pub(in crate::update) fn describe_denial(&self, denial: &PeerCallsDenied) -> String {
        let PeerCallsDenied { node, peer, direction } = denial;
        let found = match direction {
            Some(CallDirection::Incoming) | None => format!(
                "{node} has denied its peers' calls since its restart: it responds, but {peer} keeps listing it as dead"
            ),
            Some(CallDirection::Outgoing) => format!(
                "{node} is denied by its peers: it responds, but all its calls to its peers have failed since its restart"
            ),
        };

        let is_replica = self.state.member(node).is_some_and(|member| member.role == Role::ReadOnlyReplica);
        if is_replica {
            format!("{found}; a voter would probably do the same")
        } else {
            format!("{found}; the cluster may be unable to fail over, so do not stop the leader")
        }
    }
}
