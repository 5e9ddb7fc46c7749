//! `report`: an update as one HTML file, to attach to a ticket.

use std::io::IsTerminal;

use clap::Args;
use jiff::tz::TimeZone;

use crate::cli::failure::Failure;
use crate::cli::heard::told;
use crate::cli::{print, update_id};
use crate::config::Config;
use crate::domain::ids::UpdateId;
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::report::render;

/// Options of `report`.
#[derive(Args, Debug)]
#[command(after_help = "\
The file says what was changed, by whom and why, whether it went well, and what is left to do; then each node, decisions, checks and every event.
It loads nothing, so it can be mailed, attached to a ticket and printed.

Times are UTC. The update's beginning and end are also told by this machine's time zone, or the one that TZ names.

Example:
  esdb-rollout report ID > update.html")]
pub struct ReportArgs {
    /// The update
    #[arg(value_name = "ID", value_parser = update_id)]
    pub id: UpdateId,
}

/// Prints the report of an update.
pub async fn run(args: ReportArgs, config: &Config, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    if std::io::stdout().is_terminal() {
        let text =
            format!("a report is a file for a browser; write it to one: esdb-rollout report {} > update.html", args.id);
        return Err(Failure::usage(text));
    }
    let told = told(log, clock, config, args.id).await?;
    print(&render(&told.account(clock), &told.tracked.history, clock.wall(), Some(&TimeZone::system())))?;
    told.says_whether_led()?;
    Ok(Exit::Completed)
}
