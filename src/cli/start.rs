//! `start`: asks for an update.

use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Args};

pub use crate::cli::compat::entry_points::{run_start as run, run_start_with as run_with};
use crate::cli::failure::Failure;
use crate::cli::follow::{Follow, follow, show_account};
use crate::cli::request::{FROM_HELP, RequestArgs, Wish};
use crate::cli::store::{self, Followed};
use crate::cli::tracked::Tracked;
use crate::cli::waiting_requests::{is_prepared, unattended};
use crate::cli::watch::JSON_HELP;
use crate::cli::{Output, duration, fresh_id, note, print};
use crate::config::{Config, Settings};
use crate::domain::ids::{ClusterName, UpdateId};
use crate::domain::scavenge::Scavenge;
use crate::exit::{self, Exit};
use crate::ports::{Clock, EventLog};
use crate::update::event::{Event, Reason};
use crate::update::plan::{check_request, waiver_refusal};
use crate::update::probing::Probing;
use crate::update::strategy::Strategy;
use crate::update::task::{Run, Task};
use crate::views::plan::not_yet;
use crate::views::trouble::Heard;
use crate::worker::{frozen, rollback_dropped};

/// Options of `start`.
#[derive(Args, Debug)]
#[command(after_help = format!("\
Run `esdb-rollout plan` with the same options first: it shows what will happen, and what would refuse it.

This command only asks. A worker that has the cluster in its configuration does the work. The id of the update is printed; `watch ID` follows it,
and so does --wait. Ctrl-C ends the watching, not the update.

Without --wait it waits up to 10 s for the worker's answer. Exit code 3 if that is a refusal, such as when another update of the cluster is active.

One update of a cluster runs at a time. To put this one in the place of the active one, use --supersede ID: that one ends first, as `cancel` would
end it, and then this one begins.

{FROM_HELP}

{JSON_HELP}

{}

Examples:
  esdb-rollout start --target-type m6i.xlarge --why 'more memory' --wait
  esdb-rollout start --target-type m7i.large --gates beforeLeader
  esdb-rollout start --strategy Ec2InstanceReboot --nodes esdb-2,esdb-3
  esdb-rollout start --run upgrade --argument version=24.10.14
  esdb-rollout start --strategy Scavenge --throttle 50
  esdb-rollout start --target-type m7i.large --max-write-gap 5s
  esdb-rollout start --target-type m7i.large --supersede ID
  esdb-rollout start --from input.json --wait --timeout 3h --output json", exit::HELP))]
pub struct StartArgs {
    /// What is asked for.
    #[command(flatten)]
    pub request: RequestArgs,
    /// Follow the update, and end with its exit code
    #[arg(long)]
    pub wait: bool,
    /// With --wait: stop waiting after this long, such as 90, 15m or 2h
    #[arg(long, requires = "wait", value_parser = duration)]
    pub timeout: Option<Duration>,
    /// With --wait: keep waiting when the update needs a person, instead of ending with 7
    #[arg(long, requires = "wait")]
    pub stay: bool,
    /// table: print the id; json: print the update as an object
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
}

/// Options of `start` that are newer than [`StartArgs`].
#[derive(Args, Clone, Debug, Default)]
#[non_exhaustive]
pub struct TaskArgs {
    /// Run this command of the worker's configuration for each node, instead of changing its type
    #[arg(long, value_name = "NAME", conflicts_with_all = ["strategy", "target_type", "fallback_types"])]
    pub run: Option<String>,
    /// An argument of that command, such as version=24.10.14
    #[arg(long = "argument", value_name = "NAME=VALUE", requires = "run", value_parser = argument)]
    pub arguments: Vec<(String, String)>,
    /// With --run: the version that each server has afterwards, such as 24.10.14. The update ends at a node that has another one
    #[arg(long, value_name = "VERSION", requires = "run", value_parser = version)]
    pub expect_version: Option<String>,
    /// With `--strategy Scavenge`: for how much of its time a node works at it, from 1 to 100 percent
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(1..=100))]
    pub throttle: Option<u32>,
    /// With `--strategy Scavenge`: leave files as they are that have fewer events to remove than half of this
    #[arg(long, value_name = "WEIGHT")]
    pub threshold: Option<u32>,
    /// Stop a node only while EC2 holds capacity for its new type and for its way back. It costs money: docs/capacity.md
    #[arg(long, conflicts_with = "run")]
    pub hold_capacity: bool,
    /// Have a client write to the cluster meanwhile, to see what the update costs those who write
    #[arg(long)]
    pub probe: bool,
    /// Take no further node after a write waited for longer than this, such as 5s, before you say so; includes --probe
    #[arg(long, value_name = "TIME", value_parser = gap)]
    pub max_write_gap: Option<Duration>,
    /// The strategy, where it is none of [`Strategy`].
    #[arg(skip)]
    pub(super) strategy: Option<&'static str>,
}

