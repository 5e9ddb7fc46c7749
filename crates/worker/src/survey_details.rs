//! Collects the [`SurveyDetails`] of a cluster whose members the survey has found.

use std::time::Duration;

use jiff::Timestamp;

use super::ClusterHandle;
use super::inspect::started_with;
use super::perform::query_node;
use super::survey::{SurveyRequest, fleet_failed, is_viable};
use crate::concurrent::read_each;
use crate::domain::capacity::WantedPlace;
use crate::domain::ids::InstanceId;
use crate::domain::instance::InstanceState;
use crate::domain::survey_details::SurveyDetails;
use crate::event::{Operation, UpdateRequested};
use crate::lifecycle::observed::Survey;
use crate::plan::may_scale_down;

/// The lifetime of the reservations in a dry run. It matters only if an endpoint executes the dry run by mistake.
const DRY_RUN_LIFETIME: Duration = Duration::from_hours(1);

/// Queries the nodes and EC2. Returns `None` if the survey is incomplete or rejects the request. An EC2 error is added
/// to `survey`, so that the survey is repeated or the request is rejected.
pub(super) async fn survey_details(
    cluster: &ClusterHandle,
    for_request: SurveyRequest<'_>,
    wall: Timestamp,
    survey: &mut Survey,
) -> Option<SurveyDetails> {
    if !is_viable(survey) {
        return None;
    }

    let SurveyRequest { request, spec, log, .. } = for_request;
    let operation = &spec.operation;
    let mut details = SurveyDetails::default();

    if spec.hold_capacity {
        let reservations = possible_reservations(request, operation, survey, wall);
        match cluster.fleet.inspect_reservations(&reservations).await {
            Ok(inspection) => details.reservations = inspection,
            Err(error) => {
                fleet_failed(error, survey);
                return None;
            }
        }
        if let Some(error) = details.reservations.as_ref().and_then(|inspection| inspection.transient_error()) {
            survey.missing.push(error.why.clone());
            return None;
        }
    }

    let ids =
        Vec::from_iter(survey.members.values().map(|member| member.instance.id.clone()).filter(InstanceId::is_known));
    let read_tokens = async {
        if operation.stops_the_instance() { cluster.fleet.client_tokens(&ids).await } else { Ok(Default::default()) }
    };

    // A stopped instance cannot respond, and has nothing in memory to lose.
    let running =
        Vec::from_iter(survey.members.iter().filter(|(_, member)| member.instance.state == InstanceState::Running));
    let asked_for_usage = if may_scale_down(survey) { running.clone() } else { Vec::new() };
    let admin = &cluster.admin;
    let (tokens, options, usages) = tokio::join!(
        read_tokens,
        read_each(running, |(_, member)| admin.options(&member.address)),
        read_each(asked_for_usage, |(_, member)| query_node(&member.address, admin.usage(&member.address)))
    );
    for ((name, _), options) in options {
        if let Some(options) = options.map_err(|error| error.to_string()).transpose() {
            details.options.insert(name.clone(), options);
        }
    }
    for ((name, _), usage) in usages {
        if let Some(usage) = usage.flatten() {
            details.usage.insert(name.clone(), usage);
        }
    }

    match tokens {
        Ok(tokens) => details.client_tokens = tokens,
        Err(error) => {
            fleet_failed(error, survey);
            return None;
        }
    }

    if *operation == Operation::Resize && survey.voters.is_some_and(|voters| voters.0 < 3) {
        details.event_store = log.membership().await;
    }

    if let Operation::Scavenge(_) = operation {
        // Every node forwards this request to the leader, so the first response is enough.
        for member in survey.members.values().filter(|member| !member.instance.state.is_off()) {
            let response = cluster.admin.auto_scavenge(&member.address).await;
            let has_responded = response.is_ok();
            details.auto_scavenge = Some(response.map_err(|error| error.to_string()));
            if has_responded {
                break;
            }
        }
    }
    Some(details)
}

/// The reservations that the update may request, for a dry run.
fn possible_reservations(
    request: &UpdateRequested,
    operation: &Operation,
    survey: &Survey,
    wall: Timestamp,
) -> Vec<WantedPlace> {
    let mut reservations = Vec::new();
    for (node, member) in survey.members.iter().filter(|(_, member)| member.instance.id.is_known()) {
        for instance_type in started_with(request, operation, node, &member.instance) {
            let instance = member.instance.id.clone();
            reservations.push(WantedPlace::new(instance, instance_type, wall + DRY_RUN_LIFETIME, "dry-run".into()));
        }
    }
    reservations
}
