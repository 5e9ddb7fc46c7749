//! `watch`: follows an update to its end.

use std::time::Duration;

use clap::Args;

use crate::cli::failure::Failure;
use crate::cli::follow::{Follow, follow};
use crate::cli::{Output, duration, update_id};
use crate::domain::ids::UpdateId;
use crate::exit::{self, Exit};
use crate::ports::{Clock, EventLog};

/// Options of `watch`.
#[derive(Args, Debug)]
#[command(after_help = format!("\
On a terminal it shows a line for each node, and keeps it up to date. Elsewhere it prints a line for each event. Ctrl-C ends the watching, not the
update. It ends by itself when the update has ended or needs a person.

{JSON_HELP}

{}

Examples:
  esdb-rollout watch ID
  esdb-rollout watch ID --timeout 2h --output json", exit::HELP))]
pub struct WatchArgs {
    /// The update
    #[arg(value_name = "ID", value_parser = update_id)]
    pub id: UpdateId,
    /// Stop watching after this long, such as 90, 15m or 2h
    #[arg(long, value_parser = duration)]
    pub timeout: Option<Duration>,
    /// Keep watching when the update needs a person, instead of ending with 7
    #[arg(long)]
    pub stay: bool,
    /// How the end is printed
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
}

/// The fields of `--output json`, for help texts.
pub const JSON_HELP: &str = "\
--output json prints one object on one line: verdict (completed, failed, cancelled, rejected, parked, running), update, cluster,
strategy, operation {name, and its arguments}, targetInstanceType, by, why, requestedAt, seconds, worker, paused, cancelling, inHand, nodes,
elections, notRunning; and if they apply, holdCapacity, probe, taskFailure {node, message, output}, warnings[] {code, node, message}, notUndone,
unmeasuredSeconds, workerSilentSeconds (its worker does not answer, so nobody acts), waiting {code, detail, numbers, remedy}, waivers[] {check,
node, by, why, until}, code, remedy, reasons. Each of nodes has name, roleAtSelection, plannedRole, fromType, toType, type, instance, address, phase,
result (pending, skipped, updated, rolledBack, failed), leftIn, seconds {prepare, stop, modify, start, rejoin, catchUp, total}.";

/// Follows an update to its end.
pub async fn run(args: WatchArgs, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    let WatchArgs { id, timeout, stay, output } = args;
    follow(log, clock, Follow { update: id, timeout, stay, output, events_are_data: true }).await
}