/// Reads how long a write may wait.
pub(crate) fn gap(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let gap = match text.strip_suffix("ms") {
        Some(number) => number.parse().ok().map(Duration::from_millis),
        None => duration(text).ok(),
    };
    let may_be = Duration::from_millis(100)..=Duration::from_secs(3600);
    gap.filter(|gap| may_be.contains(gap)).ok_or_else(|| "write a time from 100ms to 1h, such as 5s".to_owned())
}

fn argument(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, such as version=24.10.14")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

fn version(text: &str) -> Result<String, String> {
    let version = text.trim().trim_start_matches(['v', 'V']);
    let is_one = version.split('.').all(|part| part.parse::<u32>().is_ok());
    if is_one { Ok(version.to_owned()) } else { Err("write a version, such as 24.10.14 or 24.10".into()) }
}

/// Strategies that are no [`Strategy`].
const STRATEGIES: [&str; 2] = [Task::REBOOT, Task::SCAVENGE];

/// Reads `--strategy`: to all but the worker each strategy that is no [`Strategy`] is a restart.
pub(crate) fn strategy_or_task<T: Clone + Send + Sync + 'static>(
    update: T,
    restart: T,
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(Strategy::NAMES.iter().copied().chain(STRATEGIES)).map(move |name| {
        let is_update = name.eq_ignore_ascii_case(Strategy::NAMES[0]);
        if is_update { update.clone() } else { restart.clone() }
    })
}

/// Extends `--strategy` of `start` and `plan` by the strategies that are no [`Strategy`].
pub(super) fn with_every_strategy(strategy: Arg) -> Arg {
    let read = strategy_or_task(Strategy::Ec2InstanceTypeUpdate, Strategy::Ec2InstanceRestart);
    let help = "What to do with each node: change its type, restart it on another host, reboot it, or have it scavenge [default: Ec2InstanceTypeUpdate]";
    strategy.value_parser(read).help(help)
}

/// The strategy that a subcommand was given, where it is no [`Strategy`].
pub(crate) fn strategy_of(options: &ArgMatches) -> Option<&'static str> {
    let named = options.get_raw("strategy")?.next()?.to_str()?;
    STRATEGIES.into_iter().find(|known| known.eq_ignore_ascii_case(named))
}

impl TaskArgs {
    /// With what the released option `--strategy` says of tasks.
    ///
    /// # Errors
    /// Options of another strategy.
    pub(super) fn read_strategy(&mut self, options: &ArgMatches) -> Result<(), clap::Error> {
        let strategy = strategy_of(options);
        if (self.throttle.is_some() || self.threshold.is_some()) && strategy != Some(Task::SCAVENGE) {
            let text = "--throttle and --threshold say how to scavenge; add --strategy Scavenge, or leave them out";
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, text));
        }
        if let Some(strategy) = strategy.filter(|_| self.hold_capacity) {
            let text = format!(
                "{strategy} stops no instance, so that there is no capacity to hold; leave out --hold-capacity"
            );
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, text));
        }
        self.strategy = strategy;
        Ok(())
    }

    pub(crate) fn task(&self) -> Option<Task> {
        let command = self.run.as_ref().map(|name| {
            let mut run = Run::of(name.trim());
            run.arguments = self.arguments.iter().cloned().collect();
            run.expect_version.clone_from(&self.expect_version);
            Task::Command(run)
        });
        command.or_else(|| match self.strategy {
            Some(Task::SCAVENGE) => {
                let mut how = Scavenge::default();
                (how.throttle_percent, how.threshold) = (self.throttle, self.threshold);
                Some(Task::Scavenge(how))
            }
            Some(_) => Some(Task::Reboot),
            None => self.hold_capacity.then_some(Task::HoldCapacity),
        })
    }

    /// What is wanted, and what the options and a document want done to each node, or beside that.
    ///
    /// # Errors
    /// As [`RequestArgs::wish`], and where the two do not go together.
    pub(crate) fn wish(&self, request: &mut RequestArgs, config: &Config) -> Result<(Wish, Option<Task>), Failure> {
        let task = self.task();
        if task.as_ref().is_some_and(Task::replaces_the_stop) {
            request.strategy = Some(Strategy::Ec2InstanceRestart);
        }
        let (wish, of_document) = request.wish_and_task(config)?;
        let (probing, of_document) = of_document.map(Task::parted).unwrap_or_default();
        if let (Some(Task::HoldCapacity), Some(other)) = (&task, &of_document)
            && other.replaces_the_stop()
        {
            let found =
                format!("the document asks for a {}, which stops no instance; leave out --hold-capacity", other.name());
            return Err(Failure::usage(found));
        }
        let task = task.or(of_document);
        let is_asked = self.probe || self.max_write_gap.is_some();
        let probing = is_asked.then(|| Probing::new(self.max_write_gap)).or(probing);
        Ok((wish, probing.map(|probing| Task::Probed(probing.with(task.clone()))).or(task)))
    }
}

