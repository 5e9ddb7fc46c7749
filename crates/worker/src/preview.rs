//! Looks at a cluster as a worker would before it admits and plans an update, and does nothing.

use std::time::Duration;

use super::driver::Observations;
use super::store::read_all;
use super::supersede::{InLine, place_in_line};
use super::{ClusterHandle, Neighbours};
use crate::aggregate::ResolvedSpec;
use crate::codec::Admissions;
use crate::domain::ids::{Incarnation, Revision, UpdateId};
use crate::ports::{Clock, EventLog, ReadError};
use crate::update::event::{Reason, UpdateRequested};
use crate::update::limits::SURVEY_TIMEOUT;
use crate::update::observed::{Observed, StoreSeen, Survey};
use crate::update::plan::{Assessment, Waiver};
use crate::update::state::State;

/// Rest between two looks at what has been seen.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The update of a request that has not been made.
const NOBODY: UpdateId = UpdateId(uuid::Uuid::nil());

/// What came of looking: what a worker would find, and the survey it rests on.
#[derive(Clone, Debug)]
pub struct Preview {
    /// What speaks against the request itself, and against its turn among the updates of its cluster.
    pub refused: Vec<Reason>,
    /// What was found.
    pub assessment: Assessment,
    /// What it rests on.
    pub survey: Survey,
}

/// Looks until everything has been seen, or for as long as a worker would before it gives up.
pub async fn preview(
    cluster: &ClusterHandle,
    log: &dyn EventLog,
    clock: &std::sync::Arc<dyn Clock>,
    request: &UpdateRequested,
    waivers: &[Waiver],
) -> Preview {
    preview_among(cluster, &Neighbours::new(), log, clock, request, waivers).await
}

/// The same, where other clusters are known, which may run on the same machines.
pub async fn preview_among(
    cluster: &ClusterHandle,
    neighbours: &Neighbours,
    log: &dyn EventLog,
    clock: &std::sync::Arc<dyn Clock>,
    request: &UpdateRequested,
    waivers: &[Waiver],
) -> Preview {
    preview_for(cluster, neighbours, log, clock, &ResolvedSpec::of_request(request), request, waivers).await
}

/// The same, for any operation.
pub async fn preview_for(
    cluster: &ClusterHandle,
    neighbours: &Neighbours,
    log: &dyn EventLog,
    clock: &std::sync::Arc<dyn Clock>,
    spec: &ResolvedSpec,
    request: &UpdateRequested,
    waivers: &[Waiver],
) -> Preview {
    let mut sights = Observations::default();
    let ((refused, ahead), ()) =
        tokio::join!(place(cluster, log, &**clock, spec, request), sights.look_up_earlier(&request.cluster, log));
    let (state, since) = (State::default(), clock.now());
    loop {
        sights.look_around(cluster, neighbours, clock, Some((request, spec.operation(), log))).await;
        sights.set_cadence(&state);
        while let Some(sight) = sights.waiting() {
            sights.absorb(sight, &state, &*cluster.fleet);
        }
        let observed = Observed {
            // Nobody's: nothing is held, and nothing is done.
            me: Incarnation(uuid::Uuid::nil()),
            // By the time that it begins, what is ahead of it has ended and taken its tag away.
            update: ahead.unwrap_or(NOBODY),
            watch: &sights.watch,
            instances: &sights.instances,
            fleet_trouble: None,
            intent: None,
            ticket_called: None,
            ticket_type: None,
            appends_fail_since: None,
            store: &StoreSeen::default(),
            survey: None,
            policy: &cluster.policy,
            own_instance: None,
            took_over_at: None,
            ticket_spent: false,
            ticket_in_vain: false,
            wall: clock.wall(),
        };
        let now = clock.now();
        if let Some(survey) = sights.survey() {
            let assessment = spec.assess(request, survey, waivers, &observed, since, now);
            if assessment.missing.is_empty() || !survey.reasons.is_empty() || now.since(since) > SURVEY_TIMEOUT {
                return Preview { refused, assessment, survey: survey.clone() };
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// What speaks against a request before the cluster is looked at, and the update that ends before it begins.
async fn place(
    cluster: &ClusterHandle,
    log: &dyn EventLog,
    clock: &dyn Clock,
    spec: &ResolvedSpec,
    request: &UpdateRequested,
) -> (Vec<Reason>, Option<UpdateId>) {
    let mut refused = spec.validate(request, &cluster.policy.allowed_types);
    let found = async {
        let admissions = read_all(log, &request.cluster.admission_stream(), Revision(0)).await?;
        place_in_line(log, clock, NOBODY, request, &refused, &Admissions::fold(&admissions)).await
    };
    let ahead = match found.await {
        Ok(InLine::Now | InLine::AfterRelease(_)) => None,
        Ok(InLine::Never(reasons)) => {
            refused.extend(reasons.into_iter().filter(|r| !refused.contains(r)).collect::<Vec<_>>());
            None
        }
        Ok(InLine::Next(active) | InLine::MayAsk { active, .. }) => Some(active),
        Err(error) => {
            refused.push(not_read(&error));
            None
        }
    };
    (refused, ahead)
}

fn not_read(error: &ReadError) -> Reason {
    Reason {
        code: "storeNotRead".into(),
        found: error.to_string(),
        wanted: "the updates of the cluster: a worker admits nothing while the store does not tell them".into(),
        remedy: "check the connection string, the network, that the store has a leader, and the user's rights, and ask again"
            .into(),
    }
}
