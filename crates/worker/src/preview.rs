//! Runs the admission and preflight checks for a request as a worker would, without changing anything.

use std::time::Duration;

use super::driver::Observations;
use super::{ClusterHandle, Neighbours};
use crate::data_losses::load_earlier_updates;
use crate::domain::ids::{Incarnation, UpdateId};
use crate::domain::reason::{self, Code};
use crate::event::{CheckOutcome, PlannedCheck, Reason, UpdateRequested};
use crate::lifecycle::limits::SURVEY_TIMEOUT;
use crate::lifecycle::observed::{Observed, StoreSeen, Survey};
use crate::plan::{Assessment, ResolvedSpec, Waiver, is_lasting};
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::admission::{Purpose, Streams};
use crate::store::calendar::Calendar;
use crate::store::tracked::Tracked;
use crate::survey::{SurveyRequest, environment};
use crate::update::Update;
use crate::update::admission::{Candidate, Cause, Verdict};
use crate::update::follow_up::RecentUpdate;

/// The interval at which the observations are evaluated.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long [`PreviewEnd::MembersObserved`] waits for a member that does not respond.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(3);

/// Enough for one survey of a cluster in which a node hangs, and for the wait for that node's gossip.
const LASTING_TIMEOUT: Duration = Duration::from_secs(25);

/// A placeholder id for the previewed update, which does not exist.
const PLACEHOLDER_ID: UpdateId = UpdateId(uuid::Uuid::nil());

/// The result of previewing a request.
#[derive(Clone, Debug)]
pub struct Preview {
    /// The reasons why the request is invalid or cannot be admitted.
    pub refused: Vec<Reason>,
    /// Whether it is a booking that must wait, for its start time or for another update.
    pub is_booked: bool,
    /// The results of the preflight checks.
    pub assessment: Assessment,
    /// The survey on which the checks are based.
    pub survey: Survey,
    /// The resizes that run before a booking. The survey has the types that they will leave.
    pub preceding: Vec<Tracked>,
    /// The resizes that are booked after it.
    pub following: Vec<Tracked>,
}

/// What is previewed.
#[derive(Clone, Copy)]
pub(super) struct Subject<'a> {
    pub spec: &'a ResolvedSpec,
    pub request: &'a UpdateRequested,
    pub waivers: &'a [Waiver],
    /// The booking that has the request, if that is stored.
    pub stored: Option<RecentUpdate<'a>>,
}

/// When a preview ends, although a check may still lack an observation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PreviewEnd {
    /// When a worker would time out.
    SurveyTimeout,
    /// After one survey, as soon as gossip has shown each member's role and version.
    MembersObserved,
}

/// Observes the cluster until the checks have all their inputs, or until a worker would time out. Also checks for
/// instances shared with the other clusters in `neighbours`.
pub async fn preview(
    cluster: &ClusterHandle,
    neighbours: &Neighbours,
    log: &dyn EventLog,
    clock: &std::sync::Arc<dyn Clock>,
    spec: &ResolvedSpec,
    request: &UpdateRequested,
    waivers: &[Waiver],
) -> Preview {
    let subject = Subject { spec, request, waivers, stored: None };
    Box::pin(preview_until(PreviewEnd::SurveyTimeout, cluster, neighbours, log, clock, subject)).await
}

/// What a worker will find whenever it plans a request.
#[derive(Debug)]
pub struct LastingFindings {
    pub refusals: Vec<Reason>,
    /// What refuses a booking once it is due, unless an operator acts before then.
    pub warnings: Vec<PlannedCheck>,
}

