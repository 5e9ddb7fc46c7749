//! The progress of an update, per node and overall. This is the object that `--output json` prints.

use std::collections::BTreeMap;

use serde::Serialize;

pub use super::node_progress::{CHANGED_EXTERNALLY, NodeProgress};
use crate::domain::ids::{ClusterName, InstanceType, NodeName, UpdateId, WorkerName};
use crate::domain::words::without_code;
use crate::domain::writes::ProbedWrites;
use crate::event::{Event, NodeResult, Operation, Reason, Spec};
use crate::lifecycle::state::Verdict;
use crate::lifecycle::state::{End, State};
use crate::observed::absence;
use crate::observed::heard::LiveObservations;
use crate::recorded::current_node::under_way;
use crate::recorded::drift::Drift;
use crate::recorded::old_streams::{estimate_by_text, lacks_added_fields};
use crate::recorded::origins::{self, Takeover};
use crate::recorded::other_type::OtherType;
use crate::recorded::park::ongoing_park;
pub use crate::recorded::rollback::Rollback;
use crate::recorded::start_error::StartError;
use crate::recorded::task_failure::TaskFailure;
use crate::recorded::update_state::UpdateState;
use crate::recorded::why::{Why, why};
use crate::recorded::writes::{measurements, total_writes, writes_warning};
use crate::recorded::{events, members, reclaimed, spans};
use crate::summary::node_condition;
use crate::summary::node_progress::node;
use crate::summary::time_left::seconds_left;
use crate::text;
use crate::text::attribution::Attribution;
use crate::text::line::Text;
use crate::text::operation::possibly_changed;
use crate::text::seconds_between;
use crate::text::server_versions::ServerVersions;
use crate::update::{History, Warning};

/// A waiver of a preflight check that is currently in effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct LiveWaiver {
    /// The code of the check.
    pub check: String,
    /// The node for which the check is waived, or `None` for all nodes.
    pub node: Option<NodeName>,
    /// The operator who waived the check.
    pub by: Option<String>,
    /// What to show instead of `by`, unless the event's origin confirms that name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attribution: Option<String>,
    /// The operator's reason.
    pub why: Option<String>,
    /// When the waiver expires.
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    pub until: Option<jiff::Timestamp>,
}

/// The waivers in effect at `now`: those that the plan used or, before planning, all that were submitted.
fn waivers(state: &State, history: &History, now: jiff::Timestamp) -> Vec<LiveWaiver> {
    if state.end.is_some() {
        return Vec::new();
    }

    let mut waivers: Vec<LiveWaiver> = match &state.plan {
        Some(plan) => plan
            .checks
            .iter()
            .filter(|check| check.waived_by.is_some())
            .map(|check| LiveWaiver {
                check: check.code.clone(),
                node: check.node.clone(),
                by: check.waived_by.clone(),
                attribution: origins::of_waived_check(check, history.recorded()).and_then(Attribution::if_unconfirmed),
                why: check.why.clone(),
                until: check.until,
            })
            .collect(),
        None => state
            .waivers
            .iter()
            .map(|waiver| LiveWaiver {
                check: waiver.check.clone(),
                node: waiver.node.clone(),
                by: waiver.by.clone(),
                attribution: Attribution {
                    by: waiver.by.as_deref(),
                    origin: origins::at(waiver.revision, history.recorded()),
                }
                .if_unconfirmed(),
                why: waiver.why.clone(),
                until: waiver.until,
            })
            .collect(),
    };

    waivers.retain(|waiver| waiver.until.is_none_or(|until| until > now));
    waivers
}

