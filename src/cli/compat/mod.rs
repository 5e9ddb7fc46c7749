//! Released types and functions that the program no longer uses. Each converts into the current form and delegates.
//!
//! They are re-exported at their released paths. `tests/world/architecture.rs` checks that no other module
//! imports them.

pub(super) mod entry_points;
pub(super) mod followed;
pub(super) mod store;
pub mod today;

use clap::builder::Resettable;
use clap::{CommandFactory, Parser, Subcommand};

use crate::app::failure::Failure;
use crate::cli::args::global::{Global, settings};
use crate::cli::args::worker::WorkerArgs;
use crate::cli::command_line::{AFTER_HELP, CommandLine};
use crate::cli::commands::steer::follow_up::AgainArgs;
use crate::cli::commands::{history, init, list, plan, start, status, steer, watch};
#[cfg(feature = "esdb")]
use crate::cli::commands::{projections, rehearse, sim};
use crate::config::Config;

/// Rolling changes of an EventStoreDB (KurrentDB) cluster on AWS EC2, without downtime.
#[derive(Debug, Parser)]
#[command(name = "esdb-rollout", version, max_term_width = 120, after_help = AFTER_HELP)]
pub struct Cli {
    /// The options that apply to every subcommand.
    #[command(flatten)]
    pub global: Global,
    /// The subcommand.
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands of the first release. [`today::Verb`] has the later ones.
#[derive(Debug, Subcommand)]
#[command(mut_subcommands = with_current_help)]
pub enum Command {
    /// Run the preflight checks and show what an update would do
    Plan(plan::PlanArgs),
    /// Request an update, for a standing worker to run
    Start(start::StartArgs),
    /// Show the status of an update
    Status(status::StatusArgs),
    /// Watch an update until it ends, reaches a gate or needs attention
    Watch(watch::WatchArgs),
    /// Show the events of an update
    History(history::HistoryArgs),
    /// List each cluster's updates, newest first
    List(list::ListArgs),
    /// Manage the optional EventStoreDB projections of update state
    #[cfg(feature = "esdb")]
    Projections(projections::ProjectionsArgs),
    /// Pause an update before the next node
    Pause(steer::PauseArgs),
    /// Continue a paused or interrupted update
    Resume(steer::ResumeArgs),
    /// Cancel an update, once its current node is back
    Cancel(steer::CancelArgs),
    /// Retry a parked or failed update
    Retry(AgainArgs),
    /// Roll back updated nodes to their previous instance type
    Rollback(AgainArgs),
    /// Approve an update that is waiting at an approval gate
    Approve(steer::ApproveArgs),
    /// Run a standing worker, which executes the requested updates
    Worker(WorkerArgs),
    /// Initialise the event store
    Init(init::InitArgs),
    /// Rehearse an update on a simulated cluster and EC2
    #[cfg(feature = "esdb")]
    Rehearse(rehearse::RehearseArgs),
    /// Run a simulated cluster and EC2 to try commands against
    #[cfg(feature = "esdb")]
    Sim(sim::SimArgs),
}

/// Copies the program's current long help onto a released subcommand.
fn with_current_help(released: clap::Command) -> clap::Command {
    let program = CommandLine::command();
    let Some(current) = program.find_subcommand(released.get_name()) else { return released };
    let released = released.long_about(Resettable::from(current.get_long_about().cloned()));
    released.after_help(Resettable::from(current.get_after_help().cloned()))
}

/// Loads the configuration from the file and overrides that the options and the environment specify.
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
