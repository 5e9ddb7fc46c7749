//! Waits for a worker's response to a new request, and reports it.

use std::io::IsTerminal;
use std::time::Duration;

use crate::app::failure::Failure;
use crate::app::response::{await_response, rejection};
use crate::app::submit::NotSubmitted;
use crate::app::unfinished::{Replacement, unfinished_update};
use crate::app::waiting_requests::update_ahead;
use crate::cli::client::Client;
use crate::cli::output::busy;
use crate::cli::output::print::note;
use crate::domain::ids::UpdateId;
use crate::domain::reason::{
    BAD_REQUEST, CLUSTER_BUSY, FAILURES_IN_A_ROW, NO_WORKER, NOT_BEFORE, NOT_BEGUN, WAITS_FOR_ROOM,
};
use crate::event::{Reason, UpdateRequested};
use crate::ports::{Clock, EventLog};
use crate::store::status::StatusReader;
use crate::store::tracked::Tracked;
use crate::views::plan::with_nearest_size;
use crate::views::screen::Screen;
use crate::views::why::Why;
use crate::views::{Suggestion, Text, text};

/// Time to wait for a worker's response. A worker rejects a request immediately if another update is active, but the
/// preflight checks take a few seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// That time for a booking that is not due. A worker responds to it only with a rejection, which needs no checks.
const BOOKING_RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

/// Time to wait for a response before checking whether the request is queued.
const QUEUE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Why a new request will not start at once.
pub(crate) struct Delays {
    /// Its start time, or its first window.
    pub start: Option<String>,
    pub freeze: Option<Text>,
}

impl Delays {
    /// Prints them. A request that waits for the updates of other clusters, or for a review, cannot be promised a time.
    pub fn note(&self, wait_reason: Option<&Why>, client: Client<'_>) {
        let is_queued = wait_reason.is_some_and(|why| why.code == WAITS_FOR_ROOM || why.code == FAILURES_IN_A_ROW);
        match &self.start {
            Some(_) if is_queued => note("the update cannot start while it is queued, even if its time has come"),
            Some(start) => note(start),
            None => {}
        }
        client.note(Screen::of_lines(&self.freeze));
    }
}

/// Waits for the worker's response to a request, and prints it with the command to run next. Unless the request was
/// rejected, it first prints the `delays` of its start.
///
/// # Errors
/// The request was rejected.
pub(crate) async fn report_response(
    delays: &Delays,
    replacement: Replacement,
    update: UpdateId,
    client: Client<'_>,
) -> Result<(), Failure> {
    let Client { log, clock, .. } = client;
    let mut remaining = RESPONSE_TIMEOUT;
    let mut reader = client.reader();
    let (tracked, wait_reason) = loop {
        // A queued request gets no response. The reason for the wait is in other streams.
        let timeout = remaining.min(QUEUE_CHECK_INTERVAL);
        remaining -= timeout;
        let tracked = match await_response(log, clock, update, timeout).await {
            Ok(tracked) => tracked,
            Err(_) if !remaining.is_zero() => continue,
            Err(error) => {
                delays.note(None, client);
                let follow = how_to_follow(update);
                client.note(text!(
                    "update requested, but cannot check whether a worker picked it up: {error}. {}",
                    follow
                ));
                return Ok(());
            }
        };

        // The request is stored, so a failure to read other streams is not an error.
        let has_response = tracked.state().plan.is_some() || tracked.state().end.is_some();
        if !has_response {
            reader.poll_or_log(&tracked, log, clock).await;
        }
        let wait_reason =
            reader.heard.held_back.take().filter(|why| !has_response && ![NO_WORKER, NOT_BEGUN].contains(&&*why.code));
        let is_booked_for_later = tracked.booking().is_some_and(|booking| booking.request.starts_after(clock.wall()));
        let is_accepted = is_booked_for_later && RESPONSE_TIMEOUT - remaining >= BOOKING_RESPONSE_TIMEOUT;
        if has_response || is_accepted || wait_reason.is_some() || remaining.is_zero() {
            break (tracked, wait_reason);
        }
    };

    if let Some(reasons) = rejection(tracked.state()) {
        return Err(rejected(&tracked, reasons, replacement, log, clock).await);
    }
    if let Some(warning) = Box::pin(update_ahead_warning(&tracked, log, clock)).await {
        note("update requested, but no worker has responded");
        client.note(warning);
        return Ok(());
    }
    delays.note(wait_reason.as_ref(), client);
    if let Some(booking) = tracked.booking()
        && booking.request.starts_after(clock.wall())
        && wait_reason.as_ref().is_none_or(|why| why.code == NOT_BEFORE)
    {
        client.note(text!("booked: {}. To cancel it: {}", tracked.progress(clock).what(), Suggestion::Cancel(update)));
        client.note(Screen::of_lines(wait_reason.and_then(|why| why.remedy).map(Text::warning)));
        return Ok(());
    }
    let waiting = describe_wait(&tracked, &reader, wait_reason, client);
    client.note(describe_response(&tracked, waiting));
    Ok(())
}

