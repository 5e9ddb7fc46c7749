//! Acts on the [admission's verdict](crate::update::admission) on a request that waits for a worker.

use std::time::Duration;

use futures::FutureExt;
use tokio::time::timeout;

use super::ADMISSION_POLL_INTERVAL;
use super::admissions::release;
use super::commands::{Progress, reject};
use super::start::refusal;
use super::store_failure::{GracePeriod, StoreFailure};
use crate::codec::access::not_listed;
use crate::codec::{encode_admission, encode_supersession, read_origin};
use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::domain::reason::{self, Code};
use crate::event::{Admission, AdmissionEvent, CancelRequested, Reason};
use crate::plan::ResolvedSpec;
use crate::ports::Expected;
use crate::store::admission::{Purpose, Streams};
use crate::store::protection::Protection;
use crate::store::requests::is_trusted;
use crate::survey::first_gossip;
use crate::update::Update;
use crate::update::admission::{Cancellation, Candidate, Cause, Verdict};
use crate::{ClusterHandle, Shared, Worker, lasting_findings, resolve_spec};

/// The longest sleep of a booking, because the wall clock may be set, or the machine may sleep, meanwhile.
const LONGEST_SLEEP: Duration = Duration::from_mins(1);

/// The mistakes in a request that only the cluster reveals.
const MISTAKES: [&str; 3] = [reason::UNKNOWN_INSTANCE_TYPE, reason::UNKNOWN_NODE, reason::ARCHITECTURE_DIFFERS];

/// What a worker remembers about a request, in order to save reads.
pub(super) struct PendingRequest {
    update: UpdateId,
    shared: Shared,
    /// Whether it has been compared with the cluster and with the other bookings.
    is_inspected: bool,
    /// The cause of its wait, if only the time or its own stream can end that, and that stream's revision.
    wait: Option<(Cause, Option<Revision>)>,
    is_reported_as_unserved: bool,
}

/// A request of a cluster that this worker has.
#[derive(Clone, Copy)]
struct Served<'a> {
    worker: &'a Worker,
    handle: &'a ClusterHandle,
    folded: &'a Update,
    spec: &'a ResolvedSpec,
    candidate: &'a Candidate<'a>,
}

impl PendingRequest {
    pub fn new(update: UpdateId, shared: Shared) -> Self {
        Self { update, shared, is_inspected: false, wait: None, is_reported_as_unserved: false }
    }

    /// Takes the next step towards admitting or rejecting the request.
    pub async fn process(
        &mut self,
        worker: &Worker,
        folded: &Update,
        grace_period: &mut GracePeriod,
    ) -> Result<Progress, StoreFailure> {
        let update = self.update;
        let state = folded.state();
        let Some(request) = &state.request else {
            let Some(reason) = &state.bad_request else { return Ok(Progress::Settled) };
            return reject(worker, update, state, vec![reason.clone()]).await;
        };
        let cluster = &request.cluster;
        let Some(handle) = worker.clusters.get(cluster) else {
            if !std::mem::replace(&mut self.is_reported_as_unserved, true) {
                tracing::warn!(%update, %cluster, "ignoring the request: its cluster is not configured on this worker; another worker may handle it");
            }
            return Ok(Progress::Unserved);
        };
        if let Some(rejected) = folded.rejection_for_mistakes() {
            return reject(worker, update, state, rejected.reasons).await;
        }

        let spec = resolve_spec(folded.spec(), cluster, &*self.shared.commands);
        let time = self.shared.time_for(state, worker, handle).await;
        let Some(candidate) = Candidate::stored(update, state, time) else { return Ok(Progress::Settled) };
        let candidate = candidate.validated(&spec, &handle.policy.allowed_types);
        let served = Served { worker, handle, folded, spec: &spec, candidate: &candidate };

        let reason = match self.step(served, grace_period).boxed().await {
            Ok(Step::Continue(progress)) => return Ok(progress),
            Ok(Step::Reject(reasons)) => return reject(worker, update, state, reasons).await,
            Err(StoreFailure::Transient(why)) if !grace_period.is_running(worker.clock.now()) => {
                admission_denied(cluster, why)
            }
            Err(StoreFailure::Permanent(why)) => admission_refused(cluster, why),
            Err(failure) => return Err(failure),
        };
        tracing::error!(%update, %cluster, why = reason.found, "cannot admit the update: the event store refused a required read or write");
        reject(worker, update, state, vec![reason]).await
    }

