//! The one answer to which nodes are out. The JSON fields `notRunning` and `outOfService` are selections from it.

use jiff::Timestamp;

use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::reason::{CLUSTER_DIFFERS, OTHER_INSTANCE_OFF, is_instance_gone};
use crate::event::{Event, NodeResult};
use crate::lifecycle::state::{End, State, Step};
use crate::observed::heard::LiveObservations;
use crate::observed::members::Member;
use crate::recorded::current_node::down_since;
use crate::recorded::events;
use crate::text;
use crate::text::line::Text;
use crate::text::repair::{DownNode, repair};
use crate::update::{CurrentNode, History, Service};

/// A node that is down, or that the update has out of service.
#[derive(Clone, Debug, PartialEq, Eq)]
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
    pub remedy: Option<Text>,
}

/// The absences that the update accounts for: its current node, and the nodes that its events list as not running.
pub(crate) fn of_update(state: &State, history: &History, heard: &LiveObservations, now: Timestamp) -> Vec<Absence> {
    if let Some(end) = &state.end {
        return listed_by(end).iter().map(|node| left_down(node, state, history, heard)).collect();
    }

    let mut absences = Vec::new();
    if let Some(absence) = of_current_node(state, history, heard, now) {
        absences.push(absence);
    }
    if let Some(delay) = &state.delayed
        && delay.reason == OTHER_INSTANCE_OFF
        && let Some(stopped) = &delay.node
        && absences.iter().all(|absence| !absence.is_down)
    {
        absences.push(recorded_down(stopped, state, history, heard));
    }
    absences
}

/// The absence of a node that the stream records as down.
fn recorded_down(node: &NodeName, state: &State, history: &History, heard: &LiveObservations) -> Absence {
    let is_current = state.current.as_ref().is_some_and(|current| current.node == *node);
    let is_updated =
        !is_current && state.results.get(node).is_some_and(|outcome| outcome.result == NodeResult::Updated);
    let since = match history.update().open_outage(Some(node)) {
        Some(outage) => Some(outage.since),
        // A node that had been updated went down later, at a time that only its outage shows.
        None if is_updated => None,
        None => down_since(history, node),
    };

    Absence {
        node: node.clone(),
        is_down: true,
        serves: heard.serves(state, node),
        is_out_of_service: false,
        since,
        remedy: None,
    }
}

/// The absence of the current node, if it is down or out of service.
fn of_current_node(state: &State, history: &History, heard: &LiveObservations, now: Timestamp) -> Option<Absence> {
    let current = CurrentNode::of(state, history.update())?;
    let mut absence = recorded_down(current.node, state, history, heard);

    // A requested stop may be held back for any length of time.
    let still_serves = absence.serves && state.current.as_ref().is_some_and(|node| node.step == Step::Stopping);
    absence.is_down = (current.service == Service::Down && !still_serves) || is_found_down(&current, heard);
    absence.is_out_of_service = current.activity.is_under_way() || current.is_restart_expected;

    // During a command or scavenge, a node is out only while the poll shows that it does not serve.
    let has_served =
        current.service == Service::Up && state.current.as_ref().is_some_and(|current| current.kept_running);
    if current.service == Service::InTask || has_served {
        match heard.polled(state, current.node) {
            Some(polled) if !polled.serves() => {
                absence.since = absence.since.max(Some(polled.silent_since.unwrap_or(now)));
            }
            Some(_) | None => absence.is_out_of_service = false,
        }
    }

    (absence.is_down || absence.is_out_of_service).then_some(absence)
}

/// The absence of a node that the update's final event lists as not running.
fn left_down(node: &NodeName, state: &State, history: &History, heard: &LiveObservations) -> Absence {
    let update = history.update();
    let recorded_state = if update.is_terminated(node) || has_failed_as_gone(node, history) {
        Some(InstanceState::Terminated)
    } else {
        update.open_outage(Some(node)).and_then(|outage| outage.instance_state)
    };
    let polled_state = heard.polled(state, node).and_then(|polled| polled.instance_state);

    let instance = state.member(node).map(|member| &member.instance).filter(|id| id.is_known());
    let remedy_for = |instance_state| {
        let down = DownNode { name: node, instance, instance_state: Some(instance_state) };
        repair(&[down], heard.poll.as_ref(), state).remedy
    };
    let mut remedy = match polled_state.or(recorded_state) {
        Some(instance_state) => remedy_for(instance_state),
        None => text!(
            "if its instance is stopped, {}; if the node does not rejoin, read its log, and start its server",
            remedy_for(InstanceState::Stopped)
        ),
    };
    if has_ended_in_another_cluster(history) || heard.is_of_another_cluster(state) {
        remedy = text!("leave it stopped if the cluster that the seeds lead to has replaced it; otherwise, {}", remedy);
    }

    let absence = recorded_down(node, state, history, heard);
    Absence { is_out_of_service: !absence.serves, remedy: Some(remedy), ..absence }
}

/// Whether the node's update failed because its instance was terminated, or is unknown to EC2.
fn has_failed_as_gone(node: &NodeName, history: &History) -> bool {
    let is_its_loss =
        |event: &Event| matches!(event, Event::NodeFailed(e) if e.node == *node && is_instance_gone(&e.code));
    events(history.recorded()).any(|(_, event)| is_its_loss(event))
}

/// Whether the last lease holder found that the update's instances are not its cluster's.
fn has_ended_in_another_cluster(history: &History) -> bool {
    for (_, event) in events(history.recorded()).rev() {
        match event {
            Event::StepDelayed(delay) => return delay.reason == CLUSTER_DIFFERS,
            Event::NodeSelected(_) | Event::InstanceStarted(_) => return false,
            _ => {}
        }
    }
    false
}

/// Adds the members that are down, although no update has taken them out of service.
pub(crate) fn add_members(absences: &mut Vec<Absence>, down: &[Member]) {
    for Member { name, since, .. } in down {
        match absences.iter_mut().find(|absence| absence.node == *name) {
            Some(known) => {
                known.is_down = true;
                known.since = since.or(known.since);
            }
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
pub(crate) fn is_found_down(current: &CurrentNode<'_>, heard: &LiveObservations) -> bool {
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
