//! The options that select an operation, and how they combine with a request document into a [`Spec`].

use std::time::Duration;

use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::error::ErrorKind;

use crate::app::failure::Failure;
use crate::app::request::Submission;
use crate::cli::args::request::RequestArgs;
use crate::cli::args::time::duration;
use crate::cli::output::print::note;
use crate::config::Config;
use crate::domain::ids::UpdateId;
use crate::domain::scavenge::Scavenge;
use crate::event::{CanarySpec, Operation, ProbeSpec, Run, Spec};

const SCAVENGE_OPTIONS: &str =
    "--throttle, --threshold and --threads apply only to a scavenge; add --strategy scavenge, or omit them";
const RUN_OPTIONS: &str =
    "--argument and --expect-version apply only to --run; omit them, or use --run NAME as the operation";

/// The options of `start` and `plan` that select and configure the operation.
#[derive(Args, Clone, Debug, Default)]
pub struct OperationArgs {
    /// Run this configured command for each node, instead of a resize. It must be in the worker's configuration
    #[arg(long, value_name = "NAME", conflicts_with_all = ["strategy", "target_type", "fallback_types"])]
    pub run: Option<String>,
    /// Argument for the --run command, such as version=24.10.17. Can be repeated
    #[arg(long = "argument", value_name = "NAME=VALUE", requires = "run", value_parser = argument)]
    pub arguments: Vec<(String, String)>,
    /// With --run, the server version to expect afterwards. The update stops at a node that reports another. Default: the
    /// argument `version` of a command that restarts its node, if it is a release such as 24.10.17
    #[arg(long, value_name = "VERSION", requires = "run", value_parser = version)]
    pub expect_version: Option<String>,
    /// With --strategy scavenge, the percentage of time that a node spends scavenging (1 to 100)
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(1..=100))]
    pub throttle: Option<u32>,
    /// With --strategy scavenge, skip chunk files with fewer removable events than half of this weight, which leaves
    /// deleted data on disk. -1 rewrites every chunk file [default: 0]
    #[arg(long, value_name = "WEIGHT", allow_negative_numbers = true, value_parser = threshold)]
    pub threshold: Option<Threshold>,
    /// With --strategy scavenge, the number of chunk files that a node scavenges at a time. The server uses at most
    /// 4. More than one cannot be combined with a --throttle below 100
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub threads: Option<u32>,
    /// Run a write probe during the update to measure write availability
    #[arg(long)]
    pub probe: bool,
    #[command(flatten)]
    pub safeguards: SafeguardArgs,
}

/// The options that `rehearse` shares with `start`.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct SafeguardArgs {
    /// Reserve EC2 capacity for the target type and for a rollback before stopping each node. Reservations are billed;
    /// see docs/how-to/sold-out-types.md
    #[arg(long, conflicts_with = "run")]
    pub hold_capacity: bool,
    /// Wait for an operator before the next node if a write took longer than this, such as 5s. Implies --probe
    #[arg(long, value_name = "DURATION", value_parser = gap)]
    pub max_write_gap: Option<Duration>,
    /// Try the first resized voter as the leader for this long, such as 10m. No other voter is stopped meanwhile.
    /// Implies --probe
    #[arg(long, value_name = "DURATION", value_parser = canary, conflicts_with = "run")]
    pub canary: Option<Duration>,
}

/// Parses the value of `--max-write-gap`.
pub(crate) fn gap(text: &str) -> Result<Duration, String> {
    let allowed = Duration::from_millis(100)..=Duration::from_hours(1);
    match duration(text.trim()) {
        Ok(gap) if allowed.contains(&gap) => Ok(gap),
        _ => Err("expected a duration from 100ms to 1h, such as 5s".to_owned()),
    }
}

fn canary(text: &str) -> Result<Duration, String> {
    CanarySpec::new(duration(text)?).map(CanarySpec::duration)
}

