//! The command line's definition: every subcommand with its options, and the parser that reads it.

use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::app::origin::VERSION;
use crate::cli::args::global::Global;
use crate::cli::args::global::Typed;
use crate::cli::args::worker::WorkerArgs;
use crate::cli::args::{help, hints, parsing, yes};
use crate::cli::commands::steer::follow_up::{RetryArgs, RollbackArgs};
use crate::cli::commands::{apply, completions, doctor, nodes, notify, policy, projections, setup, sim};
use crate::cli::commands::{freeze, history, init, list, plan, probe, rehearse, report, start, status, steer, watch};
use crate::cli::output::print::note;
use crate::serve;

pub(super) const AFTER_HELP: &str = "\
Start with `rehearse` on a simulated cluster, then `setup`, `plan` and `apply`.
`COMMAND -h` shows the everyday options, and `COMMAND --help` all of them.";

const EXAMPLES: &str = "\
Examples:
  esdb-rollout apply --target-type m6i.xlarge   # resize the cluster
  esdb-rollout apply --run patch                # patch each node
  esdb-rollout apply --strategy restart         # stop and start each instance
  esdb-rollout resume                           # continue after an interruption
  esdb-rollout rollback                         # undo the last resize";

/// Rolling changes of an EventStoreDB (KurrentDB) cluster on AWS EC2, without downtime.
#[derive(Debug, Parser)]
#[command(name = "esdb-rollout", version = VERSION.as_str(), max_term_width = 120, after_help = AFTER_HELP)]
#[command(after_long_help = format!("{AFTER_HELP}\n\n{EXAMPLES}"))]
pub struct CommandLine {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: CliCommand,
    /// Whether a control command has `--yes`.
    #[arg(skip)]
    pub yes: bool,
    #[arg(skip)]
    pub(crate) typed: Typed,
}

/// Every subcommand.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
pub enum CliCommand {
    /// Discover a cluster and write its configuration
    Setup(setup::SetupArgs),
    /// Check the configuration, connections and permissions
    Doctor(doctor::DoctorArgs),
    /// Print the least IAM policy for the configured clusters
    Policy(policy::PolicyArgs),
    /// Run the preflight checks and show what an update would do
    Plan(plan::PlanArgs),
    /// Show the plan, confirm it, and run the update in the foreground
    Apply(apply::ApplyArgs),
    /// Request an update, for a standing worker to run
    Start(start::StartArgs),
    /// List each cluster's nodes, with their roles, types and versions
    Nodes(nodes::NodesArgs),
    /// Show the status of an update
    Status(status::StatusArgs),
    /// Watch an update until it ends, reaches a gate or needs attention
    Watch(watch::WatchArgs),
    /// Show the events of an update
    History(history::HistoryArgs),
    /// List each cluster's updates, newest first
    List(list::ListArgs),
    /// Manage the optional EventStoreDB projections of update state
    Projections(projections::ProjectionsArgs),
    /// Pause an update before the next node
    ///
    /// The current node finishes first. Use `resume` to continue the update, or `cancel` to end it.
    Pause(steer::PauseArgs),
    /// Continue a paused or interrupted update
    ///
    /// An update is paused by `pause`, or by an external change to an instance. If it waits for an approval, use
    /// `approve`.
    Resume(steer::ResumeArgs),
    /// Cancel an update, once its current node is back
    ///
    /// The current node is returned to service first, and no other node is changed. Updated nodes keep their new
    /// instance type. To restore their previous type as well, use `rollback`.
    Cancel(steer::CancelArgs),
    /// Retry a parked or failed update
    ///
    /// Fix the cause of the failure first. If the update is paused, use `resume`. To abandon it, use `cancel` or
    /// `rollback`.
    Retry(RetryArgs),
    /// Roll back updated nodes to their previous instance type
    ///
    /// Works while the update is running and after it has ended. To end an update and keep the changes made so far,
    /// use `cancel`.
    Rollback(RollbackArgs),
    /// Approve an update that is waiting at an approval gate
    Approve(steer::ApproveArgs),
    /// Run a standing worker, which executes the requested updates
    Worker {
        #[command(flatten)]
        args: WorkerArgs,
        #[command(flatten)]
        serve: serve::ServeArgs,
    },
    /// Initialise the event store
    Init(init::InitArgs),
    /// Allow a database user to run updates; may change the default ACL
    Grant(crate::cli::commands::admin_commands::GrantArgs),
    /// Rehearse an update on a simulated cluster and EC2
    Rehearse(rehearse::RehearseArgs),
    /// Run a simulated cluster and EC2 to try commands against
    Sim(sim::SimArgs),
    /// Block node updates on a cluster until a given time
    Freeze(freeze::FreezeArgs),
    /// End a cluster's change freeze
    Thaw(freeze::ThawArgs),
    /// Test notification channels
    Notify(notify::NotifyArgs),
    /// Write an HTML report of an update
    Report(report::ReportArgs),
    /// Measure the write availability of a cluster
    Probe(probe::ProbeArgs),
    /// Print a shell completion script
    Completions(completions::CompletionsArgs),
}

