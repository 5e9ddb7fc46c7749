//! Determines whether the current node is up or down, for every kind of operation.

use jiff::Timestamp;

use super::events;
use crate::aggregate::codes::{INSTANCE_STOPPED, NODE_SILENT};
use crate::aggregate::{Extension, History, Operation, Outcome};
use crate::domain::ids::NodeName;
use crate::update::event::Event;
use crate::update::state::{Body, NODE_NOT_REACHED, Recorded, State, Step, TLS_FAILED};

/// The state of the current node's process, according to the update's stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    /// The node has not been taken out of service yet, or its process is back.
    Up,
    /// The node's task is running or has just finished, and no outage has been recorded.
    InTask,
    /// The node's command has finished, and the declared restart is not known to have started.
    AwaitsRestart,
    /// The node is running, but the worker cannot connect to it.
    Unreachable,
    /// The node's process is not responding.
    Down,
}

impl Condition {
    /// The condition of the current node of `state`, if there is one.
    pub fn of(state: &State, history: &History) -> Option<Self> {
        let (current, update) = (state.in_hand.as_ref()?, history.update());
        let tls_failed = state.delayed.as_ref().filter(|delay| delay.node.as_ref() == Some(&current.node));
        let tls_failed = tls_failed.is_some_and(|delay| delay.reason == TLS_FAILED);
        let has_failed = !update.task_is_running()
            && update.last_run(&current.node).is_some_and(|run| run.outcome == Outcome::Failed);
        let is_rebooted = update.spec().operation == Operation::Reboot && !has_failed;
        Some(if !current.step.out_of_service() {
            // An interrupted command may restart the node before it is run again.
            match update.awaited_restart() {
                Some(_) if recorded_down(state, history).is_some() => Self::Down,
                Some(_) => Self::AwaitsRestart,
                None => Self::Up,
            }
        } else if tls_failed || state.parked.as_ref().is_some_and(|parked| parked.code == NODE_NOT_REACHED) {
            Self::Unreachable
        } else if current.step >= Step::Rejoined {
            if recorded_down(state, history).is_some() { Self::Down } else { Self::Up }
        } else if !current.is_in_task() || is_rebooted || recorded_down(state, history).is_some() {
            Self::Down
        } else if update.awaited_restart().is_some() {
            Self::AwaitsRestart
        } else if current.has_a_task() || current.ran_on() {
            Self::InTask
        } else {
            Self::Down
        })
    }
}

/// Whether a delay or park with this code means that the current node is down.
pub(crate) fn means_down(code: &str) -> bool {
    [NODE_SILENT, INSTANCE_STOPPED].contains(&code)
}

/// The time at which the worker recorded that the current node is down. `None` if the node has responded since.
pub(crate) fn recorded_down(state: &State, history: &History) -> Option<Timestamp> {
    let delayed = state.delayed.as_ref().is_some_and(|delay| means_down(&delay.reason));
    if !delayed && !state.parked.as_ref().is_some_and(|parked| means_down(&parked.code)) {
        return None;
    }
    let mut since = None;
    for recorded in history.recorded().iter().rev() {
        let event = if let Body::Event(event) = &recorded.body { Some(&**event) } else { None };
        match (event, history.extension(recorded.revision)) {
            (Some(Event::StepDelayed(delay)), _) if means_down(&delay.reason) => since = Some(recorded.at),
            (Some(Event::UpdateParked(parked)), _) if means_down(&parked.code) => since = Some(recorded.at),
            (Some(Event::StepDelayed(_)), _) if since.is_some() => break,
            (Some(event), _) if event.node_in_turn().is_some() => break,
            (_, Some(Extension::RestartAwaited(_) | Extension::RestartSeen(_) | Extension::ScavengeStarted(_))) => {
                break;
            }
            _ => {}
        }
    }
    // A state that was read from a projection has no events.
    since.or(state.last_at.filter(|_| history.recorded().is_empty()))
}

/// The time at which a node was taken out of service after its last selection: its first stop request or, if it was not
/// stopped, the last start of its task.
pub(crate) fn out_since(history: &[Recorded], node: &NodeName) -> Option<Timestamp> {
    let is_selected = |event: &Event| matches!(event, Event::NodeSelected(e) if e.node == *node);
    let node_events = || events(history).rev().take_while(|(_, event)| !is_selected(event));
    let stop =
        node_events().filter(|(_, event)| matches!(event, Event::InstanceStopRequested(e) if e.node == *node)).last();
    let task = || node_events().find(|(_, event)| matches!(event, Event::TaskStarted(e) if e.node == *node));
    stop.or_else(task).map(|(recorded, _)| recorded.at)
}

/// The time since which this update has had a node out of service.
///
/// A node may keep serving during a command or scavenge. For those operations, the result is the time at which the
/// worker found the node down or, failing that, the end of the task.
pub fn down_since(history: &History, node: &NodeName) -> Option<Timestamp> {
    let (state, operation) = (history.state(), &history.update().spec().operation);
    let may_have_served = !operation.stops_the_instance() && *operation != Operation::Reboot;
    let current = state.in_hand.as_ref().filter(|current| may_have_served && current.node == *node);
    let found_down =
        current.and_then(|current| recorded_down(state, history).or(current.marks.get(&Step::Started).copied()));
    found_down.or_else(|| out_since(history.recorded(), node))
}
