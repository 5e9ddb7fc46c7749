//! The input and status documents of the state machine in the article "Scaling up/down EventStoreDB without downtime".
//!
//! An input document is converted to a request, and an update can be shown as a status document with the same fields.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::domain::ids::{ClusterName, InstanceId, InstanceType, NodeName};
use crate::event::fields::article_names;
use crate::event::{NodeResult, PlannedMember, ResumedNode, Role, Spec, UpdateRequested};
use crate::lifecycle::state::{End, NodeUpdate, Recorded, State, Step};
use crate::recorded::{members, spans};
use crate::update::History;

/// Seconds between two iterations of the article's state machine.
const ITERATION_SECONDS: f64 = 5.0;

/// The article's input document, or a status document from which a new update continues.
///
/// All listed nodes are inspected again, including those marked as done. Facts that cannot be observed (a node's
/// original priority, the time spent on it, a completed restart) are taken from the document.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Input {
    /// The instance type to resize to.
    pub target_instance_type: Option<InstanceType>,
    /// The node timeout, in iterations of five seconds.
    pub max_number_of_iterations_per_node_update: Option<u64>,
    /// The nodes of a status document. Nodes that are not listed are left unchanged.
    pub event_store_node_updates: Option<Vec<InputNode>>,
}

/// The fields that are read from a node of a status document.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct InputNode {
    /// The node's name.
    pub node_name: NodeName,
    /// The status of the node's update.
    pub node_update_status: Status,
    /// The node's priority before the update.
    pub original_node_priority: Option<i32>,
    /// The iterations spent on the node so far.
    pub update_iterations: Option<u64>,
}

impl InputNode {
    fn into_resumed(self) -> ResumedNode {
        let done = match self.node_update_status {
            Status::Success => true,
            Status::Pending | Status::InProgress | Status::Failed => false,
        };
        // The timeout restarts for a failed or pending node, and continues for one that was in progress.
        let spent_iterations =
            if self.node_update_status == Status::InProgress { self.update_iterations } else { None };
        ResumedNode {
            node: self.node_name,
            done,
            original_priority: self.original_node_priority,
            spent_seconds: spent_iterations.map(seconds_of),
            left_as: None,
        }
    }
}

impl Input {
    /// The article's fields that need more than another name in a request.
    pub const FIELDS: [&str; 3] = ["TargetInstanceType", "MaxNumberOfIterationsPerNodeUpdate", "EventStoreNodeUpdates"];

    /// Whether a document has one of the article's field names.
    pub fn recognises(document: &Value) -> bool {
        Self::FIELDS.into_iter().chain(["UpdateStrategy"]).any(|name| document.get(name).is_some())
    }

    /// Converts the document to a request for `cluster`, without its operation and options.
    pub fn into_request(self, cluster: ClusterName) -> UpdateRequested {
        let resumes: Option<Vec<ResumedNode>> =
            self.event_store_node_updates.map(|nodes| nodes.into_iter().map(InputNode::into_resumed).collect());
        let nodes = resumes.as_ref().map(|nodes| nodes.iter().map(|r| r.node.clone()).collect());
        UpdateRequested {
            cluster,
            spec: Spec::default(),
            target_instance_type: self.target_instance_type,
            nodes,
            fallback_types: None,
            on_failure: None,
            on_silent_node: None,
            node_timeout_seconds: self.max_number_of_iterations_per_node_update.map(seconds_of),
            plan_digest: None,
            gates: None,
            not_before: None,
            window: None,
            dwell_seconds: None,
            accept_downtime: None,
            replicas_together: None,
            supersedes: None,
            resumes,
            by: None,
            why: None,
        }
    }
}

/// The status of a node or of the whole update.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    /// Not started.
    Pending,
    /// Started and not finished.
    InProgress,
    /// Finished successfully.
    Success,
    /// Ended without success.
    Failed,
}

