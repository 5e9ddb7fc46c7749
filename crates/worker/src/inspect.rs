//! Collects the remaining inputs of the preflight checks, once the survey has found the members and their instances.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ClusterHandle;
use super::survey::SurveyRequest;
use crate::codec::decode;
use crate::concurrent::{describe_each, read_each};
use crate::domain::ids::{Address, ClusterName, InstanceId, InstanceType, NodeName, Revision, UpdateId};
use crate::domain::inspection::{Asked, Backups, Ec2Answer, Unanswered};
use crate::domain::instance::Instance;
use crate::domain::license::License;
use crate::domain::reason::Code;
use crate::event::{NodeResult, Operation, Reason, UpdateRequested};
use crate::lifecycle::limits::NODE_CALL_TIMEOUT;
use crate::lifecycle::observed::{PastChange, Survey, SurveyedMember};
use crate::lifecycle::state::fold;
use crate::plan::failed_check;
use crate::ports::{ClusterAdmin, EventLog, Fleet, NodeError, ReadError};
use crate::store::reads::{UNTIMED, read_update, recent_admissions};

/// The number of past updates used to estimate durations. It is small because machines and load change, and because
/// planning should not wait for long reads.
const PAST_UPDATES: usize = 3;

/// The maximum number of past updates read in full. It exceeds [`PAST_UPDATES`] because an update that ended early or
/// changed no comparable node provides no durations.
const PAST_READS: usize = 8;

/// The maximum number of past requests searched for a similar operation.
const PAST_REQUESTS: usize = 32;

/// The timeout for reading past updates, equal to two slow event store calls. Planning continues without them.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the read-only EC2 queries and dry runs.
pub(super) async fn inspect(
    cluster: &ClusterHandle,
    request: &UpdateRequested,
    operation: &Operation,
    survey: &mut Survey,
) {
    let known_members = || survey.members.iter().filter(|(_, member)| member.instance.id.is_known());
    let mut present_types: Vec<InstanceType> =
        known_members().map(|(_, member)| member.instance.instance_type.clone()).collect();
    present_types.sort();
    present_types.dedup();
    present_types.retain(|instance_type| !survey.types.contains_key(instance_type));
    let instances: BTreeMap<InstanceId, Vec<InstanceType>> = known_members()
        .map(|(name, member)| (member.instance.id.clone(), started_with(request, operation, name, &member.instance)))
        .collect();

    let describing = describe_each(&present_types, |instance_type| cluster.fleet.type_info(instance_type));
    let (described, inspection) = tokio::join!(describing, cluster.fleet.inspect(&instances));
    for (instance_type, info) in described {
        survey.present_types.insert(instance_type.clone(), info.map_err(Unanswered::from));
    }
    survey.inspection = inspection;
}

/// The parts of a [`Survey`] that are read while EC2 is queried.
pub(super) struct NodesAndHistory {
    pub scavenges: BTreeMap<NodeName, Asked<Option<String>>>,
    pub reasons: Vec<Reason>,
    /// `None` if the operation takes no node out of service.
    pub past: Option<Asked<Vec<PastChange>>>,
}

impl NodesAndHistory {
    /// Queries the nodes for running scavenges, and the event store for the durations of past updates.
    pub async fn query(
        cluster: &ClusterHandle,
        for_request: SurveyRequest<'_>,
        members: &BTreeMap<NodeName, SurveyedMember>,
    ) -> Self {
        let SurveyRequest { request, spec, log, .. } = for_request;
        let operation = &spec.operation;
        let running = Vec::from_iter(members.iter().filter(|(_, member)| !member.instance.state.is_off()));
        let history = async {
            if operation.leaves_the_node_serving() {
                return None;
            }
            match tokio::time::timeout(HISTORY_TIMEOUT, past_changes(&request.cluster, operation, log)).await {
                Ok(changes) => Some(changes),
                Err(_) => {
                    let seconds = HISTORY_TIMEOUT.as_secs();
                    Some(Err(format!("past updates could not be read within {seconds} s")))
                }
            }
        };
        let scavenge_queries = read_each(running, |(_, member)| cluster.admin.scavenge(&member.address));
        let (responses, past) = tokio::join!(scavenge_queries, history);

        let mut scavenges = BTreeMap::new();
        let mut reasons = Vec::new();
        for ((name, member), response) in responses {
            if matches!(operation, Operation::Scavenge(_))
                && let Err(error @ NodeError::Status { status: 404, .. }) = &response
                && operation.updates(request, name, &member.instance)
            {
                reasons.push(failed_check(Code::SCAVENGE_API_DISABLED, format!("{name}: {error}")));
            }
            scavenges.insert(name.clone(), response.map_err(|error| error.to_string()));
        }
        Self { scavenges, reasons, past }
    }
}

