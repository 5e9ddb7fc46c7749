//! Commands, hooks, scavenges and the write probe when an operator intervenes or the worker crashes. The tests check
//! the resulting state of the simulated world.

mod canary;
mod clock_steps;
mod data_loss;
mod denials;
mod failover;
mod forgotten;
mod hooks;
mod large_events;
mod lasting_faults;
mod missing_nodes;
mod outages;
mod peer_calls;
mod preconditions;
mod recovery;
mod refusals;
mod repetition;
mod restarts;
mod scavenges;
mod silent_boot;
mod sleeps;
mod slow_store;
mod sold_out_without_store;
mod verdicts;
mod waiting;
mod workloads;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::domain::ids::ClusterName;
use esdb_rollout_core::domain::reason::Code;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::event::{Operation, Reason, Run, Spec};
use esdb_rollout_core::ports::{Expected, NewEvent};
use esdb_rollout_core::update::History;
use esdb_rollout_rig::{Rig, Snapshot, put_spec};
use esdb_rollout_sim::world::SimWorld;
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};
use esdb_rollout_worker::{AroundNode, Commands, Job, RunResult, Stop, Terms, WorkerError};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use uuid::Uuid;

const LIMIT: Duration = Duration::from_secs(4 * 3600);

/// How long every command and hook takes.
const RUN_TIME: Duration = Duration::from_secs(15);

/// The timeout of every command and hook.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The read-only replica, `esdb-4`, which is updated first.
const REPLICA: usize = 3;

/// The settings of a command that restarts nothing.
fn without_restart(timeout: Duration) -> Terms {
    Terms::new(timeout, false)
}

/// The settings of a command that declares a restart of its node's process.
fn with_restart(timeout: Duration) -> Terms {
    Terms::new(timeout, true)
}

const fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// What the command `patch` does to the node with this index.
type Script = Box<dyn Fn(&SimWorld, usize) -> RunResult + Send + Sync>;

/// The workers' machine. The command `patch` runs `script`, `drain` and `refill` update a proxy, and `alarm` is a
/// health check without side effects.
struct Shell {
    world: SimWorld,
    /// The settings of `patch`.
    terms: Terms,
    script: Script,
    /// The commands and hooks that exit with an error.
    failing: Mutex<BTreeSet<&'static str>>,
    /// The nodes that `drain` has removed from the proxy, and `refill` has not put back.
    drained: Mutex<BTreeSet<String>>,
    /// Every run that was started.
    jobs: Mutex<Vec<Job>>,
}

impl Shell {
    fn new(rig: &Rig) -> Arc<Self> {
        Self::with(rig, without_restart(TIMEOUT), |_, _| RunResult::default())
    }

    fn with(
        rig: &Rig,
        terms: Terms,
        script: impl Fn(&SimWorld, usize) -> RunResult + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            world: rig.world.clone(),
            terms,
            script: Box::new(script),
            failing: Default::default(),
            drained: Default::default(),
            jobs: Default::default(),
        })
    }

    /// Makes these commands fail from now on, and all others succeed.
    fn fail(&self, commands: &[&'static str]) {
        *self.failing.lock().unwrap() = commands.iter().copied().collect();
    }

    fn drained(&self) -> Vec<String> {
        self.drained.lock().unwrap().iter().cloned().collect()
    }

    /// The runs of a command that have been started.
    fn runs(&self, command: &str) -> Vec<Job> {
        self.jobs.lock().unwrap().iter().filter(|job| job.run.command == command).cloned().collect()
    }

    /// Waits until a command has been started `times` times.
    async fn until(&self, command: &str, times: usize) {
        let started = async {
            while self.runs(command).len() < times {
                sleep(Duration::from_millis(100)).await;
            }
        };

        tokio::time::timeout(seconds(3600), started).await.unwrap_or_else(|_| panic!("{command} does not run"));
    }

    /// Starts a worker that is configured with a subset of the hooks `drain`, `refill` and `alarm`.
    fn worker(self: &Arc<Self>, rig: &Rig, number: u128, hooks: &'static [&'static str]) -> Process {
        Configuration { shell: self.clone(), hooks, refused: None }.worker(rig, number)
    }
}

