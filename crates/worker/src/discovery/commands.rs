//! Processes the commands that discovery finds. A request is admitted or rejected here. Once an update has a
//! lease holder, that worker responds to its other commands.
//!
//! Any user may be able to write a stream that looks like an update's. So a stream that lacks revision 0 is neither
//! admitted nor rejected, and no response is appended that the fold would ignore, because it would be due again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

use super::admissions::release;
use super::start::refusal;
use super::store_failure::{GracePeriod, StoreFailure};
use super::{ADMISSION_POLL_INTERVAL, bookings, single_update};
use crate::backoff::STORE_RETRY_DELAY;
use crate::codec::access::not_listed;
use crate::codec::{encode_admission, encode_facts, encode_supersession, read_origin};
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::domain::reason::Code;
use crate::event::{self, AdmissionEvent, CancelRequested, Event, Reason, UpdateRejected, UpdateRequested};
use crate::lifecycle::state::{Body, Recorded, State};
use crate::lifecycle::steps::{answer_command, cancelled_before_plan};
use crate::plan::ResolvedSpec;
use crate::ports::{Expected, Position};
use crate::store::protection::Protection;
use crate::store::reads::{UNTIMED, fold_aggregate, recent_admissions};
use crate::store::requests::is_trusted;
use crate::store::waiting::is_passed;
use crate::supersede::{AdmissionDecision, decide_admission};
use crate::survey::first_gossip;
use crate::update::Update;
use crate::update::booking::Booking;
use crate::{ClusterHandle, Commands, Worker, resolve_spec};

/// How long a command may block the commands after it. All commands fail during a leader election. This limit outlasts
/// an election, so that they stay in order. A longer delay may be specific to this command's stream.
const MAX_BLOCKING_TIME: Duration = Duration::from_secs(10);

/// How long a command is retried while its stream is denied. That allows for an operator to restore the permission. The
/// checkpoint holds the command meanwhile, so the time is limited.
const DENIAL_RETRIED_FOR: Duration = Duration::from_hours(1);

/// How often a waiting request is read if `$all` announces its events. It does not announce a deletion.
const ANNOUNCED_POLL_INTERVAL: Duration = Duration::from_hours(1);

/// The outcome of one attempt to process a command.
enum CommandProgress {
    /// Nothing is left to do: the update has a lease holder, or the command has a response or can get none.
    Settled,
    /// An event was appended, so the command must be evaluated again.
    Appended,
    /// The update must wait until another one finishes.
    Waits,
    /// The request is a valid booking that cannot be admitted yet.
    Booked,
    /// The request is admitted, or is left to another worker. It needs nothing from this one, unless it is withdrawn.
    Unassigned,
}

/// Where a command was found.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    /// A request at or before `ignored_until` is not admitted.
    Index { ignored_until: Position },
    /// `$all`, which had been handled up to `handled_before`.
    Log { handled_before: Position },
    /// The stream of a worker's only update.
    Scope,
}

/// What a worker needs to admit a request.
struct Admitting {
    commands: Arc<dyn Commands>,
    /// Triggers a poll of the admission streams.
    signal: Arc<Notify>,
}

#[derive(Clone, Copy)]
struct BookingWait {
    is_due: bool,
    next_change: Duration,
}

/// A command that is being processed.
pub(super) struct PendingCommand {
    pub update: UpdateId,
    /// The command's revision in the update's stream.
    pub at: Revision,
    pub origin: Origin,
    /// The last revision that was read from that stream.
    pub seen: Option<Revision>,
    /// Whether a request stays pending until it has a lease holder or an end.
    pub keeps_waiting: bool,
    /// The last revision that `$all` has reported. A change ends a wait early.
    pub announced: watch::Sender<Revision>,
    /// The last revision at which the request was [`CommandProgress::Unassigned`].
    unassigned_at: Option<Revision>,
    /// The last revision at which it was [`CommandProgress::Booked`].
    booked_at: Option<Revision>,
    /// For a booking that this worker may reject, when the wall clock must be read again.
    booking_wait: Option<BookingWait>,
    /// Whether the command was passed because that stream lacks revision 0.
    is_truncated: bool,
    grace_period: GracePeriod,
    admitting: Option<Admitting>,
}