/// The progress of an update.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// `completed`, `failed`, `cancelled`, `rejected`, `parked` or `running`.
    pub verdict: Verdict,
    /// The update's id.
    pub update: UpdateId,
    /// The cluster, or `None` if the request is unreadable.
    pub cluster: Option<ClusterName>,
    /// The value of `strategy` that requests the operation.
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::event::spec_fields::Strategy>"))]
    pub strategy: Option<&'static str>,
    /// The requested instance type.
    pub target_instance_type: Option<InstanceType>,
    /// The requester.
    pub by: Option<String>,
    /// What to show instead of `by`, unless the event's origin confirms that name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attribution: Option<String>,
    /// The requester's reason.
    pub why: Option<String>,
    /// When the update was requested.
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    pub requested_at: Option<jiff::Timestamp>,
    /// Seconds from acceptance to the end of the update, or to now.
    pub seconds: f64,
    /// Seconds since the lease holder's last heartbeat, if the caller found it unresponsive. The update is then
    /// stalled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker_silent_seconds: Option<f64>,
    /// Whether the update is paused.
    pub paused: bool,
    /// Whether the update was cancelled and has not ended yet.
    pub cancelling: bool,
    /// The current node.
    #[serde(rename = "inHand")]
    pub current: Option<NodeName>,
    /// The selected nodes in selection order, followed by the remaining nodes in planned order.
    pub nodes: Vec<NodeProgress>,
    /// The number of leader elections that the update has caused.
    pub elections: u32,
    /// The nodes that are not running. After the update has ended, they are those listed in its final event. While it
    /// runs, the current node is listed from its stop until it responds again.
    pub not_running: Vec<NodeName>,
    /// The waivers in effect. Empty once the update has ended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waivers: Vec<LiveWaiver>,
    /// What the update is waiting for, or `None` once it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<Why>,
    /// The lease holder.
    // Terraform's `resize.sh` expects this key after `cancelling` and `waiting`, also in users' older copies.
    pub worker: Option<WorkerName>,
    /// Who has last taken the update over from another process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub takeover: Option<Takeover>,
    /// The failure code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// What the operator should do about the failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<Text>,
    /// The reasons why the request was rejected.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<Reason>,
    /// Whether the update is blocked: its history is invalid, it is parked, or its current step is delayed.
    #[serde(skip)]
    pub stuck: bool,
    /// The state, in the word that every output for people uses.
    pub(super) state: UpdateState,
    /// The rollback, if one is running or has finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback: Option<Rollback>,
    /// The nodes that were or may have been changed, if a rollback was requested and the operation cannot be undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_undone: Option<Vec<NodeName>>,
    /// The operation and its options, or `None` if the request is unreadable.
    #[serde(flatten)]
    pub spec: Option<Spec>,
    /// The name of the task that runs on each node instead of an instance stop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// The most recent task failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_failure: Option<TaskFailure>,
    /// Problems that did not stop the update.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning<Text>>,
    /// The Auto Scaling groups that the running update has suspended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub suspended_groups: Vec<String>,
    /// What to change in infrastructure code or a launch template, if one of them also defines the instance types.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drift: Option<Drift>,
    /// Write availability during the update, if a probe measured it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes: Option<ProbedWrites>,
    /// Describes the measurement that exceeded the request's limit, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes_warning: Option<String>,
    /// Seconds of node updates for which the requested probe recorded no measurement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unmeasured_seconds: Option<f64>,
    /// The estimated seconds left, based on the finished nodes or on past updates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds_left: Option<f64>,
    /// When the update ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::domain::time::TimestampSchema>"))]
    pub(crate) ended_at: Option<jiff::Timestamp>,
    /// The disk space that a scavenge has reclaimed on all nodes, if every run reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    reclaimed_bytes: Option<i64>,
    /// The last recorded server version of each member. Empty before the plan.
    #[serde(skip_serializing_if = "ServerVersions::is_empty")]
    pub(crate) server_versions: ServerVersions,
    /// The disk space that a scavenge has reclaimed so far, in words, for the cluster and for each node.
    #[serde(skip)]
    pub reclaimed: Option<String>,
    #[serde(skip)]
    pub(crate) possibly_changed: Vec<NodeName>,
    /// Whether a rollback request is cancelling the update, because its operation cannot be undone.
    #[serde(skip)]
    pub(super) rollback_cancels: bool,
    #[serde(skip)]
    pub(super) is_node_under_way: bool,
    #[serde(skip)]
    pub(crate) other_type: Option<OtherType>,
    /// The conditions in which nodes were left, as people read them.
    #[serde(skip)]
    pub(super) conditions: BTreeMap<NodeName, String>,
    /// Whether an updated node has got a fallback type.
    #[serde(skip)]
    pub has_used_a_fallback: bool,
}

