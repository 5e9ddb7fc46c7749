//! Starts an update: encodes its request, appends it, and waits for a worker to accept or reject it.

use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;

use crate::app::append::{append_request, require_protection};
use crate::app::failure::Failure;
use crate::app::request::Submission;
use crate::app::trust::is_operators;
use crate::codec::{ParsedRequest, command_metadata, encode_command, event_data, put_members};
use crate::domain::ids::{Address, UpdateId};
use crate::event::{Event, Reason};
use crate::lifecycle::state::{End, State};
use crate::ports::{Clock, ClusterAdmin, EventLog, NewEvent, ReadError, StoredEvent};
use crate::store::protection::StoreTerms;
use crate::store::requests::list_if_equal;
use crate::store::tracked::Tracked;
use crate::worker::first_gossip;

/// Interval between polls for the worker's response.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a request waits for its cluster's seeds. A requester may have a route only to the event store.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(2);

/// The addresses of the members that a requester's seeds report. Empty if no seed responds.
pub(crate) async fn gossiped_members(admin: &dyn ClusterAdmin, seeds: &[Address]) -> Vec<Address> {
    match tokio::time::timeout(MEMBERS_TIMEOUT, first_gossip(admin, seeds)).await {
        Ok(Ok((_, gossip))) => gossip.view.members.into_iter().map(|member| member.address).collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

/// Records which cluster the requester means, so that the worker of another one with that name rejects the request.
/// The event's id does not depend on it, so a repeated request is recognised even if the members have changed.
pub(crate) fn record_members(events: &mut [NewEvent], members: &[Address]) {
    if let Some(request) = events.first_mut() {
        put_members(&mut request.metadata, members);
    }
}

/// Encodes a request and its waivers as the first events of `update`.
///
/// Each event id is derived from the update id and the whole submission, so the event store can tell a repeated
/// request from a different one.
pub(crate) fn encode_request(
    update: UpdateId,
    submission: &Submission,
    clock: &dyn Clock,
) -> Result<Vec<NewEvent>, Failure> {
    let waivers = submission.waivers.iter().cloned().map(Event::from);
    let events: Vec<Event> = std::iter::once(submission.request.clone().into()).chain(waivers).collect();
    let data = events.iter().map(event_data).collect::<Result<Vec<Value>, _>>().map_err(Failure::other)?;

    let metadata = command_metadata(update, clock.wall());
    let whole_submission = json!(data);
    let mut encoded = Vec::new();
    for (position, event) in events.iter().enumerate() {
        let id = event_id(update, position, &whole_submission);
        encoded.push(encode_command(event, id, metadata.clone()).map_err(Failure::other)?);
    }
    Ok(encoded)
}

fn event_id(update: UpdateId, position: usize, whole_submission: &Value) -> Uuid {
    Uuid::new_v5(&update.0, format!("{position}\n{whole_submission}").as_bytes())
}

/// Whether the first event of `update` was stored for the same submission as `events`.
pub(crate) fn is_repeated(update: UpdateId, first: &StoredEvent, events: &[NewEvent]) -> bool {
    let Some((request, waivers)) = events.split_first() else { return false };
    if request.id == first.id {
        return true;
    }

    // An earlier release may have spelt the request differently. Its id still covers the waivers.
    let parse = |data: &Value| ParsedRequest::read(data.clone()).map(|parsed| parsed.request);
    let as_stored = std::iter::once(&first.data).chain(waivers.iter().map(|waiver| &waiver.data)).cloned();
    parse(&first.data) == parse(&request.data) && first.id == event_id(update, 0, &as_stored.collect())
}

/// Requests an update under an unused id.
pub(crate) async fn submit(
    update: UpdateId,
    submission: &Submission,
    members: &[Address],
    terms: StoreTerms,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<(), Failure> {
    let cluster = &submission.request.cluster;
    require_protection(log, cluster, terms).await?;

    let mut events = encode_request(update, submission, clock)?;
    record_members(&mut events, members);
    let appended = append_request(log, update, cluster, &events).await;
    appended.map_err(|error| Failure::from(error).during(format!("requesting update {update}")))
}

/// Lists a stored request whose requester was interrupted before it did so, if this submission repeats it.
pub(crate) async fn list_if_repeated(
    tracked: &Tracked,
    submission: &Submission,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<(), Failure> {
    if tracked.state().holder.is_some() || tracked.state().end.is_some() || is_operators(log, tracked).await? {
        return Ok(());
    }

    let events = encode_request(tracked.update, submission, clock)?;
    list_if_equal(log, tracked.update, &submission.request.cluster, &events).await?;
    Ok(())
}

/// Waits until a request is rejected, planned or delayed, or until `timeout`. Returns the update as last read.
pub(crate) async fn await_response(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    timeout: Duration,
) -> Result<Tracked, ReadError> {
    let started = clock.now();
    let mut tracked = Tracked::empty(update);
    loop {
        let read = tracked.catch_up(log, clock).await;
        if has_response(tracked.state(), clock) {
            return Ok(tracked);
        }
        if clock.now().since(started) >= timeout {
            return read.map(|_| tracked);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn has_response(state: &State, clock: &dyn Clock) -> bool {
    let starts_later = || state.request.as_ref().is_some_and(|request| request.starts_after(clock.wall()));
    let waits = state.delayed.is_some() || (state.holder.is_some() && starts_later());
    state.end.is_some() || state.plan.is_some() || state.broken.is_some() || waits
}

/// Returns the reasons for which a worker rejected the request, if one did.
pub(crate) fn rejection(state: &State) -> Option<&[Reason]> {
    match &state.end {
        Some(End::Rejected(rejected)) => Some(&rejected.reasons),
        _ => None,
    }
}
