//! The command line: every subcommand with its options, parsed once.

use std::ffi::OsString;

use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::cli::named::{self, ShortId};
use crate::cli::{
    Global, command, freeze, history, init, list, operation, parsing, plan, start, status, watch, worker,
};
#[cfg(feature = "store")]
use crate::cli::{notify, probe, report};
#[cfg(all(feature = "esdb", feature = "ec2"))]
use crate::{
    cli::{projections, rehearse, sim},
    serve,
};

pub(super) const AFTER_HELP: &str = "\
To see a whole update on a simulated cluster, which touches nothing of yours:
  esdb-rollout rehearse

Once, on the machine that is to do the work:
  esdb-rollout init
  esdb-rollout worker

An update:
  esdb-rollout plan --cluster prod --target-type m6i.xlarge
  esdb-rollout start --cluster prod --target-type m6i.xlarge --why 'more memory'
  esdb-rollout watch ID

Without --config it reads ./esdb-rollout.toml, if that is there.";

/// Rolling changes of an EventStoreDB (KurrentDB) cluster on AWS EC2, without downtime.
#[derive(Debug, Parser)]
#[command(name = "esdb-rollout", version, max_term_width = 120, after_help = AFTER_HELP)]
pub(crate) struct CommandLine {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: CliCommand,
    /// Set where the update's id is abbreviated or omitted, and must be looked up in the store.
    #[arg(skip)]
    pub short_id: Option<ShortId>,
}

/// Every subcommand. A new option is a field of its variant, or of a non-exhaustive struct that the variant flattens.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
pub(crate) enum CliCommand {
    /// Show whether an update can begin, and what it would do
    #[command(mut_arg("strategy", operation::with_every_strategy))]
    Plan {
        #[command(flatten)]
        args: plan::PlanArgs,
        #[command(flatten)]
        display: plan::AddedArgs,
        #[command(flatten)]
        operation: start::TaskArgs,
    },
    /// Ask for an update of a cluster
    #[command(mut_arg("strategy", operation::with_every_strategy))]
    Start {
        #[command(flatten)]
        args: start::StartArgs,
        #[command(flatten)]
        operation: start::TaskArgs,
    },
    /// Show where an update is, and what it waits for
    Status(status::StatusArgs),
    /// Follow an update to its end
    Watch(watch::WatchArgs),
    /// Show every event of an update
    History(history::HistoryArgs),
    /// List the updates of the clusters, newest first
    List(list::ListArgs),
    /// Keep the states of updates in the store's own projections
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    Projections(projections::ProjectionsArgs),
    /// Pause an update before it stops another node
    ///
    /// Use it to gain time. The node in hand is finished first. `resume` goes on; `cancel` ends the update.
    Pause(command::PauseArgs),
    /// Go on after a pause
    ///
    /// Use it when `status` says that the update is paused: somebody asked for that, or changed an instance by hand. If it is parked or has
    /// failed, use `retry`. If it waits for an approval, use `approve`.
    Resume(command::ResumeArgs),
    /// End an update early, with every node running
    ///
    /// Use it when no other node is to be changed. The node in hand is brought back first. Nodes that are done keep the new type; to change those
    /// back as well, use `rollback`.
    Cancel(command::CancelArgs),
    /// Try again after a failure
    ///
    /// Use it when an update is parked or has failed, and you have removed the cause. If it is paused, use `resume`. To give up, use `cancel`, or
    /// `rollback`.
    #[command(after_help = command::RETRY_HELP)]
    Retry(command::AgainArgs),
    /// Give the nodes that are done their old type back
    ///
    /// Use it when the new type is not what you want, while the update runs or after it has ended. To end an update and keep what is done, use
    /// `cancel`.
    #[command(after_help = command::ROLLBACK_HELP)]
    Rollback {
        #[command(flatten)]
        args: command::AgainArgs,
        #[command(flatten)]
        when: command::RollbackArgs,
    },
    /// Grant the approval that an update waits for
    Approve(command::ApproveArgs),
    /// Do the work: carry out the updates of the configured clusters
    Worker {
        #[command(flatten)]
        args: worker::WorkerArgs,
        #[cfg(all(feature = "esdb", feature = "ec2"))]
        #[command(flatten)]
        serve: serve::ServeArgs,
    },
    /// Prepare a store for updates, once
    Init(init::InitArgs),
    /// Rehearse an update on a simulated cluster and EC2
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    #[command(mut_arg("strategy", rehearse::with_every_strategy))]
    Rehearse {
        #[command(flatten)]
        args: rehearse::RehearseArgs,
        #[command(flatten)]
        extras: rehearse::RehearsalExtras,
    },
    /// Serve a simulated cluster and EC2, to try commands on
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    Sim {
        #[command(flatten)]
        args: sim::SimArgs,
        #[command(flatten)]
        nodes: sim::AddedSimArgs,
        #[command(flatten)]
        aws: sim::AwsArgs,
    },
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

impl CommandLine {
    /// The complete clap definition.
    pub fn definition() -> clap::Command {
        parsing::finished(Self::command().mut_subcommands(named::options))
    }

    /// Parses the arguments of this process. Prints help or a usage error, and exits, where that is the result.
    pub fn read() -> Self {
        Self::read_from(std::env::args_os()).unwrap_or_else(|error| error.exit())
    }

    /// Parses a command line that begins with the program's name.
    ///
    /// # Errors
    /// A usage error, or the help that was requested.
    pub fn read_from(line: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> Result<Self, clap::Error> {
        let mut definition = Self::definition();
        let matches = definition.try_get_matches_from_mut(line);
        let matches = matches.map_err(|error| parsing::with_the_verb_that_was_meant(&definition, error))?;
        let line = parsing::nothing_is_empty(&definition, &matches).and_then(|()| Self::from_matches(&matches));
        line.map_err(|error| error.format(&mut definition))
    }

    /// Adds the values that the fields of the released structs cannot hold.
    fn from_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut line = Self { short_id: named::read(matches), ..Self::from_arg_matches(matches)? };
        match (&mut line.command, matches.subcommand()) {
            (CliCommand::Plan { operation, .. } | CliCommand::Start { operation, .. }, Some((_, options))) => {
                operation.read_strategy(options)?;
            }
            #[cfg(all(feature = "esdb", feature = "ec2"))]
            (CliCommand::Rehearse { extras, .. }, Some((_, options))) => extras.read_strategy(options),
            _ => {}
        }
        Ok(line)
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
        assert!(matches!(line.command, CliCommand::Start { operation, .. } if operation.hold_capacity));
        for other in [["--strategy", "Scavenge"], ["--run", "upgrade"]] {
            assert!(read(other).is_err(), "{other:?}");
        }
    }
}