/// Why no worker would obey what is asked for, as far as that can be told before it is written.
pub(crate) async fn refusals(wish: &Wish, log: &dyn EventLog, clock: &dyn Clock) -> Vec<Reason> {
    let Wish { request, waivers } = wish;
    let mut reasons = check_request(request, &[]);
    reasons.extend(waivers.iter().filter_map(waiver_refusal));
    if let Some(old) = request.supersedes.filter(|_| reasons.is_empty())
        && let Ok(followed) = Followed::read(log, clock, old).await
    {
        reasons.extend(rollback_dropped(old, &followed.state, request));
    }
    reasons
}

/// Asks for an update.
pub(super) async fn execute(
    mut args: StartArgs,
    operation: &TaskArgs,
    settings: &Settings,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Exit, Failure> {
    let config = &settings.config;
    let (wish, task) = operation.wish(&mut args.request, config)?;
    let reasons = refusals(&wish, log, clock).await;
    if !reasons.is_empty() {
        let reasons: Vec<String> = reasons.iter().map(ToString::to_string).collect();
        return Err(Failure::refused(reasons.join("\n")).during("nothing was started"));
    }
    let Wish { request, waivers } = wish;
    let cluster = request.cluster.clone();
    if !config.clusters.is_empty() && !config.clusters.contains_key(&cluster) {
        let known: Vec<&str> = config.clusters.keys().map(ClusterName::as_str).collect();
        note(&format!(
            "there is no cluster {cluster} in this configuration, only {}; a worker must have it in its own, or no worker takes the update",
            known.join(", ")
        ));
        if let Some(reason) = unattended(log, clock, &cluster).await {
            note(&format!("{}; {}", reason.found, reason.remedy));
        }
    }
    let is_prepared = is_prepared(log).await;
    let update = UpdateId(fresh_id());
    let later = not_yet(&request, clock.wall());
    let mut commands = vec![Event::from(request)];
    commands.extend(waivers.into_iter().map(Event::from));
    store::request_of(log, clock, update, &commands, task.as_ref()).await?;
    if args.output == Output::Table {
        print(&update.to_string())?;
    }
    if let Some(when) = later {
        note(&when);
    }
    if let Ok(Some(freeze)) = frozen(log, &cluster, clock.wall()).await {
        note(&format!("no node is taken yet: {}", freeze.told(&cluster, clock.wall())));
    }
    if args.wait {
        let StartArgs { timeout, stay, output, .. } = args;
        return follow(log, clock, Follow { update, timeout, stay, output, events_are_data: false }).await;
    }
    let answer = if is_prepared {
        store::tell_the_answer(log, clock, config, update).await
    } else {
        note(&format!("asked for. Follow it with: esdb-rollout watch {update}"));
        Ok(())
    };
    if args.output == Output::Json {
        show_account(&Tracked::read(log, clock, update).await?.account(&Heard::default(), clock), Output::Json)?;
    }
    answer.map(|()| Exit::Completed)
}