/// The last step that a node has completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum StatusDetail {
    /// The node has not been selected.
    Pending,
    /// The node is the current node.
    NodeSelected,
    /// The node's priority has been lowered.
    PriorityLowered,
    /// The node has resigned, and another node is the leader.
    Resigned,
    /// The instance is stopped.
    InstanceStopped,
    /// The instance type has been changed.
    TypeModified,
    /// The instance is running.
    InstanceStarted,
    /// The node has caught up with the leader.
    CaughtUp,
    /// The node has been updated.
    Success,
    /// The node's update failed or was rolled back.
    Failed,
    /// The node needed no change.
    Skipped,
}

/// One node of a status document.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct StatusNode {
    /// The node's name.
    pub node_name: NodeName,
    /// The last step that the node has completed.
    pub node_update_status_detail: StatusDetail,
    /// The status of the node's update.
    pub node_update_status: Status,
    /// The node's role when it was selected, or its role in the plan until then.
    pub node_type: Role,
    /// The node's host.
    pub node_address: String,
    /// The node's port.
    pub node_port: u16,
    /// The node's EC2 instance.
    pub ec2_instance_id: InstanceId,
    /// The priority before it was lowered by this update, or by the update that this one continues.
    pub original_node_priority: i32,
    /// The most recently recorded priority.
    pub current_node_priority: i32,
    /// The time spent on the node, in whole five-second iterations. It includes the time spent by an earlier update
    /// that this update continues.
    pub update_iterations: u64,
}

/// The article's status document, extended to every operation. Fields that the article lacks appear only if the update uses them.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct StatusDocument {
    event_store_node_updates: Vec<StatusNode>,
    cluster_update_status: Status,
    update_strategy: &'static str,
    target_instance_type: Option<InstanceType>,
    max_number_of_iterations_per_node_update: u64,
    #[serde(flatten)]
    arguments_and_options: Map<String, Value>,
}

/// The status document of an update at `now`. A request from it has the same operation and options.
pub fn status_document(history: &History, now: jiff::Timestamp) -> impl Serialize {
    let state = history.state();
    let spec = history.update().spec();
    let limit = state.request.as_ref().and_then(|request| request.node_timeout_seconds);

    StatusDocument {
        event_store_node_updates: nodes(state, history.recorded(), now),
        cluster_update_status: match (&state.end, state.accepted_at) {
            (Some(End::Completed(_)), _) => Status::Success,
            (Some(End::Failed(_) | End::Cancelled(_) | End::Rejected(_) | End::Superseded(_)), _) => Status::Failed,
            (None, Some(_)) => Status::InProgress,
            (None, None) => Status::Pending,
        },
        update_strategy: spec.operation.strategy_name(),
        target_instance_type: state.request.as_ref().and_then(|request| request.target_instance_type.clone()),
        max_number_of_iterations_per_node_update: iterations(
            limit.unwrap_or(spec.operation.default_node_timeout().as_secs_f64()),
        ),
        arguments_and_options: arguments_and_options(spec),
    }
}

fn arguments_and_options(spec: &Spec) -> Map<String, Value> {
    // The conditions describe only how the update started, and a copy of a rollback is not exempt from a freeze.
    let mut fields = Spec { rollback_of: None, ..spec.without_conditions() }.request_fields();
    fields.remove("strategy");
    article_names().into_iter().filter_map(|(article, own)| Some((article, fields.remove(&own)?))).collect()
}

fn seconds_of(iterations: u64) -> f64 {
    iterations as f64 * ITERATION_SECONDS
}

fn iterations(seconds: f64) -> u64 {
    (seconds / ITERATION_SECONDS).max(0.0) as u64
}

fn nodes(state: &State, history: &[Recorded], now: jiff::Timestamp) -> Vec<StatusNode> {
    let spans = spans(history);
    let seconds = |member: &PlannedMember| spans.get(&member.node).map_or(0.0, |span| span.seconds(now));
    members(state).map(|member| node(state, member, seconds(member))).collect()
}

