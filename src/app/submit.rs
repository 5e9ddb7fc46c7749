//! The one way in which `start`, `apply`, the API, `retry` and `rollback` request an update.

use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;

use crate::app::append::{require_protection, with_retries};
use crate::app::deleted_id::refuse_if_deleted;
use crate::app::failure::Failure;
use crate::app::names::fresh_id;
use crate::app::request::Submission;
use crate::app::trust::is_operators;
use crate::app::validation::KnownCommands;
use crate::codec::{
    ParsedRequest, command_metadata, encode_command, event_data, put_members, put_retries_planned, put_types,
};
use crate::domain::ids::{Address, NodeTypes, Revision, UpdateId};
use crate::event::{Event, Operation, Reason, UpdateRequested};
use crate::plan::waiver_refusal;
use crate::ports::{AppendError, Clock, ClusterAdmin, EventLog, NewEvent, StoredEvent};
use crate::store::admission::{Purpose, Streams};
use crate::store::protection::StoreTerms;
use crate::store::requests;
use crate::store::tracked::Tracked;
use crate::update::admission::{Candidate, LaterChanges};
use crate::worker::{ClusterHandle, Neighbours, first_gossip, survey_members};

/// How long a request waits for its cluster's seeds. A requester may have a route only to the event store.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a booking waits for the nodes' types. Any other request is urgent, so it waits only as long as for the seeds.
const TYPES_TIMEOUT: Duration = Duration::from_secs(15);

/// Why a request was not stored.
#[derive(Debug)]
pub(crate) enum NotSubmitted {
    Refused(Vec<Reason>),
    /// The chosen ID has another request or requester.
    InUse(UpdateId),
    /// The request may or may not be stored.
    Unconfirmed(UpdateId, AppendError),
    Failed(Failure),
}

