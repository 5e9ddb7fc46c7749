//! The whole command line as a public type: [`Cli`], and the subcommands and options that were released after it.

use std::ffi::OsString;

use clap::Subcommand;

use super::{Cli, Command};
use crate::cli::args::global::Global;
use crate::cli::args::operation::TaskArgs;
use crate::cli::command_line::{CliCommand, CommandLine};
#[cfg(feature = "esdb")]
use crate::cli::commands::sim;
use crate::cli::commands::steer::follow_up::RollbackArgs;
use crate::cli::commands::{freeze, plan};
use crate::cli::commands::{notify, probe, rehearse, report};
use crate::cli::named::ShortId;
#[cfg(feature = "esdb")]
use crate::serve;

/// The parsed command line, including the subcommands and options that [`Cli`] cannot hold.
#[derive(Debug)]
pub struct Today {
    /// The options that apply to every subcommand.
    pub global: Global,
    /// The subcommand.
    pub verb: Verb,
    /// The options that were added to the subcommands in [`Command`].
    pub added: Added,
}

/// A subcommand.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
pub enum Verb {
    /// A subcommand of the first release.
    #[command(flatten)]
    Released(Command),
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
}

/// Options that were added to the subcommands in [`Command`]. Those of other subcommands keep their defaults.
#[derive(Debug, Default)]
pub struct Added {
    /// Set if the update's id is abbreviated or omitted.
    pub update: Option<ShortId>,
    /// The display options of `plan`.
    pub plan: plan::AddedArgs,
    /// The operation options of `plan`.
    pub planned: TaskArgs,
    /// The operation options of `start`.
    pub start: TaskArgs,
    /// The operation, hook and freeze options of `rehearse`.
    pub rehearse: rehearse::RehearsalExtras,
    /// The scheduling options of `rollback`.
    pub rollback: RollbackArgs,
    /// The HTTP server options of `worker`.
    #[cfg(feature = "esdb")]
    pub worker: serve::ServeArgs,
    /// The node hardening options of `sim`.
    #[cfg(feature = "esdb")]
    pub sim: sim::AddedSimArgs,
    /// The scheduled event options of `sim`.
    #[cfg(feature = "esdb")]
    pub aws: sim::AwsArgs,
}

impl Today {
    /// Returns the complete clap definition.
    pub fn command() -> clap::Command {
        CommandLine::definition()
    }

    /// Parses the process's arguments. On `--help` or a usage error, prints the message and exits.
    pub fn parse() -> Self {
        Self::of(CommandLine::read()).unwrap_or_else(|error| error.exit())
    }