impl Progress {
    /// The drift, unless the instances' tag says that their code ignores it.
    pub fn drift_to_correct(&self) -> Option<&Drift> {
        self.drift.as_ref().filter(|drift| !drift.is_ignored)
    }

    /// Computes the progress at `now`. `state` is the fold of `history`, or what it is about to become.
    pub fn of(id: UpdateId, state: &State, history: &History, now: jiff::Timestamp) -> Self {
        let update = history.update();
        let request = state.request.as_ref();
        let failure = match &state.end {
            Some(End::Failed(e)) => Some((&e.code, &e.remedy)),
            Some(End::Completed(_) | End::Cancelled(_) | End::Superseded(_) | End::Rejected(_)) => None,
            None => state.failure.as_ref().map(|f| (&f.code, &f.remedy)),
        };
        let reasons = if let Some(End::Rejected(e)) = &state.end { e.reasons.clone() } else { Vec::new() };

        let spans = spans(history.recorded());
        let nodes = Vec::from_iter(members(state).map(|member| node(state, history, member, &spans, now)));
        let waiting = why(id, state, history, now);

        let operation = request.map(|r| &r.spec.operation);
        let is_reversible = operation.is_none_or(Operation::is_reversible);
        let rollback = if is_reversible { Rollback::of(state) } else { None };
        let cannot_be_undone = !is_reversible && state.goes_back();

        let reclaimed = reclaimed::totals(history);
        let measurements = measurements(history);

        Self {
            verdict: state.verdict(),
            state: UpdateState::of(state, waiting.as_ref(), rollback.is_some()),
            update: id,
            cluster: request.map(|r| r.cluster.clone()),
            strategy: request.map(|r| r.spec.operation.strategy_name()),
            target_instance_type: request.and_then(|r| r.target_instance_type.clone()),
            by: request.and_then(|r| r.by.clone()),
            attribution: origins::of_request(history.recorded()).and_then(Attribution::if_unconfirmed),
            why: request.and_then(|r| r.why.clone()),
            requested_at: state.requested_at,
            seconds: elapsed_seconds(state, now),
            worker: state.holder.as_ref().map(|h| h.worker.clone()),
            takeover: Takeover::latest(history.recorded()),
            worker_silent_seconds: None,
            paused: state.paused.is_some(),
            cancelling: state.cancelled.is_some() && state.end.is_none(),
            current: state.current.as_ref().map(|h| h.node.clone()),
            elections: state.elections,
            not_running: absence::not_running(&absence::of_update(state, history, &LiveObservations::default(), now)),
            waivers: waivers(state, history, now),
            waiting,
            code: failure.map(|(code, _)| code.clone()),
            remedy: failure.map(|(code, remedy)| failure_remedy(code, remedy, state, history)),
            reasons,
            stuck: state.broken.is_some() || state.parked.is_some() || state.delayed.is_some(),
            rollback,
            not_undone: cannot_be_undone.then(|| update.changed_nodes().cloned().collect()),
            spec: request.map(|r| r.spec.clone()),
            task: operation.and_then(Operation::task_name).map(str::to_owned),
            task_failure: TaskFailure::of(update),
            warnings: update.warnings().iter().map(stored_warning).collect(),
            suspended_groups: update.suspended_groups().map(str::to_owned).collect(),
            drift: Drift::of(update),
            writes: total_writes(&measurements),
            writes_warning: writes_warning(&measurements),
            unmeasured_seconds: update
                .probe_result()
                .map(|result| result.unmeasured_seconds)
                .filter(|seconds| *seconds > 0.0),
            seconds_left: None,
            ended_at: ended_at(state, history),
            reclaimed_bytes: reclaimed.as_ref().and_then(|totals| totals.cluster_bytes),
            server_versions: ServerVersions::of(state.plan.as_ref(), |node| update.changed_version(node)),
            reclaimed: reclaimed.map(|totals| totals.description),
            possibly_changed: if cannot_be_undone { possibly_changed(update) } else { Vec::new() },
            rollback_cancels: !is_reversible && state.rollback.is_some() && state.end.is_none(),
            is_node_under_way: under_way(state).is_some(),
            other_type: OtherType::of(state),
            conditions: nodes
                .iter()
                .filter_map(|node| Some((node.name.clone(), node_condition::of(node, history)?)))
                .collect(),
            has_used_a_fallback: nodes.iter().any(|node| has_a_fallback_type(node, state)),
            nodes,
        }
    }

