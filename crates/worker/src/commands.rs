//! The interface to configured commands: those that a request runs on each node, and the hooks around a node update.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use uuid::Uuid;

use crate::domain::disk::Disk;
use crate::domain::ids::{Address, ClusterName, InstanceId, NodeName, UpdateId};
use crate::domain::reason::Code;
use crate::event::{CommandTerms, DeclaredRestart, OnRestartTimeout, Reason, RestartKind, Role, Run};
use crate::ports::EventLog;

/// The configured timeout and restart behaviour of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// The command is killed after this timeout.
    pub limit: Duration,
    /// Whether the command is expected to restart the node's process or its machine.
    pub restarts: bool,
    restart_kind: RestartKind,
    restart_wait: Duration,
    on_restart_timeout: OnRestartTimeout,
}

impl Terms {
    /// The default time to wait for a declared restart.
    pub const RESTART_WAIT: Duration = Duration::from_mins(10);

    /// Settings for a command with timeout `limit`. `restarts` declares that it restarts the node's process.
    pub fn new(limit: Duration, restarts: bool) -> Self {
        Self {
            limit,
            restarts,
            restart_kind: RestartKind::Process,
            restart_wait: Self::RESTART_WAIT,
            on_restart_timeout: OnRestartTimeout::ParkIfNoRestart,
        }
    }

    /// Declares that the command restarts the machine. A restart counts only if it begins after the command has exited.
    #[must_use]
    pub fn restarting_the_machine(self) -> Self {
        Self { restarts: true, restart_kind: RestartKind::Machine, ..self }
    }

    /// Sets how long to wait for the restart after the command exits.
    #[must_use]
    pub fn with_restart_wait(self, restart_wait: Duration) -> Self {
        Self { restart_wait, ..self }
    }

    /// Sets what the update does if the restart is not observed in time.
    #[must_use]
    pub fn on_restart_timeout(self, on_restart_timeout: OnRestartTimeout) -> Self {
        Self { on_restart_timeout, ..self }
    }

    /// Converts the settings to the form that is recorded in the update's stream.
    pub fn recorded(&self) -> CommandTerms {
        let restart = DeclaredRestart::new(self.restart_kind, self.restart_wait, self.on_restart_timeout);
        CommandTerms::new(self.limit, self.restarts.then_some(restart))
    }
}

/// One run of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// The id of the run. It stays the same when the command is run again after a crash.
    pub id: Uuid,
    /// The command to run.
    pub run: Run,
    /// The update that runs the command.
    pub update: UpdateId,
    /// The cluster being updated.
    pub cluster: ClusterName,
    /// The node that the command is run for.
    pub node: NodeName,
    /// The node's gossip address.
    pub address: Option<Address>,
    /// The node's EC2 instance.
    pub instance: InstanceId,
    /// The node's role when it was selected.
    pub role: Role,
    /// The disk that held the node's database before its stop or task, if the node reported one.
    pub disk: Option<Disk>,
}

impl Job {
    /// Creates a job for one node of an update, with no gossip address and no disk.
    pub fn new(
        id: Uuid,
        run: Run,
        update: UpdateId,
        cluster: ClusterName,
        node: NodeName,
        instance: InstanceId,
        role: Role,
    ) -> Self {
        Self { id, run, update, cluster, node, address: None, instance, role, disk: None }
    }
}

/// The result of running a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunResult {
    /// A short reason for the failure, or `None` on success.
    pub failed: Option<String>,
    /// The last lines of the command's output.
    pub said: Vec<String>,
    /// The exit code, if the command exited with one.
    pub exit_code: Option<i32>,
    /// Whether the command signalled that no restart is pending.
    pub no_restart_pending: bool,
    /// Whether this attempt did not touch the node. An earlier attempt with the same id may have.
    pub had_no_effect: bool,
}

impl RunResult {
    /// Creates a result from the failure reason (`None` on success) and the output.
    pub fn new(failed: Option<String>, said: Vec<String>) -> Self {
        Self { failed, said, ..Self::default() }
    }

    /// Sets the exit code.
    #[must_use]
    pub fn with_exit_code(self, exit_code: Option<i32>) -> Self {
        Self { exit_code, ..self }
    }

    /// Notes that the command signalled that no restart is pending.
    #[must_use]
    pub fn without_pending_restart(self) -> Self {
        Self { no_restart_pending: true, ..self }
    }

    /// Notes that this attempt did not touch the node.
    #[must_use]
    pub fn without_effect(self) -> Self {
        Self { had_no_effect: true, ..self }
    }
}

/// The point in a node update at which a hook runs. Hooks run for every operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AroundNode {
    /// Before work on a node starts.
    BeforeNode,
    /// After the node update, when the node is back in service.
    AfterNode,
    /// Repeatedly while the node is out of service.
    WhileOut,
}

/// Runs commands and hooks on the worker's machine.
#[async_trait]
pub trait Commands: Send + Sync {
    /// Returns the command's settings, if the configuration allows this run on this cluster.
    ///
    /// # Errors
    /// Returns the reason why the run is not allowed.
    fn terms(&self, cluster: &ClusterName, run: &Run) -> Result<Terms, Reason>;

    /// Returns the cluster's hook for this point in a node update, if one is configured.
    fn around(&self, _cluster: &ClusterName, _when: AroundNode) -> Option<Run> {
        None
    }

    /// The client through which the write probe writes to the cluster, as an application would. `None` means that the
    /// cluster is the worker's own event store.
    fn client(&self, _cluster: &ClusterName) -> Option<Arc<dyn EventLog>> {
        None
    }

    /// Whether the cluster's owner has agreed to our first write to it.
    fn may_write_to(&self, _cluster: &ClusterName) -> bool {
        true
    }

    /// Records that the user has consented to the first write to a cluster.
    fn allow_writes_to(&self, _cluster: &ClusterName) {}

    /// The name of the machine that the worker runs on. `None` means that only the worker's name identifies it.
    fn machine(&self) -> Option<String> {
        None
    }

    /// Runs the job until it exits or times out.
    async fn run(&self, job: Job) -> RunResult;
}

/// The [`Commands`] of a worker that has none configured.
pub struct NoCommands;

#[async_trait]
impl Commands for NoCommands {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        Err(unknown(run, &[]))
    }

    async fn run(&self, _: Job) -> RunResult {
        RunResult::new(Some("no commands are configured".into()), vec![])
    }
}

/// The rejection reason for a command that is not among the `known` configured ones.
pub fn unknown(run: &Run, known: &[&str]) -> Reason {
    let expected = match known {
        [] => "a command defined in the worker's configuration (none is defined)".into(),
        known => format!("a command defined in the worker's configuration: {}", known.join(", ")),
    };
    let remedy = format!(
        "correct the name, or add [commands.{}] to the configuration of every worker; a running worker must be \
         restarted to read it",
        run.command
    );
    Reason::of(Code::COMMAND_UNKNOWN, format!("command `{}`", run.command), expected, remedy)
}
