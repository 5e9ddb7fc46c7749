//! Released functions whose types cannot hold a reboot, command or scavenge.

use std::time::Duration;

use crate::aggregate::Spec;
use crate::domain::ids::UpdateId;
use crate::ports::{Clock, EventLog};
use crate::survey::{SurveyRequest, survey_for};
use crate::update::event::UpdateRequested;
use crate::update::observed::Survey;
use crate::update::plan::Waiver;
use crate::update::state::{Recorded, State};
use crate::views::trouble::Heard;
use crate::{ClusterHandle, Neighbours, Preview, preview_for, read_without_leader};

/// Observes the cluster until the checks have all their inputs, or until a worker would time out.
pub async fn preview(
    cluster: &ClusterHandle,
    log: &dyn EventLog,
    clock: &std::sync::Arc<dyn Clock>,
    request: &UpdateRequested,
    waivers: &[Waiver],
) -> Preview {
    preview_among(cluster, &Neighbours::new(), log, clock, request, waivers).await
}

/// Like [`preview`], and also checks for instances shared with the other clusters in `neighbours`.
pub async fn preview_among(
    cluster: &ClusterHandle,
    neighbours: &Neighbours,
    log: &dyn EventLog,
    clock: &std::sync::Arc<dyn Clock>,
    request: &UpdateRequested,
    waivers: &[Waiver],
) -> Preview {
    preview_for(cluster, neighbours, log, clock, &Spec::from(request.strategy).into(), request, waivers).await
}

/// Surveys a cluster. In the result, `missing` lists failures that a retry may fix, and `reasons` lists permanent ones.
///
/// If `for_request` is set, also collects the inputs of that request's preflight checks. `for_request` holds the
/// request, and the event store with the cluster's past updates.
pub async fn survey(cluster: &ClusterHandle, for_request: Option<(&UpdateRequested, &dyn EventLog)>) -> Survey {
    survey_among(cluster, &Neighbours::new(), for_request).await
}

/// Like [`survey`], and also checks for instances shared with the other clusters in `neighbours`.
pub async fn survey_among(
    cluster: &ClusterHandle,
    neighbours: &Neighbours,
    for_request: Option<(&UpdateRequested, &dyn EventLog)>,
) -> Survey {
    let spec = for_request.map(|(request, _)| Spec::from(request.strategy)).unwrap_or_default();
    let for_request = for_request.map(|(request, log)| SurveyRequest { request, spec: &spec, log });
    survey_for(cluster, neighbours, for_request).await.survey
}

/// Like [`read_without_leader`], without the update's operation and the added events and fields.
pub async fn hear_without_leader(
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
    away: Duration,
) -> Option<(Vec<Recorded>, State, Heard)> {
    let (history, heard) = read_without_leader(log, clock, update, away).await?;
    Some((history.recorded().to_vec(), history.state().clone(), heard))
}
