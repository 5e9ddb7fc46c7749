//! `watch`: follows an update until it ends or needs attention.

use std::time::Duration;

use clap::Args;

use crate::cli::commands::follow::{Follow, follow_with};
use crate::cli::failure::Failure;
use crate::cli::queries::cluster_polls::ClusterPolls;
use crate::cli::{Output, duration, update_id};
use crate::config::Config;
use crate::domain::ids::UpdateId;
use crate::exit::{self, Exit};
use crate::ports::{Clock, EventLog};

/// Options of `watch`.
#[derive(Args, Debug)]
#[command(after_help = format!("\
On a terminal, shows a live status line for each node. Otherwise, prints one line per event. Exits when the update ends.
Without --stay, it also exits at an approval gate, or when the update needs attention.
Ctrl-C stops watching, but does not stop the update.

{JSON_HELP}

{}

Examples:
  esdb-rollout watch ID
  esdb-rollout watch ID --timeout 2h --output json", exit::HELP))]
pub struct WatchArgs {
    /// Update id
    #[arg(value_name = "ID", value_parser = update_id)]
    pub id: UpdateId,
    /// Stop watching after this duration, such as 90, 15m or 2h
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub timeout: Option<Duration>,
    /// Keep watching when the update needs attention, instead of exiting with 7
    #[arg(long)]
    pub stay: bool,
    /// Output format of the final status
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
}

/// The description of `--output json` in `--help`.
pub const JSON_HELP: &str = "\
--output json prints one object on one line: verdict (completed, failed, cancelled, rejected, parked, running), update,
cluster, strategy, operation {name, and its arguments}, targetInstanceType, by, why, requestedAt, seconds, worker,
paused, cancelling, inHand (the current node), nodes, elections and notRunning. Where applicable it adds holdCapacity,
probe, taskFailure {node, message, output}, warnings[] {code, node, message}, notUndone, unmeasuredSeconds,
drift {message, nodes[] {node, instance, tool, autoScalingGroup, fromType, type}}, serverVersions (by node),
workerSilentSeconds (the worker is unresponsive), waiting {code, detail, numbers, remedy},
waivers[] {check, node, by, why, until}, code, remedy and reasons. Each entry of nodes has name, roleAtSelection,
plannedRole, fromType, toType, type, instance, address, phase, result (pending, skipped, updated, rolledBack, failed),
leftIn and seconds {prepare, stop, modify, start, rejoin, catchUp, total}. state has the word that the text shows:
queued, scheduled, running, waiting, paused, parked, completed, failed, cancelled, rolled back, superseded or rejected.
It accounts for a pause or resume that no worker has read yet, which the field paused does not.";

/// Follows an update until it ends or needs attention, and returns its exit code.
pub async fn run(args: WatchArgs, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    execute(args, &ClusterPolls { config: &Config::default(), clients: None, clock }, log).await
}

pub(crate) async fn execute(args: WatchArgs, polls: &ClusterPolls<'_>, log: &dyn EventLog) -> Result<Exit, Failure> {
    let WatchArgs { id, timeout, stay, output } = args;
    follow_with(polls, log, Follow { update: id, timeout, stay, output, events_are_data: true }).await
}
