//! `rehearse`: a whole update on a simulated cluster and EC2.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

use clap::{Arg, ArgMatches, Args, ValueEnum};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use crate::aggregate::{History, Operation, Spec};
pub use crate::cli::compat::entry_points::{run_rehearse as run, run_rehearse_with as run_with};
use crate::cli::failure::Failure;
use crate::cli::operation::{TaskArgs, gap, named_operation, strategy_parser};
use crate::cli::request::word;
use crate::cli::{Output, duration, fresh_id, note, print};
use crate::config::Settings;
use crate::domain::ids::{InstanceType, NodeName};
use crate::esdb::{EventStoreLog, HttpAdmin};
use crate::exit::{self, Exit};
use crate::ports::{ClusterAdmin, SystemClock};
use crate::rehearsal::{
    Aside, Asides, Beside, Folder, Look, Options, RehearsalError, RehearsalProgress, START_TYPE, Stage, StageError,
    UPGRADE, VERSION, WORKER, Wishes, first_answer_timeout,
};
use crate::serve::{self, Sights};
use crate::sim::model::Fault;
use crate::update::event::{OnFailure, OnSilentNode};
use crate::update::limits::FIRST_ANSWER_TIMEOUT;
use crate::update::strategy::Strategy;
use crate::views::timeline::Line;
use crate::views::trouble::{Account, Heard};
use crate::views::{columns, plain};

/// Options of `rehearse`.
#[derive(Args, Debug)]
#[command(after_help = after_help())]
pub struct RehearseArgs {
    /// Number from which the simulated world is made: the same seed gives the same world [default: a random one, which is printed]
    #[arg(long)]
    pub seed: Option<u64>,
    /// How many times faster than in reality instances stop and start, and nodes boot and catch up
    #[arg(long, default_value_t = 10.0)]
    pub speed: f64,
    /// Voting nodes
    #[arg(long, default_value_t = 3)]
    pub nodes: usize,
    /// Read-only replicas
    #[arg(long, default_value_t = 1)]
    pub replicas: usize,
    /// What is done to each node
    #[arg(long, value_enum, default_value_t)]
    pub strategy: StrategyName,
    /// The wanted instance type
    #[arg(long, default_value = "m6i.xlarge", help = format!("The wanted instance type, or several, such as m6i.xlarge,esdb-4=m6i.2xlarge; the nodes have {START_TYPE} [default: m6i.xlarge]"), hide_default_value = true)]
    pub target_type: String,
    /// Types to try, in order, where the wanted one will not start
    #[arg(long, visible_alias = "fallback-type", value_name = "TYPE,…", value_delimiter = ',')]
    pub fallback_types: Vec<String>,
    /// What to do after a failure [default: rollBackNode]
    #[arg(long, value_parser = word::<OnFailure>(&["rollBackNode", "rollBackAll", "hold"]))]
    pub on_failure: Option<OnFailure>,
    /// What to do with a node that stays silent while its instance runs [default: hold]
    #[arg(long, value_parser = word::<OnSilentNode>(&["hold", "reboot"]))]
    pub on_silent_node: Option<OnSilentNode>,
    /// A fault to play, or `list`; may be repeated
    #[arg(long, value_name = "NAME")]
    pub fault: Vec<String>,
    /// Kill the worker when the first instance is stopped: another takes the update over
    #[arg(long)]
    pub kill_worker: bool,
    /// Use TLS, and users with few rights
    #[arg(long)]
    pub tls: bool,
    /// Server version to simulate
    #[arg(long, default_value = VERSION)]
    pub server_version: String,
    /// Give up after this long: 90, 15m, 2h
    #[arg(long, value_parser = duration, default_value = "15m")]
    pub timeout: Duration,
    /// How the report is printed
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
}

/// What is done to each node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum StrategyName {
    /// Stop, change the type, start.
    #[default]
    #[value(name = "Ec2InstanceTypeUpdate")]
    InstanceType,
    /// Stop, start.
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

/// The operation that is rehearsed, and what happens beside it.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RehearsalExtras {
    /// Run this command for each node, which restarts its server, as `start --run` does
    #[arg(long, value_name = "NAME", value_parser = [UPGRADE], conflicts_with = "strategy")]
    run: Option<String>,
    /// Hold capacity for each node before it is stopped, as `start --hold-capacity` does
    #[arg(long)]
    hold_capacity: bool,
    /// Take no further node after a write waited for longer than this, as `start --max-write-gap` does
    #[arg(long, value_name = "TIME", value_parser = gap)]
    max_write_gap: Option<Duration>,
    /// Run a command before and after each node, which takes it out of a proxy and puts it back
    #[arg(long)]
    hooks: bool,
    /// Freeze the cluster while its first node is in hand, and thaw it when the update has waited for this long
    #[arg(long, value_name = "TIME", value_parser = duration)]
    freeze: Option<Duration>,
    /// The value of `--strategy`, where [`StrategyName`] cannot hold it.
    #[arg(skip)]
    named: Option<Operation>,
}