/// One worker's view of a [`Shell`]: it runs only these hooks.
struct Configuration {
    shell: Arc<Shell>,
    hooks: &'static [&'static str],
    /// The command whose variable this worker lacks.
    refused: Option<&'static str>,
}

impl Configuration {
    fn worker(self, rig: &Rig, number: u128) -> Process {
        let (task, stop) = rig.spawn_with(rig.worker(number), Arc::new(self));
        Process { task, stop }
    }
}

#[async_trait]
impl Commands for Configuration {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        if self.refused == Some(&run.command) {
            let found = format!("`{}` cannot run: the variable TOKEN is empty or not set", run.command);
            return Err(Reason::of(Code::COMMAND_REFUSED, found, "a value", "set it"));
        }
        Ok(if run.command == "patch" { self.shell.terms } else { without_restart(TIMEOUT) })
    }

    fn around(&self, _: &ClusterName, when: AroundNode) -> Option<Run> {
        let name = match when {
            AroundNode::BeforeNode => "drain",
            AroundNode::AfterNode => "refill",
            _ => "alarm",
        };
        self.hooks.contains(&name).then(|| Run::of(name))
    }

    async fn run(&self, job: Job) -> RunResult {
        let shell = &self.shell;
        let command = job.run.command.as_str();
        shell.jobs.lock().unwrap().push(job.clone());

        sleep(if command == "alarm" { seconds(1) } else { RUN_TIME }).await;
        if shell.failing.lock().unwrap().contains(command) {
            return RunResult::new(Some("exit code 1".into()), vec!["no".into()]).with_exit_code(Some(1));
        }

        match command {
            "drain" => _ = shell.drained.lock().unwrap().insert(job.node.to_string()),
            "refill" => _ = shell.drained.lock().unwrap().remove(job.node.as_str()),
            "patch" => {
                let n = shell.world.with(|w| (0..w.node_count()).find(|n| *w.instance_of(*n) == job.instance));
                // The instance may have been replaced meanwhile.
                if let Some(n) = n {
                    return (shell.script)(&shell.world, n);
                }
            }
            _ => {}
        }
        RunResult::default()
    }
}

/// A worker process. Dropping it acts like `kill -9`: commands that it has started keep running.
struct Process {
    task: JoinHandle<Result<(), WorkerError>>,
    stop: watch::Sender<Stop>,
}

impl Process {
    /// Acts like SIGTERM, and waits for the exit.
    async fn terminate(mut self) {
        self.stop.send(Stop::AtSafePoint).unwrap();
        (&mut self.task).await.unwrap().unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn patch() -> Spec {
    Spec::new(Operation::Run(Run::of("patch")))
}

/// Appends the request for `spec`. A resize is to `m6i.xlarge`.
async fn start(rig: &Rig, spec: &Spec) {
    let resizes = spec.operation == Operation::Resize;
    let mut data = json!({ "cluster": "prod", "targetInstanceType": resizes.then_some("m6i.xlarge") });
    put_spec(spec, &mut data);
    append_request(rig, data).await;
}

/// Appends an event, and retries until the event store accepts it.
async fn append(rig: &Rig, stream: &str, expected: Expected, event_type: &str, data: Value) {
    let id = Uuid::new_v5(&Uuid::nil(), format!("{event_type}{data}").as_bytes());
    let event = NewEvent { id, event_type: event_type.into(), data, metadata: json!({}) };
    while rig.log.append(&stream.into(), expected, vec![event.clone()]).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
}

/// Appends the first event of the rig's update.
async fn append_request(rig: &Rig, data: Value) {
    append(rig, rig.update.stream().as_str(), Expected::NoStream, "UpdateRequested", data).await;
}

/// Asserts that `text` contains each of `parts`.
#[track_caller]
fn assert_contains(text: impl ToString, parts: &[&str]) {
    let text = text.to_string();
    for part in parts {
        assert!(text.contains(part), "expected {part:?} in: {text}");
    }
}

/// Returns the code with which the update is parked, if it is.
fn park_code(stream: &Snapshot) -> Option<&str> {
    stream.state().parked.as_ref().map(|parked| parked.code.as_str())
}

/// Returns the phase that `status` shows for the first node.
fn phase(stream: &Snapshot) -> String {
    stream.status()["nodes"][0]["phase"].as_str().unwrap().to_owned()
}
