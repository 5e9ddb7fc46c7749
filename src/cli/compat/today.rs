//! The whole command line as a public type: [`Cli`], and the subcommands and options that were released after it.

use std::ffi::OsString;

use clap::Subcommand;

use super::{Cli, Command};
use crate::cli::command_line::{CliCommand, CommandLine};
use crate::cli::named::ShortId;
use crate::cli::{Global, command, freeze, plan, start};
#[cfg(feature = "store")]
use crate::cli::{notify, probe, rehearse, report};
#[cfg(all(feature = "esdb", feature = "ec2"))]
use crate::{cli::sim, serve};

/// What the command line says.
#[derive(Debug)]
pub struct Today {
    /// Where the configuration and the store are.
    pub global: Global,
    /// What to do.
    pub verb: Verb,
    /// New options of released subcommands.
    pub added: Added,
}

/// What to do.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
pub enum Verb {
    /// What was released.
    #[command(flatten)]
    Released(Command),
    /// Take no further node of a cluster until a time that you name
    Freeze(freeze::FreezeArgs),
    /// Let nodes of a frozen cluster be taken again
    Thaw(freeze::ThawArgs),
    /// Look after those who are called when an update needs a person
    #[cfg(feature = "store")]
    Notify(notify::NotifyArgs),
    /// Make a report of an update, as one HTML file
    #[cfg(feature = "store")]
    Report(report::ReportArgs),
    /// Write to a cluster all the time, as its users do, to see what an update costs them
    #[cfg(feature = "store")]
    Probe(probe::ProbeArgs),
}

/// New options of released subcommands. Those of the subcommands that are not run have their defaults.
#[derive(Debug, Default)]
pub struct Added {
    /// Of all that are about one update: what stands in the place of its whole id.
    pub update: Option<ShortId>,
    /// Of `plan`.
    pub plan: plan::AddedArgs,
    /// Of `plan`: what would be done to each node in place of a stop and a start.
    pub planned: start::TaskArgs,
    /// Of `start`.
    pub start: start::TaskArgs,
    /// Of `rehearse`.
    #[cfg(feature = "store")]
    pub rehearse: rehearse::RehearsalExtras,
    /// Of `rollback`.
    pub rollback: command::RollbackArgs,
    /// Of `worker`.
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    pub worker: serve::ServeArgs,
    /// Of `sim`.
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    pub sim: sim::AddedSimArgs,
    /// Of `sim`: what AWS announces.
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    pub aws: sim::AwsArgs,
}

impl Today {
    /// The command line as clap knows it.
    pub fn command() -> clap::Command {
        CommandLine::definition()
    }

    /// Reads the arguments of this process. Help and mistakes are printed, and end it.
    pub fn parse() -> Self {
        Self::of(CommandLine::read())
    }

