//! The released functions that run a subcommand, or that take the released [`Command`].

use std::sync::Arc;

use super::Command;
#[cfg(feature = "esdb")]
use super::{Cli, today::Today};
use crate::app::access::Grantee;
use crate::app::failure::Failure;
use crate::app::plan::PlanTarget;
use crate::app::validation::KnownCommands;
use crate::cli::args::operation::TaskArgs;
use crate::cli::args::request::{RequestArgs, Wish};
use crate::cli::args::worker::WorkerArgs;
use crate::cli::commands::grant::Grant;
use crate::cli::commands::init::{self, InitArgs};
use crate::cli::commands::list::{self, ListArgs};
use crate::cli::commands::plan::{self, AddedArgs, PlanArgs, PlanContext};
#[cfg(feature = "esdb")]
use crate::cli::commands::sim;
use crate::cli::commands::start::{self, StartArgs};
use crate::cli::commands::status::spans_clusters;
use crate::cli::commands::steer::follow_up::{AgainArgs, RollbackArgs};
use crate::cli::commands::{notify, rehearse};
use crate::cli::commands::{steer, worker};
use crate::cli::named::ShortId;
use crate::cli::output::format::Output;
use crate::cli::output::print::print;
use crate::cli::queries::cluster_polls::ClusterPolls;
#[cfg(feature = "esdb")]
use crate::cli::wire;
use crate::config::{Config, Settings};
use crate::domain::ids::UpdateId;
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::runner::Configured;
use crate::views::progress::Progress;
use crate::worker::{ClusterHandle, Commands, Neighbours, Worker};

/// Runs the subcommand of a [`Cli`].
#[cfg(feature = "esdb")]
pub async fn run_cli(cli: Cli) -> Result<Exit, Failure> {
    run_today(cli.into()).await
}

/// Runs the subcommand of a [`Today`].
#[cfg(feature = "esdb")]
pub async fn run_today(today: Today) -> Result<Exit, Failure> {
    crate::cli::dispatch::execute(today.into_command_line(), None).await
}

/// Builds a worker that manages every configured cluster. [`Config`] has no field for `cluster_dns`, so that key is
/// read from `config.file`, if the file exists.
#[cfg(feature = "esdb")]
pub async fn assemble(config: &Config, args: &WorkerArgs, clock: crate::ports::SystemClock) -> Result<Worker, Failure> {
    let from_file = match &config.file {
        Some(file) if file.is_file() => {
            Settings::load(&crate::config::Overrides { file: Some(file.clone()), ..Default::default() })?
        }
        _ => Settings::default(),
    };
    let settings = Settings { config: config.clone(), ..from_file };

    let (worker, _) = wire::build_worker(&settings, args, clock).await?;
    Ok(worker)
}

impl RequestArgs {
    /// Builds the request from the options and the `--from` document.
    ///
    /// # Errors
    /// Fails if the document is unreadable or invalid, if a [`Wish`] cannot express its operation, or if a waiver names
    /// a check that cannot be waived.
    pub fn wish(&self, config: &Config) -> Result<Wish, Failure> {
        let (wish, spec) = TaskArgs::default().request(self, config)?;
        if spec.operation.stops_the_instance() {
            return Ok(wish);
        }
        Err(Failure::usage(format!(
            "the document specifies {}; pass it to `start::run`",
            spec.operation.strategy_name()
        )))
    }
}

/// Requests an update.
pub async fn run_start(
    args: StartArgs,
    config: &Config,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    run_start_with(args, TaskArgs::default(), config, log, clock).await
}

/// Requests an update with the operation options in `added`.
pub async fn run_start_with(
    args: StartArgs,
    added: TaskArgs,
    config: &Config,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    let settings = Settings { config: config.clone(), ..Settings::default() };
    let connect = |_| std::future::ready(Err("this program has no access to EC2".to_owned()));
    let polls = ClusterPolls { config, clients: None, clock };
    start::execute(args, &added, &settings, connect, None, log, &polls).await
}

/// Prints the plan for a request. `cluster` must be the cluster that the request names.
pub async fn run_plan(
    args: &PlanArgs,
    wish: Wish,
    cluster: &ClusterHandle,
    log: &dyn EventLog,
    clock: Arc<dyn Clock>,
) -> Result<Exit, Failure> {
    run_plan_among(args, &AddedArgs::default(), &[], wish, (cluster, &Neighbours::new()), log, clock).await
}

/// Like [`run_plan`], and also checks for overlap with the other configured clusters.
///
/// `typed` is the original command line, from which the suggested `start` command is built.
pub async fn run_plan_among(
    args: &PlanArgs,
    added: &AddedArgs,
    typed: &[String],
    wish: Wish,
    (cluster, neighbours): (&ClusterHandle, &Neighbours),
    log: &dyn EventLog,
    clock: Arc<dyn Clock>,
) -> Result<Exit, Failure> {
    let shown = PlanContext {
        target: PlanTarget { cluster, neighbours },
        standing_worker: true,
        verbose: added.verbose,
        typed,
        spec: wish.request.strategy.into(),
        commands: KnownCommands::default(),
    };
    plan::show(args, shown, wish, log, async { None }, async { Vec::new() }, clock).await
}