    /// Derives what depends on the reason for the wait, once observations have settled that.
    pub(crate) fn conclude(&mut self, state: &State, history: &History, now: jiff::Timestamp) {
        if let Some(other) = &self.other_type
            && let Some(why) = &mut self.waiting
            && state.parked.is_none()
            && ongoing_park(state, history).is_none()
        {
            why.detail.push(format!("; {}; {}", other.what_happened(), other.what_follows()));
        }

        let estimate =
            if lacks_added_fields(history) { estimate_by_text(state) } else { history.update().seconds_per_node() };
        self.state = UpdateState::of(state, self.waiting.as_ref(), self.rollback.is_some());
        self.seconds_left = seconds_left(self, state, history, estimate, now);
    }

    /// The requester, as a status shows them.
    pub fn requester(&self) -> Option<&str> {
        self.attribution.as_deref().or(self.by.as_deref())
    }

    pub(crate) fn is_unfinished(&self) -> bool {
        matches!(self.verdict, Verdict::Running | Verdict::Parked)
    }

    pub(super) fn has_started(&self) -> bool {
        self.verdict != Verdict::Running || self.worker.is_some()
    }

    /// Counts the updated nodes by instance type, for types other than the planned one.
    pub fn other_types(&self) -> BTreeMap<&InstanceType, usize> {
        let mut counted = BTreeMap::new();
        for node in self.nodes.iter().filter(|n| n.result == NodeResult::Updated && n.instance_type != n.to_type) {
            *counted.entry(&node.instance_type).or_default() += 1;
        }
        counted
    }
}

fn stored_warning(Warning { code, node, message }: &Warning) -> Warning<Text> {
    Warning { code, node: node.clone(), message: Text::stored(message) }
}

fn has_a_fallback_type(node: &NodeProgress, state: &State) -> bool {
    let fallback_types = state.request.as_ref().and_then(|request| request.fallback_types.as_deref());
    node.result == NodeResult::Updated
        && node.instance_type != node.to_type
        && fallback_types.unwrap_or_default().contains(&node.instance_type)
}

fn ended_at(state: &State, history: &History) -> Option<jiff::Timestamp> {
    state.end.as_ref()?;
    let is_end = |event: &Event| event.ends_the_update() || matches!(event, Event::UpdateRejected(_));
    events(history.recorded()).find(|(_, event)| is_end(event)).map(|(recorded, _)| recorded.at)
}

/// The seconds from acceptance to the end of the update, or to `now`.
fn elapsed_seconds(state: &State, now: jiff::Timestamp) -> f64 {
    match &state.end {
        Some(End::Completed(e)) => e.seconds,
        Some(End::Failed(e)) => e.seconds,
        Some(End::Cancelled(e)) => e.seconds,
        Some(End::Superseded(e)) => e.seconds,
        Some(End::Rejected(_)) => 0.0,
        None => state.accepted_at.map_or(0.0, |at| seconds_between(at, now)),
    }
}

