//! `init`: initialises an event store by writing the checkpoint after which workers process requests.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;

use crate::app::failure::Failure;
use crate::app::names::fresh_id;
use crate::cli::output::print::{PLAIN, note, warn};
use crate::domain::ids::{UPDATE_PREFIX, UpdateId};
use crate::domain::words::count;
use crate::exit::Exit;
use crate::ports::{AppendError, Clock, EventLog, ReadError};
use crate::store::tracked::Tracked;
use crate::store::{checkpoint, index, mark};
use crate::views::screen::Screen;

/// The default number of recent events that are searched for unprocessed requests.
const DEFAULT_LOOK_BACK: usize = 50_000;

/// Options of `init`.
#[derive(Args, Debug)]
#[command(after_help = "\
In an event store without users, a standing worker needs `init` once. Workers process only the requests that are made
afterwards. Earlier ones are listed and rejected, so that you can `start` again those that you still want. Running
`init` again is safe, and restores a checkpoint that was deleted.

If this is the first write to a cluster, the command asks. A script needs `allow_writes = true` in the cluster's
configuration.

In an event store with users, this command restricts write access: only admins, $ops and the group esdb-rollout can then
control the updates of the configured clusters. A cluster's first write does that by itself, so you need `init` only if
`doctor` says so. Any of those users can run it.

Stream policies and a closed default ACL need admin credentials (--credentials-file), for this command only.
--worker-user then gives a user access to the streams of updates.

This command never changes the default ACL. If that denies the user, it exits with code 3 and names the `grant` command.

Examples:
  esdb-rollout init --dry-run
  esdb-rollout init
  esdb-rollout init --worker-user rollout --credentials-file admin.cred")]
pub struct InitArgs {
    /// Show the changes without making them
    #[arg(long)]
    pub dry_run: bool,
    /// Number of recent events to search for unprocessed requests
    #[arg(long, value_name = "EVENTS", default_value_t = DEFAULT_LOOK_BACK)]
    pub look_back: usize,
    /// Allow this event store user to run updates: add it to the ACLs of its streams, or to the stream policies
    #[arg(long, value_name = "USER")]
    pub worker_user: Option<String>,
    /// File with `user:password` to use for this command instead of the configured credentials
    #[arg(long, value_name = "FILE")]
    pub credentials_file: Option<PathBuf>,
}

/// Initialises the event store, unless it already has a checkpoint. Neither grants nor restricts access.
pub async fn execute(args: &InitArgs, log: &dyn EventLog, clock: &dyn Clock) -> Result<Exit, Failure> {
    let is_new = !checkpoint::is_initialised(log).await?;
    let unprocessed = if is_new { unprocessed(args.look_back, log, clock).await } else { Unprocessed::default() };
    if !args.dry_run {
        set_checkpoint(&unprocessed, log).await?;
    }
    let outcome = match (is_new, args.dry_run) {
        (false, _) => "The event store is already initialised.",
        (true, true) => "Would initialise the event store. Workers would process later requests.",
        (true, false) => "The event store is ready, and keeps its data. Workers process later requests.",
    };
    PLAIN.print(outcome)?;

    // The limit is part of an initialisation, and is worth a line only if it is added later.
    let print: Report = |screen| PLAIN.print(screen.clone());
    let report_limit = if is_new { |_: &Screen| Ok(()) } else { print };
    limit_checkpoint_stream(args.dry_run, report_limit, log).await?;
    unprocessed.report(print, clock)?;
    Ok(Exit::Completed)
}

/// Initialises an event store without users for `apply`, which reports only the requests that it rejects.
pub(crate) async fn initialise(log: &dyn EventLog, clock: &dyn Clock) -> Result<(), Failure> {
    if checkpoint::is_initialised(log).await? {
        return Ok(());
    }

    let unprocessed = unprocessed(DEFAULT_LOOK_BACK, log, clock).await;
    set_checkpoint(&unprocessed, log).await?;
    limit_checkpoint_stream(false, |_| Ok(()), log).await?;
    let report = |screen: &Screen| {
        PLAIN.note(screen.clone());
        Ok(())
    };
    unprocessed.report(report, clock)
}

/// Prints one line of a command's result.
type Report = fn(&Screen) -> Result<(), Failure>;

/// Sets the checkpoint and the mark, and rejects the requests that precede them.
async fn set_checkpoint(unprocessed: &Unprocessed, log: &dyn EventLog) -> Result<(), Failure> {
    let setting = async {
        let Some(first) = checkpoint::initialise(log, fresh_id()).await? else { return mark::complete(log).await };
        // With users, the checkpoint has no position, so an unlisted request gets no response.
        for request in &unprocessed.requests {
            mark::reject_if_passed(log, request.update, Some(&first)).await?;
        }
        Ok(())
    };
    setting.await.map_err(|error| Failure::from(error).during("setting the checkpoint"))
}

