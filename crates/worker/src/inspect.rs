//! Collects the remaining inputs of the preflight checks, once the survey has found the members and their instances.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ClusterHandle;
use super::store::{read_update, recent_admissions};
use super::survey::SurveyRequest;
use crate::aggregate::{Entry, Operation, Spec};
use crate::concurrent::{describe_each, read_each};
use crate::domain::ids::{Address, ClusterName, InstanceId, InstanceType, NodeName, Revision, UpdateId};
use crate::domain::inspection::{Asked, Unanswered};
use crate::domain::instance::Instance;
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::ports::{ClusterAdmin, EventLog, NodeError, ReadError};
use crate::update::event::{NodeResult, Reason, UpdateRequested};
use crate::update::limits::NODE_CALL_TIMEOUT;
use crate::update::observed::{PastChange, Survey, SurveyedMember};
use crate::update::plan::failed_check;
use crate::update::state::fold;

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
    let known = || survey.members.iter().filter(|(_, m)| m.instance.id.is_known());
    let mut present: Vec<InstanceType> = known().map(|(_, m)| m.instance.instance_type.clone()).collect();
    present.sort();
    present.dedup();
    present.retain(|t| !survey.types.contains_key(t));
    let of_member = |(name, m): (&NodeName, &SurveyedMember)| {
        (m.instance.id.clone(), started_with(request, operation, name, &m.instance))
    };
    let instances: BTreeMap<InstanceId, Vec<InstanceType>> = known().map(of_member).collect();
    for (t, described) in describe_each(&present, |t| cluster.fleet.type_info(t)).await {
        survey.present_types.insert(t.clone(), described.map_err(Unanswered::from));
    }
    survey.inspection = cluster.fleet.inspect(&instances).await;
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
        (request, Spec { operation, .. }, log): SurveyRequest<'_>,
        members: &BTreeMap<NodeName, SurveyedMember>,
    ) -> Self {
        let running = Vec::from_iter(members.iter().filter(|(_, member)| !member.instance.state.is_off()));
        let history = async {
            if operation.leaves_the_node_serving() {
                return None;
            }
            let read = tokio::time::timeout(HISTORY_TIMEOUT, past(&request.cluster, operation, log)).await;
            let seconds = HISTORY_TIMEOUT.as_secs();
            Some(read.unwrap_or_else(|_| Err(format!("past updates could not be read within {seconds} s"))))
        };
        let scavenges = read_each(running, |(_, member)| cluster.admin.scavenge(&member.address));
        let (responses, past) = tokio::join!(scavenges, history);
        let mut found = Self { scavenges: BTreeMap::new(), reasons: Vec::new(), past };
        for ((name, member), response) in responses {
            if let (Operation::Scavenge(_), Err(error @ NodeError::Status { status: 404, .. })) = (operation, &response)
                && operation.updates(request, name, &member.instance)
            {
                found.reasons.push(failed_check(Code::SCAVENGE_API_DISABLED, format!("{name}: {error}")));
            }
            found.scavenges.insert(name.clone(), response.map_err(|error| error.to_string()));
        }
        found
    }
}

/// Queries whether a node has a valid license. `Err` describes why the query failed.
pub(super) async fn has_license(admin: &dyn ClusterAdmin, node: &Address) -> Result<bool, String> {
    match tokio::time::timeout(NODE_CALL_TIMEOUT, admin.has_license(node)).await {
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
        _ => a.name() == b.name() || a.stops_the_instance() && b.stops_the_instance(),
    }
}

/// How long each node was out of service in the cluster's last updates with a similar operation.
async fn past(cluster: &ClusterName, operation: &Operation, log: &dyn EventLog) -> Asked<Vec<PastChange>> {
    let admissions = recent_admissions(log, cluster).await.map_err(|e| e.to_string())?;
    let mut found = Vec::new();
    let (mut updates, mut reads) = (0, 0);
    let latest = Vec::from_iter(admissions.ever.into_iter().rev().take(PAST_REQUESTS));
    for batch in latest.chunks(PAST_UPDATES) {
        for (_, read) in read_each(batch, |update| changes_if_similar(*update, operation, log)).await {
            let Some(changes) = read.map_err(|e| e.to_string())? else { continue };
            reads += 1;
            updates += usize::from(!changes.is_empty());
            found.extend(changes);
            if updates == PAST_UPDATES || reads == PAST_READS {
                return Ok(found);
            }
        }
    }
    Ok(found)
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
        first => first?,
    };
    let spec = first.first().and_then(|request| Entry::decode(request, Moment::default()).spec);
    if !spec.is_some_and(|spec| has_similar_duration(&spec.operation, operation)) {
        return Ok(None);
    }
    let state = fold(&read_update(log, update, Revision(0), Moment::default()).await?);
    let is_updated = |node| state.results.get(node).is_some_and(|outcome| outcome.result == NodeResult::Updated);
    let changes = state
        .phases
        .iter()
        .filter(|(node, p)| if operation.stops_the_instance() { p.stop > 0.0 } else { is_updated(*node) });
    let changes = changes.map(|(node, p)| PastChange {
        node: node.clone(),
        out_of_service: p.stop + p.modify + p.start + p.rejoin + p.catch_up,
    });
    Ok(Some(changes.collect()))
}
