//! Processes the commands that the subscription finds. A request is admitted or rejected here. Once an update has a
//! lease holder, that worker responds to its other commands.
//!
//! Any user may be able to write a stream that looks like an update's. So a stream that lacks revision 0 is neither
//! admitted nor rejected, and no response is appended that the fold would ignore, because it would be due again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use uuid::Uuid;

use super::ADMISSION_POLL_INTERVAL;
use super::admissions::release;
use super::store_failure::{GracePeriod, StoreFailure};
use crate::backoff::STORE_RETRY_DELAY;
use crate::codec::access::not_reserved;
use crate::codec::{encode_admission, encode_facts, encode_supersession};
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::domain::reason::Code;
use crate::event::{self, AdmissionEvent, CancelRequested, Event, Reason, UpdateRejected, UpdateRequested};
use crate::lifecycle::state::{Body, Recorded, State};
use crate::lifecycle::steps::{answer_command, cancelled_before_plan};
use crate::plan::ResolvedSpec;
use crate::ports::{Expected, Position, ReadError};
use crate::reservations::lacks_reservation;
use crate::store::{UNTIMED, fold_aggregate, recent_admissions};
use crate::supersede::{AdmissionDecision, decide_admission};
use crate::survey::first_gossip;
use crate::update::Update;
use crate::{ClusterHandle, Commands, Worker, resolve_spec};

/// How long a command may block the commands after it. All commands fail during a leader election. This limit outlasts
/// an election, so that they stay in order. A longer delay may be specific to this command's stream.
const MAX_BLOCKING_TIME: Duration = Duration::from_secs(10);

/// How long a command is retried while its stream is denied. That allows for an operator to restore the permission. The
/// checkpoint cannot pass the command meanwhile, so the time is limited.
const DENIAL_RETRIED_FOR: Duration = Duration::from_secs(60 * 60);

/// The outcome of one attempt to process a command.
enum CommandProgress {
    /// Nothing is left to do: the update is admitted or has a lease holder, or the command has a response or can get none.
    Settled,
    /// An event was appended, so the command must be evaluated again.
    Appended,
    /// The update must wait until another one finishes.
    Waits,
}

/// A command that is being processed.
pub(super) struct PendingCommand {
    pub update: UpdateId,
    /// The command's revision in the update's stream.
    pub at: Revision,
    /// The log position of this command or an earlier one in its stream, if the subscription delivered it.
    pub position: Option<Position>,
    /// The last revision that was read from that stream.
    pub seen: Option<Revision>,
    /// Whether the command was passed because that stream lacks revision 0.
    is_truncated: bool,
    grace_period: GracePeriod,
    commands: Arc<dyn Commands>,
}