impl PendingCommand {
    /// A command that gets a response only if it withdraws a request.
    pub fn new(update: UpdateId, at: Revision, origin: Origin) -> Self {
        PendingCommand {
            update,
            at,
            origin,
            seen: None,
            keeps_waiting: false,
            announced: watch::Sender::new(at),
            unassigned_at: None,
            booked_at: None,
            booking_wait: None,
            is_truncated: false,
            grace_period: GracePeriod::default(),
            admitting: None,
        }
    }

    /// Gives the command every response. `signal` is notified after an admission.
    pub fn admitting(self, commands: Arc<dyn Commands>, signal: Arc<Notify>) -> Self {
        Self { admitting: Some(Admitting { commands, signal }), ..self }
    }

    /// Tries to settle the command while later ones wait. Returns `false` if that takes too long, so that the caller can
    /// continue in the background. An interrupted attempt is harmless, because each append expects a revision.
    pub async fn settle_in_order(&mut self, worker: &Worker) -> bool {
        tokio::time::timeout(MAX_BLOCKING_TIME, self.retry(worker, true)).await.unwrap_or(false)
    }

    /// Retries until the command is settled.
    pub async fn settle(&mut self, worker: &Worker) {
        self.retry(worker, false).await;
    }

    /// Logs that the command's stream lacks revision 0, unless it is among the `reported` ones.
    pub fn report_truncation(&self, reported: &mut BTreeSet<UpdateId>) {
        if self.is_truncated && reported.insert(self.update) {
            tracing::warn!(
                update = %self.update,
                "ignoring a stream whose first events were deleted; request the update again under a new ID"
            );
        }
    }

    /// Returns whether the command is settled. It stops before a long wait only if it `blocks_others`.
    async fn retry(&mut self, worker: &Worker, blocks_others: bool) -> bool {
        let update = self.update;
        let mut announced = self.announced.subscribe();
        loop {
            self.at = self.at.max(*announced.borrow_and_update());
            // Unboxed, this large future would be part of every caller's stack frame.
            let processed = Box::pin(self.respond_or_admit(worker)).await;
            let now = worker.clock.now();
            // After an outage, a node may be behind or deny access again for a moment.
            if matches!(processed, Ok(_) | Err(StoreFailure::Unavailable(_))) {
                self.grace_period = GracePeriod::default();
            }

            let (is_long_wait, delay) = match processed {
                Ok(CommandProgress::Settled) => return true,
                Ok(CommandProgress::Appended) => continue,
                Ok(CommandProgress::Waits) => (true, ADMISSION_POLL_INTERVAL),
                // Its entry in the index brings it back. Waiting here would hold the checkpoint's position for days.
                Ok(CommandProgress::Booked) if matches!(self.origin, Origin::Log { .. }) => return true,
                Ok(CommandProgress::Booked) => {
                    self.booked_at = self.seen;
                    let delay = self.poll_interval(worker).await;
                    let is_due = self.booking_wait.is_none_or(|wait| wait.is_due);
                    (true, if is_due { delay.min(ADMISSION_POLL_INTERVAL) } else { delay })
                }
                Ok(CommandProgress::Unassigned) if !self.keeps_waiting && !self.enforces_a_limit() => return true,
                Ok(CommandProgress::Unassigned) => {
                    self.unassigned_at = self.seen;
                    (true, self.poll_interval(worker).await)
                }
                Err(StoreFailure::Unavailable(why)) => {
                    tracing::info!(%update, why, "cannot process the command yet; retrying");
                    (false, STORE_RETRY_DELAY)
                }
                Err(StoreFailure::Transient(why)) if self.grace_period.is_running(now) => {
                    tracing::debug!(%update, why, "cannot process the command yet; retrying");
                    (true, STORE_RETRY_DELAY)
                }
                Err(StoreFailure::Transient(why))
                    if self.grace_period.elapsed(now) < DENIAL_RETRIED_FOR || self.enforces_a_limit() =>
                {
                    tracing::warn!(%update, why, "cannot process the command; retrying");
                    (true, ADMISSION_POLL_INTERVAL)
                }
                Err(StoreFailure::Transient(why) | StoreFailure::Permanent(why)) => {
                    tracing::error!(%update, revision = %self.at, why, "skipping the command");
                    return true;
                }
            };

            if blocks_others && is_long_wait {
                return false;
            }
            let _changed = tokio::time::timeout(delay, announced.changed()).await;
        }
    }

    /// Whether the request is a booking that this worker must reject at its limit. In the queue, it has no driver.
    fn enforces_a_limit(&self) -> bool {
        self.booking_wait.is_some() && !matches!(self.origin, Origin::Log { .. })
    }

