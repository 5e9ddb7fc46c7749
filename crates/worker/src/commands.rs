//! Commands that a request may name, and the worker's configuration describes.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use uuid::Uuid;

use crate::aggregate::{CommandTerms, DeclaredRestart, OnRestartTimeout, RestartKind};
use crate::domain::capacity::RESERVED_PLACES;
use crate::domain::ids::{Address, ClusterName, InstanceId, NodeName, UpdateId};
use crate::ports::EventLog;
use crate::update::event::{Reason, Role};
use crate::update::task::Run;

/// What a command does, as its configuration says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Terms {
    /// It is ended after this.
    pub limit: Duration,
    /// Whether the node's process or its machine is expected to restart with it.
    pub restarts: bool,
    restart_kind: RestartKind,
    restart_wait: Duration,
    on_restart_timeout: OnRestartTimeout,
}

impl Terms {
    /// How long a declared restart is waited for, unless the configuration says otherwise.
    pub const RESTART_WAIT: Duration = Duration::from_secs(600);

    /// Of a command that runs for so long at most, and restarts the node's process or nothing.
    pub fn new(limit: Duration, restarts: bool) -> Self {
        Self {
            limit,
            restarts,
            restart_kind: RestartKind::Process,
            restart_wait: Self::RESTART_WAIT,
            on_restart_timeout: OnRestartTimeout::Continue,
        }
    }

    /// The command restarts the machine: only a restart that begins after it has ended counts.
    #[must_use]
    pub fn restarting_the_machine(self) -> Self {
        Self { restarts: true, restart_kind: RestartKind::Machine, ..self }
    }

    /// The restart is waited for this long after the command.
    #[must_use]
    pub fn with_restart_wait(self, restart_wait: Duration) -> Self {
        Self { restart_wait, ..self }
    }

    /// The update parks if the restart is not seen in time. By default it continues with a warning.
    #[must_use]
    pub fn parking_on_restart_timeout(self) -> Self {
        Self { on_restart_timeout: OnRestartTimeout::Park, ..self }
    }

    /// As they are recorded.
    pub fn recorded(&self) -> CommandTerms {
        let restart = DeclaredRestart::new(self.restart_kind, self.restart_wait, self.on_restart_timeout);
        CommandTerms::new(self.limit, self.restarts.then_some(restart))
    }
}

/// One run of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Job {
    /// Its id: the same when it is run again after a crash.
    pub id: Uuid,
    /// What is run.
    pub run: Run,
    /// For which update.
    pub update: UpdateId,
    /// Of which cluster.
    pub cluster: ClusterName,
    /// For which node.
    pub node: NodeName,
    /// Its address in gossip.
    pub address: Option<Address>,
    /// Its instance.
    pub instance: InstanceId,
    /// Its role when it was taken in hand.
    pub role: Role,
}

impl Job {
    /// A run for this node of an update.
    pub fn new(
        id: Uuid,
        run: Run,
        update: UpdateId,
        cluster: ClusterName,
        node: NodeName,
        instance: InstanceId,
        role: Role,
    ) -> Self {
        Self { id, run, update, cluster, node, address: Option::None, instance, role }
    }
}

/// How a run ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunResult {
    /// Why it failed, in a few words.
    pub failed: Option<String>,
    /// The last that it said.
    pub said: Vec<String>,
    /// Its exit code, if it has one.
    pub exit_code: Option<i32>,
    /// Whether the command has signalled that no restart is pending.
    pub no_restart_pending: bool,
}

impl RunResult {
    /// It succeeded, or failed for that reason.
    pub fn new(failed: Option<String>, said: Vec<String>) -> Self {
        Self { failed, said, ..Self::default() }
    }

    /// The same, with an exit code.
    #[must_use]
    pub fn with_exit_code(self, exit_code: Option<i32>) -> Self {
        Self { exit_code, ..self }
    }

    /// The same, of a command that has signalled that no restart is pending.
    #[must_use]
    pub fn without_pending_restart(self) -> Self {
        Self { no_restart_pending: true, ..self }
    }
}

/// When a command of the configuration is run, whatever is done to the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AroundNode {
    /// Before a node is taken in hand.
    BeforeNode,
    /// When its turn is over, and it serves.
    AfterNode,
    /// Again and again while it is out of service.
    WhileOut,
}

/// Runs commands on the worker's machine, and knows its limits.
#[async_trait]
pub trait Commands: Send + Sync {
    /// What the command does, if it may be run so for that cluster.
    ///
    /// # Errors
    /// Why not.
    fn terms(&self, cluster: &ClusterName, run: &Run) -> Result<Terms, Reason>;

    /// The command that is run at that moment for each node of the cluster, if there is one.
    fn around(&self, _cluster: &ClusterName, _when: AroundNode) -> Option<Run> {
        Option::None
    }

    /// How many places of one type may be reserved at a time for that cluster, where a request asks for held capacity.
    fn reserved_places(&self, _cluster: &ClusterName) -> u32 {
        RESERVED_PLACES
    }

    /// A client of the cluster, as those have one who write to it. None: the worker's store is that cluster.
    fn client(&self, _cluster: &ClusterName) -> Option<Arc<dyn EventLog>> {
        Option::None
    }

    /// Runs it to its end, which comes within its limit.
    async fn run(&self, job: Job) -> RunResult;
}

/// There are none.
pub(super) struct None;

#[async_trait]
impl Commands for None {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        Err(unknown(run, &[]))
    }

    async fn run(&self, _: Job) -> RunResult {
        RunResult::new(Some("there are no commands".into()), vec![])
    }
}

/// Why a command that is not configured is not run.
pub fn unknown(run: &Run, known: &[&str]) -> Reason {
    Reason {
        code: "commandUnknown".into(),
        found: format!("command `{}`", run.command),
        wanted: match known {
            [] => "one of the worker's configuration, which has none".into(),
            known => format!("one of the worker's configuration: {}", known.join(", ")),
        },
        remedy: format!("correct the name, or add [commands.{}] to the configuration of every worker", run.command),
    }
}
