//! `rehearse`: runs a complete update on a simulated cluster and EC2, and prints its history and a report.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

use clap::builder::Resettable;
use clap::{Arg, ArgMatches, Args, FromArgMatches, Id, ValueEnum};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use crate::aggregate::{History, Operation, Spec};
use crate::cli::args::operation::{TaskArgs, named_operation, strategy_parser};
use crate::cli::args::request::word;
pub use crate::cli::compat::entry_points::{run_rehearse as run, run_rehearse_with as run_with};
use crate::cli::failure::{Failure, ignore_broken_pipe};
use crate::cli::{Output, duration, fresh_id, note, print, print_screen};
use crate::config::Settings;
use crate::domain::ids::{InstanceType, NodeName};
use crate::esdb::{EventStoreLog, HttpAdmin};
use crate::exit::{self, Exit};
use crate::ports::{ClusterAdmin, SystemClock};
use crate::rehearsal::{
    Aside, Asides, Beside, Folder, Look, Options, RehearsalError, RehearsalProgress, START_TYPE, Stage, StageError,
    UPGRADE, VERSION, WORKER, Wishes, first_answer_timeout, known_faults,
};
use crate::serve::{self, Sights};
use crate::sim::model::Fault;
use crate::update::event::{OnFailure, OnSilentNode};
use crate::update::limits::FIRST_ANSWER_TIMEOUT;
use crate::update::strategy::Strategy;
use crate::views::plain;
use crate::views::screen::Screen;
use crate::views::timeline::Line;
use crate::views::trouble::{Account, Heard};

/// Options of `rehearse`.
#[derive(Args, Debug)]
#[command(after_help = after_help())]
pub struct RehearseArgs {
    /// Seed for the simulator; the same seed gives the same cluster [default: random, and printed]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Speed-up of EC2 transitions, boot and catch-up relative to real time
    #[arg(long, default_value_t = 10.0)]
    pub speed: f64,
    /// Number of voting nodes
    #[arg(long, default_value_t = 3)]
    pub nodes: usize,
    /// Number of read-only replicas
    #[arg(long, default_value_t = 1)]
    pub replicas: usize,
    /// Operation to apply to each node
    #[arg(long, value_enum, default_value_t)]
    pub strategy: StrategyName,
    /// The target instance type, or several in the syntax of `start --target-type`.
    #[arg(long, default_value = "m6i.xlarge", help = format!("Target instance type, or per-node types such as m6i.xlarge,esdb-4=m6i.2xlarge; the nodes start as {START_TYPE}, except with --fault overload [default: m6i.xlarge]"), hide_default_value = true)]
    pub target_type: String,
    /// Instance types to try, in order, if the target type fails to start
    #[arg(long, visible_alias = "fallback-type", value_name = "TYPE,…", value_delimiter = ',')]
    pub fallback_types: Vec<String>,
    /// Action to take after a failure [default: rollBackNode]
    #[arg(long, value_parser = word::<OnFailure>(&["rollBackNode", "rollBackAll", "hold"]))]
    pub on_failure: Option<OnFailure>,
    /// Action to take if a node stays unresponsive while its instance is running [default: hold]
    #[arg(long, value_parser = word::<OnSilentNode>(&["hold", "reboot"]))]
    pub on_silent_node: Option<OnSilentNode>,
    /// Fault to inject, or `list` to describe them all; repeatable
    #[arg(long, value_name = "NAME")]
    pub fault: Vec<String>,
    /// Kill the worker when the first instance stops, so that another worker takes over
    #[arg(long)]
    pub kill_worker: bool,
    /// Enable TLS and users with minimal permissions
    #[arg(long)]
    pub tls: bool,
    /// EventStoreDB version to simulate
    #[arg(long, default_value = VERSION)]
    pub server_version: String,
    /// Time out after this duration, such as 90, 15m or 2h
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "15m")]
    pub timeout: Duration,
    /// Output format of the report
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
}

/// The two strategies that [`RehearseArgs`] can hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum StrategyName {
    /// Resize: stop the instance, change its type, and start it.
    #[default]
    #[value(name = "Ec2InstanceTypeUpdate")]
    InstanceType,
    /// Restart: stop the instance and start it.
    #[value(name = "Ec2InstanceRestart")]
    Restart,
}