/// What the operator should do about the update's failure, after EC2's message if a failed start caused it.
fn failure_remedy(code: &str, remedy: &str, state: &State, history: &History) -> Text {
    let failure = state.failure.as_ref().filter(|failure| failure.code == code);
    match failure.and_then(|failure| StartError::causing(failure, history)) {
        Some(error) => text!("EC2 error: \"{}\"; {}", without_code(error.message), Text::stored(remedy)),
        None => Text::stored(remedy),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::reason::NODE_NOT_REACHED;
    use crate::event::*;
    use crate::lifecycle::state::{FirstFailure, fold};
    use crate::test_history::{self, HistoryBuilder, phases};

    #[test]
    fn a_completed_update() {
        let progress = HistoryBuilder::completed().progress();
        assert_eq!(progress.verdict.name(), "completed");
        assert_eq!((progress.seconds, progress.elections), (190.0, 1));
        assert_eq!(
            HistoryBuilder::completed().shown(),
            "\
Completed: resize of prod to m6i.xlarge, after 3m10s (00000000-0000-0000-0000-000000000abc)
Requested 2m ago by ada: more memory
worker: w1
ended: 2026-01-01 00:02:54 UTC
2 of 4 nodes updated, 2 skipped

  ✓ esdb-4  replica    m6i.large, not m6i.xlarge         skipped
  ✓ esdb-3  follower   m6i.large, not m6i.xlarge         skipped
  ✓ esdb-2  follower   m6i.large → m6i.xlarge     1m24s  updated
  ✓ esdb-1  ex-leader  m6i.large → m6i.xlarge     1m24s  updated

last recorded leader: esdb-2
server version: unknown, when the update ended
"
        );
    }

    #[test]
    fn a_node_with_an_externally_changed_type_is_not_counted_as_rolled_back() {
        for (instance_type, expected) in [("m6i.large", ", 1 rolled back"), ("m6i.2xlarge", ", 1 changed externally")] {
            let mut progress = HistoryBuilder::completed().progress();
            (progress.nodes[3].result, progress.nodes[3].instance_type) =
                (NodeResult::RolledBack, instance_type.into());
            assert_eq!(progress.node_counts(), format!("1 of 4 nodes updated{expected}, 2 skipped"));
        }
    }

    #[test]
    fn a_node_on_a_fallback_type_is_reported() {
        let builder = HistoryBuilder::completed();
        let mut state = fold(&builder.history);
        state.types.insert("esdb-1".into(), "m6a.xlarge".into());
        let progress = Progress::of(test_history::UPDATE, &state, &builder.folded(), builder.now());
        assert!(
            progress.headline().ends_with(", 2 of 4 nodes updated, 2 skipped, 1 left as m6a.xlarge"),
            "{progress:?}"
        );
        assert!(
            progress.nodes.iter().any(|node| node.left_in.as_ref().is_some_and(|left| left.contains("m6a.xlarge")))
        );
    }

    #[test]
    fn the_current_node_shows_its_step_and_phase() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).rejoin("esdb-2").advance(4);
        let progress = builder.progress();
        assert_eq!(progress.current, Some("esdb-2".into()));
        assert!(progress.not_running.is_empty(), "its process answers");
        let mut stopped = HistoryBuilder::planned();
        stopped.select("esdb-2", Role::Follower).stop("esdb-2");
        assert_eq!(stopped.progress().not_running, [NodeName::from("esdb-2")]);
        let node = &progress.nodes[0];
        assert_eq!(
            (node.name.as_str(), node.phase.as_str(), node.result),
            ("esdb-2", "catching up", NodeResult::Pending)
        );
        assert_eq!(node.seconds, PhaseSeconds { catch_up: 4.0, total: 79.0, ..phases(84.0) });
        assert_eq!(node.instance_type, "m6i.xlarge".into());
        let others: Vec<&str> = progress.nodes[1..].iter().map(|n| n.name.as_str()).collect();
        assert_eq!(others, ["esdb-4", "esdb-3", "esdb-1"]);
    }

    #[test]
    fn the_estimate_omits_the_time_without_a_worker_and_ends_when_a_node_is_overdue() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).change("esdb-2").select("esdb-3", Role::Follower).stop("esdb-3");
        let left = builder.progress().seconds_left.unwrap();

        assert_eq!(builder.advance(1200).progress().seconds_left, None);
        let takeover =
            serde_json::json!({ "worker": "w2", "incarnation": uuid::Uuid::from_u128(2), "reason": "silent" });
        builder.push(serde_json::from_value::<WorkerAssigned>(takeover).unwrap());
        assert_eq!(builder.progress().seconds_left, Some(left));
    }

    #[test]
    fn the_headline_shows_queued_and_cancelling() {
        let mut builder = HistoryBuilder::requested();
        builder.advance(12);
        assert_eq!(builder.progress().headline(), "Resize of prod to m6i.xlarge: queued");
        let mut builder = HistoryBuilder::planned();
        builder.advance(5).push(CancelRequested::default());
        let progress = builder.progress();
        assert!(progress.cancelling);
        assert!(progress.headline().ends_with(", 0 of 4 nodes updated, cancelling"), "{}", progress.headline());
        assert!(!HistoryBuilder::completed().progress().cancelling);
    }

    #[test]
    fn a_running_step_counts_towards_its_own_phase() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).stop("esdb-2").advance(7);
        let node = builder.progress().nodes[0].clone();
        assert_eq!(node.seconds, PhaseSeconds { prepare: 1.0, stop: 7.0, total: 8.0, ..PhaseSeconds::default() });
    }

    #[test]
    fn a_failed_node_shows_its_condition_and_duration() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).advance(30).push(NodeFailed {
            node: "esdb-2".into(),
            attempt: 1,
            code: "nodeTimeout".into(),
            remedy: "look at the node".into(),
            left_in: "running as m6i.large".into(),
            observed: vec![],
        });
        builder.advance(10).push(UpdateFailed {
            code: "nodeTimeout".into(),
            remedy: "look at the node".into(),
            seconds: 41.0,
            nodes: vec![],
            elections: 0,
            not_running: vec!["esdb-2".into()],
            low_priority_leader: None,
            workloads: None,
        });
        let progress = builder.progress();
        assert_eq!((progress.verdict.name(), progress.nodes[0].seconds.total), ("failed", 30.0));
        let shown = builder.shown();
        for line in ["failed: running as m6i.large", "failed: nodeTimeout: look at the node", "NOT RUNNING: esdb-2"] {
            assert!(shown.contains(line), "{line} in {shown}");
        }
    }

    #[test]
    fn a_failure_quotes_the_start_error_that_caused_it() {
        let code = "InsufficientInstanceCapacity";
        let start_failed = |node: &str, message: &str| -> InstanceStartFailed {
            let observed = [serde_json::json!({ "by": "ec2", "what": format!("{code}: {message}"), "ageSeconds": 0 })];
            let data = serde_json::json!({
                "node": node, "attempt": 1, "instance": "i-1", "type": "m6i.xlarge", "code": code, "again": true,
                "ec2": { "state": "stopped" }, "observed": observed
            });
            serde_json::from_value(data).unwrap()
        };
        let mut builder = HistoryBuilder::planned();
        builder.push(start_failed("esdb-2", "none in zone a"));
        let (failed_at, remedy) = (builder.push(PauseRequested::default()).last(), "try later".to_owned());
        let mut state = fold(&builder.history);
        state.failure = Some(FirstFailure { code: code.into(), remedy, revision: failed_at });
        builder.push(start_failed("esdb-3", "none in zone b"));
        let progress = Progress::of(test_history::UPDATE, &state, &builder.folded(), builder.now());
        assert_eq!(progress.remedy.unwrap(), "EC2 error: \"none in zone a\"; try later");
    }

    #[test]
    fn a_node_that_is_being_rolled_back_is_not_done() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).change("esdb-2");
        builder.advance(100).push(RollbackRequested::default());
        builder.select("esdb-2", Role::Follower).stop("esdb-2").advance(7);
        let progress = builder.progress();
        let node = &progress.nodes[0];
        assert_eq!((node.phase.as_str(), node.result, node.left_in.as_ref()), ("stopping", NodeResult::Pending, None));
        assert_eq!(node.seconds, PhaseSeconds { prepare: 1.0, stop: 7.0, total: 8.0, ..PhaseSeconds::default() });
        assert!(progress.headline().ends_with("0 of 1 done"), "{}", progress.headline());
        assert!(!builder.shown().contains("DOWN"), "{}", builder.shown());
        builder.push(UpdateParked {
            code: "x".into(),
            found: "y".into(),
            remedy: "z".into(),
            gate: None,
            unresponsive: Vec::new(),
        });
        assert!(builder.shown().contains("esdb-2 is DOWN"), "{}", builder.shown());
    }

    #[test]
    fn an_unreachable_node_is_not_reported_as_down() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).stop("esdb-2").advance(300);
        let parked = |code: &str| UpdateParked {
            code: code.into(),
            found: "x".into(),
            remedy: "y".into(),
            gate: None,
            unresponsive: Vec::new(),
        };
        builder.push(parked(NODE_NOT_REACHED));
        assert_eq!((builder.progress().verdict.name(), builder.shown().contains("DOWN")), ("parked", false));
        builder.push(parked("nodeSilent"));
        assert!(builder.shown().contains("esdb-2 is DOWN"));
    }

    #[test]
    fn a_cancellation_stops_the_timer_of_the_current_node() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).advance(7).push(CancelRequested::default());
        let (by, why) = (None, None);
        builder
            .push(UpdateCancelled {
                by,
                why,
                seconds: 8.0,
                nodes: vec![],
                elections: 0,
                not_running: vec![],
                low_priority_leader: None,
                workloads: None,
            })
            .advance(500);
        assert_eq!(builder.progress().nodes[0].seconds.total, 7.0);
    }

    #[test]
    fn only_unexpired_waivers_are_shown() {
        let mut builder = HistoryBuilder::requested();
        let waived = |until: Option<&str>| CheckWaived {
            answers: crate::domain::ids::Revision(0),
            check: Some("stopProtection".into()),
            node: Some("esdb-2".into()),
            until: until.map(|t| t.parse().expect("a time")),
            by: Some("ada".into()),
            why: Some("lifted at noon".into()),
        };
        builder.push(waived(None)).push(waived(Some("2025-12-31T00:00:00Z")));
        let shown = builder.shown();
        assert_eq!(shown.matches("WAIVED: ").count(), 1, "{shown}");
        assert!(shown.contains("WAIVED: stopProtection on esdb-2 by ada: lifted at noon\n"), "{shown}");
    }

    #[test]
    fn a_rejected_request_shows_its_reasons() {
        let mut builder = HistoryBuilder::requested();
        let reason = Reason {
            code: "typeNotAllowed".into(),
            found: "m6i.xlarge".into(),
            wanted: "r6i.*".into(),
            remedy: "ask".into(),
        };
        builder.push(UpdateRejected { reasons: vec![reason] });
        let progress = builder.progress();
        assert_eq!(progress.verdict.name(), "rejected");
        assert!(builder.shown().contains("rejected: typeNotAllowed: m6i.xlarge; expected r6i.*; ask"));
    }

    #[test]
    fn the_json_object_has_the_documented_field_names() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower);
        let json = serde_json::to_value(builder.progress()).unwrap();
        for key in ["verdict", "update", "cluster", "nodes", "notRunning", "seconds"] {
            assert!(json.get(key).is_some(), "{key}");
        }
        let node = &json["nodes"][0];
        assert_eq!(
            (
                node["name"].as_str(),
                node["roleAtSelection"].as_str(),
                node["fromType"].as_str(),
                node["toType"].as_str()
            ),
            (Some("esdb-2"), Some("Follower"), Some("m6i.large"), Some("m6i.xlarge"))
        );
        assert!(node["seconds"]["catchUp"].is_number());
        assert_eq!(json["nodes"][1]["roleAtSelection"], serde_json::Value::Null);
    }
}
