//! `watch`: follows an update until it ends or needs attention.

use std::time::Duration;

use clap::Args;

use crate::app::failure::Failure;
use crate::cli::args::output::json_help;
use crate::cli::args::time::duration;
use crate::cli::args::update::{LATEST_HELP, UpdateArgs};
use crate::cli::client::Client;
use crate::cli::follow::{Follow, follow};
use crate::cli::named::Selection;
use crate::cli::output::format::Output;
use crate::exit::{self, Exit};

/// Options of `watch`.
#[derive(Args, Debug)]
#[command(after_help = format!("\
On a terminal, shows a live status line for each node. Otherwise, prints one line per event, and after two minutes
without one, says on stderr what it waits for.
Exits when the update ends. Without --stay, it also exits at an approval gate, or when the update needs attention.
Ctrl-C stops watching, but does not stop the update.

{json_help}

{}

Examples:
  esdb-rollout watch ID
  esdb-rollout watch ID --timeout 2h --output json", exit::HELP, json_help = json_help()))]
#[command(mut_arg("id", |id| id.help(LATEST_HELP)))]
pub struct WatchArgs {
    #[command(flatten)]
    pub update: UpdateArgs,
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

/// Follows an update until it ends or needs attention, and returns its exit code.
pub async fn execute(args: WatchArgs, client: Client<'_>) -> Result<Exit, Failure> {
    let WatchArgs { update, timeout, stay, output } = args;
    let update = Selection::new(update, client).await?.update().await?;
    follow(client, Follow { update, timeout, stay, output, events_are_data: true }).await
}
