//! `start`: submits an update request, and reports the worker's response.

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures::FutureExt;
use jiff::Timestamp;

use crate::app::failure::Failure;
use crate::app::missing_worker::missing_worker;
use crate::app::move_booking::refuse_if_outdated;
use crate::app::planned_later::{is_planned_later, lasting_findings};
use crate::app::request::Submission;
use crate::app::submit::{NotSubmitted, SeenCluster, seen_types, submit};
use crate::app::unfinished::Replacement;
use crate::app::validation::KnownCommands;
use crate::app::waiting_requests::is_initialized;
use crate::cli::args::operation::OperationArgs;
use crate::cli::args::output::json_help;
use crate::cli::args::request::{RequestArgs, from_help};
use crate::cli::args::time::duration;
use crate::cli::client::Client;
use crate::cli::failure::ignore_broken_pipe;
use crate::cli::follow::response::{Delays, announce_after_response, how_to_follow, not_submitted, report_response};
use crate::cli::follow::{Follow, follow};
use crate::cli::output::format::Output;
use crate::cli::output::print::{note, print, print_json, warn};
use crate::cli::queries::first_write::require_consent;
use crate::cli::queries::moved_booking::read_submission;
use crate::domain::ids::{ClusterName, NodeTypes, UpdateId};
use crate::event::window::{is_open, next_opening};
use crate::event::{PlannedCheck, UpdateRequested};
use crate::exit::{self, Exit};
use crate::ports::Clock;
use crate::store::tracked::Tracked;
use crate::views::plan::{not_yet, past_start};
use crate::views::screen::Screen;
use crate::views::{Suggestion, Text, plain, text};
use crate::worker::{ClusterHandle, frozen};

/// Options of `start`.
#[derive(Args, Debug)]
#[command(after_help = format!("\
Run `esdb-rollout plan` with the same options first, to preview the update and run the preflight checks.

This command submits a request and prints the update's id. A worker that has the cluster in its configuration carries
out the update. Follow it with `watch ID` or --wait. Ctrl-C stops following, but does not stop the update.

Without --wait, the command waits up to 10 s for the worker's response. It exits with code 3 if the worker rejects the
request, for example because the cluster has another active update.

A cluster runs one update at a time. To replace the active update, use --supersede ID. That update ends first, as with
`cancel`, and then the new one starts.

With --not-before or --start-within, the request is a booking. It blocks nothing while it waits for its time or for a
busy cluster. It is rejected if it would undo an unplanned change. An equal booking is refused, and so is a --not-before
that passed over 15 minutes ago, or longer ago than --start-within. Any other request waits a day for a worker.

To move a booking with all its options, give only --supersede ID and --not-before.

For a booking, and with --supersede, an unsuitable type, instance or server version is refused at once, if this machine
can reach the nodes and EC2.

{from_help}

{json_help}

{}

Examples:
  esdb-rollout start --target-type m6i.xlarge --why 'more memory' --wait
  esdb-rollout start --target-type m7i.large --gates beforeLeader
  esdb-rollout start --target-type m6i.large --not-before 'YYYY-MM-DD 22:00 UTC'
  esdb-rollout start --strategy reboot --nodes esdb-2,esdb-3
  esdb-rollout start --run upgrade --argument version=24.10.17
  esdb-rollout start --strategy scavenge --throttle 50
  esdb-rollout start --target-type m7i.large --max-write-gap 5s
  esdb-rollout start --target-type m7i.large --supersede ID
  esdb-rollout start --from input.json --wait --timeout 3h --output json", exit::HELP, from_help = from_help(), json_help = json_help()))]
pub struct StartArgs {
    /// The request to submit.
    #[command(flatten)]
    pub request: RequestArgs,
    /// Follow the update as `watch` does, and exit with its exit code
    #[arg(long)]
    pub wait: bool,
    /// With --wait, stop waiting after this duration, such as 90, 15m or 2h
    #[arg(long, value_name = "DURATION", requires = "wait", value_parser = duration)]
    pub timeout: Option<Duration>,
    /// With --wait, keep waiting when the update needs attention, instead of exiting with code 7
    #[arg(long, requires = "wait")]
    pub stay: bool,
    /// Output format: `table` prints the id, and `json` prints the update's status
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub operation: OperationArgs,
}