/// Limits the checkpoint stream to one event, because only the latest checkpoint is used.
async fn limit_checkpoint_stream(dry_run: bool, report: Report, log: &dyn EventLog) -> Result<(), Failure> {
    let stream = checkpoint::stream();
    if dry_run {
        return report(&Screen::of_lines([format!(
            "Would make sure that the stream {stream} keeps only its latest event."
        )]));
    }
    match checkpoint::limit(log).await {
        Ok(true) => report(&Screen::of_lines([format!("The stream {stream} now keeps only its latest event.")])),
        Ok(false) => Ok(()),
        // Updates do not depend on this limit.
        Err(AppendError::Denied { .. }) => {
            warn(&format!(
                "this user cannot set $maxCount on {stream}, so old checkpoints accumulate; an admin can repeat this \
                 command with `--credentials-file ADMIN.cred`"
            ));
            Ok(())
        }
        Err(error) => Err(Failure::from(error).during(format!("setting $maxCount of {stream}"))),
    }
}

/// The requests that no worker will process, because they precede the first checkpoint.
#[derive(Default)]
struct Unprocessed {
    requests: Vec<Tracked>,
    /// The number of events that were searched.
    searched: usize,
    /// Whether the log has earlier events.
    is_cut: bool,
}

/// A read error is printed, but does not fail `init`.
async fn unprocessed(look_back: usize, log: &dyn EventLog, clock: &dyn Clock) -> Unprocessed {
    let (updates, searched) = match recent_updates(log, look_back).await {
        Ok(found) => found,
        Err(error) => {
            note(&format!("cannot list unprocessed requests: {error}; resubmit any that you still want with `start`"));
            return Unprocessed::default();
        }
    };

    let mut requests = Vec::new();
    for update in updates {
        match Tracked::read_if_any(log, clock, update).await {
            Ok(tracked) if tracked.state().awaits_worker() => requests.push(tracked),
            Ok(_) => {}
            Err(failure) => note(&failure.to_string()),
        }
    }
    Unprocessed { requests, searched, is_cut: searched >= look_back }
}

impl Unprocessed {
    fn report(&self, report: Report, clock: &dyn Clock) -> Result<(), Failure> {
        let searched = count(self.searched, "event");
        if self.requests.is_empty() {
            if self.is_cut {
                note(&format!("No unprocessed requests in the last {searched}."));
            }
            return Ok(());
        }

        note(&format!("Found {} in the last {searched}:", count(self.requests.len(), "unprocessed request")));
        let rows = self.requests.iter().map(|request| request_row(request, clock));
        report(&Screen::of_table(&["UNPROCESSED", "REQUESTED", "CLUSTER", "OPERATION", "BY"], rows))?;
        note("These requests never run. Resubmit any that you still want with `start`.");
        Ok(())
    }
}

/// The updates of the latest events, newest first, and how many events were searched.
async fn recent_updates(log: &dyn EventLog, look_back: usize) -> Result<(Vec<UpdateId>, usize), ReadError> {
    let (mut updates, searched) = match log.read_back(&[UPDATE_PREFIX], look_back, look_back).await {
        Ok((events, searched)) => {
            (Vec::from_iter(events.iter().filter_map(|event| UpdateId::from_stream(&event.stream))), searched)
        }
        // Only admins may read `$all`. The index has the requests that a deleted checkpoint held.
        Err(ReadError::Denied { .. }) => {
            let entries = index::read_latest(log, look_back as u64).await?.entries;
            (Vec::from_iter(entries.iter().rev().map(|entry| entry.update)), entries.len())
        }
        Err(error) => return Err(error),
    };

    let mut seen = BTreeSet::new();
    updates.retain(|update| seen.insert(*update));
    Ok((updates, searched))
}

/// An update's ID, request time, cluster, operation and requester.
pub(crate) fn request_row(tracked: &Tracked, clock: &dyn Clock) -> Vec<String> {
    let state = tracked.state();
    let request = state.request.as_ref();
    vec![
        tracked.update.to_string(),
        state.requested_at.map(|at| at.strftime("%Y-%m-%d %H:%M:%SZ").to_string()).unwrap_or_default(),
        request.map_or("unreadable".into(), |request| request.cluster.to_string()),
        tracked.progress(clock).what(),
        request.and_then(|request| request.by.clone()).unwrap_or_default(),
    ]
}