    /// How long until a waiting request is read again.
    async fn poll_interval(&self, worker: &Worker) -> Duration {
        let interval = match self.origin {
            Origin::Scope => single_update::POLL_INTERVAL,
            _ if worker.log.has_users().await => ADMISSION_POLL_INTERVAL,
            _ => ANNOUNCED_POLL_INTERVAL,
        };
        self.booking_wait.map_or(interval, |wait| interval.min(wait.next_change))
    }

    async fn respond_or_admit(&mut self, worker: &Worker) -> Result<CommandProgress, StoreFailure> {
        let update = self.update;
        let folded = fold_aggregate(&*worker.log, update, worker.clock.now()).await?;
        let state = folded.state();
        self.seen = state.last_revision();
        if self.seen < Some(self.at) {
            let why = "the command is not in its stream; the stream may have been deleted".into();
            let may_appear = self.grace_period.is_running(worker.clock.now());
            // Earlier releases listed an ID before its request, which need not follow.
            if !may_appear && matches!(self.origin, Origin::Index { .. }) {
                tracing::debug!(%update, "passing an entry whose stream is empty");
                return Ok(CommandProgress::Settled);
            }
            return Err(if may_appear { StoreFailure::Transient(why) } else { StoreFailure::Permanent(why) });
        }

        self.booking_wait = None;
        if let Some(booking) = Booking::of(state)
            && self.admitting.is_some()
            && worker.clusters.contains_key(&booking.request.cluster)
            && !state.is_truncated
        {
            let now = worker.clock.wall();
            if let Some(missed) = booking.missed_start(now) {
                return reject(worker, update, state, vec![missed]).await;
            }

            let is_due = !booking.request.starts_after(now);
            self.booking_wait = Some(BookingWait { is_due, next_change: bookings::next_change(booking, now) });
            if !is_due && self.seen == self.booked_at {
                return Ok(CommandProgress::Booked);
            }
        }
        if self.seen == self.unassigned_at {
            return Ok(CommandProgress::Unassigned);
        }

        if state.end.is_some() && self.admitting.is_some() {
            return respond_after_end(worker, update, state).await;
        }
        if state.end.is_some() || state.holder.is_some() {
            return Ok(CommandProgress::Settled);
        }
        if state.request.is_some()
            && let Some(cancel) = &state.cancelled
        {
            return append(worker, update, state, cancelled_before_plan(cancel)).await;
        }
        if state.is_truncated {
            self.is_truncated = true;
            return Ok(CommandProgress::Settled);
        }

        let Some(request) = &state.request else {
            return match &state.bad_request {
                Some(_) if self.admitting.is_none() => Ok(CommandProgress::Unassigned),
                Some(reason) => reject(worker, update, state, vec![reason.clone()]).await,
                None => Ok(CommandProgress::Settled),
            };
        };
        self.admit_or_reject(worker, &folded, request).await
    }

    /// Processes a request that is waiting for a worker.
    async fn admit_or_reject(
        &mut self,
        worker: &Worker,
        folded: &Update,
        request: &UpdateRequested,
    ) -> Result<CommandProgress, StoreFailure> {
        let update = self.update;
        let state = folded.state();
        let cluster = &request.cluster;

        if let Origin::Index { ignored_until } = self.origin
            && is_passed(&*worker.log, update, cluster, ignored_until).await?
        {
            return Ok(CommandProgress::Settled);
        }
        let Some(Admitting { commands, signal }) = &self.admitting else { return Ok(CommandProgress::Unassigned) };
        let Some(handle) = worker.clusters.get(cluster) else {
            tracing::warn!(%update, %cluster, "ignoring the request: its cluster is not configured on this worker; another worker may handle it");
            return Ok(CommandProgress::Unassigned);
        };
        if let Some(rejected) = folded.rejection_for_mistakes() {
            return append(worker, update, state, rejected.into()).await;
        }

        // The plan checks this for every request. But one that supersedes would by then have cancelled an update.
        if request.supersedes.is_some()
            && let Some(reason) = wrong_cluster(handle, folded).await
        {
            return reject(worker, update, state, vec![reason]).await;
        }

        let spec = resolve_spec(folded.spec(), cluster, &**commands);
        let reason = match admit(worker, handle, &spec, update, state, request, self.origin).await {
            Ok(Admission::Admitted) => {
                signal.notify_one();
                return Ok(CommandProgress::Unassigned);
            }
            Ok(Admission::Appended) => {
                signal.notify_one();
                return Ok(CommandProgress::Appended);
            }
            Ok(Admission::InProgress(progress)) => return Ok(progress),
            // Its requester may be about to list it, or the read was a former leader's.
            Ok(Admission::Unlisted) if self.grace_period.is_running(worker.clock.now()) => {
                return Err(StoreFailure::Transient("the request is not listed".into()));
            }
            Ok(Admission::Unlisted) => return reject(worker, update, state, vec![not_listed()]).await,
            Err(StoreFailure::Transient(why)) if !self.grace_period.is_running(worker.clock.now()) => {
                admission_denied(cluster, why)
            }
            Err(StoreFailure::Permanent(why)) => admission_refused(cluster, why),
            Err(failure) => return Err(failure),
        };
        tracing::error!(%update, %cluster, why = reason.found, "cannot admit the update: the event store refused a required read or write");
        reject(worker, update, state, vec![reason]).await
    }
}