/// Runs the checks whose result does not depend on when a request is planned.
///
/// # Errors
/// Describes why the cluster could not be surveyed from here.
pub async fn lasting_findings(
    cluster: &ClusterHandle,
    log: &dyn EventLog,
    clock: &std::sync::Arc<dyn Clock>,
    spec: &ResolvedSpec,
    request: &UpdateRequested,
    waivers: &[Waiver],
) -> Result<LastingFindings, String> {
    let neighbours = Neighbours::new();
    let subject = Subject { spec, request, waivers, stored: None };
    let preview = preview_until(PreviewEnd::MembersObserved, cluster, &neighbours, log, clock, subject);
    let Ok(Preview { assessment, survey, .. }) = tokio::time::timeout(LASTING_TIMEOUT, Box::pin(preview)).await else {
        return Err(format!("the nodes or EC2 did not respond within {} s", LASTING_TIMEOUT.as_secs()));
    };

    let refuses_once_due = |check: &&PlannedCheck| {
        [reason::NO_RECENT_BACKUP, reason::NO_LICENSE].contains(&check.code.as_str())
            && check.outcome == Some(CheckOutcome::Failed)
    };
    let mut warnings = Vec::from_iter(assessment.warnings().filter(refuses_once_due).cloned());
    warnings.dedup_by(|one, other| one.code == other.code);
    let refusals = Vec::from_iter(assessment.reasons.into_iter().filter(is_lasting));

    // If no member has an instance, this machine probably has other AWS settings than the worker.
    if !survey.members.is_empty() && !refusals.is_empty() {
        return Ok(LastingFindings { refusals, warnings });
    }

    let mut survey_errors = survey.reasons.into_iter().map(|reason| reason.found).chain(survey.missing);
    survey_errors.next().map_or(Ok(LastingFindings { refusals: Vec::new(), warnings }), Err)
}

/// Like [`preview`], but returns at `end` at the latest.
pub(super) async fn preview_until(
    end: PreviewEnd,
    cluster: &ClusterHandle,
    neighbours: &Neighbours,
    log: &dyn EventLog,
    clock: &std::sync::Arc<dyn Clock>,
    Subject { spec, request, waivers, stored }: Subject<'_>,
) -> Preview {
    let mut calendar = Ok(Calendar::default());
    if end == PreviewEnd::SurveyTimeout && request.starts_after(clock.wall()) {
        calendar = Calendar::read(&request.cluster, log, &**clock).await;
    }
    let unread = calendar.as_ref().err().map(not_read);
    let own = stored.map(|stored| stored.id).or(request.supersedes);
    let (preceding, following) =
        calendar.unwrap_or_default().resizes_around(request.not_before.unwrap_or_default(), own);

    let mut observations = Observations::default();
    let mut known_restarts = Observations::default();
    let update = Update::default();
    let since = clock.now();
    let requested = spec;
    let mut spec = requested.clone();
    let for_request = Some(SurveyRequest { request, spec: requested.spec(), stored, preceding: &preceding, log });

    let check_the_rest = async {
        // No lasting check depends on these.
        if end == PreviewEnd::MembersObserved {
            return AdmissionCheck::default();
        }
        let restarts = known_restarts.load_known_restarts(&request.cluster, log);
        tokio::join!(check_admission(cluster, log, &**clock, requested, request), restarts).0
    };
    let (AdmissionCheck { mut refused, ahead, is_booked }, (), ()) = tokio::join!(
        check_the_rest,
        load_earlier_updates(&mut spec, &request.cluster, log, &**clock),
        Box::pin(observations.survey_unplanned(cluster, neighbours, clock, for_request, requested))
    );
    let surveyed_at = clock.now();
    observations.earlier_processes = known_restarts.earlier_processes;
    if refused.iter().any(|reason| reason.code == reason::STORE_NOT_READ) {
        // One finding is enough for an event store that cannot be read.
        spec = requested.clone();
    } else {
        refused.extend(unread);
    }

    loop {
        spec.set_group_survey(&observations.groups);
        spec.set_environment(environment(cluster, &**clock));
        observations.set_cadence(&update);
        while let Some(result) = observations.waiting() {
            observations.absorb(result, &update, &*cluster.fleet);
        }

        let store = StoreSeen::default();
        let observed = observed_without_lease(&observations, &store, cluster, ahead, clock.wall());
        let now = clock.now();
        if let Some(survey) = observations.survey() {
            let assessment = spec.assess(request, survey, waivers, &observed, since, now);
            let has_ended = match end {
                PreviewEnd::SurveyTimeout => now.since(since) > SURVEY_TIMEOUT,
                PreviewEnd::MembersObserved => {
                    let observed_members = assessment.plan.as_ref().map_or(0, |plan| plan.members.len());
                    observed_members == survey.members.len() || now.since(surveyed_at) > MEMBERS_TIMEOUT
                }
            };
            if assessment.missing.is_empty() || survey.is_abandoned() || has_ended {
                return Preview { refused, is_booked, assessment, survey: survey.clone(), preceding, following };
            }
        }

        tokio::time::sleep(POLL_INTERVAL).await;
        if end == PreviewEnd::SurveyTimeout {
            Box::pin(observations.survey_unplanned(cluster, neighbours, clock, for_request, requested)).await;
        }
    }
}

