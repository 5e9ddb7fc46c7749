//! Processes a command that discovery has found, until it needs no more response. A request goes to [`super::requests`].
//! Once an update has a lease holder, that worker responds to its other commands.
//!
//! Any user may be able to write a stream that looks like an update's. So a stream that lacks revision 0 is neither
//! admitted nor rejected, and no response is appended that the fold would ignore, because it would be due again.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::watch;
use uuid::Uuid;

use super::admissions::release;
use super::requests::PendingRequest;
use super::store_failure::{GracePeriod, StoreFailure};
use super::{ADMISSION_POLL_INTERVAL, DENIED_RETRY_DELAY, single_update};
use crate::backoff::STORE_RETRY_DELAY;
use crate::codec::encode_facts;
use crate::domain::ids::{Revision, UpdateId};
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::event::{Event, Reason, UpdateRejected};
use crate::lifecycle::state::{Body, Recorded, State};
use crate::lifecycle::steps::{answer_command, cancelled_before_plan};
use crate::ports::{Expected, Position};
use crate::store::reads::{UNTIMED, fold_aggregate};
use crate::{Shared, Worker};

/// How long a command may block the commands after it. All commands fail during a leader election. This limit outlasts
/// an election, so that they stay in order. A longer delay may be specific to this command's stream.
const MAX_BLOCKING_TIME: Duration = Duration::from_secs(10);

/// How long a command from `$all` is retried while its stream is denied. That allows for an operator to restore the
/// permission. It holds the checkpoint's position meanwhile, so the time is limited. A listed request has no limit.
const DENIAL_RETRIED_FOR: Duration = Duration::from_hours(1);

/// How often a waiting request is read if `$all` announces its events. It does not announce a deletion.
const ANNOUNCED_POLL_INTERVAL: Duration = Duration::from_hours(1);

/// A request that is left to other workers is read as often as any for this long, and then only at this interval.
const UNSERVED_POLL_INTERVAL: Duration = Duration::from_mins(10);

/// The maximum number of requests that may wait, because the checkpoint names each.
pub(super) const MAX_WAITING: usize = 2_000;

/// How long a request beyond that limit waits before it is rejected. Another worker may be about to start it.
const EXCESS_WAITS_FOR: Duration = Duration::from_mins(1);

/// The outcome of one attempt to process a command.
pub(super) enum Progress {
    /// Nothing is left to do: the update has a lease holder, or the command has a response or can get none.
    Settled,
    /// Something has changed, so the command must be evaluated again.
    Again,
    /// The request waits, and its verdict may change after this time even if its stream does not.
    Waits(Duration),
    /// It is admitted, or has claimed its cluster, and waits likewise.
    HoldsCluster(Duration),
    /// It is left to another worker, and needs nothing from this one unless it is withdrawn.
    Unserved,
}

/// Where a command was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Index,
    /// `$all`, which had been handled up to `handled_before`. That admits no request, because it may be an ignored one.
    Log {
        handled_before: Position,
    },
    /// The stream of a worker's only update.
    Scope,
}

/// A command that is being processed.
pub(super) struct PendingCommand {
    pub update: UpdateId,
    /// The command's revision in the update's stream.
    pub at: Revision,
    pub origin: Origin,
    /// The last revision that was read from that stream.
    pub seen: Option<Revision>,
    /// Whether [`MAX_WAITING`] requests were waiting when it was found.
    pub is_excess: bool,
    /// The last revision that `$all` has reported. A change ends a wait early.
    pub announced: watch::Sender<Revision>,
    found_at: Moment,
    /// Whether the command was passed because that stream lacks revision 0.
    is_truncated: bool,
    grace_period: GracePeriod,
    /// Without it, a command gets a response only if it withdraws a request.
    request: Option<PendingRequest>,
}