    async fn step(&mut self, served: Served<'_>, grace_period: &mut GracePeriod) -> Result<Step, StoreFailure> {
        let Served { worker, folded, candidate, .. } = served;
        let verdict_of_the_time = candidate.verdict_of_the_time();
        if let Some(Verdict::Wait(cause)) = verdict_of_the_time {
            return Ok(waiting(cause, candidate));
        }
        if let Some((cause, revision)) = self.wait
            && verdict_of_the_time.is_none()
            && revision == folded.state().last_revision()
            && (cause == Cause::Queue || candidate.starts_later())
        {
            return Ok(waiting(cause, candidate));
        }

        let is_first = candidate.is_new() && !self.is_inspected;
        let inspection = self.shared.inspection.clone();
        let mut _permit = None;
        if is_first && candidate.starts_later() {
            // The time limit keeps the request responsive to a cancellation.
            let Ok(permit) = timeout(ADMISSION_POLL_INTERVAL, inspection.lock()).await else { return Ok(Step::AGAIN) };
            _permit = Some(permit);
        }

        let assumes_users = worker.log.assumes_users();
        let purpose = Purpose { is_first, takes_turns: self.shared.scope.is_standing() };
        let (streams, protection) = futures::join!(
            Streams::read(candidate, purpose, &*worker.log, &*worker.clock),
            Protection::read(&*worker.log, &candidate.request.cluster)
        );
        let streams = streams?;
        let verdict = candidate.decide(&streams.snapshot());

        let needs_access_check = match verdict {
            // The check may restrict the cluster, which an admitted update must not do.
            Verdict::Wait(Cause::Queue) => false,
            Verdict::Reject(_) => verdict_of_the_time.is_none(),
            // An operator may still restrict the event store before an older booking is due.
            Verdict::Wait(Cause::StartTime(_)) => candidate.is_new(),
            _ => true,
        };
        if needs_access_check {
            let is_restricted = matches!(protection, Ok(Protection::Restricted(_)));
            if !is_restricted && let Some(step) = in_an_open_store(served, assumes_users).await? {
                return Ok(step);
            }
            if !self.is_listed(worker, grace_period).await? {
                return Ok(Step::Reject(vec![not_listed()]));
            }
        }

        match verdict {
            Verdict::Reject(reasons) => Ok(Step::Reject(reasons)),
            Verdict::Admit => self.admit(served, streams.admissions.last).await,
            Verdict::Wait(cause) => self.wait_for(cause, served, is_first).await,
        }
    }

    /// A standing worker has found the request in the index.
    async fn is_listed(&self, worker: &Worker, grace_period: &mut GracePeriod) -> Result<bool, StoreFailure> {
        if self.shared.scope.is_standing() || is_trusted(&*worker.log, self.update).await? {
            return Ok(true);
        }

        // Its requester may be about to list it, or the read was a former leader's.
        if grace_period.is_running(worker.clock.now()) {
            return Err(StoreFailure::Transient("the request is not listed".into()));
        }
        Ok(false)
    }

    /// `last` is the revision of the admission stream on which the verdict is based.
    async fn admit(&self, served: Served<'_>, last: Option<Revision>) -> Result<Step, StoreFailure> {
        let Served { worker, candidate, .. } = served;
        let cluster = &candidate.request.cluster;
        let event = AdmissionEvent::UpdateAdmitted(Admission { update: self.update });
        let event = encode_admission(cluster, &event, last, &worker.writer, worker.clock.wall())?;
        worker.log.append(&cluster.admission_stream(), Expected::after(last), vec![event]).await?;
        self.shared.admission_signal.notify_one();
        Ok(Step::AGAIN)
    }

    async fn wait_for(&mut self, cause: Cause, served: Served<'_>, is_first: bool) -> Result<Step, StoreFailure> {
        let Served { worker, handle, folded, candidate, .. } = served;

        // The plan would find a mistake too late: after a cancellation, or when the booking is due.
        let is_cancellation = matches!(cause, Cause::Cancellation(_));
        let needs_inspection = is_first && !matches!(cause, Cause::Queue | Cause::Release(_) | Cause::Superseded(_));
        if (is_cancellation || needs_inspection)
            && let Some(reason) = wrong_cluster(handle, folded).await
        {
            return Ok(Step::Reject(vec![reason]));
        }
        if needs_inspection {
            let mistakes = mistakes(served).await;
            if !mistakes.is_empty() {
                return Ok(Step::Reject(mistakes));
            }
            self.is_inspected = true;
            // The request may have been withdrawn meanwhile.
            if is_cancellation {
                return Ok(Step::AGAIN);
            }
        }

        if cause == Cause::Queue {
            self.shared.admission_signal.notify_one();
        }
        if matches!(cause, Cause::Queue | Cause::StartTime(_)) {
            self.wait = Some((cause, folded.state().last_revision()));
        }
        match cause {
            Cause::Release(ended) => _ = release(worker, ended, &candidate.request.cluster).await?,
            Cause::Cancellation(cancellation) => self.cancel(cancellation, served).await?,
            _ => return Ok(waiting(cause, candidate)),
        }
        Ok(Step::AGAIN)
    }