/// Queries the members' volumes and their snapshots.
pub(super) async fn query_backups(fleet: &dyn Fleet, survey: &Survey) -> Ec2Answer<Backups> {
    let mut backups = Backups::default();
    let instances = survey.members.values().map(|member| member.instance.id.clone());
    let instances = Vec::from_iter(instances.filter(InstanceId::is_known));
    if !instances.is_empty() {
        backups.volumes = fleet.attached_volumes(&instances).await?;
    }

    let volumes = Vec::from_iter(backups.volumes.iter().map(|volume| volume.id.clone()));
    if !volumes.is_empty() {
        backups.snapshots = fleet.snapshots(&volumes).await?;
    }
    Ok(backups)
}

/// Queries a node's license. `Err` describes why the query failed.
pub(super) async fn query_license(admin: &dyn ClusterAdmin, node: &Address) -> Result<License, String> {
    match tokio::time::timeout(NODE_CALL_TIMEOUT, admin.license(node)).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {} s", NODE_CALL_TIMEOUT.as_secs())),
    }
}

/// The types that an instance may be started with, including its current type for a rollback. Empty if the request
/// does not change the instance.
pub(super) fn started_with(
    request: &UpdateRequested,
    operation: &Operation,
    node: &NodeName,
    instance: &Instance,
) -> Vec<InstanceType> {
    if !operation.updates(request, node, instance) {
        return Vec::new();
    }
    operation.change(request, node, instance, &instance.instance_type).return_types
}

/// Whether the duration of one operation predicts that of the other.
fn has_similar_duration(a: &Operation, b: &Operation) -> bool {
    match (a, b) {
        (Operation::Run(a), Operation::Run(b)) => a.command == b.command,
        _ => a.name() == b.name() || (a.stops_the_instance() && b.stops_the_instance()),
    }
}

/// How long each node was out of service in the cluster's last updates with a similar operation.
async fn past_changes(cluster: &ClusterName, operation: &Operation, log: &dyn EventLog) -> Asked<Vec<PastChange>> {
    let admissions = recent_admissions(log, cluster).await.map_err(|error| error.to_string())?;
    let latest = Vec::from_iter(admissions.ever.into_iter().rev().take(PAST_REQUESTS));

    let mut all_changes = Vec::new();
    let mut updates_with_changes = 0;
    let mut full_reads = 0;
    for batch in latest.chunks(PAST_UPDATES) {
        for (_, read) in read_each(batch, |update| changes_if_similar(*update, operation, log)).await {
            let Some(changes) = read.map_err(|error| error.to_string())? else { continue };
            full_reads += 1;
            if !changes.is_empty() {
                updates_with_changes += 1;
            }
            all_changes.extend(changes);
            if updates_with_changes == PAST_UPDATES || full_reads == PAST_READS {
                return Ok(all_changes);
            }
        }
    }
    Ok(all_changes)
}

/// Reads only the request of an update whose operation is not similar.
async fn changes_if_similar(
    update: UpdateId,
    operation: &Operation,
    log: &dyn EventLog,
) -> Result<Option<Vec<PastChange>>, ReadError> {
    let first = match log.read(&update.stream(), Revision(0), 1).await {
        // Its stream was deleted.
        Err(ReadError::Refused { .. }) => return Ok(None),
        Err(error) => return Err(error),
        Ok(first) => first,
    };
    let first = first.first().map(|first| decode(first, UNTIMED));
    let request = first.as_ref().and_then(|first| first.request());
    if !request.is_some_and(|request| has_similar_duration(&request.spec.operation, operation)) {
        return Ok(None);
    }

    let history = read_update(log, update, Revision(0), UNTIMED).await?;
    let state = fold(&history);
    let changed_nodes = state.phases.iter().filter(|(node, phases)| {
        if operation.stops_the_instance() {
            phases.stop > 0.0
        } else {
            state.results.get(*node).is_some_and(|outcome| outcome.result == NodeResult::Updated)
        }
    });
    let changes = changed_nodes.map(|(node, phases)| PastChange {
        node: node.clone(),
        out_of_service: phases.stop + phases.modify + phases.start + phases.rejoin + phases.catch_up,
    });
    Ok(Some(changes.collect()))
}