    /// Reads a command line, with the program's name before it.
    ///
    /// # Errors
    /// What is wrong with it; or the help that it asks for.
    pub fn try_parse_from(line: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> Result<Self, clap::Error> {
        CommandLine::read_from(line).map(Self::of)
    }

    fn of(CommandLine { global, command, short_id }: CommandLine) -> Self {
        let mut added = Added { update: short_id, ..Added::default() };
        let verb = match command {
            CliCommand::Plan { args, display, operation } => {
                (added.plan, added.planned) = (display, operation);
                Verb::Released(Command::Plan(args))
            }
            CliCommand::Start { args, operation } => {
                added.start = operation;
                Verb::Released(Command::Start(args))
            }
            CliCommand::Rollback { args, when } => {
                added.rollback = when;
                Verb::Released(Command::Rollback(args))
            }
            #[cfg(all(feature = "esdb", feature = "ec2"))]
            CliCommand::Worker { args, serve } => {
                added.worker = serve;
                Verb::Released(Command::Worker(args))
            }
            #[cfg(not(all(feature = "esdb", feature = "ec2")))]
            CliCommand::Worker { args } => Verb::Released(Command::Worker(args)),
            #[cfg(all(feature = "esdb", feature = "ec2"))]
            CliCommand::Rehearse { args, extras } => {
                added.rehearse = extras;
                Verb::Released(Command::Rehearse(args))
            }
            #[cfg(all(feature = "esdb", feature = "ec2"))]
            CliCommand::Sim { args, nodes, aws } => {
                (added.sim, added.aws) = (nodes, aws);
                Verb::Released(Command::Sim(args))
            }
            CliCommand::Status(args) => Verb::Released(Command::Status(args)),
            CliCommand::Watch(args) => Verb::Released(Command::Watch(args)),
            CliCommand::History(args) => Verb::Released(Command::History(args)),
            CliCommand::List(args) => Verb::Released(Command::List(args)),
            #[cfg(all(feature = "esdb", feature = "ec2"))]
            CliCommand::Projections(args) => Verb::Released(Command::Projections(args)),
            CliCommand::Pause(args) => Verb::Released(Command::Pause(args)),
            CliCommand::Resume(args) => Verb::Released(Command::Resume(args)),
            CliCommand::Cancel(args) => Verb::Released(Command::Cancel(args)),
            CliCommand::Retry(args) => Verb::Released(Command::Retry(args)),
            CliCommand::Approve(args) => Verb::Released(Command::Approve(args)),
            CliCommand::Init(args) => Verb::Released(Command::Init(args)),
            CliCommand::Freeze(args) => Verb::Freeze(args),
            CliCommand::Thaw(args) => Verb::Thaw(args),
            #[cfg(feature = "store")]
            CliCommand::Notify(args) => Verb::Notify(args),
            #[cfg(feature = "store")]
            CliCommand::Report(args) => Verb::Report(args),
            #[cfg(feature = "store")]
            CliCommand::Probe(args) => Verb::Probe(args),
        };
        Self { global, verb, added }
    }

    #[cfg(all(feature = "esdb", feature = "ec2"))]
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
            Verb::Released(Command::Sim(args)) => CliCommand::Sim { args, nodes: added.sim, aws: added.aws },
            Verb::Released(Command::Status(args)) => CliCommand::Status(args),
            Verb::Released(Command::Watch(args)) => CliCommand::Watch(args),
            Verb::Released(Command::History(args)) => CliCommand::History(args),
            Verb::Released(Command::List(args)) => CliCommand::List(args),
            Verb::Released(Command::Projections(args)) => CliCommand::Projections(args),
            Verb::Released(Command::Pause(args)) => CliCommand::Pause(args),
            Verb::Released(Command::Resume(args)) => CliCommand::Resume(args),
            Verb::Released(Command::Cancel(args)) => CliCommand::Cancel(args),
            Verb::Released(Command::Retry(args)) => CliCommand::Retry(args),
            Verb::Released(Command::Approve(args)) => CliCommand::Approve(args),
            Verb::Released(Command::Init(args)) => CliCommand::Init(args),
            Verb::Freeze(args) => CliCommand::Freeze(args),
            Verb::Thaw(args) => CliCommand::Thaw(args),
            Verb::Notify(args) => CliCommand::Notify(args),
            Verb::Report(args) => CliCommand::Report(args),
            Verb::Probe(args) => CliCommand::Probe(args),
        };
        CommandLine { global, command, short_id: added.update }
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
    fn what_was_released_is_read_as_ever_and_what_is_new_beside_it() {
        let line = ["esdb-rollout", "plan", "--target-type", "t", "--strict", "--config", "x"];
        let today = Today::try_parse_from(line).unwrap();
        let Verb::Released(Command::Plan(args)) = &today.verb else { panic!("{today:?}") };
        assert!(args.strict && !today.added.plan.verbose);
        assert_eq!(today.global.config, Some("x".into()));
        assert!(Today::try_parse_from(line.into_iter().chain(["--verbose"])).unwrap().added.plan.verbose);
        assert!(!Today::try_parse_from(["esdb-rollout", "list"]).unwrap().added.plan.verbose);
    }

    #[cfg(all(feature = "esdb", feature = "ec2"))]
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