    /// Cancels the update that the request supersedes, in the requester's name.
    async fn cancel(
        &self,
        Cancellation { update: old, last, superseded_by }: Cancellation,
        Served { worker, folded, candidate, .. }: Served<'_>,
    ) -> Result<(), StoreFailure> {
        let request = candidate.request;
        let mut why = request.why.clone();
        if superseded_by.is_none() {
            let reason = why.map(|why| format!(": {why}")).unwrap_or_default();
            why = Some(format!("replaced by the booking {}{reason}", self.update));
        }
        let command = CancelRequested { superseded_by, by: request.by.clone(), why };
        let cause = folded.state().last.map(|(_, id)| id);
        let stored_request = worker.log.read(&self.update.stream(), Revision(0), 1).await?;
        let requester = stored_request.first().and_then(|stored| read_origin(&stored.metadata));
        let now = worker.clock.wall();
        let event = encode_supersession(old, self.update, command, requester.as_ref(), cause, &worker.writer, now)?;
        worker.log.append(&old.stream(), Expected::after(last), vec![event]).await?;
        Ok(())
    }
}

enum Step {
    Continue(Progress),
    Reject(Vec<Reason>),
}

impl Step {
    const AGAIN: Self = Self::Continue(Progress::Again);
}

/// The step if others than operators can control the cluster's updates. A first write restricts it instead.
async fn in_an_open_store(served: Served<'_>, assumes_users: bool) -> Result<Option<Step>, StoreFailure> {
    let update = served.candidate.id;
    let cluster = &served.candidate.request.cluster;
    let Some(reason) = refusal(served.worker, cluster, served.handle).await? else { return Ok(None) };
    if assumes_users {
        tracing::info!(%update, %cluster, "the request waits until GET /info shows whether the event store has users");
        return Ok(Some(Step::Continue(Progress::Waits(ADMISSION_POLL_INTERVAL))));
    }
    tracing::warn!(%update, %cluster, "rejecting a request, because {}", reason.found);
    Ok(Some(Step::Reject(vec![reason])))
}

/// The wait for a cause, until that or a booking's limit must be checked again.
fn waiting(cause: Cause, candidate: &Candidate<'_>) -> Step {
    let until = |time: jiff::Timestamp| {
        let time_left = Duration::try_from(time.duration_since(candidate.now())).unwrap_or_default();
        LONGEST_SLEEP.min(time_left + Duration::from_millis(1))
    };
    let until_the_limit = candidate.booking().map_or(Duration::MAX, |booking| until(booking.deadline));
    Step::Continue(match cause {
        Cause::Clock => Progress::Waits(LONGEST_SLEEP),
        Cause::StartTime(start) => Progress::Waits(until(start)),
        Cause::Queue => Progress::HoldsCluster(until_the_limit),
        Cause::Superseded(_) => Progress::HoldsCluster(until_the_limit.min(ADMISSION_POLL_INTERVAL)),
        _ => Progress::Waits(until_the_limit.min(ADMISSION_POLL_INTERVAL)),
    })
}

/// A type or node in the request that its cluster cannot have. There are none if the cluster cannot be observed.
async fn mistakes(Served { worker, handle, folded, spec, candidate }: Served<'_>) -> Vec<Reason> {
    let request = candidate.request;
    let names_nothing =
        request.target_instance_type.is_none() && request.nodes.is_none() && request.spec.only_from.is_none();
    if names_nothing || request.spec.rollback_of.is_some() {
        return Vec::new();
    }

    match lasting_findings(handle, &*worker.log, &worker.clock, spec, request, &folded.state().waivers).await {
        Ok(found) => found.refusals.into_iter().filter(|reason| MISTAKES.contains(&reason.code.as_str())).collect(),
        Err(error) => {
            tracing::info!(update = %candidate.id, error, "the request was not checked against the cluster");
            Vec::new()
        }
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
