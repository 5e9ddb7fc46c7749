//! The one answer about the current node: what the update does to it, whether it serves, and whether it may restart.
//!
//! [`Step`] counts a task as out of service, although a node serves throughout its scavenge. Other crates
//! therefore use this module.

use jiff::Timestamp;

use super::Update;
use crate::domain::ids::{InstanceId, NodeName};
use crate::domain::reason;
use crate::domain::reason::NODE_NOT_REACHED;
use crate::domain::watch::ClusterWatch;
use crate::event::{Operation, Outcome};
use crate::lifecycle::state::{NodeUpdate, State, Step};

/// What the update is doing to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// It checks and tags the node, and transfers its leadership.
    Preparing,
    /// It stops, changes or starts the instance, or waits for the node to boot.
    Restarting,
    /// It runs a reboot, command or scavenge.
    Task,
    /// It waits for the node to respond after that task.
    AfterTask,
    CatchingUp,
    /// It restores the priority and removes the tag.
    Finishing,
}

impl Activity {
    pub fn of(current: &NodeUpdate) -> Self {
        match current.step {
            step if step < Step::Stopping => Self::Preparing,
            Step::Task => Self::Task,
            _ if current.is_in_task() => Self::AfterTask,
            step if step < Step::Rejoined => Self::Restarting,
            Step::Rejoined => Self::CatchingUp,
            _ => Self::Finishing,
        }
    }

    /// Whether the operation has started on the node, and the node has not caught up since.
    pub fn is_under_way(self) -> bool {
        !matches!(self, Self::Preparing | Self::Finishing)
    }

    /// Whether a task is running, or has just ended.
    pub fn is_of_a_task(self) -> bool {
        matches!(self, Self::Task | Self::AfterTask)
    }
}

/// The state of the current node's process, according to the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// It has not been taken out of service, or it responds again.
    Up,
    /// Its task is running or has just ended, and no outage has been recorded.
    InTask,
    /// Its command has ended, and the declared restart is not known to have started.
    AwaitsRestart,
    /// It runs, but the worker cannot connect to it.
    Unreachable,
    Down,
}

/// The node that is being updated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CurrentNode<'a> {
    pub node: &'a NodeName,
    pub instance: &'a InstanceId,
    pub activity: Activity,
    pub service: Service,
    /// Whether an outage of the node is part of the update.
    pub is_restart_expected: bool,
    /// When the worker recorded that the node does not respond, unless it has responded since.
    pub silent_since: Option<Timestamp>,
}

/// Whether a delay or park with this code means that the current node is down.
pub fn means_down(code: &str) -> bool {
    [reason::NODE_SILENT, reason::INSTANCE_STOPPED, reason::INSTANCE_FORGOTTEN].contains(&code)
}

impl Update {
    pub fn current_node(&self) -> Option<CurrentNode<'_>> {
        CurrentNode::of(&self.state, self)
    }

    /// The current node, while a worker must return it to service.
    pub fn node_out_of_service(&self) -> Option<&NodeName> {
        if !self.node_is_out_of_service() || self.state.end.is_some() {
            return None;
        }
        self.state.current.as_ref().map(|current| &current.node)
    }

    /// Sets the node whose restarts `watch` attributes to this update.
    pub fn mark_current_node(&self, watch: &mut ClusterWatch) {
        watch.set_current(self.state.restarting_node());
        watch.set_keeps_serving(self.spec.operation.leaves_the_node_serving());
    }
}

impl<'a> CurrentNode<'a> {
    /// The current node of `state`.
    pub fn of(state: &'a State, update: &Update) -> Option<Self> {
        let current = state.current.as_ref()?;
        let activity = Activity::of(current);
        let silent_since = silent_since(state, update);

        let keeps_serving =
            update.spec.operation.leaves_the_node_serving() && !current.marks.contains_key(&Step::Stopped);
        let may_be_down = activity.is_under_way() && !keeps_serving;
        Some(Self {
            node: &current.node,
            instance: &current.instance,
            activity,
            service: service(state, update, current, silent_since.is_some()),
            is_restart_expected: update.awaited_restart().is_some() || may_be_down,
            silent_since,
        })
    }
}

/// When the worker recorded that the current node does not respond, if the current delay or park still says so.
fn silent_since(state: &State, update: &Update) -> Option<Timestamp> {
    let is_silent = state.delayed.as_ref().is_some_and(|delay| means_down(&delay.reason))
        || state.parked.as_ref().is_some_and(|parked| means_down(&parked.code));
    if is_silent { update.silence.since() } else { None }
}

fn service(state: &State, update: &Update, current: &NodeUpdate, is_silent: bool) -> Service {
    let node_delay = state.delayed.as_ref().filter(|delay| delay.node.as_ref() == Some(&current.node));
    let is_unreachable = node_delay.is_some_and(|delay| delay.reason == reason::TLS_FAILED)
        || state.parked.as_ref().is_some_and(|parked| parked.code == NODE_NOT_REACHED);
    let has_failed =
        !update.task_is_running() && update.last_run(&current.node).is_some_and(|run| run.outcome == Outcome::Failed);
    let is_rebooted = update.spec.operation == Operation::Reboot && !has_failed;
    // An interrupted command may restart the node before it is run again.
    let awaits_restart = update.awaited_restart().is_some();

    match Activity::of(current) {
        Activity::Preparing | Activity::Finishing if !awaits_restart => Service::Up,
        Activity::Preparing | Activity::Finishing if is_silent => Service::Down,
        Activity::Preparing | Activity::Finishing => Service::AwaitsRestart,
        _ if is_unreachable => Service::Unreachable,
        _ if is_silent => Service::Down,
        Activity::CatchingUp => Service::Up,
        Activity::Task | Activity::AfterTask if is_rebooted => Service::Down,
        Activity::Task | Activity::AfterTask if awaits_restart => Service::AwaitsRestart,
        Activity::Task => Service::InTask,
        Activity::AfterTask if current.kept_running => Service::InTask,
        Activity::AfterTask | Activity::Restarting => Service::Down,
    }
}