impl From<StrategyName> for Strategy {
    fn from(name: StrategyName) -> Self {
        match name {
            StrategyName::InstanceType => Strategy::Ec2InstanceTypeUpdate,
            StrategyName::Restart => Strategy::Ec2InstanceRestart,
        }
    }
}

/// The operation, hook and freeze options of `rehearse`.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RehearsalExtras {
    #[command(flatten)]
    shared: SharedOptions,
    /// Run hooks that drain each node from a simulated proxy before its update, and undrain it afterwards
    #[arg(long)]
    hooks: bool,
    /// Freeze the cluster during the first node update, and thaw it after the update has waited this long
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    freeze: Option<Duration>,
    #[command(flatten)]
    group: GroupArgs,
    /// The value of `--strategy`, where [`StrategyName`] cannot hold it.
    #[arg(skip)]
    named: Option<Operation>,
}

/// The Auto Scaling option that `rehearse` and `sim` share.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupArgs {
    /// Put the nodes into an Auto Scaling group, which terminates a member that stops unless it is suspended
    #[arg(long)]
    pub auto_scaling_group: bool,
}

/// The options that `rehearse` shares with `start`.
///
/// Their declarations are copied from [`TaskArgs`] at run time. Flattening `TaskArgs` would add options that the
/// simulator does not support, and splitting it would change its public fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct SharedOptions {
    run: Option<String>,
    hold_capacity: bool,
    max_write_gap: Option<Duration>,
    canary: Option<Duration>,
}

impl Args for SharedOptions {
    fn augment_args(command: clap::Command) -> clap::Command {
        let start = TaskArgs::augment_args(clap::Command::new("start"));
        let shared = start.get_arguments().filter_map(|option| match option.get_id().as_str() {
            // A rehearsal has only one command, and accepts `--target-type` with it.
            "run" => {
                let run = option.clone().value_parser([UPGRADE]);
                Some(run.conflicts_with(Resettable::<Id>::Reset).conflicts_with("strategy"))
            }
            "hold_capacity" | "max_write_gap" | "canary" => Some(option.clone()),
            _ => None,
        });
        command.args(shared)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for SharedOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut options = Self::default();
        options.update_from_arg_matches(matches).map(|()| options)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.run = matches.get_one("run").cloned().or(self.run.take());
        self.hold_capacity |= matches.get_flag("hold_capacity");
        self.max_write_gap = matches.get_one("max_write_gap").copied().or(self.max_write_gap);
        self.canary = matches.get_one("canary").copied().or(self.canary);
        Ok(())
    }
}

impl RehearsalExtras {
    pub(crate) fn read_strategy(&mut self, options: &ArgMatches) {
        self.named = named_operation(options);
    }

    /// Builds the spec that `start` would build from the same options.
    fn spec(&self, strategy: StrategyName) -> Result<Spec, Failure> {
        let Self { shared: SharedOptions { run, hold_capacity, max_write_gap, canary }, named, .. } = self.clone();
        let options = TaskArgs { run, hold_capacity, max_write_gap, canary, named, ..TaskArgs::default() };
        options.spec(Some(strategy.into()), Spec::default()).map_err(Failure::usage)
    }
}

/// Makes `--strategy` also accept the operations that [`StrategyName`] cannot hold.
pub(crate) fn with_every_strategy(strategy: Arg) -> Arg {
    strategy.value_parser(strategy_parser(StrategyName::InstanceType, StrategyName::Restart)).default_value("resize")
}