impl<E: Into<Failure>> From<E> for NotSubmitted {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// What a requester sees of the cluster that it means.
pub(crate) struct SeenCluster {
    /// The worker of another cluster with that name rejects the request. Empty if no seed responds.
    pub members: Vec<Address>,
    /// A resize that waits undoes no later change of these. Empty if EC2 was not asked, or did not respond.
    pub types: NodeTypes,
    pub terms: StoreTerms,
}

impl SeenCluster {
    pub async fn through(cluster: &ClusterHandle, request: &UpdateRequested) -> Self {
        let members = gossiped_members(&*cluster.admin, &cluster.seeds);
        let (members, types, terms) = tokio::join!(members, seen_types(cluster, request), cluster.store_terms());
        Self { members, types, terms }
    }
}

/// The nodes' instance types, if the request needs them.
pub(crate) async fn seen_types(cluster: &ClusterHandle, request: &UpdateRequested) -> NodeTypes {
    if request.spec.operation != Operation::Resize || !LaterChanges::applies_to(request) {
        return NodeTypes::new();
    }

    let limit = if request.is_booking() { TYPES_TIMEOUT } else { MEMBERS_TIMEOUT };
    let survey = tokio::time::timeout(limit, Box::pin(survey_members(cluster, &Neighbours::new()))).await;
    survey.map(|survey| survey.node_types()).unwrap_or_default()
}

pub(crate) struct Submitted {
    pub update: UpdateId,
    /// Whether an earlier copy of the submission had stored it.
    pub is_repeat: bool,
}

/// Checks a request, stores it with its waivers, and lists it. With the same `id`, a submission can be repeated.
///
/// `prepare` is awaited only for a new request that has passed. It may still refuse that, or ask the user.
pub(crate) async fn submit(
    id: Option<UpdateId>,
    submission: &Submission,
    commands: &KnownCommands,
    prepare: impl Future<Output = Result<SeenCluster, NotSubmitted>>,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Submitted, NotSubmitted> {
    // A repeat is not checked, because its update may have started, or its start time may have passed.
    if let Some(update) = id
        && is_repeat(update, submission, log, clock).await?
    {
        return Ok(Submitted { update, is_repeat: true });
    }
    check(submission, commands, log, clock).await?;

    let SeenCluster { members, types, terms } = prepare.await?;
    let cluster = &submission.request.cluster;
    require_protection(log, cluster, terms).await?;

    let update = id.unwrap_or_else(|| UpdateId(fresh_id()));
    let mut events = encode(update, submission, clock)?;
    // The event's id does not depend on its metadata, so a repeat is recognised even if the cluster has changed.
    let metadata = &mut events[0].metadata;
    put_members(metadata, &members);
    put_types(metadata, &types);
    if submission.retries_planned {
        put_retries_planned(metadata);
    }
    match with_retries(|| requests::submit(log, update, cluster, &events)).await {
        Ok(()) => Ok(Submitted { update, is_repeat: false }),
        Err(AppendError::Conflict { .. }) => Err(NotSubmitted::InUse(update)),
        Err(error @ (AppendError::Unavailable { .. } | AppendError::Unknown { .. })) => {
            Err(NotSubmitted::Unconfirmed(update, error))
        }
        Err(error) => Err(Failure::from(error).during(format!("requesting update {update}")).into()),
    }
}

/// Refuses a request that a worker would reject, whatever the state of its cluster's nodes.
pub(crate) async fn check(
    Submission { request, waivers, .. }: &Submission,
    commands: &KnownCommands,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<(), NotSubmitted> {
    // Only a worker's own configuration says which types it allows.
    let spec = commands.resolve(&request.spec, &request.cluster);
    let candidate = Candidate::unstored(request, clock.wall()).validated(&spec, &[]);
    let mut reasons = candidate.refusals(&Streams::default().snapshot());
    reasons.extend(waivers.iter().filter_map(waiver_refusal));

    if reasons.is_empty() && (request.is_booking() || request.supersedes.is_some()) {
        let streams = Box::pin(Streams::read(&candidate, Purpose::UNSTORED, log, clock)).await?;
        reasons = candidate.refusals(&streams.snapshot());
    }
    if reasons.is_empty() { Ok(()) } else { Err(NotSubmitted::Refused(reasons)) }
}

/// Whether this submission is stored under an ID. `false` if that is unused.
async fn is_repeat(
    update: UpdateId,
    submission: &Submission,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<bool, NotSubmitted> {
    refuse_if_deleted(log, update).await?;
    let stored = log.read(&update.stream(), Revision(0), 1).await?;
    let Some(first) = stored.first() else { return Ok(false) };

    if has_id_of(update, first, &encode(update, submission, clock)?) {
        // Any user can compute that event's id.
        let tracked = Tracked::read(log, clock, update).await?;
        list_if_repeated(&tracked, submission, log, clock).await?;
        if is_operators(log, &tracked).await? {
            return Ok(true);
        }
    }
    Err(NotSubmitted::InUse(update))
}

/// Lists a stored request whose requester was interrupted before it did so, if this submission repeats it.
pub(crate) async fn list_if_repeated(
    tracked: &Tracked,
    submission: &Submission,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<(), Failure> {
    if !tracked.state().awaits_worker() || is_operators(log, tracked).await? {
        return Ok(());
    }

    let events = encode(tracked.update, submission, clock)?;
    requests::list_if_equal(log, tracked.update, &submission.request.cluster, &events).await?;
    Ok(())
}

/// The addresses of the members that a requester's seeds report. Empty if no seed responds.
pub(crate) async fn gossiped_members(admin: &dyn ClusterAdmin, seeds: &[Address]) -> Vec<Address> {
    match tokio::time::timeout(MEMBERS_TIMEOUT, first_gossip(admin, seeds)).await {
        Ok(Ok((_, gossip))) => gossip.view.members.into_iter().map(|member| member.address).collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

/// Encodes a request and its waivers as the first events of `update`.
///
/// Each event id is derived from the update id and the whole submission, so the event store can tell a repeated
/// request from a different one.
fn encode(update: UpdateId, submission: &Submission, clock: &dyn Clock) -> Result<Vec<NewEvent>, Failure> {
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
fn has_id_of(update: UpdateId, first: &StoredEvent, events: &[NewEvent]) -> bool {
    let Some((request, waivers)) = events.split_first() else { return false };
    if request.id == first.id {
        return true;
    }

    // An earlier release may have spelt the request differently. Its id still covers the waivers.
    let parse = |data: &Value| ParsedRequest::read(data.clone()).map(|parsed| parsed.request);
    let as_stored = std::iter::once(&first.data).chain(waivers.iter().map(|waiver| &waiver.data)).cloned();
    parse(&first.data) == parse(&request.data) && first.id == event_id(update, 0, &as_stored.collect())
}
