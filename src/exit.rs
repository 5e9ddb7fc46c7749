//! The program's exit codes. Scripts depend on them, so they never change.

use std::process::ExitCode;

use crate::foreground::Ending;
use crate::lifecycle::state::State;

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Exit {
    /// The command succeeded, or the update completed.
    Completed = 0,
    /// An error that has no more specific code.
    Other = 1,
    /// The command line or the configuration is invalid.
    Usage = 2,
    /// A check refused the plan, or the request or command was rejected.
    Refused = 3,
    /// The update failed; all nodes are running.
    Failed = 4,
    /// The update ended and a node is not running.
    NodeNotRunning = 5,
    /// The update was cancelled; all nodes are running.
    Cancelled = 6,
    /// The update needs attention (it is parked), or is waiting for approval.
    Waiting = 7,
    /// `--timeout` expired.
    TimedOut = 8,
    /// The event store or AWS is unreachable.
    Unreachable = 9,
    /// The command was interrupted by SIGINT. The update continues.
    Interrupted = 130,
}

/// The table of exit codes, which ends with the effect of Ctrl-C.
macro_rules! help {
    ($after_interrupt:literal) => {
        concat!(
            "\
Exit codes:
  0 success                         5 ended with a node not running
  1 other error                     6 cancelled
  2 usage or configuration error    7 needs attention (parked) or approval
  3 refused                         8 --timeout expired
  4 failed, all nodes running       9 event store or AWS unreachable
  130 interrupted by Ctrl-C; ",
            $after_interrupt
        )
    };
}

/// The table of exit codes for `--help`.
pub const HELP: &str = help!("the update continues");

/// The table of exit codes for `apply --help`.
pub(crate) const APPLY_HELP: &str = help!("the update is paused");

/// The table of exit codes for `rehearse --help`.
pub(crate) const REHEARSAL_HELP: &str = help!("the rehearsal ends");

impl Exit {
    /// Returns the numeric exit code.
    pub fn code(self) -> u8 {
        self as u8
    }

    /// Returns the exit code for an update's state, or `None` while the update is in progress and needs no attention.
    ///
    /// A node that is not running takes precedence over the outcome, because it is the more urgent fact.
    pub fn of(state: &State) -> Option<Exit> {
        match Ending::of(state) {
            Some(result) => Some(Exit::of_ending(result)),
            None if state.needs_a_person() => Some(Exit::Waiting),
            // The stream is inconsistent, so the update stays open until an operator ends it.
            None if state.broken.is_some() => Some(Exit::Other),
            None => None,
        }
    }

    pub(crate) fn of_ending(ending: Ending) -> Exit {
        match ending {
            Ending::Completed => Exit::Completed,
            Ending::Rejected => Exit::Refused,
            Ending::Failed => Exit::Failed,
            Ending::Cancelled => Exit::Cancelled,
            Ending::NodeNotRunning => Exit::NodeNotRunning,
            Ending::NeedsOperator => Exit::Waiting,
            Ending::TimedOut => Exit::TimedOut,
            Ending::Interrupted => Exit::Interrupted,
            Ending::StoreLost | Ending::MembersUnknown => Exit::Unreachable,
            Ending::Unreadable | Ending::WorkerFailed => Exit::Other,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(exit.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::ids::NodeName;
    use crate::event::*;
    use crate::lifecycle::state::{AwaitedApproval, End, ForeignChange};

    fn ended(end: End) -> State {
        State { end: Some(end), ..State::default() }
    }

    #[test]
    fn every_verdict_has_its_code() {
        let (nodes, elections, seconds) = (Vec::new, 0, 1.0);
        let down = || vec![NodeName::from("esdb-2")];
        let completed = |not_running| {
            End::Completed(UpdateCompleted {
                seconds,
                nodes: nodes(),
                elections,
                not_running,
                low_priority_leader: None,
                workloads: None,
            })
        };
        let failed = |not_running| {
            let (code, remedy) = ("x".to_owned(), "y".to_owned());
            End::Failed(UpdateFailed {
                code,
                remedy,
                seconds,
                nodes: nodes(),
                elections,
                not_running,
                low_priority_leader: None,
                workloads: None,
            })
        };
        let cancelled = |not_running| {
            End::Cancelled(UpdateCancelled {
                by: None,
                why: None,
                seconds,
                nodes: nodes(),
                elections,
                not_running,
                low_priority_leader: None,
                workloads: None,
            })
        };
        let superseded = |not_running| {
            let superseded_by = crate::domain::ids::UpdateId(uuid::Uuid::nil());
            End::Superseded(UpdateSuperseded {
                superseded_by,
                seconds,
                nodes: nodes(),
                elections,
                not_running,
                workloads: None,
            })
        };
        let parked = UpdateParked {
            code: "x".into(),
            found: "y".into(),
            remedy: "z".into(),
            gate: None,
            unresponsive: Vec::new(),
        };
        let awaited = AwaitedApproval { gate: Gate::AfterFirst, node: None, revision: crate::domain::ids::Revision(9) };
        let foreign = ForeignChange { node: NodeName::from("esdb-2"), what: "x".into(), found: "y".into() };
        let table = [
            (ended(completed(vec![])), Some(0)),
            (ended(End::Rejected(UpdateRejected { reasons: vec![] })), Some(3)),
            (ended(failed(vec![])), Some(4)),
            (ended(failed(down())), Some(5)),
            (ended(completed(down())), Some(5)),
            (ended(cancelled(down())), Some(5)),
            (ended(cancelled(vec![])), Some(6)),
            (ended(superseded(vec![])), Some(6)),
            (State { parked: Some(parked), ..State::default() }, Some(7)),
            (State { awaited: Some(awaited), ..State::default() }, Some(7)),
            (State { broken: Some("at revision 3".into()), ..State::default() }, Some(1)),
            (State { paused: Some(UpdatePaused::default()), ..State::default() }, None),
            (State { paused: Some(UpdatePaused::default()), foreign: Some(foreign), ..State::default() }, Some(7)),
            (State::default(), None),
        ];
        for (state, code) in table {
            assert_eq!(Exit::of(&state).map(Exit::code), code, "{state:?}");
        }
    }

    #[test]
    fn help_names_every_code() {
        for code in 0..=9 {
            assert!(HELP.contains(&format!("{code} ")), "{code}");
        }
    }
}