fn after_help() -> String {
    format!(
        "\
Your infrastructure is not touched: the cluster and EC2 are simulated, and listen only on this machine. The worker is
the real one, and stores the update's events in the cluster that it is updating. A probe writes to that cluster
throughout, and at the end every acknowledged write must be present exactly once.

With --tls, the nodes use certificates generated for this run, and each client has its own user with minimal
permissions.

Faults (see `--fault list`): {}.

--output json prints one object on one line: verdict (completed, failed, cancelled, rejected, parked, running), seed,
speed, events, elections, wallSeconds, timesUnavoidable, waits {{unavoidableSeconds, gatesSeconds, ratio}}, writes
{{acknowledged, lost, duplicated, longestGapMs}}, and nodes in update order: name, roleAtSelection, fromType, toType,
seconds {{prepare, stop, modify, start, rejoin, catchUp, total}}, result (updated, rolledBack, failed, pending).

{}
If a write was lost or duplicated, an update that completed exits with 1.

Examples:
  esdb-rollout rehearse
  esdb-rollout rehearse --tls
  esdb-rollout rehearse --nodes 5 --replicas 0 --target-type r6i.xlarge
  esdb-rollout rehearse --strategy scavenge
  esdb-rollout rehearse --run upgrade
  esdb-rollout rehearse --hooks
  esdb-rollout rehearse --freeze 10s
  esdb-rollout rehearse --auto-scaling-group
  esdb-rollout rehearse --target-type m6i.xlarge,esdb-4=m6i.2xlarge
  esdb-rollout rehearse --fault start-capacity --fault throttled
  esdb-rollout rehearse --fault store-stalls --max-write-gap 5s
  esdb-rollout rehearse --fault overload --canary 10s
  esdb-rollout rehearse --fault capacity --fallback-types r6i.xlarge",
        fault_names(),
        exit::REHEARSAL_HELP
    )
}

/// Formats the table for `--fault list`: each fault, the update's expected outcome, and a description.
pub(crate) fn faults() -> Screen {
    let rows = known_faults().map(|(name, what)| vec![name, Fault::ends(name), what]);
    Screen::of_table(&["FAULT", "OUTCOME", "DESCRIPTION"], rows)
}

/// Lists the fault names for `--help`.
pub(crate) fn fault_names() -> String {
    known_faults().map(|(name, _)| name).collect::<Vec<_>>().join(", ")
}

/// Replaces retired fault names with their current names, and prints a note for each.
pub(crate) fn current_fault_names(names: &[String]) -> Vec<String> {
    let known = |name: &String| match Fault::renamed(name) {
        Some(now) => {
            note(&format!("the fault `{name}` is now called `{now}`"));
            now.to_owned()
        }
        None => name.clone(),
    };
    names.iter().map(known).collect()
}

/// Returns a random seed that is short enough to type.
pub(crate) fn fresh_seed() -> u64 {
    fresh_id().as_u64_pair().1 % 1_000_000
}

/// Rehearses an update and prints the report.
pub(crate) async fn execute(args: &RehearseArgs, added: &RehearsalExtras) -> Result<Exit, Failure> {
    if args.fault.iter().any(|name| name == "list") {
        print_screen(&faults())?;
        return Ok(Exit::Completed);
    }
    let spec = added.spec(args.strategy)?;
    let options = Options {
        wishes: Wishes {
            seed: args.seed.unwrap_or_else(fresh_seed),
            speed: args.speed,
            voters: args.nodes,
            replicas: args.replicas,
            version: args.server_version.clone(),
            target_type: InstanceType::from(args.target_type.trim().to_lowercase().as_str()),
            fallback_types: args
                .fallback_types
                .iter()
                .map(|t| InstanceType::from(t.trim().to_lowercase().as_str()))
                .collect(),
            faults: current_fault_names(&args.fault),
            tls: args.tls.then_some(Folder::Temporary),
            atom_pub: false,
        },
        strategy: spec.operation.lifecycle_strategy(),
        on_failure: args.on_failure,
        on_silent_node: args.on_silent_node,
        kill_worker: args.kill_worker,
        time_limit: args.timeout,
    };
    let GroupArgs { auto_scaling_group } = added.group;
    let beside = Beside { hooks: added.hooks, freeze: added.freeze, auto_scaling_group, ..Beside::default() };
    let mut display = RehearsalDisplay::new(args.output, beside.asides.clone());
    let mut shown = |progress: RehearsalProgress<'_>, history: &History| display.show(progress, history, &options);
    let report = crate::rehearsal::rehearse(&options, &spec, &beside, &mut shown).await;
    display.finish();
    let report = report.map_err(failure)?;
    match args.output {
        Output::Table => ignore_broken_pipe(print("").and_then(|()| print_screen(&report.screen())))?,
        Output::Json => ignore_broken_pipe(print(&report.json().map_err(Failure::other)?.to_string()))?,
    }
    ignore_broken_pipe(display.write_error.map_or(Ok(()), Err))?;
    Ok(report.exit)
}