/// Initialises the event store, unless it already has a checkpoint.
pub async fn run_init(args: InitArgs, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    if let Some(name) = &args.worker_user {
        let user = Grantee { name, groups: None };
        let grant = Grant { user, as_user: None, supports_policies: true, default_acl: false, dry_run: args.dry_run };
        grant.execute(log, &Config::default()).await?;
    }
    init::execute(&args, log, clock).await
}

/// Rolls back an update. If it has ended, requests a new update that restores the previous instance types.
pub async fn rollback(args: AgainArgs, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    steer::rollback_when(args, RollbackArgs::default(), log, clock).await
}

/// Prints an update's progress.
pub fn show(progress: &Progress, output: Output) -> Result<(), Failure> {
    match output {
        Output::Table => print(&progress.to_string()),
        Output::Json => print(&serde_json::to_string(progress).map_err(Failure::other)?),
    }
}

/// Runs a worker until it receives SIGTERM or SIGINT.
pub async fn run_worker(args: &WorkerArgs, worker: Worker) -> Result<Exit, Failure> {
    run_worker_with(args, worker, Arc::new(Configured::of(&Settings::default()))).await
}

/// Like [`run_worker`], with the commands that requests may run.
pub async fn run_worker_with(args: &WorkerArgs, worker: Worker, commands: Arc<dyn Commands>) -> Result<Exit, Failure> {
    worker::execute(args, worker, commands).await
}

/// Tests the notification channels in the file that `config` was read from.
pub async fn run_notify(args: &notify::NotifyArgs, config: &Config, clock: &dyn Clock) -> Result<Exit, Failure> {
    let notify = crate::config::notify::Notify::load(config.file.as_deref())?;
    notify::execute(args, &Settings { config: config.clone(), notify, ..Settings::default() }, clock).await
}

/// Rehearses an update and prints the report.
pub async fn run_rehearse(args: &rehearse::RehearseArgs) -> Result<Exit, Failure> {
    rehearse::execute(args, &rehearse::RehearsalExtras::default()).await
}

/// Like [`run_rehearse`], with the operation, hook and freeze options in `added`.
pub async fn run_rehearse_with(
    args: &rehearse::RehearseArgs,
    added: &rehearse::RehearsalExtras,
) -> Result<Exit, Failure> {
    rehearse::execute(args, added).await
}

/// Serves a simulated cluster until SIGTERM or SIGINT.
#[cfg(feature = "esdb")]
pub async fn run_sim(args: &sim::SimArgs) -> Result<Exit, Failure> {
    run_sim_with(args, sim::AddedSimArgs::default()).await
}

/// Like [`run_sim`], with optional node hardening.
#[cfg(feature = "esdb")]
pub async fn run_sim_with(args: &sim::SimArgs, added: sim::AddedSimArgs) -> Result<Exit, Failure> {
    sim::execute(args, added, sim::AwsArgs::default(), sim::InstanceArgs::default()).await
}

/// Returns the id lookup for a `status` command that names no update and no cluster, if several clusters are
/// configured.
pub fn of_several_clusters(command: &Command, config: &Config) -> Option<ShortId> {
    let Command::Status(args) = command else { return None };
    spans_clusters(args, config).then_some(ShortId::TheOnly)
}

/// Returns `command` with `update` in place of its abbreviated or omitted id.
pub fn about(update: UpdateId, mut command: Command) -> Command {
    match &mut command {
        Command::Start(args) => args.request.supersede = Some(update),
        Command::Plan(args) => args.request.supersede = Some(update),
        Command::Status(args) => args.id = Some(update),
        Command::Resume(args) => args.id = Some(update),
        Command::Watch(args) => args.id = update,
        Command::History(args) => args.id = update,
        Command::Pause(args) => args.id = update,
        Command::Cancel(args) => args.id = update,
        Command::Approve(args) => args.id = update,
        Command::Retry(args) | Command::Rollback(args) => args.id = update,
        _ => {}
    }
    command
}

/// A source of update states from a projection. `list` accepts one but never calls it.
#[doc(hidden)]
#[async_trait::async_trait]
pub trait UpdateStates: Send + Sync {
    /// Returns an update's state, or `None` if the projection has none or is unavailable.
    async fn state(&self, update: UpdateId) -> Option<serde_json::Value>;
}

/// Prints the updates of the clusters, newest first.
pub async fn run_list(
    args: ListArgs,
    config: &Config,
    log: &dyn EventLog,
    _states: Option<&dyn UpdateStates>,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    list::execute(args, config, None, log, clock).await
}
