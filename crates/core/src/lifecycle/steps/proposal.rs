//! What the node lifecycle and `Update::decide` tell each other.

use super::{Verdict, Waiting};
use crate::domain::ids::NodeName;
use crate::event::{Event, Refusal};
use crate::lifecycle::action::Action;

/// What the lifecycle needs from the added events, fields and inputs.
#[derive(Clone, Copy, Debug, Default)]
pub struct AddedFacts<'a> {
    /// The last refusal in the stream.
    pub refusal: Option<&'a Refusal>,
    pub restarts: Restarts,
    /// Why the leader must not resign again, if its resignations have restarted other voters.
    pub no_failover: Option<&'a str>,
    /// The voter that must pass as the leader before the update continues.
    pub due_canary: Option<&'a NodeName>,
    /// The command that may have run on the current node.
    pub started_command: Option<&'a str>,
    /// The last line of that command's output.
    pub last_output: Option<&'a str>,
    /// The server version that the command must leave on the current node.
    pub expected_version: Option<&'a str>,
    /// Whether the nodes are reached over HTTPS.
    pub nodes_use_tls: bool,
    /// Whether the current node's metrics show that all its calls to its peers fail.
    pub is_denied_by_peers: bool,
}

/// What has happened to the current node since it was first started again.
#[derive(Clone, Copy, Debug, Default)]
pub struct Restarts {
    /// How often the update has stopped it again, or may have. A `retry` resets this.
    pub count: usize,
    /// How many of its failed starts have followed its latest stop, even an external one.
    pub failures_since_stop: usize,
}

/// The next step. Every state has one.
///
/// A wait that a stage of `decide` treats specially has its own variant, so that no stage matches on its code.
#[derive(Clone, Debug, PartialEq)]
#[must_use = "a decision that is not carried out is lost"]
pub enum Proposal {
    /// Make this call, if it passes the audit.
    Act(Action),
    /// Append these events, conditional on the revision that was folded.
    Record(Vec<Event>),
    /// Wait, for the given reason.
    Wait(Waiting),
    /// Wait until `decide` has run the current node's task.
    TaskRuns(Waiting),
    /// Wait, possibly for days. No call is in flight, and none is made.
    Halted(Halt, Waiting),
    /// Wait until `decide` has tried the canary as the leader.
    CanaryDue(Waiting),
    /// Stop: the update has ended, or another worker holds its lease.
    Done(Verdict),
}

/// What a halted update waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Halt {
    Resume,
    Approval,
    Window,
}

impl Proposal {
    /// The events that are proposed, if any.
    pub fn events(&self) -> &[Event] {
        if let Self::Record(events) = self { events } else { &[] }
    }

    /// The reason, if this is any kind of wait.
    pub fn waiting(&self) -> Option<&Waiting> {
        match self {
            Self::Wait(w) | Self::TaskRuns(w) | Self::Halted(_, w) | Self::CanaryDue(w) => Some(w),
            Self::Act(_) | Self::Record(_) | Self::Done(_) => None,
        }
    }

    pub(super) fn waiting_mut(&mut self) -> Option<&mut Waiting> {
        match self {
            Self::Wait(w) | Self::TaskRuns(w) | Self::Halted(_, w) | Self::CanaryDue(w) => Some(w),
            Self::Act(_) | Self::Record(_) | Self::Done(_) => None,
        }
    }

    /// Marks a wait as a halt.
    pub(super) fn halted_for(self, halt: Halt) -> Self {
        if let Self::Wait(waiting) = self { Self::Halted(halt, waiting) } else { self }
    }

    /// Whether this only acknowledges a command or reports an external change, so that no canary delays it.
    pub(crate) fn only_reports(&self) -> bool {
        use Event::{CommandRefused, ForeignChangeSeen, UpdatePaused, UpdateResumed};
        matches!(self.events(), [UpdatePaused(_) | UpdateResumed(_) | CommandRefused(_) | ForeignChangeSeen(_), ..])
    }
}
