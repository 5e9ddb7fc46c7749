//! The options that select an operation, and how they combine with a request document into a [`Spec`].

use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Args};

use crate::aggregate::{CanarySpec, Operation, ProbeSpec, Spec};
use crate::app::failure::Failure;
use crate::app::request::Submission;
use crate::cli::args::duration::duration;
use crate::cli::args::request::RequestArgs;
use crate::cli::output::print::note;
use crate::config::Config;
use crate::domain::scavenge::Scavenge;
use crate::update::strategy::Strategy;
use crate::update::task::Run;

const SCAVENGE_OPTIONS: &str =
    "--throttle, --threshold and --threads apply only to a scavenge; add --strategy scavenge, or omit them";

/// The value of `--threshold` that selects every chunk file.
const ALL_CHUNKS: &str = "-1";

/// The options of `start` and `plan` that select and configure the operation.
#[derive(Args, Clone, Debug, Default)]
#[non_exhaustive]
pub struct TaskArgs {
    /// Run this configured command for each node, instead of a resize. It must be in the worker's configuration
    #[arg(long, value_name = "NAME", conflicts_with_all = ["strategy", "target_type", "fallback_types"])]
    pub run: Option<String>,
    /// Argument for the --run command, such as version=24.10.14. Can be repeated
    #[arg(long = "argument", value_name = "NAME=VALUE", requires = "run", value_parser = argument)]
    pub arguments: Vec<(String, String)>,
    /// With --run, the server version to expect afterwards, such as 24.10.14. The update stops at a node that reports a
    /// different version
    #[arg(long, value_name = "VERSION", requires = "run", value_parser = version)]
    pub expect_version: Option<String>,
    /// With --strategy scavenge, the percentage of time that a node spends scavenging (1 to 100)
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(1..=100))]
    pub throttle: Option<u32>,
    /// With --strategy scavenge, skip chunk files with fewer removable events than half of this weight
    #[arg(long, value_name = "WEIGHT")]
    pub threshold: Option<u32>,
    /// With --strategy scavenge, the number of chunk files that a node scavenges at a time. The server uses at most
    /// 4. More than one cannot be combined with a --throttle below 100
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub threads: Option<u32>,
    /// Reserve EC2 capacity for the target type and for a rollback before stopping each node. Reservations are billed;
    /// see docs/how-to/sold-out-types.md
    #[arg(long, conflicts_with = "run")]
    pub hold_capacity: bool,
    /// Run a write probe during the update to measure write availability
    #[arg(long)]
    pub probe: bool,
    /// Wait for an operator before the next node if a write took longer than this, such as 5s. Implies --probe
    #[arg(long, value_name = "DURATION", value_parser = gap)]
    pub max_write_gap: Option<Duration>,
    /// Try the first resized voter as the leader for this long, such as 10m. No other voter is stopped meanwhile.
    /// Implies --probe
    #[arg(long, value_name = "DURATION", value_parser = canary, conflicts_with = "run")]
    pub(crate) canary: Option<Duration>,
    /// The operation that `--strategy` selects, if [`Strategy`] has no variant for it.
    #[arg(skip)]
    pub(crate) named: Option<Operation>,
    /// Whether `--threshold` is -1, which the unsigned `threshold` cannot hold.
    #[arg(skip)]
    pub(crate) all_chunks: bool,
}

/// Parses the value of `--max-write-gap`.
pub(crate) fn gap(text: &str) -> Result<Duration, String> {
    let allowed = Duration::from_millis(100)..=Duration::from_secs(3600);
    match duration(text.trim()) {
        Ok(gap) if allowed.contains(&gap) => Ok(gap),
        _ => Err("expected a duration from 100ms to 1h, such as 5s".to_owned()),
    }
}

fn canary(text: &str) -> Result<Duration, String> {
    CanarySpec::new(duration(text)?).map(CanarySpec::duration)
}

