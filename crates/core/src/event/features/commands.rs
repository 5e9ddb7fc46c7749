//! A command's terms, and the events of its restart.

use crate::domain::ids::{NodeName, ProcessId};
use crate::domain::stored::stored;
use crate::event::TaskStarted;

stored! {
    /// What a command restarts.
    enum RestartKind {
        /// The server process. A restart counts from the start of the command.
        Process,
        /// The machine. Only a restart that begins after the command has ended counts.
        Machine,
    }

    /// The action to take when a declared restart is not seen in time.
    enum OnRestartTimeout {
        /// The update continues, with a warning.
        Continue,
        /// The update parks.
        Park,
        /// The update parks if the command succeeded and the node still runs the same process. Otherwise it continues.
        ParkIfNoRestart,
    }

    /// The restart that a command declares.
    #[derive(Copy)]
    struct DeclaredRestart {
        /// Whether the service or the machine restarts.
        kind: RestartKind,
        /// How long to wait for the restart after the command ends, in seconds.
        wait_seconds: f64,
        /// The action to take when the wait times out.
        on_timeout: OnRestartTimeout,
    }

    /// Records the process that serves after a command. The declared restart is seen when another process replaces it.
    struct RestartAwaited {
        /// The node.
        node: NodeName,
        /// The process.
        process: ProcessId,
    }

    /// The restart that a command declared has happened.
    struct RestartSeen {
        /// The node.
        node: NodeName,
        /// The new process.
        process: ProcessId,
    }

    /// The restart that a command declared was not seen, and the update continues.
    struct RestartNotSeen {
        /// The node.
        node: NodeName,
        /// The command.
        task: String,
        /// How long the worker waited for the restart, in seconds.
        waited_seconds: f64,
    }
}

impl RestartKind {
    /// The name used in the configuration and in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Process => "process",
            Self::Machine => "machine",
        }
    }
}

impl DeclaredRestart {
    /// Declares a restart, with the time to wait for it.
    pub fn new(kind: RestartKind, wait: std::time::Duration, on_timeout: OnRestartTimeout) -> Self {
        Self { kind, wait_seconds: wait.as_secs_f64(), on_timeout }
    }
}

/// How long a command may run, and what it restarts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CommandTerms {
    pub timeout_seconds: f64,
    pub restart: Option<DeclaredRestart>,
}

impl CommandTerms {
    /// The terms of a command that is killed after `timeout`.
    pub fn new(timeout: std::time::Duration, restart: Option<DeclaredRestart>) -> Self {
        Self { timeout_seconds: timeout.as_secs_f64(), restart }
    }
}

impl TaskStarted {
    /// The terms of the task, if it is a command.
    pub fn terms(&self) -> Option<CommandTerms> {
        Some(CommandTerms { timeout_seconds: self.timeout_seconds?, restart: self.restart })
    }
}
