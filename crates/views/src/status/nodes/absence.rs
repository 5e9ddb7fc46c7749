//! The one answer to which nodes are out. The released `notRunning` and `outOfService` are selections from it.

use jiff::Timestamp;

use crate::aggregate::{CurrentNode, History, Service};
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::status::cluster::repair;
use crate::status::nodes::current_node::down_since;
use crate::status::nodes::members::Member;
use crate::status::trouble::Heard;
use crate::update::event::NodeResult;
use crate::update::state::{End, InHand, OTHER_OFF, State, Step};

/// A node that is down, or that the update has out of service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Absence {
    pub node: NodeName,
    /// Whether the stream or the poll shows that its process is not running.
    pub is_down: bool,
    /// Whether the poll shows that it serves, which the stream may not have recorded.
    pub serves: bool,
    /// Whether the update has it out of service, or has left it so.
    pub is_out_of_service: bool,
    pub since: Option<Timestamp>,
    /// How to bring it back, if the update has ended.
    pub remedy: Option<String>,
}

/// The absences that the update accounts for: its current node, and the nodes that its events list as not running.
pub(crate) fn of_update(state: &State, history: &History, heard: &Heard, now: Timestamp) -> Vec<Absence> {
    let polled = |node: &NodeName| heard.poll.as_ref()?.node(&state.member(node)?.address);
    let down = |node: &NodeName| {
        let is_current = state.in_hand.as_ref().is_some_and(|current| current.node == *node);
        // A node that had been updated went down later, at a time that only its outage shows.
        let is_updated = !is_current && state.results.get(node).is_some_and(|of| of.result == NodeResult::Updated);
        let outage = history.update().open_outage(Some(node)).map(|outage| outage.since);
        let since = outage.or_else(|| down_since(history, node).filter(|_| !is_updated));
        let serves = heard.serves(state, node);
        Absence { node: node.clone(), is_down: true, serves, is_out_of_service: false, since, remedy: None }
    };
    if let Some(end) = &state.end {
        let left = |absence: Absence| {
            let (node, update) = (&absence.node, history.update());
            let gone = update.is_terminated(node).then_some(InstanceState::Terminated);
            let recorded = gone.or_else(|| update.open_outage(Some(node))?.instance_state);
            let found = polled(node).and_then(|node| node.instance_state).or(recorded);
            let instance = state.member(node).map(|member| &member.instance).filter(|id| id.is_known());
            let remedy = |found| repair(&[(node, instance, found)], heard.poll.as_ref(), state).0;
            let remedy = match found {
                Some(_) => remedy(found),
                None => format!(
                    "if its instance is stopped, {}; if the node does not rejoin, read its log, and start its server",
                    remedy(Some(InstanceState::Stopped))
                ),
            };
            Absence { is_out_of_service: !absence.serves, remedy: Some(remedy), ..absence }
        };
        return listed_by(end).iter().map(down).map(left).collect();
    }
    let mut absences = Vec::new();
    if let Some(current) = CurrentNode::of(state, history.update()) {
        let mut absence = down(current.node);
        // A requested stop may be held back for any length of time.
        let still_serves = absence.serves && state.in_hand.as_ref().is_some_and(|node| node.step == Step::Stopping);
        absence.is_down = current.service == Service::Down && !still_serves || is_found_down(&current, heard);
        absence.is_out_of_service = current.activity.is_under_way() || current.is_restart_expected;
        // During a command or scavenge, a node is out only while the poll shows that it does not serve.
        let has_served = current.service == Service::Up && state.in_hand.as_ref().is_some_and(InHand::ran_on);
        if current.service == Service::InTask || has_served {
            let found_out = polled(current.node).filter(|node| !node.serves());
            absence.is_out_of_service &= found_out.is_some();
            absence.since = absence.since.max(found_out.map(|node| node.silent_since.unwrap_or(now)));
        }
        absences.extend(Some(absence).filter(|absence| absence.is_down || absence.is_out_of_service));
    }
    let stopped =
        state.delayed.as_ref().filter(|delay| delay.reason == OTHER_OFF).and_then(|delay| delay.node.as_ref());
    absences.extend(stopped.filter(|_| absences.iter().all(|absence| !absence.is_down)).map(down));
    absences
}

/// Adds the members that are down, although no update has taken them out of service.
pub(crate) fn add_members(absences: &mut Vec<Absence>, down: &[Member]) {
    for Member { name, since, .. } in down {
        match absences.iter_mut().find(|absence| absence.node == *name) {
            Some(known) => (known.is_down, known.since) = (true, since.or(known.since)),
            None => absences.push(Absence {
                node: name.clone(),
                is_down: true,
                serves: false,
                is_out_of_service: false,
                since: *since,
                remedy: None,
            }),
        }
    }
}

/// Whether the caller's own poll found the current node down during its task, which the stream may not show yet.
pub(crate) fn is_found_down(current: &CurrentNode<'_>, heard: &Heard) -> bool {
    heard.current_node_unresponsive && matches!(current.service, Service::InTask | Service::AwaitsRestart)
}

pub(crate) fn not_running(absences: &[Absence]) -> Vec<NodeName> {
    absences.iter().filter(|absence| absence.is_down).map(|absence| absence.node.clone()).collect()
}

fn listed_by(end: &End) -> &[NodeName] {
    match end {
        End::Completed(e) => &e.not_running,
        End::Failed(e) => &e.not_running,
        End::Cancelled(e) => &e.not_running,
        End::Superseded(e) => &e.not_running,
        End::Rejected(_) => &[],
    }
}