/// The observations as the checks take them. `ahead` is the update that must finish first.
fn observed_without_lease<'a>(
    observations: &'a Observations,
    store: &'a StoreSeen,
    cluster: &'a ClusterHandle,
    ahead: Option<UpdateId>,
    wall: jiff::Timestamp,
) -> Observed<'a> {
    Observed {
        // A placeholder, because a preview holds no lease and makes no changes.
        me: Incarnation(uuid::Uuid::nil()),
        // Tolerate the fencing tag of the update that is ahead in the queue. That update removes its tag before it
        // ends.
        update: ahead.unwrap_or(PLACEHOLDER_ID),
        watch: &observations.watch,
        instances: &observations.instances,
        fleet_trouble: None,
        intent: None,
        recovery_start_called: None,
        recovery_start_type: None,
        appends_fail_since: None,
        store,
        survey: None,
        policy: &cluster.policy,
        own_instance: None,
        took_over_at: None,
        recovery_start_spent: false,
        recovery_start_in_vain: false,
        wall,
    }
}

#[derive(Default)]
struct AdmissionCheck {
    /// The reasons why the request would not be admitted.
    refused: Vec<Reason>,
    /// The update that must finish before the request starts.
    ahead: Option<UpdateId>,
    is_booked: bool,
}

async fn check_admission(
    cluster: &ClusterHandle,
    log: &dyn EventLog,
    clock: &dyn Clock,
    spec: &ResolvedSpec,
    request: &UpdateRequested,
) -> AdmissionCheck {
    let candidate = Candidate::unstored(request, clock.wall()).validated(spec, &cluster.policy.allowed_types);
    let (streams, unread) = match Streams::read(&candidate, Purpose::UNSTORED, log, clock).await {
        Ok(streams) => (streams, None),
        Err(error) => (Streams::default(), Some(not_read(&error))),
    };

    let snapshot = streams.snapshot();
    let verdict = candidate.place(&snapshot);
    let mut refused = candidate.refusals(&snapshot);
    // The checks compare the whole digest.
    refused.retain(|reason| reason.code != reason::PLAN_DIGEST_DIFFERS);
    if refused.is_empty()
        && let Verdict::Reject(reasons) = &verdict
    {
        refused.clone_from(reasons);
    }
    refused.extend(unread);

    let ahead = snapshot.active().filter(|active| active.state().end.is_none());
    let waits_for_the_cluster = matches!(verdict, Verdict::Wait(Cause::Busy(_) | Cause::Freeze(_)))
        && (ahead.is_some() || snapshot.claimant.is_some());
    let is_booked = candidate.starts_later() || waits_for_the_cluster;
    AdmissionCheck { refused, ahead: ahead.map(|ahead| ahead.id), is_booked }
}

fn not_read(error: &ReadError) -> Reason {
    let remedy = match error {
        ReadError::Denied { .. } => {
            "check the user and its password; if they are right, `esdb-rollout doctor` prints the `grant` command that \
             an admin must run"
        }
        ReadError::Refused { .. } | ReadError::Unavailable { .. } => {
            "check the connection string, the network and that the event store has a leader, then try again"
        }
    };
    Reason::of(
        Code::STORE_NOT_READ,
        error.to_string(),
        "access to the cluster's updates: a worker admits no request until it can read them",
        remedy,
    )
}