/// Validates and submits the request, then follows it or reports the worker's response. `connect` gives access to
/// the cluster, which only a booking or a superseding request needs.
pub async fn execute<Access: Future<Output = Result<(ClusterHandle, Arc<dyn Clock>), String>>>(
    args: StartArgs,
    connect: impl FnOnce(ClusterName) -> Access,
    client: Client<'_>,
) -> Result<Exit, Failure> {
    let Client { config, log, clock, .. } = client;
    let (submission, moved) = Box::pin(read_submission(&args.request, &args.operation, client)).await?;
    let commands = KnownCommands::of_client(config);
    let cluster = submission.request.cluster.clone();

    let mut initialized = true;
    let prepare = async {
        let types = check_against_the_cluster(&submission, &commands, connect, client).await?;
        if let Some(moved) = &moved {
            refuse_if_outdated(moved, &submission, &types, log).await?;
        }
        note_unknown_cluster(&cluster, client).await;
        require_consent(client).await?;

        let seen;
        (initialized, seen) = tokio::join!(is_initialized(log, |warning| client.note(warning)), client.see(&cluster));
        if let Some(check) = past_start(&submission.request, clock.wall(), clock.zone()) {
            warn(&check.found);
        }
        Ok(SeenCluster { types, ..seen })
    };
    let submitted = Box::pin(submit(None, &submission, &commands, prepare, log, clock)).await;
    let update = submitted.map_err(|error| not_submitted(error, &submission.request))?.update;

    let mut delays = Delays { start: not_yet(&submission.request, clock.wall(), clock.zone()), freeze: None };
    if args.output == Output::Table {
        ignore_broken_pipe(print(&update.to_string()))?;
    }
    if let Ok(Some(freeze)) = frozen(log, &cluster, clock.wall()).await
        && !submission.request.starts_after(freeze.until)
    {
        let told = freeze.told(&cluster, clock.wall());
        delays.freeze = Some(text!("no node will be updated yet: {}", told));
    }

    // What a rejected request would have done to the bookings does not matter.
    let other_bookings = async || {
        client.note(Screen::of_lines(window_that_blocks(update, &submission.request, clock.wall())));
        client.note_bookings(&cluster, Some(update)).await;
    };

    if args.wait {
        let StartArgs { timeout, stay, output, .. } = args;
        let announcing = Box::pin(async {
            if announce_after_response(&delays, update, client).await {
                other_bookings().await;
            }
        });
        return tokio::select! {
            biased;
            never = announcing.then(|()| std::future::pending()) => never,
            exit = follow(client, Follow { update, timeout, stay, output, events_are_data: false }) => exit,
        };
    }

    let response = if initialized {
        report_response(&delays, Replacement::Supersede, update, client).await
    } else {
        delays.note(None, client);
        client.note(text!("update requested. {}", how_to_follow(update)));
        Ok(())
    };
    if response.is_ok() {
        other_bookings().await;
    }
    if args.output == Output::Json {
        let tracked = Tracked::read(log, clock, update).await?;
        let mut reader = client.reader();
        reader.poll_or_log(&tracked, log, clock).await;
        ignore_broken_pipe(print_json(&reader.status(&tracked, None, clock)))?;
    }
    response.map(|()| Exit::Completed)
}

/// An update with only a window holds its cluster until that opens, whereas a booking would not.
fn window_that_blocks(update: UpdateId, request: &UpdateRequested, now: Timestamp) -> Option<Text> {
    let window = request.window.as_ref()?;
    if request.not_before.is_some() || request.supersedes.is_some() || is_open(window, now) {
        return None;
    }

    let booking = UpdateRequested { not_before: Some(next_opening(window, now)?.timestamp()), ..request.clone() };
    let book = Suggestion::book_instead(update, &booking);
    Some(text!("until then, it blocks other updates of {}; to book it instead: `{}`", request.cluster.as_str(), book))
}

/// Refuses a request that a worker would plan too late for its author to correct it, and then reject. Returns the
/// nodes' types, if it has seen them.
async fn check_against_the_cluster<Access: Future<Output = Result<(ClusterHandle, Arc<dyn Clock>), String>>>(
    submission: &Submission,
    commands: &KnownCommands,
    connect: impl FnOnce(ClusterName) -> Access,
    client @ Client { log, clock, .. }: Client<'_>,
) -> Result<NodeTypes, NotSubmitted> {
    let request = &submission.request;
    if !is_planned_later(request, clock) {
        return Ok(NodeTypes::new());
    }

    let (checked, types) = match connect(request.cluster.clone()).await {
        Ok((handle, clock)) => {
            tokio::join!(lasting_findings(submission, commands, &handle, log, &clock), seen_types(&handle, request))
        }
        Err(error) => (Err(error), NodeTypes::new()),
    };
    match checked {
        Ok(found) if !found.refusals.is_empty() => return Err(NotSubmitted::Refused(found.refusals)),
        Ok(found) => {
            for PlannedCheck { code, found, remedy, .. } in found.warnings {
                client.note(Text::caution(text!("{code}: {found}; {}", Text::stored(&remedy.unwrap_or_default()))));
            }
        }
        Err(error) => {
            let risk = match request.supersedes {
                Some(old) => format!("update {old} may end even if it is rejected"),
                None => "it may be rejected at its start time, so run `plan` with the same options".to_owned(),
            };
            note(&plain(&format!("the request was not checked against the cluster ({error}); {risk}")));
        }
    }
    Ok(types)
}

async fn note_unknown_cluster(cluster: &ClusterName, client @ Client { config, log, clock, .. }: Client<'_>) {
    if config.clusters.is_empty() || config.clusters.contains_key(cluster) {
        return;
    }

    let known: Vec<&str> = config.clusters.keys().map(ClusterName::as_str).collect();
    note(&format!(
        "cluster {cluster} is not in this configuration (configured: {}); the update starts only if a worker has that \
         cluster in its configuration",
        known.join(", ")
    ));
    if let Some(reason) = missing_worker(log, clock, cluster, note).await {
        client.note(text!("{}; {}", reason.found, Text::stored(&reason.remedy)));
    }
}
