//! Released types and functions that the program no longer uses. Each converts into the current form and delegates.
//!
//! They are re-exported at their released paths. Nothing else may import them: `tests/world/architecture.rs` checks that.

pub(super) mod entry_points;
pub(super) mod store;
pub mod today;

use clap::builder::Resettable;
use clap::{CommandFactory, Parser, Subcommand};

use crate::cli::command_line::{AFTER_HELP, CommandLine};
use crate::cli::failure::Failure;
use crate::cli::{Global, command, history, init, list, plan, settings, start, status, watch, worker};
#[cfg(all(feature = "esdb", feature = "ec2"))]
use crate::cli::{projections, rehearse, sim};
use crate::config::Config;

/// Rolling changes of an EventStoreDB (KurrentDB) cluster on AWS EC2, without downtime.
#[derive(Debug, Parser)]
#[command(name = "esdb-rollout", version, max_term_width = 120, after_help = AFTER_HELP)]
pub struct Cli {
    /// Where the configuration and the store are.
    #[command(flatten)]
    pub global: Global,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// What to do.
#[derive(Debug, Subcommand)]
#[command(mut_subcommands = with_current_help)]
pub enum Command {
    /// Show whether an update can begin, and what it would do
    Plan(plan::PlanArgs),
    /// Ask for an update of a cluster
    Start(start::StartArgs),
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
    Pause(command::PauseArgs),
    /// Go on after a pause
    Resume(command::ResumeArgs),
    /// End an update early, with every node running
    Cancel(command::CancelArgs),
    /// Try again after a failure
    Retry(command::AgainArgs),
    /// Give the nodes that are done their old type back
    Rollback(command::AgainArgs),
    /// Grant the approval that an update waits for
    Approve(command::ApproveArgs),
    /// Do the work: carry out the updates of the configured clusters
    Worker(worker::WorkerArgs),
    /// Prepare a store for updates, once
    Init(init::InitArgs),
    /// Rehearse an update on a simulated cluster and EC2
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    Rehearse(rehearse::RehearseArgs),
    /// Serve a simulated cluster and EC2, to try commands on
    #[cfg(all(feature = "esdb", feature = "ec2"))]
    Sim(sim::SimArgs),
}

/// Gives a subcommand the help texts that the program has for it.
fn with_current_help(released: clap::Command) -> clap::Command {
    let program = CommandLine::command();
    let Some(current) = program.find_subcommand(released.get_name()) else { return released };
    let released = released.long_about(Resettable::from(current.get_long_about().cloned()));
    released.after_help(Resettable::from(current.get_after_help().cloned()))
}

/// The configuration that the options and the environment name.
pub fn configuration(global: &Global) -> Result<Config, Failure> {
    settings(global).map(|settings| settings.config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_subcommands_have_the_help_of_the_program() {
        Cli::command().debug_assert();
        let program = CommandLine::command();
        for released in Cli::command().get_subcommands() {
            let current = program.find_subcommand(released.get_name()).unwrap();
            assert_eq!(current.get_about(), released.get_about());
            assert_eq!(current.get_long_about(), released.get_long_about());
        }
    }
}