fn argument(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as version=24.10.14")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

fn version(text: &str) -> Result<String, String> {
    let version = text.trim().trim_start_matches(['v', 'V']);
    let is_valid = version.split('.').all(|part| part.parse::<u32>().is_ok());
    if is_valid { Ok(version.to_owned()) } else { Err("expected a version such as 24.10.14 or 24.10".into()) }
}

/// Lists the operations that `--strategy` can select.
fn selectable_operations() -> [Operation; 4] {
    [Operation::Resize, Operation::Restart, Operation::Reboot, Operation::Scavenge(Scavenge::default())]
}

/// Finds an operation by its short name, such as `resize`, or by its stored name, such as `Ec2InstanceTypeUpdate`.
fn find_operation(name: &str) -> Option<Operation> {
    let matches = |op: &Operation| [op.name(), op.strategy_name()].iter().any(|known| known.eq_ignore_ascii_case(name));
    selectable_operations().into_iter().find(matches)
}

/// Parses `--strategy` into a released type that has only two values: `resize`, and `other` for a restart.
///
/// A reboot or scavenge also parses as `other`, because it follows the node lifecycle of a restart. The caller gets
/// the actual operation from [`named_operation`].
pub(crate) fn strategy_parser<T: Clone + Send + Sync + 'static>(
    resize: T,
    other: T,
) -> impl TypedValueParser<Value = T> {
    let names = selectable_operations().map(|op| PossibleValue::new(op.name()).alias(op.strategy_name()));
    PossibleValuesParser::new(names)
        .map(move |name| if find_operation(&name) == Some(Operation::Resize) { resize.clone() } else { other.clone() })
}

/// Makes the `--strategy` option of `start` and `plan` accept every operation.
pub(crate) fn with_every_strategy(strategy: Arg) -> Arg {
    let help = "Operation to run on each node. A restart stops and starts the instance, which moves it to another \
                host. The API names are also accepted: Ec2InstanceTypeUpdate, Ec2InstanceRestart, \
                Ec2InstanceReboot and Scavenge [default: resize]";
    strategy.value_parser(strategy_parser(Strategy::Ec2InstanceTypeUpdate, Strategy::Ec2InstanceRestart)).help(help)
}

/// Makes the `--threshold` option of `start` and `plan` accept -1. That value parses as 0, and `read_strategy` then
/// replaces it.
pub(crate) fn with_all_chunks(threshold: Arg) -> Arg {
    let help = "With --strategy scavenge, skip chunk files with fewer removable events than half of this weight, which \
                leaves deleted data on disk. -1 rewrites every chunk file [default: 0]";
    let parse = |text: &str| match text {
        ALL_CHUNKS => Ok(0),
        _ => text.parse::<u32>().map_err(|_| "expected a weight of 0 or more, or -1 for every chunk file"),
    };
    threshold.allow_negative_numbers(true).value_parser(parse).help(help)
}

/// The operation that `--strategy` selects, if [`Strategy`] has no variant for it.
pub(crate) fn named_operation(options: &ArgMatches) -> Option<Operation> {
    let name = options.get_raw("strategy")?.next()?.to_str()?;
    find_operation(name).filter(|operation| !operation.stops_the_instance())
}

/// Whether two operations differ at most in their arguments.
fn is_same_operation(a: &Operation, b: &Operation) -> bool {
    a.name() == b.name() && a.task_name() == b.task_name()
}

fn capacity_not_applicable(operation: &Operation) -> String {
    format!(
        "{} does not stop instances, so there is no capacity to reserve; omit --hold-capacity",
        operation.strategy_name()
    )
}

impl TaskArgs {
    /// Reads the two values that the released fields cannot hold: a `--strategy` that names a task, and
    /// `--threshold=-1`.
    ///
    /// # Errors
    /// An option does not apply to the operation. With `--from`, [`Self::spec`] checks this after the document is read.
    pub(crate) fn read_strategy(&mut self, options: &ArgMatches) -> Result<(), clap::Error> {
        self.named = named_operation(options);
        self.all_chunks =
            options.get_raw("threshold").is_some_and(|mut values| values.any(|value| value == ALL_CHUNKS));
        if self.all_chunks {
            self.threshold = None;
        }

        if options.contains_id("from") {
            return Ok(());
        }
        self.spec(None, Spec::default()).map(drop).map_err(|text| clap::Error::raw(ErrorKind::ArgumentConflict, text))
    }