impl RehearsalExtras {
    pub(super) fn read_strategy(&mut self, options: &ArgMatches) {
        self.named = named_operation(options);
    }

    /// The spec that `start` makes of the same options.
    fn spec(&self, strategy: StrategyName) -> Result<Spec, Failure> {
        let Self { run, hold_capacity, max_write_gap, named, .. } = self.clone();
        let options = TaskArgs { run, hold_capacity, max_write_gap, named, ..TaskArgs::default() };
        options.spec(Some(strategy.into()), Spec::default()).map_err(Failure::usage)
    }
}

/// Extends `--strategy` by the strategies that are no [`StrategyName`].
pub(super) fn with_every_strategy(strategy: Arg) -> Arg {
    strategy.value_parser(strategy_parser(StrategyName::InstanceType, StrategyName::Restart))
}

fn after_help() -> String {
    format!(
        "\
It touches nothing of yours: cluster and EC2 are simulated, and listen on this machine alone. The worker is the real one, and keeps the update's
events in the very cluster that it updates. A client writes to that cluster all the time; at the end every write that was acknowledged must be
there, once.

With --tls the nodes speak TLS, with certificates made for this run, and each client has a user of its own, with as few rights as it needs.

Faults for --fault, which `--fault list` explains: {}.

--output json prints one object on one line: verdict (completed, failed, cancelled, rejected, parked, running), seed, speed, events,
elections, wallSeconds, timesUnavoidable, waits {{unavoidableSeconds, gatesSeconds, ratio}}, writes {{acknowledged, lost, duplicated,
longestGapMs}}, and nodes, in the order in which they were updated: name, roleAtSelection, fromType, toType, seconds {{prepare, stop, modify, start,
rejoin, catchUp, total}}, result (updated, rolledBack, failed, pending).

{}
A lost or doubled write ends with 1, whatever became of the update.

Examples:
  esdb-rollout rehearse
  esdb-rollout rehearse --tls
  esdb-rollout rehearse --nodes 5 --replicas 0 --target-type r6i.xlarge
  esdb-rollout rehearse --strategy Scavenge
  esdb-rollout rehearse --run upgrade
  esdb-rollout rehearse --hooks
  esdb-rollout rehearse --freeze 10s
  esdb-rollout rehearse --target-type m6i.xlarge,esdb-4=m6i.2xlarge
  esdb-rollout rehearse --fault start-capacity --fault throttled
  esdb-rollout rehearse --fault store-stalls --max-write-gap 5s
  esdb-rollout rehearse --fault capacity --fallback-types r6i.xlarge",
        fault_names(),
        exit::HELP
    )
}

/// The faults, a line each: how an update ends with it, and what it does.
pub(super) fn faults() -> String {
    let rows = Fault::NAMES.iter().map(|(name, what)| [*name, Fault::ends(name), *what]);
    let rows = [["FAULT", "THE UPDATE IS", "WHAT HAPPENS"]].into_iter().chain(rows);
    columns(&rows.map(|row| row.map(str::to_owned).to_vec()).collect::<Vec<_>>())
}

/// The names of the faults, for help texts.
pub(super) fn fault_names() -> String {
    Fault::NAMES.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
}

/// The names of faults as they are now; of one that was given up it is said which says the same.
pub(super) fn known_faults(names: &[String]) -> Vec<String> {
    let known = |name: &String| match Fault::renamed(name) {
        Some(now) => {
            note(&format!("the fault `{name}` is now called `{now}`"));
            now.to_owned()
        }
        None => name.clone(),
    };
    names.iter().map(known).collect()
}

/// A seed that is short enough to be typed.
pub(super) fn fresh_seed() -> u64 {
    fresh_id().as_u64_pair().1 % 1_000_000
}

/// Rehearses an update, and prints what came of it.
pub(super) async fn execute(args: &RehearseArgs, added: &RehearsalExtras) -> Result<Exit, Failure> {
    if args.fault.iter().any(|name| name == "list") {
        print(&faults())?;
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
            faults: known_faults(&args.fault),
            tls: args.tls.then_some(Folder::Temporary),
            atom_pub: false,
        },
        strategy: spec.operation.lifecycle_strategy(),
        on_failure: args.on_failure,
        on_silent_node: args.on_silent_node,
        kill_worker: args.kill_worker,
        time_limit: args.timeout,
    };
    let beside = Beside { hooks: added.hooks, freeze: added.freeze, ..Beside::default() };
    let mut display = RehearsalDisplay::new(args.output, beside.asides.clone());
    let mut shown = |progress: RehearsalProgress<'_>, history: &History| display.show(progress, history, &options);
    let report = crate::rehearsal::rehearse(&options, &spec, &beside, &mut shown).await;
    display.finish();
    let report = report.map_err(failure)?;
    match args.output {
        Output::Table => print(&format!("\n{}", report.text()))?,
        Output::Json => print(&report.json().map_err(Failure::other)?.to_string())?,
    }
    display.broken.map_or(Ok(report.exit), Err)
}