/// The reason to reject a request for another cluster with the same name. `None` also if no seed responds.
async fn wrong_cluster(cluster: &ClusterHandle, update: &Update) -> Option<Reason> {
    if !update.names_its_members() {
        return None;
    }
    let (_, gossip) = first_gossip(&*cluster.admin, &cluster.seeds).await.ok()?;
    let members: Vec<_> =
        gossip.view.members.iter().filter(|member| member.is_alive).map(|member| &member.address).collect();
    update.requested_for_another_cluster(&members)
}

/// Responds to the commands of an update that has ended.
async fn respond_after_end(worker: &Worker, update: UpdateId, state: &State) -> Result<CommandProgress, StoreFailure> {
    if let Some(answer) = answer_command(state) {
        return append(worker, update, state, answer).await;
    }

    // An update that never had a lease holder has no driver to release its cluster.
    if state.holder.is_none()
        && let Some(request) = &state.request
        && worker.clusters.contains_key(&request.cluster)
    {
        release(worker, update, &request.cluster).await?;
    }
    Ok(CommandProgress::Settled)
}

/// The rejection reason when the event store denies the reads or writes that admission needs.
fn admission_denied(cluster: &ClusterName, found: String) -> Reason {
    let stream = cluster.admission_stream();
    Reason::of(
        Code::ADMISSION_REFUSED,
        found,
        format!("read and write access to the worker and cluster streams, in particular {stream}"),
        "grant the worker's user read and write permission, then submit the request in a new stream",
    )
}

/// The rejection reason when no permission would help.
fn admission_refused(cluster: &ClusterName, found: String) -> Reason {
    let stream = cluster.admission_stream();
    Reason::of(
        Code::ADMISSION_REFUSED,
        found,
        format!("the latest event of {stream}, which shows whether another update is active"),
        format!(
            "remove any $maxAge and $tb from the metadata of {stream}, then request the update again; if that stream \
             was hard-deleted or exceeds the read limit, rename the cluster in the configuration of every worker"
        ),
    )
}

/// The result of one step towards an admission.
enum Admission {
    Admitted,
    /// This step has admitted the request, whose stream may have changed meanwhile.
    Appended,
    Unlisted,
    InProgress(CommandProgress),
}