fn failure(error: RehearsalError) -> Failure {
    match error {
        RehearsalError::Stage(StageError::Wish(error)) => Failure::usage(error),
        other => Failure::other(other),
    }
}

/// Displays progress: the history on stdout in table format, and a live line per node if stderr is a terminal.
struct RehearsalDisplay {
    /// Whether the history is printed.
    lines: bool,
    shown: usize,
    asides: Asides,
    live: Option<Live>,
    /// The first error from writing to stdout. It is returned after the rehearsal.
    write_error: Option<Failure>,
}

struct Live {
    area: MultiProgress,
    headline: ProgressBar,
    writes: ProgressBar,
    nodes: BTreeMap<NodeName, ProgressBar>,
}

fn bar(template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner());
    ProgressBar::new_spinner().with_style(style)
}

impl RehearsalDisplay {
    fn new(output: Output, asides: Asides) -> Self {
        let live = std::io::stderr().is_terminal().then(|| {
            let area = MultiProgress::new();
            let headline = area.add(bar("{spinner} {wide_msg}"));
            headline.enable_steady_tick(Duration::from_millis(120));
            let writes = area.add(bar("  {wide_msg}"));
            Live { area, headline, writes, nodes: BTreeMap::new() }
        });
        Self { lines: output == Output::Table, shown: 0, asides, live, write_error: None }
    }

    fn show(&mut self, progress: RehearsalProgress<'_>, history: &History, options: &Options) {
        match progress {
            RehearsalProgress::Ready(stage) => {
                self.message(&startup_message(stage, options));
                match page(stage) {
                    Ok(link) => self.message(&format!("watch and control the update in a browser: {link}")),
                    Err(error) => self.message(&format!("cannot serve the web page: {error}")),
                }
            }
            RehearsalProgress::Looked(snapshot) => {
                for recorded in snapshot.history.iter().skip(self.shown) {
                    self.print_side_events(recorded.at);
                    self.line(&Line::in_history(recorded, history).to_string());
                }
                self.shown = snapshot.history.len();
                if let Some(live) = &mut self.live {
                    live.show_nodes(&snapshot, history);
                }
            }
            RehearsalProgress::WorkerKilled => self.message("killed the worker and started another"),
        }
    }

    /// Prints the side events (hook runs and the freeze) up to `moment`.
    fn print_side_events(&mut self, moment: jiff::Timestamp) {
        for Aside { at, name, node, told: message, .. } in self.asides.take_until(moment) {
            let (at, node) = (at.strftime("%H:%M:%SZ"), node.as_ref().map_or("", NodeName::as_str));
            // Aligned with the history's columns. A side event has no revision.
            self.line(&format!("{at}  {:>4}  {name:<28}  {node:<10}  {message}", "-"));
        }
    }

    /// Prints a line of the history to stdout.
    fn line(&mut self, text: &str) {
        if !self.lines {
            return;
        }
        let printed = match &self.live {
            Some(live) => live.area.suspend(|| print(text)),
            None => print(text),
        };
        if let Err(failure) = printed {
            self.lines = false;
            self.write_error.get_or_insert(failure);
        }
    }

    /// Prints a message to stderr without corrupting the live display.
    fn message(&self, text: &str) {
        match &self.live {
            Some(live) => live.area.suspend(|| note(text)),
            None => note(text),
        }
    }

    fn finish(&mut self) {
        self.print_side_events(jiff::Timestamp::MAX);
        if let Some(Live { area, headline, writes, nodes }) = &self.live {
            headline.finish_and_clear();
            writes.finish_and_clear();
            nodes.values().for_each(ProgressBar::finish_and_clear);
            // An error means that the terminal is gone, so there is nowhere to report it.
            drop(area.clear());
        }
    }
}

