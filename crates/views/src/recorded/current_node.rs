//! Determines how, and since when, an update has had a node out of service, for every kind of operation.

use jiff::Timestamp;

use crate::domain::ids::NodeName;
use crate::event::{Event, Operation};
use crate::lifecycle::state::{Recorded, State, Step};
use crate::recorded::events;
use crate::text::operation::noun;
use crate::update::{Activity, History, Service, Update};

/// The current node, if the update has to finish it before it can pause.
pub(crate) fn under_way(state: &State) -> Option<&NodeName> {
    state.current.as_ref().filter(|current| Activity::of(current).is_under_way()).map(|current| &current.node)
}

/// The time at which a node was taken out of service after its last selection: its first stop request or, if it was not
/// stopped, the last start of its task.
pub(crate) fn out_since(history: &[Recorded], node: &NodeName) -> Option<Timestamp> {
    let is_selected = |event: &Event| matches!(event, Event::NodeSelected(e) if e.node == *node);
    let node_events = || events(history).rev().take_while(|(_, event)| !is_selected(event));

    let first_stop =
        node_events().filter(|(_, event)| matches!(event, Event::InstanceStopRequested(e) if e.node == *node)).last();
    let last_task = || node_events().find(|(_, event)| matches!(event, Event::TaskStarted(e) if e.node == *node));
    first_stop.or_else(last_task).map(|(recorded, _)| recorded.at)
}

/// The time since which this update has had a node out of service.
///
/// A node may keep serving during a command or scavenge. For those operations, the result is the time at which the
/// worker found the node down or, failing that, the end of the task.
pub fn down_since(history: &History, node: &NodeName) -> Option<Timestamp> {
    let operation = &history.update().spec().operation;
    let may_have_served = !operation.stops_the_instance() && *operation != Operation::Reboot;

    if may_have_served
        && let Some(current) = &history.state().current
        && current.node == *node
    {
        let silent_since = history.update().current_node().and_then(|current| current.silent_since);
        let task_ended = current.marks.get(&Step::Started).copied();
        if let Some(since) = silent_since.or(task_ended) {
            return Some(since);
        }
    }
    out_since(history.recorded(), node)
}

/// What the stream shows about a node that a worker has yet to return to service.
pub fn last_known(update: &Update, node: &NodeName) -> String {
    match update.current_node().filter(|current| current.node == node).map(|current| current.service) {
        Some(Service::InTask) => format!("the {} on {node} was unfinished", noun(&update.spec().operation)),
        Some(Service::AwaitsRestart) => format!("{node} was about to restart"),
        Some(Service::Up) => format!("{node} was catching up"),
        _ => format!("{node} was out of service"),
    }
}
