//! `report`: writes an update as a self-contained HTML file, for example to attach to a ticket.

use std::io::IsTerminal;

use clap::Args;
use jiff::tz::TimeZone;

use crate::app::failure::Failure;
use crate::cli::args::update::{LATEST_HELP, UpdateArgs};
use crate::cli::client::Client;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::named::Selection;
use crate::cli::output::print::print;
use crate::cli::queries::heard::observe;
use crate::exit::Exit;
use crate::report::render;
use crate::views::{Suggestion, text};

/// Options of `report`.
#[derive(Args, Debug)]
#[command(after_help = "\
The report shows what was changed, by whom and why, the outcome, and any remaining actions. It then lists the nodes,
decisions, checks and events. It loads no external resources, so it can be emailed, attached to a ticket or printed.

Times are in UTC. The start and end are also shown in this machine's time zone, or the one set in TZ.

Example:
  esdb-rollout report ID > update.html")]
#[command(mut_arg("id", |id| id.help(LATEST_HELP)))]
pub struct ReportArgs {
    #[command(flatten)]
    pub update: UpdateArgs,
}

pub(crate) async fn execute(args: ReportArgs, client: Client<'_>) -> Result<Exit, Failure> {
    let clock = client.clock;
    let id = Selection::new(args.update, client).await?.update().await?;
    if std::io::stdout().is_terminal() {
        let text = text!("the report is an HTML file; redirect it: `{} > update.html`", Suggestion::Report(id));
        return Err(Failure::usage(text));
    }

    let observed = observe(id, client).await?;
    let poll = client.for_status(&observed.tracked, &observed.reader).await;
    let account = observed.reader.status(&observed.tracked, poll.as_ref(), clock);
    let html = render(&account, &observed.tracked.history, clock.wall(), Some(&TimeZone::system()));
    ignore_broken_pipe(print(&html))?;

    observed.require_leader()?;
    Ok(Exit::Completed)
}