fn argument(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as version=24.10.17")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

fn version(text: &str) -> Result<String, String> {
    let version = text.trim().trim_start_matches(['v', 'V']);
    let is_valid = version.split('.').all(|part| part.parse::<u32>().is_ok());
    if is_valid { Ok(version.to_owned()) } else { Err("expected a version such as 24.10.17 or 24.10".into()) }
}

/// Parses `--strategy`: an operation's short name, such as `resize`, or its stored name, such as `Ec2InstanceTypeUpdate`.
pub(crate) fn strategy_parser() -> impl TypedValueParser<Value = Operation> {
    let operations =
        [Operation::Resize, Operation::Restart, Operation::Reboot, Operation::Scavenge(Scavenge::default())];
    let names =
        operations.each_ref().map(|operation| PossibleValue::new(operation.name()).alias(operation.strategy_name()));
    PossibleValuesParser::new(names.clone()).try_map(move |name| {
        let position = names.iter().position(|known| known.matches(&name, true));
        position.map(|position| operations[position].clone()).ok_or("unknown operation")
    })
}

/// The value of `--threshold`.
#[derive(Clone, Copy, Debug)]
pub enum Threshold {
    Weight(u32),
    AllChunks,
}

fn threshold(text: &str) -> Result<Threshold, &'static str> {
    match text {
        "-1" => Ok(Threshold::AllChunks),
        _ => text
            .parse()
            .map(Threshold::Weight)
            .map_err(|_| "expected a weight of 0 or more, or -1 for every chunk file"),
    }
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

impl OperationArgs {
    /// Checks that the options apply to the operation. With `--from`, that is known only once the document is read.
    pub(crate) fn check(&self, request: &RequestArgs) -> Result<(), clap::Error> {
        if request.from.is_some() {
            return Ok(());
        }
        let spec = self.spec(request.strategy.as_ref(), Spec::default());
        spec.map(drop).map_err(|text| clap::Error::raw(ErrorKind::ArgumentConflict, text))
    }

    /// Applies the options to a document's spec. Each option overrides only the corresponding field.
    ///
    /// # Errors
    /// An option does not apply to the resulting operation.
    pub(crate) fn spec(&self, strategy: Option<&Operation>, mut spec: Spec) -> Result<Spec, String> {
        // Selecting a different operation discards the document's arguments.
        let run = self.run.as_ref().map(|command| Operation::Run(Run::of(command.trim())));
        if let Some(selected) = run.or_else(|| strategy.cloned())
            && !is_same_operation(&selected, &spec.operation)
        {
            spec.operation = selected;
        }

        if self.has_run_options() && !matches!(spec.operation, Operation::Run(_)) {
            return Err(RUN_OPTIONS.into());
        }

        match &mut spec.operation {
            Operation::Scavenge(scavenge) => self.apply_to_scavenge(scavenge)?,
            _ if self.has_scavenge_options() => return Err(SCAVENGE_OPTIONS.into()),
            Operation::Run(run) => self.apply_to_run(run)?,
            _ => {}
        }

        if spec.operation.stops_the_instance() {
            spec.hold_capacity |= self.safeguards.hold_capacity;
        } else if self.safeguards.hold_capacity {
            return Err(capacity_not_applicable(&spec.operation));
        } else {
            spec.hold_capacity = false;
        }

        if let Some(limit) = self.safeguards.max_write_gap {
            spec.probe = Some(ProbeSpec::new(Some(limit)));
        } else if self.probe && spec.probe.is_none() {
            spec.probe = Some(ProbeSpec::default());
        }

        let canary = match self.safeguards.canary {
            Some(duration) => Some(CanarySpec::new(duration)?),
            None => spec.canary,
        };
        spec.with_canary(canary).map_err(|problem| format!("{problem}; omit it"))
    }

    fn has_run_options(&self) -> bool {
        !self.arguments.is_empty() || self.expect_version.is_some()
    }

    fn has_scavenge_options(&self) -> bool {
        self.throttle.is_some() || self.threshold.is_some() || self.threads.is_some()
    }

    fn apply_to_scavenge(&self, scavenge: &mut Scavenge) -> Result<(), String> {
        scavenge.throttle_percent = self.throttle.or(scavenge.throttle_percent);
        scavenge.threads = self.threads.or(scavenge.threads);
        // `--threshold` sets one of these two fields, so it overrides both.
        if let Some(threshold) = self.threshold {
            scavenge.all_chunks = matches!(threshold, Threshold::AllChunks);
            scavenge.threshold = if let Threshold::Weight(weight) = threshold { Some(weight) } else { None };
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

    /// Combines the options and the `--from` document into a request.
    ///
    /// # Errors
    /// The document is unreadable, a waiver is not allowed, or an option does not apply to the operation.
    pub fn request(
        &self,
        args: &RequestArgs,
        superseded: Option<UpdateId>,
        config: &Config,
    ) -> Result<Submission, Failure> {
        self.request_moving(None, args, superseded, config)
    }

    /// Like [`Self::request`]. A booking that is `moved` takes the place of the document.
    pub(crate) fn request_moving(
        &self,
        moved: Option<Submission>,
        args: &RequestArgs,
        superseded: Option<UpdateId>,
        config: &Config,
    ) -> Result<Submission, Failure> {
        let mut submission = args.read(moved, config)?;
        submission.request.supersedes = superseded.or(submission.request.supersedes);

        let held_capacity = submission.request.spec.hold_capacity;
        let spec = self.spec(args.strategy.as_ref(), submission.request.spec).map_err(Failure::invalid)?;
        if held_capacity && !spec.hold_capacity {
            note(&format!(
                "the document requests a capacity reservation, but {} does not stop instances, so none is made",
                spec.operation.strategy_name()
            ));
        }

        submission.request.spec = spec;
        Ok(submission)
    }
}