fn failure(error: RehearsalError) -> Failure {
    match error {
        RehearsalError::Stage(StageError::Wish(submission)) => Failure::usage(submission),
        other => Failure::other(other),
    }
}

/// What is shown meanwhile: the history on stdout where people read it, and on a terminal a line for each node, kept up to date.
struct RehearsalDisplay {
    /// Whether the history is printed.
    lines: bool,
    shown: usize,
    asides: Asides,
    live: Option<Live>,
    /// The first line that could not be printed, and why.
    broken: Option<Failure>,
}

struct Live {
    area: MultiProgress,
    whole: ProgressBar,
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
            let whole = area.add(bar("{spinner} {wide_msg}"));
            whole.enable_steady_tick(Duration::from_millis(120));
            let writes = area.add(bar("  {wide_msg}"));
            Live { area, whole, writes, nodes: BTreeMap::new() }
        });
        Self { lines: output == Output::Table, shown: 0, asides, live, broken: None }
    }

    fn show(&mut self, progress: RehearsalProgress<'_>, history: &History, options: &Options) {
        match progress {
            RehearsalProgress::Ready(stage) => {
                self.say(&opening(stage, options));
                match page(stage) {
                    Ok(link) => self.say(&format!("watch it in a browser, and steer it there: {link}")),
                    Err(error) => self.say(&format!("there is no page to watch it on: {error}")),
                }
            }
            RehearsalProgress::Looked(look) => {
                for recorded in look.history.iter().skip(self.shown) {
                    self.asides_until(recorded.at);
                    self.line(&Line::in_history(recorded, history).to_string());
                }
                self.shown = look.history.len();
                if let Some(live) = &mut self.live {
                    live.show_nodes(&look, history);
                }
            }
            RehearsalProgress::WorkerKilled => self.say("the worker was killed, and another one was started"),
        }
    }

    /// What happened up to a moment, and is no event of the update.
    fn asides_until(&mut self, moment: jiff::Timestamp) {
        for Aside { at, name, node, told, .. } in self.asides.take_until(moment) {
            let (at, node) = (at.strftime("%H:%M:%SZ"), node.as_ref().map_or("", NodeName::as_str));
            // In the columns of the history, without a revision.
            self.line(&format!("{at}  {:>4}  {name:<28}  {node:<10}  {told}", "-"));
        }
    }

    /// A line of data.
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
            self.broken.get_or_insert(failure);
        }
    }

    /// A word by the way.
    fn say(&self, text: &str) {
        match &self.live {
            Some(live) => live.area.suspend(|| note(text)),
            None => note(text),
        }
    }

    fn finish(&mut self) {
        self.asides_until(jiff::Timestamp::MAX);
        if let Some(Live { area, whole, writes, nodes }) = &self.live {
            whole.finish_and_clear();
            writes.finish_and_clear();
            nodes.values().for_each(ProgressBar::finish_and_clear);
            // An error here means that the terminal has gone.
            drop(area.clear());
        }
    }
}

impl Live {
    fn show_nodes(&mut self, look: &Look<'_>, history: &History) {
        let progress = Account::in_history(look.update, history, &Heard::default(), look.at).progress;
        self.whole.set_message(progress.headline());
        let gap = look.writes.longest_gap.as_millis();
        self.writes.set_message(format!("{} writes acknowledged, longest gap {gap} ms", look.writes.acknowledged));
        for node in &progress.nodes {
            let line =
                self.nodes.entry(node.name.clone()).or_insert_with(|| self.area.add(bar("  {prefix} {wide_msg}")));
            line.set_prefix(format!("{:<10}", plain(node.name.as_str())));
            line.set_message(node.line());
            line.tick();
        }
    }
}

/// Serves the page of a worker for as long as the rehearsal lasts. Gives the link to it.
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

fn opening(stage: &Stage, options: &Options) -> String {
    let Wishes { seed, speed, voters, replicas, faults, .. } = &options.wishes;
    let addresses: Vec<String> = stage.addresses.iter().map(ToString::to_string).collect();
    let faults = if faults.is_empty() { String::new() } else { format!(", faults {}", faults.join(", ")) };
    let silent = first_answer_timeout(*speed);
    let shortened = if silent < FIRST_ANSWER_TIMEOUT {
        format!(
            "; a node counts as silent after {} s here, and after {} s in production (first_answer_timeout_seconds)",
            silent.as_secs(),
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
