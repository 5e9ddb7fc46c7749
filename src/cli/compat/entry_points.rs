//! The released functions that run a subcommand, or that take the released [`Command`].

use std::sync::Arc;

use super::Command;
#[cfg(all(feature = "esdb", feature = "ec2"))]
use super::{Cli, today::Today};
use crate::app::validation::KnownCommands;
use crate::cli::command::{self, AgainArgs, RollbackArgs};
use crate::cli::failure::Failure;
use crate::cli::named::{self, ShortId};
use crate::cli::plan::{self, AddedArgs, PlanArgs, PlanContext};
use crate::cli::request::{RequestArgs, Wish};
use crate::cli::start::{self, StartArgs, TaskArgs};
use crate::cli::worker::{self, WorkerArgs};
use crate::cli::{Output, print};
#[cfg(feature = "store")]
use crate::cli::{notify, rehearse};
#[cfg(all(feature = "esdb", feature = "ec2"))]
use crate::cli::{sim, wire};
use crate::config::{Config, Settings};
use crate::domain::ids::UpdateId;
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::runner::Configured;
use crate::views::progress::Progress;
use crate::worker::{ClusterHandle, Commands, Neighbours, Worker};

/// Does what a released command line says.
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub async fn run_cli(cli: Cli) -> Result<Exit, Failure> {
    run_today(cli.into()).await
}

/// Does what the command line says.
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub async fn run_today(today: Today) -> Result<Exit, Failure> {
    wire::execute(today.into_command_line()).await
}

impl RequestArgs {
    /// What is asked for, a document read.
    ///
    /// # Errors
    /// A document that cannot be read or understood, or whose operation a [`Wish`] cannot express; and a waiver of what may not be waived.
    pub fn wish(&self, config: &Config) -> Result<Wish, Failure> {
        let (wish, spec) = TaskArgs::default().request(self, config)?;
        if spec.operation.stops_the_instance() {
            return Ok(wish);
        }
        Err(Failure::usage(format!(
            "the document asks for {}; pass it to `start::run`",
            spec.operation.strategy_name()
        )))
    }
}

/// Asks for an update.
pub async fn run_start(
    args: StartArgs,
    config: &Config,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    run_start_with(args, TaskArgs::default(), config, log, clock).await
}

/// Asks for an update, perhaps with something else to do to each node.
pub async fn run_start_with(
    args: StartArgs,
    added: TaskArgs,
    config: &Config,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    let settings = Settings { config: config.clone(), ..Settings::default() };
    start::execute(args, &added, &settings, log, clock).await
}

/// Shows the plan of what would be asked for. The cluster was made of the wish's own name.
pub async fn run_plan(
    args: &PlanArgs,
    wish: Wish,
    cluster: &ClusterHandle,
    log: &dyn EventLog,
    clock: Arc<dyn Clock>,
) -> Result<Exit, Failure> {
    run_plan_among(args, &AddedArgs::default(), &[], wish, (cluster, &Neighbours::new()), log, clock).await
}

/// The same, with the other clusters that are configured. `typed`: the command line, of which the one that starts the update is made.
pub async fn run_plan_among(
    args: &PlanArgs,
    added: &AddedArgs,
    typed: &[String],
    wish: Wish,
    (cluster, neighbours): (&ClusterHandle, &Neighbours),
    log: &dyn EventLog,
    clock: Arc<dyn Clock>,
) -> Result<Exit, Failure> {
    let (spec, commands) = (wish.request.strategy.into(), KnownCommands::default());
    let shown = PlanContext { verbose: added.verbose, typed, spec, commands };
    plan::show(args, shown, wish, (cluster, neighbours), log, clock).await
}

/// Brings back what an update has done; of one that has ended, by a new one.
pub async fn rollback(args: AgainArgs, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    command::rollback_when(args, RollbackArgs::default(), log, clock).await
}

/// Prints where an update is.
pub fn show(progress: &Progress, output: Output) -> Result<(), Failure> {
    match output {
        Output::Table => print(&progress.to_string()),
        Output::Json => print(&serde_json::to_string(progress).map_err(Failure::other)?),
    }
}

/// Runs a worker until it is asked to stop.
pub async fn run_worker(args: &WorkerArgs, worker: Worker) -> Result<Exit, Failure> {
    run_worker_with(args, worker, Arc::new(Configured::of(&Settings::default()))).await
}

/// Runs a worker until it is asked to stop, with commands that requests may name.
pub async fn run_worker_with(args: &WorkerArgs, worker: Worker, commands: Arc<dyn Commands>) -> Result<Exit, Failure> {
    worker::execute(args, worker, commands).await
}

/// Tests the receivers of the file that the configuration was read from.
#[cfg(feature = "store")]
pub async fn run_notify(args: &notify::NotifyArgs, config: &Config, clock: &dyn Clock) -> Result<Exit, Failure> {
    let notify = crate::config::notify::Notify::load(config.file.as_deref())?;
    notify::execute(args, &Settings { config: config.clone(), notify, ..Settings::default() }, clock).await
}

/// Rehearses an update, and prints what came of it.
#[cfg(feature = "store")]
pub async fn run_rehearse(args: &rehearse::RehearseArgs) -> Result<Exit, Failure> {
    rehearse::execute(args, &rehearse::RehearsalExtras::default()).await
}

/// Rehearses an update, perhaps with something else that is done to each node.
#[cfg(feature = "store")]
pub async fn run_rehearse_with(
    args: &rehearse::RehearseArgs,
    added: &rehearse::RehearsalExtras,
) -> Result<Exit, Failure> {
    rehearse::execute(args, added).await
}

/// Serves a simulated cluster until it is told to stop.
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub async fn run_sim(args: &sim::SimArgs) -> Result<Exit, Failure> {
    run_sim_with(args, sim::AddedSimArgs::default()).await
}

/// Serves a simulated cluster, which may be hardened, until it is told to stop.
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub async fn run_sim_with(args: &sim::SimArgs, added: sim::AddedSimArgs) -> Result<Exit, Failure> {
    sim::execute(args, added, sim::AwsArgs::default()).await
}

/// A status without a name is of the only cluster that is configured; of several, it is of the only update under way.
pub fn of_several_clusters(command: &Command, config: &Config) -> Option<ShortId> {
    let Command::Status(args) = command else { return None };
    named::implied_by_status(args, config)
}

/// The command with the update that was found for it.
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