impl CommandLine {
    /// The complete clap definition.
    pub fn definition() -> clap::Command {
        let program = Self::command().mut_subcommands(yes::option);
        help::group_commands(parsing::customise(program))
    }

    /// Parses the process's arguments. On `--help` or a usage error, prints the message and exits.
    pub fn read() -> Self {
        Self::read_from(std::env::args_os()).unwrap_or_else(|error| {
            // clap wraps its help, but not a hint or the reason why a value is invalid.
            if error.kind() == ErrorKind::ValueValidation || error.get(ContextKind::Suggested).is_some() {
                note(error.to_string().trim_end());
                std::process::exit(error.exit_code());
            }
            error.exit()
        })
    }

    /// Parses a command line that begins with the program's name.
    ///
    /// # Errors
    /// Returns a usage error, or the requested help text as an error.
    pub fn read_from(line: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> Result<Self, clap::Error> {
        let mut definition = Self::definition();
        let line: Vec<OsString> = line.into_iter().map(Into::into).collect();
        let matches =
            definition.try_get_matches_from_mut(&line).map_err(|error| hints::with_hint(&definition, &line, error))?;

        parsing::reject_empty_values(&definition, &matches).map_err(|error| error.format(&mut definition))?;
        Self::from_matches(&matches).map_err(|error| error.format(&mut definition))
    }

    fn from_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let line = Self { yes: yes::is_set(matches), typed: Typed::of(matches), ..Self::from_arg_matches(matches)? };
        line.command.check()?;
        Ok(line)
    }
}

impl CliCommand {
    /// Checks the combinations of options that clap cannot express.
    fn check(&self) -> Result<(), clap::Error> {
        match self {
            Self::Plan(args) => args.operation.check(&args.request),
            Self::Start(args) => args.operation.check(&args.request),
            Self::Apply(args) => args.operation.check(&args.request),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        CommandLine::definition().debug_assert();
    }

    #[test]
    fn capacity_is_held_only_for_instances_that_are_stopped() {
        let read = |more: [&str; 2]| CommandLine::read_from(["x", "start", "--hold-capacity"].into_iter().chain(more));
        let line = read(["--target-type", "t"]).unwrap();
        assert!(matches!(line.command, CliCommand::Start(args) if args.operation.safeguards.hold_capacity));
        for other in [["--strategy", "Scavenge"], ["--run", "upgrade"]] {
            assert!(read(other).is_err(), "{other:?}");
        }
    }

    /// clap waives `requires` if another option conflicts with the required one.
    #[test]
    fn an_option_is_not_ignored_beside_another_operation() {
        let error = |line: &str| CommandLine::read_from(line.split(' ')).expect_err(line).to_string();
        for operation in ["--target-type t", "--strategy restart", "--strategy reboot", "--hold-capacity"] {
            for option in ["--expect-version 24.10", "--argument a=1"] {
                let error = error(&format!("x start {operation} {option}"));
                assert!(error.contains("apply only to --run"), "{error}");
            }
        }

        assert!(error("x policy --assume-roles --account 123456789012").contains("cannot be used with '--account"));
    }
}