/// Takes the next step towards admitting or rejecting a request for a configured cluster.
async fn admit(
    worker: &Worker,
    handle: &ClusterHandle,
    spec: &ResolvedSpec,
    update: UpdateId,
    state: &State,
    request: &UpdateRequested,
    origin: Origin,
) -> Result<Admission, StoreFailure> {
    let cluster = &request.cluster;
    let stream = cluster.admission_stream();
    let assumes_users = worker.log.assumes_users();
    let (admissions, protection) =
        futures::join!(recent_admissions(&*worker.log, cluster), Protection::read(&*worker.log, cluster));
    let admissions = admissions?;
    if admissions.active == Some(update) {
        return Ok(Admission::Admitted);
    }

    // This may restrict the cluster, which an admitted update must not do.
    if !matches!(protection, Ok(Protection::Restricted(_)))
        && let Some(reason) = refusal(worker, cluster, handle).await?
    {
        if assumes_users {
            tracing::info!(%update, %cluster, "the request waits until GET /info shows whether the event store has users");
            return Ok(Admission::InProgress(CommandProgress::Waits));
        }
        tracing::warn!(%update, %cluster, "rejecting a request, because {}", reason.found);
        return reject(worker, update, state, vec![reason]).await.map(Admission::InProgress);
    }
    let is_listed = matches!(origin, Origin::Index { .. });
    if !is_listed && !is_trusted(&*worker.log, update).await? {
        return Ok(Admission::Unlisted);
    }

    let allowed = &handle.policy.allowed_types;
    let invalid = spec.validate(request, allowed);
    match decide_admission(&*worker.log, &*worker.clock, update, request, &invalid, &admissions).await? {
        AdmissionDecision::Booked => return Ok(Admission::InProgress(CommandProgress::Booked)),
        AdmissionDecision::AdmitInTurn if is_delayed(worker, update, request, origin).await? => {
            return Ok(Admission::InProgress(CommandProgress::Booked));
        }
        AdmissionDecision::Admit | AdmissionDecision::AdmitInTurn => {
            let event = AdmissionEvent::UpdateAdmitted(event::Admission { update });
            let event = encode_admission(cluster, &event, admissions.last, &worker.writer, worker.clock.wall())?;
            worker.log.append(&stream, Expected::after(admissions.last), vec![event]).await?;
            return Ok(Admission::Appended);
        }
        AdmissionDecision::AfterRelease(before) => {
            release(worker, before, cluster).await?;
        }
        AdmissionDecision::Cancel { superseded, last } => {
            let command =
                CancelRequested { superseded_by: Some(update), by: request.by.clone(), why: request.why.clone() };
            let cause = state.last.map(|(_, id)| id);
            let stored_request = worker.log.read(&update.stream(), Revision(0), 1).await?;
            let requester = stored_request.first().and_then(|stored| read_origin(&stored.metadata));
            let now = worker.clock.wall();
            let event =
                encode_supersession(superseded, update, command, requester.as_ref(), cause, &worker.writer, now)?;
            worker.log.append(&superseded.stream(), Expected::after(last), vec![event]).await?;
        }
        AdmissionDecision::Wait(_) => return Ok(Admission::InProgress(CommandProgress::Waits)),
        AdmissionDecision::Reject(reasons) => {
            return reject(worker, update, state, reasons).await.map(Admission::InProgress);
        }
    }
    Ok(Admission::InProgress(CommandProgress::Appended))
}

/// Whether a due booking must leave its free cluster unused.
async fn is_delayed(
    worker: &Worker,
    update: UpdateId,
    request: &UpdateRequested,
    origin: Origin,
) -> Result<bool, StoreFailure> {
    if bookings::is_frozen(worker, request).await? {
        return Ok(true);
    }
    // A worker for one update would wait in vain for a booking that it does not run.
    if matches!(origin, Origin::Scope) {
        return Ok(false);
    }
    Ok(bookings::is_behind_another(worker, update, request).await?)
}

async fn reject(
    worker: &Worker,
    update: UpdateId,
    state: &State,
    reasons: Vec<Reason>,
) -> Result<CommandProgress, StoreFailure> {
    append(worker, update, state, UpdateRejected { reasons }.into()).await
}

/// Whether the fold would apply a response, which either ends the update or acknowledges a command.
fn takes_effect(state: &State, response: &Event) -> bool {
    let revision = state.last_revision().map_or(Revision(0), Revision::next);
    let body = Body::Event(Box::new(response.clone()));
    let mut after = state.clone();
    after.evolve(&Recorded::new(revision, Uuid::nil(), Timestamp::UNIX_EPOCH, UNTIMED, body));

    after.end != state.end || after.unanswered.len() < state.unanswered.len()
}

/// Appends a response to an update that has no active lease holder, unless its history is too invalid for that.
async fn append(
    worker: &Worker,
    update: UpdateId,
    state: &State,
    fact: Event,
) -> Result<CommandProgress, StoreFailure> {
    if !takes_effect(state, &fact) {
        tracing::warn!(
            %update,
            response = fact.type_name(),
            why = state.broken,
            "skipping the command, because the update's invalid history would ignore the response"
        );
        return Ok(CommandProgress::Settled);
    }

    let facts = encode_facts(update, &[fact], state.last, &worker.writer, worker.clock.wall())?;
    worker.log.append(&update.stream(), Expected::after(state.last_revision()), facts).await?;
    Ok(CommandProgress::Appended)
}