/// Names the update for which a worker would reject a request that none has responded to.
pub(crate) async fn update_ahead_warning(tracked: &Tracked, log: &dyn EventLog, clock: &dyn Clock) -> Option<Screen> {
    // The request is stored, so a failure to read other streams is not an error.
    let ahead = update_ahead(tracked, log, clock).await.inspect_err(|error| {
        tracing::debug!(%error, "cannot determine whether another update is ahead");
    });
    let ahead = ahead.ok()??;

    let other = ahead.update;
    let progress = ahead.progress(clock);
    let owner = progress.by.as_ref().map_or("the".to_owned(), |by| format!("{by}'s"));
    Some(Screen::of_lines([
        Text::warning(text!(
            "{owner} {} ({}) is ahead of it. Until that has ended, a worker would reject this request.",
            progress.what(),
            other
        )),
        text!("Next: {}", Suggestion::Status(other)),
        text!("Or: to withdraw this request: {}", Suggestion::Cancel(tracked.update)),
    ]))
}

/// Says what a request without a plan waits for. A `wait_reason` from other streams takes precedence over its own.
fn describe_wait(
    tracked: &Tracked,
    reader: &StatusReader,
    wait_reason: Option<Why>,
    client: Client<'_>,
) -> Option<Text> {
    if tracked.state().plan.is_some() {
        return None;
    }

    let overview = reader.status(tracked, None, client.clock).progress;
    let state = overview.state().word();
    let omits_code = client.is_brief() && wait_reason.is_none() && overview.is_wait_routine();
    let why = wait_reason.or(overview.waiting)?;
    let reason = if omits_code { why.sentence() } else { why.progress() };
    // The reason for a start time already names the state.
    if why.code == NOT_BEFORE { Some(reason) } else { Some(text!("{state}: {}", reason)) }
}

fn describe_response(tracked: &Tracked, waiting: Option<Text>) -> Vec<Text> {
    let follow = how_to_follow(tracked.update);
    match (tracked.state().holder.as_ref().map(|holder| &holder.worker), waiting) {
        (Some(worker), None) => vec![text!("worker {worker} picked up the update. {}", follow)],
        (Some(worker), Some(waiting)) => {
            vec![text!("worker {worker} picked up the update, which is {}. {}", waiting, follow)]
        }
        (None, Some(waiting)) => vec![text!("update requested and {}. {}", waiting, follow)],
        (None, None) => vec![text!("update requested. {}", follow), without_a_worker(tracked.update)],
    }
}

pub(crate) fn how_to_follow(update: UpdateId) -> Text {
    text!("Follow it with: {}", Suggestion::Watch(update))
}

/// Says why an update will not start at once. Returns `false` instead if a worker rejects it.
pub(crate) async fn announce_after_response(delays: &Delays, update: UpdateId, client: Client<'_>) -> bool {
    let Client { log, clock, .. } = client;
    match await_response(log, clock, update, RESPONSE_TIMEOUT).await {
        Ok(tracked) if rejection(tracked.state()).is_some() => return false,
        Ok(tracked) => match Box::pin(update_ahead_warning(&tracked, log, clock)).await {
            Some(warning) => client.note(warning),
            None => {
                let mut reader = client.reader();
                reader.poll_or_log(&tracked, log, clock).await;
                delays.note(reader.heard.held_back.as_ref(), client);
            }
        },
        // Following the update reports a read error.
        Err(_) => delays.note(None, client),
    }
    true
}

/// The error for a request that a worker has rejected.
async fn rejected(
    tracked: &Tracked,
    reasons: &[Reason],
    replacement: Replacement,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Failure {
    let request = tracked.state().request.as_ref();
    let context = text!("update {} was rejected", tracked.update);
    if let ([only], Some(UpdateRequested { cluster, .. })) = (reasons, request)
        && only.code == CLUSTER_BUSY
        // The stored reason is the fallback if the other update has just ended, or cannot be read.
        && let Ok(Some(other)) = Box::pin(unfinished_update(log, clock, cluster)).await
    {
        let busy = busy::refusal(cluster, &other, Vec::new(), replacement, clock);
        // A log needs the code. At a terminal, a second id would be taken for the other update's.
        return if std::io::stderr().is_terminal() { busy } else { busy.during(CLUSTER_BUSY).during(context) };
    }
    let failure = refusal(reasons, request).during(context);
    // This program has just written the request, so only an earlier version is unable to read it.
    if reasons.iter().any(|reason| reason.code == BAD_REQUEST) {
        return failure.with_remedy("the worker is probably older than this program, so upgrade it first");
    }
    failure
}

/// The error for a request that was not stored.
pub(crate) fn not_submitted(error: NotSubmitted, request: &UpdateRequested) -> Failure {
    match error {
        NotSubmitted::Refused(reasons) => refusal(&reasons, Some(request)).during("nothing was started"),
        NotSubmitted::InUse(update) => Failure::refused(format!("update {update} exists, and has a different request")),
        NotSubmitted::Unconfirmed(update, error) => Failure::from(error).during(format!("requesting update {update}")),
        NotSubmitted::Failed(failure) => failure,
    }
}

/// One line for each reason.
pub(crate) fn refusal(reasons: &[Reason], request: Option<&UpdateRequested>) -> Failure {
    let types = request.map(UpdateRequested::types_to_try).unwrap_or_default();
    let lines = reasons.iter().map(|reason| with_nearest_size(reason, types.iter().cloned()).to_string());
    Failure::refused(Screen::of_lines(lines.map(|line| Text::stored(&line))))
}

/// The hint to show when no worker has responded to a request or command.
pub(crate) fn without_a_worker(update: UpdateId) -> Text {
    text!("Without a standing worker, run it with: {}", Suggestion::Run(update))
}