impl PendingCommand {
    /// `shared` is the state of a worker that admits requests.
    pub fn new(update: UpdateId, at: Revision, origin: Origin, shared: Option<Shared>, now: Moment) -> Self {
        PendingCommand {
            update,
            at,
            origin,
            seen: None,
            is_excess: false,
            announced: watch::Sender::new(at),
            found_at: now,
            is_truncated: false,
            grace_period: GracePeriod::default(),
            request: shared.map(|shared| PendingRequest::new(update, shared)),
        }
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
        let is_from_log = matches!(self.origin, Origin::Log { .. });
        let mut announced = self.announced.subscribe();
        loop {
            self.at = self.at.max(*announced.borrow_and_update());
            // Unboxed, this large future would be part of every caller's stack frame.
            let processed = Box::pin(self.respond(worker, blocks_others)).await;
            let now = worker.clock.now();
            // After an outage, a node may be behind or deny access again for a moment.
            if matches!(processed, Ok(_) | Err(StoreFailure::Unavailable(_))) {
                self.grace_period = GracePeriod::default();
            }

            let (is_long_wait, delay) = match processed {
                Ok(Progress::Settled) => return true,
                Ok(Progress::Again) => continue,
                Ok(Progress::Waits(at_most) | Progress::HoldsCluster(at_most)) => {
                    (true, at_most.min(self.poll_interval(worker).await))
                }
                Ok(Progress::Unserved) if now.since(self.found_at) >= UNSERVED_POLL_INTERVAL => {
                    (true, UNSERVED_POLL_INTERVAL.max(self.poll_interval(worker).await))
                }
                Ok(Progress::Unserved) => (true, self.poll_interval(worker).await),
                Err(StoreFailure::Unavailable(why)) => {
                    tracing::info!(%update, why, "cannot process the command yet; retrying");
                    (false, STORE_RETRY_DELAY)
                }
                Err(StoreFailure::Transient(why)) if self.grace_period.is_running(now) => {
                    tracing::debug!(%update, why, "cannot process the command yet; retrying");
                    (true, STORE_RETRY_DELAY)
                }
                Err(StoreFailure::Transient(why)) if self.grace_period.elapsed(now) < DENIAL_RETRIED_FOR => {
                    tracing::warn!(%update, why, "cannot process the command; retrying");
                    (true, ADMISSION_POLL_INTERVAL)
                }
                Err(StoreFailure::Transient(why)) if !is_from_log => {
                    tracing::error!(%update, why, "cannot process the request; retrying");
                    (true, DENIED_RETRY_DELAY)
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

    /// How long until the stream of a waiting request is read again.
    async fn poll_interval(&self, worker: &Worker) -> Duration {
        if self.origin == Origin::Scope {
            single_update::POLL_INTERVAL
        } else if self.is_excess || worker.log.has_users().await {
            ADMISSION_POLL_INTERVAL
        } else {
            ANNOUNCED_POLL_INTERVAL
        }
    }

    async fn respond(&mut self, worker: &Worker, blocks_others: bool) -> Result<Progress, StoreFailure> {
        let update = self.update;
        let folded = fold_aggregate(&*worker.log, update, worker.clock.now()).await?;
        let state = folded.state();
        self.seen = state.last_revision();
        if self.seen < Some(self.at) {
            let why = "the command is not in its stream; the stream may have been deleted".into();
            let may_appear = self.grace_period.is_running(worker.clock.now());
            // Earlier releases listed an ID before its request, which need not follow.
            if !may_appear && self.origin == Origin::Index {
                tracing::debug!(%update, "passing an entry whose stream is empty");
                return Ok(Progress::Settled);
            }
            return Err(if may_appear { StoreFailure::Transient(why) } else { StoreFailure::Permanent(why) });
        }

        if state.end.is_some() && self.request.is_some() {
            return respond_after_end(worker, update, state).await;
        }
        if state.end.is_some() || state.holder.is_some() {
            return Ok(Progress::Settled);
        }
        if state.request.is_some()
            && let Some(cancel) = &state.cancelled
        {
            return append(worker, update, state, cancelled_before_plan(cancel)).await;
        }
        self.is_truncated = state.is_truncated;
        if state.is_truncated || matches!(self.origin, Origin::Log { .. }) {
            return Ok(Progress::Settled);
        }

        let Some(request) = &mut self.request else { return Ok(Progress::Unserved) };
        // Many bookings must not delay the command after them.
        if blocks_others && state.request.as_ref().is_some_and(|request| request.starts_after(worker.clock.wall())) {
            return Ok(Progress::Waits(Duration::ZERO));
        }

        let progress = request.process(worker, &folded, &mut self.grace_period).await?;
        let is_overdue = self.is_excess && worker.clock.now().since(self.found_at) >= EXCESS_WAITS_FOR;
        if is_overdue && matches!(progress, Progress::Waits(_) | Progress::Unserved) {
            return reject(worker, update, state, vec![too_many_wait()]).await;
        }
        Ok(progress)
    }
}

fn too_many_wait() -> Reason {
    Reason::of(
        Code::ASKED_TOO_EARLY,
        format!("{MAX_WAITING} other requests are waiting in this event store"),
        "",
        "cancel those that `esdb-rollout list` shows and that you do not need, and request the update again",
    )
}

/// Responds to the commands of an update that has ended.
async fn respond_after_end(worker: &Worker, update: UpdateId, state: &State) -> Result<Progress, StoreFailure> {
    if let Some(answer) = answer_command(state, &update) {
        return append(worker, update, state, answer).await;
    }

    // An update that never had a lease holder has no driver to release its cluster.
    if state.holder.is_none()
        && let Some(request) = &state.request
        && worker.clusters.contains_key(&request.cluster)
    {
        release(worker, update, &request.cluster).await?;
    }
    Ok(Progress::Settled)
}

pub(super) async fn reject(
    worker: &Worker,
    update: UpdateId,
    state: &State,
    reasons: Vec<Reason>,
) -> Result<Progress, StoreFailure> {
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
async fn append(worker: &Worker, update: UpdateId, state: &State, fact: Event) -> Result<Progress, StoreFailure> {
    if !takes_effect(state, &fact) {
        tracing::warn!(
            %update,
            response = fact.type_name(),
            why = state.broken,
            "skipping the command, because the update's invalid history would ignore the response"
        );
        return Ok(Progress::Settled);
    }

    let facts = encode_facts(update, &[fact], state.last, &worker.writer, worker.clock.wall())?;
    worker.log.append(&update.stream(), Expected::after(state.last_revision()), facts).await?;
    Ok(Progress::Again)
}
