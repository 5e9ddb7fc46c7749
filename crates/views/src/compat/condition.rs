//! The released form of [`Service`].

use crate::aggregate::{CurrentNode, History, Service};
use crate::update::state::State;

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
        let current = CurrentNode::of(state, history.update())?;
        Some(match current.service {
            Service::Up => Self::Up,
            Service::InTask => Self::InTask,
            Service::AwaitsRestart => Self::AwaitsRestart,
            Service::Unreachable => Self::Unreachable,
            _ => Self::Down,
        })
    }
}