    /// Applies the options to a document's spec. Each option overrides only the corresponding field.
    ///
    /// # Errors
    /// An option does not apply to the resulting operation.
    pub(crate) fn spec(&self, strategy: Option<Strategy>, mut spec: Spec) -> Result<Spec, String> {
        // Selecting a different operation discards the document's arguments.
        if let Some(selected) = self.selected_operation(strategy)
            && !is_same_operation(&selected, &spec.operation)
        {
            spec.operation = selected;
        }

        match &mut spec.operation {
            Operation::Scavenge(scavenge) => self.apply_to_scavenge(scavenge)?,
            _ if self.has_scavenge_options() => return Err(SCAVENGE_OPTIONS.into()),
            Operation::Run(run) => self.apply_to_run(run)?,
            _ => {}
        }

        if spec.operation.stops_the_instance() {
            spec.hold_capacity |= self.hold_capacity;
        } else if self.hold_capacity {
            return Err(capacity_not_applicable(&spec.operation));
        } else {
            spec.hold_capacity = false;
        }

        if let Some(limit) = self.max_write_gap {
            spec.probe = Some(ProbeSpec::new(Some(limit)));
        } else if self.probe && spec.probe.is_none() {
            spec.probe = Some(ProbeSpec::default());
        }

        let canary = match self.canary {
            Some(duration) => Some(CanarySpec::new(duration)?),
            None => spec.canary,
        };
        spec.with_canary(canary).map_err(|problem| format!("{problem}; omit it"))
    }

    /// The operation that `--run` or `--strategy` selects.
    fn selected_operation(&self, strategy: Option<Strategy>) -> Option<Operation> {
        if let Some(command) = &self.run {
            return Some(Operation::Run(Run::of(command.trim())));
        }
        if let Some(named) = &self.named {
            return Some(named.clone());
        }
        strategy.map(|strategy| Spec::from(strategy).operation)
    }

    fn has_scavenge_options(&self) -> bool {
        self.all_chunks || self.throttle.is_some() || self.threshold.is_some() || self.threads.is_some()
    }

    fn apply_to_scavenge(&self, scavenge: &mut Scavenge) -> Result<(), String> {
        scavenge.throttle_percent = self.throttle.or(scavenge.throttle_percent);
        scavenge.threads = self.threads.or(scavenge.threads);
        // `--threshold` sets one of these two fields, so it overrides both.
        if self.all_chunks || self.threshold.is_some() {
            scavenge.all_chunks = self.all_chunks;
            scavenge.threshold = self.threshold;
        }
        scavenge.validate()
    }

    fn apply_to_run(&self, run: &mut Run) -> Result<(), String> {
        for (name, value) in &self.arguments {
            if self.arguments.iter().any(|(other_name, other_value)| other_name == name && other_value != value) {
                return Err(format!("--argument {name} has two different values; remove one"));
            }
        }

        run.arguments.extend(self.arguments.iter().cloned());
        if let Some(version) = &self.expect_version {
            run.expect_version = Some(version.clone());
        }
        Ok(())
    }

    /// Combines the options and the `--from` document into a request and its spec.
    ///
    /// # Errors
    /// The document is unreadable, a waiver is not allowed, or an option does not apply to the operation.
    pub(crate) fn request(&self, args: &RequestArgs, config: &Config) -> Result<(Submission, Spec), Failure> {
        let (mut submission, document_spec) = args.read(config)?;
        let held_capacity = document_spec.hold_capacity;
        let spec = self.spec(args.strategy, document_spec).map_err(Failure::usage)?;
        if held_capacity && !spec.hold_capacity {
            note(&format!(
                "the document requests a capacity reservation, but {} does not stop instances, so none is made",
                spec.operation.strategy_name()
            ));
        }

        submission.request.strategy = spec.operation.lifecycle_strategy();
        Ok((submission, spec))
    }
}