impl PendingCommand {
    pub fn new(update: UpdateId, at: Revision, position: Option<Position>, commands: Arc<dyn Commands>) -> Self {
        let grace_period = GracePeriod::default();
        PendingCommand { update, at, position, seen: None, is_truncated: false, grace_period, commands }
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
        loop {
            let processed = self.respond_or_admit(worker).await;
            let now = worker.clock.now();
            // After an outage, a node may be behind or deny access again for a moment.
            if matches!(processed, Ok(_) | Err(StoreFailure::Unavailable(_))) {
                self.grace_period = GracePeriod::default();
            }

            let (is_long_wait, delay) = match processed {
                Ok(CommandProgress::Settled) => return true,
                Ok(CommandProgress::Appended) => continue,
                Ok(CommandProgress::Waits) => (true, ADMISSION_POLL_INTERVAL),
                Err(StoreFailure::Unavailable(why)) => {
                    tracing::info!(%update, why, "cannot process the command yet; retrying");
                    (false, STORE_RETRY_DELAY)
                }
                // Its author may deny this worker on purpose, which must not hold back the checkpoint.
                Err(StoreFailure::Transient(why)) if can_never_run(worker, update, self.position).await => {
                    tracing::warn!(%update, why, "skipping a request that no operator reserved");
                    return true;
                }
                Err(StoreFailure::Transient(why)) if self.grace_period.is_running(now) => {
                    tracing::debug!(%update, why, "cannot process the command yet; retrying");
                    (true, STORE_RETRY_DELAY)
                }
                Err(StoreFailure::Transient(why)) if self.grace_period.elapsed(now) < DENIAL_RETRIED_FOR => {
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
            tokio::time::sleep(delay).await;
        }
    }

    async fn respond_or_admit(&mut self, worker: &Worker) -> Result<CommandProgress, StoreFailure> {
        let update = self.update;
        let folded = fold_aggregate(&*worker.log, update, worker.clock.now()).await?;
        let state = folded.state();
        self.seen = state.last_revision();
        if self.seen < Some(self.at) {
            let why = "the command is not in its stream; the stream may have been deleted".into();
            let may_appear = self.grace_period.is_running(worker.clock.now());
            return Err(if may_appear { StoreFailure::Transient(why) } else { StoreFailure::Permanent(why) });
        }

        if state.end.is_some() {
            return respond_after_end(worker, update, state).await;
        }
        if state.holder.is_some() {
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

        let Some(handle) = worker.clusters.get(cluster) else {
            // A worker that is configured for the cluster may be starting. Do not move the checkpoint past the request
            // until a grace period has ended, so that such a worker still finds it.
            if self.grace_period.is_running(worker.clock.now()) {
                return Err(StoreFailure::Transient(format!("cluster {cluster} is not configured on this worker")));
            }
            tracing::warn!(%update, %cluster, "ignoring the request: its cluster is not configured on this worker; another worker may handle it");
            return Ok(CommandProgress::Settled);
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

        let spec = resolve_spec(folded.spec(), cluster, &*self.commands);
        let reason = match admit(worker, &spec, update, state, request).await {
            Err(StoreFailure::Transient(why)) if !self.grace_period.is_running(worker.clock.now()) => {
                admission_denied(cluster, why)
            }
            Err(StoreFailure::Permanent(why)) => admission_refused(cluster, why),
            processed => return processed,
        };
        tracing::error!(%update, %cluster, why = reason.found, "cannot admit the update: the event store refused a required read or write");
        reject(worker, update, state, vec![reason]).await
    }
}

/// Whether a request is known to lack the reservation that each of the worker's clusters requires. `position` is that
/// of an event in its stream.
pub(super) async fn can_never_run(worker: &Worker, update: UpdateId, position: Option<Position>) -> bool {
    is_known_to_lack_reservation(worker, update, position).await.unwrap_or_else(|error| {
        tracing::debug!(%update, %error, "cannot check whether the request is reserved");
        false
    })
}

async fn is_known_to_lack_reservation(
    worker: &Worker,
    update: UpdateId,
    position: Option<Position>,
) -> Result<bool, ReadError> {
    let log = &*worker.log;
    if !lacks_reservation(log, update, worker.clusters.keys()).await? {
        return Ok(false);
    }

    // A former leader responds until it notices the election, and may have neither the request nor its reservation. So
    // the result counts only if it is repeated after a read that includes the request.
    if position.is_some() && log.end_of_log().await? < position {
        return Ok(false);
    }
    lacks_reservation(log, update, worker.clusters.keys()).await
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

/// Takes the next step towards admitting or rejecting a request for a configured cluster.
async fn admit(
    worker: &Worker,
    spec: &ResolvedSpec,
    update: UpdateId,
    state: &State,
    request: &UpdateRequested,
) -> Result<CommandProgress, StoreFailure> {
    let cluster = &request.cluster;
    let stream = cluster.admission_stream();
    let admissions = recent_admissions(&*worker.log, cluster).await?;
    if admissions.active == Some(update) {
        return Ok(CommandProgress::Settled);
    }
    if lacks_reservation(&*worker.log, update, std::iter::once(cluster)).await? {
        tracing::warn!(%update, %cluster, "rejecting a request that no operator reserved");
        return reject(worker, update, state, vec![not_reserved()]).await;
    }

    let allowed = worker.clusters.get(cluster).map(|handle| &*handle.policy.allowed_types).unwrap_or_default();
    let invalid = spec.validate(request, allowed);
    match decide_admission(&*worker.log, &*worker.clock, update, request, &invalid, &admissions).await? {
        AdmissionDecision::Admit => {
            let event = AdmissionEvent::UpdateAdmitted(event::Admission { update });
            let event = encode_admission(cluster, &event, admissions.last, &worker.writer, worker.clock.wall())?;
            worker.log.append(&stream, Expected::after(admissions.last), vec![event]).await?;
        }
        AdmissionDecision::AfterRelease(before) => {
            release(worker, before, cluster).await?;
        }
        AdmissionDecision::Claim { active, last } => {
            let command =
                CancelRequested { superseded_by: Some(update), by: request.by.clone(), why: request.why.clone() };
            let cause = state.last.map(|(_, id)| id);
            let event = encode_supersession(active, update, command, cause, &worker.writer, worker.clock.wall())?;
            worker.log.append(&active.stream(), Expected::after(last), vec![event]).await?;
        }
        AdmissionDecision::Wait(_) => return Ok(CommandProgress::Waits),
        AdmissionDecision::Reject(reasons) => return reject(worker, update, state, reasons).await,
    }
    Ok(CommandProgress::Appended)
}

/// Ends a request that was cancelled before it had a lease holder.
pub(super) async fn end_withdrawn(worker: &Worker, update: UpdateId) -> Result<(), StoreFailure> {
    let folded = fold_aggregate(&*worker.log, update, worker.clock.now()).await?;
    let state = folded.state();
    if state.holder.is_some() || state.end.is_some() {
        return Ok(());
    }

    if let Some(cancel) = &state.cancelled {
        append(worker, update, state, cancelled_before_plan(cancel)).await?;
    }
    Ok(())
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