fn node(state: &State, member: &PlannedMember, seconds: f64) -> StatusNode {
    let current = state.current.as_ref().filter(|current| current.node == member.node);
    let (detail, status) = match (current, state.results.get(&member.node).map(|o| o.result)) {
        (Some(current), _) => (reached(current), Status::InProgress),
        (None, Some(NodeResult::Updated)) => (StatusDetail::Success, Status::Success),
        (None, Some(NodeResult::Skipped)) => (StatusDetail::Skipped, Status::Success),
        (None, Some(NodeResult::RolledBack | NodeResult::Failed)) => (StatusDetail::Failed, Status::Failed),
        (None, Some(NodeResult::Pending) | None) => (StatusDetail::Pending, Status::Pending),
    };

    let resumed = state.request.as_ref().and_then(|request| request.resumed(&member.node));
    let earlier_seconds = resumed.and_then(|resumed| resumed.spent_seconds).unwrap_or(0.0);

    let lowered = current.and_then(|current| current.lowered);
    let original_priority = match lowered {
        Some(lowered) => lowered.original,
        None => resumed.and_then(|resumed| resumed.original_priority).unwrap_or(member.priority),
    };
    let is_still_lowering = current.is_some_and(|current| current.step == Step::LoweringPriority);
    let current_priority = match lowered {
        Some(lowered) if is_still_lowering => lowered.original,
        Some(lowered) => lowered.to,
        None => member.priority,
    };

    StatusNode {
        node_name: member.node.clone(),
        node_update_status_detail: detail,
        node_update_status: status,
        node_type: state.roles.get(&member.node).copied().unwrap_or(member.role),
        node_address: member.address.host.clone(),
        node_port: member.address.port,
        ec2_instance_id: member.instance.clone(),
        original_node_priority: original_priority,
        current_node_priority: current_priority,
        update_iterations: iterations(seconds + earlier_seconds),
    }
}