impl Live {
    fn show_nodes(&mut self, snapshot: &Look<'_>, history: &History) {
        let progress = Account::in_history(snapshot.update, history, &Heard::default(), snapshot.at).progress;
        self.headline.set_message(progress.headline());
        let gap = snapshot.writes.longest_gap.as_millis();
        self.writes.set_message(format!("{} writes acknowledged, longest gap {gap} ms", snapshot.writes.acknowledged));
        for node in &progress.nodes {
            let line =
                self.nodes.entry(node.name.clone()).or_insert_with(|| self.area.add(bar("  {prefix} {wide_msg}")));
            line.set_prefix(format!("{:<10}", plain(node.name.as_str())));
            line.set_message(node.line());
            line.tick();
        }
    }
}

/// Serves the worker's web page for the duration of the rehearsal, and returns its URL.
fn page(stage: &Stage) -> anyhow::Result<String> {
    let admin: Arc<dyn ClusterAdmin> = Arc::new(HttpAdmin::new(stage.admin(WORKER))?);
    let sights = Sights {
        worker: "rehearsal".into(),
        config: Settings::parse("the rehearsal's configuration".as_ref(), &stage.config_file(WORKER))?.config,
        log: Arc::new(EventStoreLog::new(stage.store("page", WORKER))?),
        admins: BTreeMap::from([(stage.cluster(), admin)]),
        clock: Arc::new(SystemClock::start()),
    };
    Ok(serve::for_one(sights, "guest", &fresh_id().simple().to_string())?)
}

fn startup_message(stage: &Stage, options: &Options) -> String {
    let Wishes { seed, speed, voters, replicas, faults, .. } = &options.wishes;
    let addresses: Vec<String> = stage.addresses.iter().map(ToString::to_string).collect();
    let faults = if faults.is_empty() { String::new() } else { format!(", faults {}", faults.join(", ")) };
    let timeout = first_answer_timeout(*speed);
    let shortened = if timeout < FIRST_ANSWER_TIMEOUT {
        format!(
            "; a node counts as unresponsive after {} s here, and after {} s in production (first_answer_timeout_seconds)",
            timeout.as_secs(),
            FIRST_ANSWER_TIMEOUT.as_secs()
        )
    } else {
        String::new()
    };
    format!(
        "simulated: {voters} voting, {replicas} read-only at {}, EC2 at {}; seed {seed}, speed {speed}{faults}{shortened}",
        addresses.join(", "),
        stage.ec2_url()
    )
}

#[cfg(all(test, feature = "esdb", feature = "ec2"))]
mod tests {
    use super::*;
    use crate::cli::command_line::{CliCommand, CommandLine};

    fn spec(subcommand: &str, options: &str) -> Option<Spec> {
        match CommandLine::read_from(["x", subcommand].into_iter().chain(options.split_whitespace())).ok()?.command {
            CliCommand::Rehearse { args, extras } => extras.spec(args.strategy).ok(),
            CliCommand::Start { args, operation } => operation.spec(args.request.strategy, Spec::default()).ok(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_options_of_start_mean_the_same_in_a_rehearsal() {
        for (options, operation) in [
            ("", Some("resize")),
            ("--strategy resize --hold-capacity", Some("resize")),
            ("--strategy restart", Some("restart")),
            ("--strategy Ec2InstanceRestart", Some("restart")),
            ("--strategy reboot --max-write-gap 500ms", Some("reboot")),
            ("--canary 10s --max-write-gap 5s", Some("resize")),
            ("--canary 10s --strategy restart", None),
            ("--canary 1s", None),
            ("--strategy scavenge", Some("scavenge")),
            ("--strategy scavenge --hold-capacity", None),
            ("--strategy reboot --run upgrade", None),
        ] {
            let rehearsed = spec("rehearse", options);
            assert_eq!(rehearsed.as_ref().map(|spec| spec.operation.name()), operation, "{options}");
            assert_eq!(rehearsed, spec("start", options), "{options}");
        }
        let upgrade = spec("start", "--run upgrade").expect("a valid command line");
        assert_eq!(spec("rehearse", "--run upgrade --target-type m6i.xlarge"), Some(upgrade));
        assert_eq!(spec("rehearse", "--run other"), None);
    }
}
