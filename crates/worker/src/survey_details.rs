//! Collects the [`SurveyDetails`] of a cluster whose members the survey has found.

use super::ClusterHandle;
use super::survey::fleet_failed;
use crate::aggregate::Operation;
use crate::domain::ids::InstanceId;
use crate::domain::instance::InstanceState;
use crate::domain::survey_details::SurveyDetails;
use crate::update::observed::Survey;

/// Queries the nodes and EC2. Returns `None` if the survey is incomplete or rejects the request. An EC2 error is added
/// to `survey`, so that the survey is repeated or the request is rejected.
pub(super) async fn survey_details(
    cluster: &ClusterHandle,
    operation: &Operation,
    survey: &mut Survey,
) -> Option<SurveyDetails> {
    if !survey.reasons.is_empty() || !survey.missing.is_empty() {
        return None;
    }
    let mut details = SurveyDetails::default();
    if operation.stops_the_instance() {
        let ids = survey.members.values().map(|member| member.instance.id.clone()).filter(InstanceId::is_known);
        match cluster.fleet.client_tokens(&ids.collect::<Vec<_>>()).await {
            Ok(tokens) => details.client_tokens = tokens,
            Err(error) => {
                fleet_failed(error, survey);
                return None;
            }
        }
    }
    if !operation.leaves_the_node_serving() {
        // A stopped instance cannot respond, and has nothing in memory to lose.
        let running = survey.members.iter().filter(|(_, member)| member.instance.state == InstanceState::Running);
        for (name, member) in running {
            let response = cluster.admin.is_in_memory(&member.address).await.map_err(|error| error.to_string());
            details.in_memory.extend(response.transpose().map(|response| (name.clone(), response)));
        }
    }
    if let Operation::Scavenge(_) = operation {
        // Every node forwards this request to the leader, so the first response is enough.
        for member in survey.members.values() {
            let response = cluster.admin.auto_scavenge(&member.address).await;
            if details.auto_scavenge.insert(response.map_err(|error| error.to_string())).is_ok() {
                break;
            }
        }
    }
    Some(details)
}