/// The furthest of the article's steps that the current node has reached. If the node has gone back to an earlier step,
/// the later steps do not count.
fn reached(current: &NodeUpdate) -> StatusDetail {
    let milestones = [
        (Step::CaughtUp, StatusDetail::CaughtUp),
        (Step::Started, StatusDetail::InstanceStarted),
        (Step::Modified, StatusDetail::TypeModified),
        (Step::Stopped, StatusDetail::InstanceStopped),
        (Step::Transferred, StatusDetail::Resigned),
        (Step::PriorityLowered, StatusDetail::PriorityLowered),
    ];
    let reached = milestones.into_iter().find(|(step, _)| *step <= current.step && current.marks.contains_key(step));
    reached.map_or(StatusDetail::NodeSelected, |(_, detail)| detail)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::event::{NodeFailed, RollbackRequested};
    use crate::test_history::HistoryBuilder;

    fn of(builder: &HistoryBuilder) -> Value {
        serde_json::to_value(status_document(&builder.folded(), builder.now())).unwrap()
    }

    #[test]
    fn an_input_document_becomes_a_request() {
        let document = json!({
            "UpdateStrategy": "Ec2InstanceTypeUpdate", "TargetInstanceType": "t2.xlarge", "MaxNumberOfIterationsPerNodeUpdate": 1000
        });
        assert!(Input::recognises(&document));
        let input: Input = serde_json::from_value(document).unwrap();
        let request = input.into_request("prod".into());
        assert_eq!(
            serde_json::to_value(request).unwrap(),
            json!({
                "cluster": "prod", "strategy": "Ec2InstanceTypeUpdate", "targetInstanceType": "t2.xlarge", "nodeTimeoutSeconds": 5000.0
            })
        );
        assert!(!Input::recognises(&json!({ "targetInstanceType": "t2.xlarge" })));
    }

    #[test]
    fn a_status_document_field_for_field() {
        let mut builder = HistoryBuilder::planned();
        builder.skip("esdb-4", Role::ReadOnlyReplica);
        builder.select("esdb-2", Role::Follower).change("esdb-2");
        builder.select("esdb-1", Role::Leader).lower("esdb-1").advance(3);
        let node = |name: &str,
                    detail: &str,
                    status: &str,
                    role: &str,
                    host: &str,
                    id: &str,
                    priorities: (i32, i32),
                    n: u64| {
            json!({
                "NodeName": name, "NodeUpdateStatusDetail": detail, "NodeUpdateStatus": status, "NodeType": role,
                "NodeAddress": host, "NodePort": 2113, "Ec2InstanceId": id, "OriginalNodePriority": priorities.0,
                "CurrentNodePriority": priorities.1, "UpdateIterations": n
            })
        };
        assert_eq!(
            of(&builder),
            json!({
                "EventStoreNodeUpdates": [
                    node("esdb-4", "Skipped", "Success", "ReadOnlyReplica", "10.0.1.14", "i-04", (0, 0), 0),
                    node("esdb-2", "Success", "Success", "Follower", "10.0.1.12", "i-02", (2, 2), 16),
                    node("esdb-1", "PriorityLowered", "InProgress", "Leader", "10.0.1.11", "i-01", (3, -1), 1),
                    node("esdb-3", "Pending", "Pending", "Follower", "10.0.1.13", "i-03", (0, 0), 0),
                ],
                "ClusterUpdateStatus": "InProgress",
                "UpdateStrategy": "Ec2InstanceTypeUpdate",
                "TargetInstanceType": "m6i.xlarge",
                "MaxNumberOfIterationsPerNodeUpdate": 1000
            })
        );
    }

    #[test]
    fn the_status_detail_is_the_last_completed_step() {
        let detail = |builder: &HistoryBuilder| {
            of(builder)["EventStoreNodeUpdates"][0]["NodeUpdateStatusDetail"].as_str().unwrap().to_owned()
        };
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).stop("esdb-2");
        assert_eq!(detail(&builder), "NodeSelected", "a follower that is being stopped has not resigned");
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-1", Role::Leader).resign("esdb-1").stop("esdb-1");
        assert_eq!(detail(&builder), "Resigned");
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).modify("esdb-2");
        assert_eq!(detail(&builder), "TypeModified");
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).rejoin("esdb-2");
        assert_eq!(detail(&builder), "InstanceStarted");
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).push(NodeFailed {
            node: "esdb-2".into(),
            attempt: 1,
            code: "x".into(),
            remedy: "y".into(),
            left_in: "z".into(),
            observed: vec![],
        });
        assert_eq!(detail(&builder), "Failed");
    }

    #[test]
    fn a_node_that_is_being_rolled_back_is_in_progress_with_a_new_timer() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).change("esdb-2");
        builder.advance(1000).push(RollbackRequested::default());
        builder.select("esdb-2", Role::Follower).stop("esdb-2").advance(11);
        let node = &of(&builder)["EventStoreNodeUpdates"][0];
        assert_eq!(
            (&node["NodeUpdateStatus"], &node["NodeUpdateStatusDetail"], &node["UpdateIterations"]),
            (&json!("InProgress"), &json!("NodeSelected"), &json!(2))
        );
    }

    #[test]
    fn a_resumed_update_keeps_the_original_priority_and_the_time_spent() {
        let mut builder = HistoryBuilder::planned();
        let resumes = json!({
            "cluster": "prod", "targetInstanceType": "m6i.xlarge",
            "resumes": [{ "node": "esdb-2", "originalPriority": 7, "spentSeconds": 50.0 }]
        });
        let request: crate::event::UpdateRequested = serde_json::from_value(resumes).unwrap();
        builder.history[0].body = crate::lifecycle::state::Body::Event(Box::new(request.into()));
        builder.select("esdb-2", Role::Follower).advance(10);
        let node = &of(&builder)["EventStoreNodeUpdates"][0];
        assert_eq!((&node["OriginalNodePriority"], &node["UpdateIterations"]), (&json!(7), &json!(12)));
    }

    #[test]
    fn the_whole_update() {
        assert_eq!(of(&HistoryBuilder::requested())["ClusterUpdateStatus"], "Pending");
        assert_eq!(of(&HistoryBuilder::completed())["ClusterUpdateStatus"], "Success");
        assert_eq!(of(&HistoryBuilder::requested())["EventStoreNodeUpdates"], json!([]));
    }
}