    /// Parses a command line that begins with the program's name.
    ///
    /// # Errors
    /// Returns a usage error, or the requested help text as an error.
    pub fn try_parse_from(line: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> Result<Self, clap::Error> {
        CommandLine::read_from(line).and_then(Self::of)
    }

    /// Fails for a subcommand or option that was added after [`Verb`] was released. `--yes` is dropped, because the
    /// released entry points ask no question.
    fn of(CommandLine { global, command, short_id, cluster, yes: _ }: CommandLine) -> Result<Self, clap::Error> {
        if cluster.is_some() {
            let message = "for this subcommand, --cluster is available only through `cli::wire::program`";
            return Err(Self::command().error(clap::error::ErrorKind::UnknownArgument, message));
        }

        let mut added = Added { update: short_id, ..Added::default() };
        let verb = match command {
            CliCommand::Plan { args, display, operation } => {
                added.plan = display;
                added.planned = operation;
                Verb::Released(Command::Plan(args))
            }
            CliCommand::Start { args, operation } => {
                added.start = operation;
                Verb::Released(Command::Start(args))
            }
            CliCommand::Rollback { args, when, .. } => {
                added.rollback = when;
                Verb::Released(Command::Rollback(args))
            }
            #[cfg(feature = "esdb")]
            CliCommand::Worker { args, serve } => {
                added.worker = serve;
                Verb::Released(Command::Worker(args))
            }
            #[cfg(not(feature = "esdb"))]
            CliCommand::Worker { args } => Verb::Released(Command::Worker(args)),
            #[cfg(feature = "esdb")]
            CliCommand::Rehearse { args, extras } => {
                added.rehearse = extras;
                Verb::Released(Command::Rehearse(args))
            }
            #[cfg(not(feature = "esdb"))]
            CliCommand::Rehearse { .. } => {
                let message = "in this build, `rehearse` is available only through `cli::first_look`";
                return Err(Self::command().error(clap::error::ErrorKind::InvalidSubcommand, message));
            }
            #[cfg(feature = "esdb")]
            CliCommand::Sim { args, nodes, aws, instances } => {
                if instances.ec2_instances.is_some() {
                    let message = "--ec2-instances is available only through `cli::wire::program`";
                    return Err(Self::command().error(clap::error::ErrorKind::UnknownArgument, message));
                }
                added.sim = nodes;
                added.aws = aws;
                Verb::Released(Command::Sim(args))
            }
            CliCommand::Status(args) => Verb::Released(Command::Status(args)),
            CliCommand::Watch(args) => Verb::Released(Command::Watch(args)),
            CliCommand::History(args) => Verb::Released(Command::History(args)),
            CliCommand::List(args) => Verb::Released(Command::List(args)),
            #[cfg(feature = "esdb")]
            CliCommand::Projections(args) => Verb::Released(Command::Projections(args)),
            CliCommand::Pause(args) => Verb::Released(Command::Pause(args)),
            CliCommand::Resume(args) => Verb::Released(Command::Resume(args)),
            CliCommand::Cancel(args) => Verb::Released(Command::Cancel(args)),
            CliCommand::Retry { args, .. } => Verb::Released(Command::Retry(args)),
            CliCommand::Approve(args) => Verb::Released(Command::Approve(args)),
            CliCommand::Init(args) => Verb::Released(Command::Init(args)),
            CliCommand::Freeze(args) => Verb::Freeze(args),
            CliCommand::Thaw(args) => Verb::Thaw(args),
            CliCommand::Notify(args) => Verb::Notify(args),
            CliCommand::Report(args) => Verb::Report(args),
            CliCommand::Probe(args) => Verb::Probe(args),
            #[cfg(feature = "esdb")]
            CliCommand::Setup(_)
            | CliCommand::Apply(_)
            | CliCommand::Doctor(_)
            | CliCommand::Grant(_)
            | CliCommand::Nodes(_)
            | CliCommand::Policy(_)
            | CliCommand::Completions(_) => {
                let message = "this subcommand is available only through `cli::wire::program`";
                return Err(Self::command().error(clap::error::ErrorKind::InvalidSubcommand, message));
            }
        };
        Ok(Self { global, verb, added })
    }

    #[cfg(feature = "esdb")]
    pub(super) fn into_command_line(self) -> CommandLine {
        let Self { global, verb, added } = self;
        let command = match verb {
            Verb::Released(Command::Plan(args)) => {
                CliCommand::Plan { args, display: added.plan, operation: added.planned }
            }
            Verb::Released(Command::Start(args)) => CliCommand::Start { args, operation: added.start },
            Verb::Released(Command::Rollback(args)) => CliCommand::Rollback { args, when: added.rollback },
            Verb::Released(Command::Worker(args)) => CliCommand::Worker { args, serve: added.worker },
            Verb::Released(Command::Rehearse(args)) => CliCommand::Rehearse { args, extras: added.rehearse },
            Verb::Released(Command::Sim(args)) => {
                CliCommand::Sim { args, nodes: added.sim, aws: added.aws, instances: sim::InstanceArgs::default() }
            }
            Verb::Released(Command::Status(args)) => CliCommand::Status(args),
            Verb::Released(Command::Watch(args)) => CliCommand::Watch(args),
            Verb::Released(Command::History(args)) => CliCommand::History(args),
            Verb::Released(Command::List(args)) => CliCommand::List(args),
            Verb::Released(Command::Projections(args)) => CliCommand::Projections(args),
            Verb::Released(Command::Pause(args)) => CliCommand::Pause(args),
            Verb::Released(Command::Resume(args)) => CliCommand::Resume(args),
            Verb::Released(Command::Cancel(args)) => CliCommand::Cancel(args),
            Verb::Released(Command::Retry(args)) => CliCommand::Retry { args },
            Verb::Released(Command::Approve(args)) => CliCommand::Approve(args),
            Verb::Released(Command::Init(args)) => CliCommand::Init(args),
            Verb::Freeze(args) => CliCommand::Freeze(args),
            Verb::Thaw(args) => CliCommand::Thaw(args),
            Verb::Notify(args) => CliCommand::Notify(args),
            Verb::Report(args) => CliCommand::Report(args),
            Verb::Probe(args) => CliCommand::Probe(args),
        };
        CommandLine { global, command, short_id: added.update, cluster: None, yes: false }
    }
}

impl From<Cli> for Today {
    fn from(Cli { global, command }: Cli) -> Self {
        Self { global, verb: Verb::Released(command), added: Added::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_and_added_options_are_parsed_together() {
        let line = ["esdb-rollout", "plan", "--target-type", "t", "--strict", "--config", "x"];
        let today = Today::try_parse_from(line).unwrap();
        let Verb::Released(Command::Plan(args)) = &today.verb else { panic!("{today:?}") };
        assert!(args.strict && !today.added.plan.verbose);
        assert_eq!(today.global.config, Some("x".into()));
        assert!(Today::try_parse_from(line.into_iter().chain(["--verbose"])).unwrap().added.plan.verbose);
        assert!(!Today::try_parse_from(["esdb-rollout", "list"]).unwrap().added.plan.verbose);
    }

    #[cfg(feature = "esdb")]
    #[test]
    fn no_option_is_lost_in_the_conversions() {
        for line in [
            "plan --strategy Scavenge --throttle 5 --verbose",
            "start --run upgrade --max-write-gap 2s --supersede 6f1c",
            "rollback 6f1c --in-window",
            "worker --listen 127.0.0.1:2120",
            "rehearse --strategy Ec2InstanceReboot --hooks",
            "sim --tls --hardened --retire 2",
        ] {
            let words = || std::iter::once("x").chain(line.split(' '));
            let converted = Today::try_parse_from(words()).unwrap().into_command_line();
            assert_eq!(format!("{converted:?}"), format!("{:?}", CommandLine::read_from(words()).unwrap()));
        }
    }
}
