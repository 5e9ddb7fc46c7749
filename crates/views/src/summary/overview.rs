//! Extends [`Progress`] with the operation, rollback progress, warnings, write availability and the estimated time
//! left.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use serde::{Serialize, Serializer};

use crate::aggregate::{History, Operation, Spec, Warning};
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::writes::ProbedWrites;
use crate::recorded::current_node::under_way;
use crate::recorded::drift::Drift;
use crate::recorded::old_streams::{estimate_by_text, lacks_added_fields};
use crate::recorded::other_type::OtherType;
use crate::recorded::park::ongoing_park;
pub use crate::recorded::rollback::Rollback;
use crate::recorded::task_failure::TaskFailure;
use crate::recorded::update_state::UpdateState;
use crate::recorded::{events, reclaimed};
use crate::summary::node_condition;
use crate::summary::node_progress::NodeProgress;
use crate::summary::progress::Progress;
use crate::summary::time_left::{nodes_left, seconds_left};
use crate::text::operation::possibly_changed;
use crate::text::server_versions::ServerVersions;
use crate::update::event::{Event, NodeResult, WritesProbed};
use crate::update::state::{Recorded, State};

/// A [`Progress`] with the update's operation, warnings and rollback.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(remote = "Self", rename_all = "camelCase")]
#[non_exhaustive]
pub struct Overview {
    /// The update's progress.
    #[serde(flatten)]
    pub progress: Progress,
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
    pub warnings: Vec<Warning>,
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
    /// When the update ended. Absent without the update's history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ended_at: Option<jiff::Timestamp>,
    /// The disk space that a scavenge has reclaimed on all nodes, if every run reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    reclaimed_bytes: Option<i64>,
    /// The last recorded server version of each member. Empty before the plan, and without the update's history.
    #[serde(skip_serializing_if = "ServerVersions::is_empty")]
    pub(crate) server_versions: ServerVersions,
    #[serde(skip)]
    reclaimed: Option<String>,
    #[serde(skip)]
    pub(super) all_running: bool,
    #[serde(skip)]
    pub(crate) possibly_changed: Vec<NodeName>,
    /// Whether a rollback request is cancelling the update, because its operation cannot be undone.
    #[serde(skip)]
    pub(super) rollback_cancels: bool,
    #[serde(skip)]
    is_node_under_way: bool,
    #[serde(skip)]
    pub(crate) other_type: Option<OtherType>,
    /// The conditions in which nodes were left, as people read them.
    #[serde(skip)]
    conditions: BTreeMap<NodeName, String>,
    #[serde(skip)]
    has_used_a_fallback: bool,
}

/// Serializes the derived fields and overwrites `strategy`, because [`Progress`] has no value for a reboot, command or
/// scavenge.
impl Serialize for Overview {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut json = Overview::serialize(self, serde_json::value::Serializer).map_err(serde::ser::Error::custom)?;
        json["strategy"] = self.strategy_name().into();
        json.serialize(serializer)
    }
}

fn conditions(progress: &Progress, describe: impl Fn(&NodeProgress) -> Option<String>) -> BTreeMap<NodeName, String> {
    progress.nodes.iter().filter_map(|node| Some((node.name.clone(), describe(node)?))).collect()
}

fn has_used_a_fallback(progress: &Progress, state: &State) -> bool {
    let fallback_types = state.request.as_ref().and_then(|request| request.fallback_types.as_deref());
    let has_fallen_back = |node: &NodeProgress| {
        node.result == NodeResult::Updated
            && node.instance_type != node.to_type
            && fallback_types.unwrap_or_default().contains(&node.instance_type)
    };
    progress.nodes.iter().any(has_fallen_back)
}

impl Overview {
    pub(crate) fn with_spec(progress: Progress, state: &State, spec: Option<Spec>, estimate: Option<f64>) -> Self {
        let operation = spec.as_ref().map(|spec| &spec.operation);
        let is_reversible = operation.is_none_or(Operation::is_reversible);
        let is_updated = |node: &&NodeName| state.results.get(*node).is_some_and(|r| r.result == NodeResult::Updated);
        let rollback = if is_reversible { Rollback::of(state) } else { None };

        Self {
            state: UpdateState::of(state, progress.waiting.as_ref(), rollback.is_some()),
            rollback,
            not_undone: (!is_reversible && state.goes_back())
                .then(|| state.order.iter().filter(is_updated).cloned().collect()),
            task: operation.and_then(Operation::task_name).map(str::to_owned),
            task_failure: None,
            warnings: Vec::new(),
            suspended_groups: Vec::new(),
            drift: None,
            writes: None,
            writes_warning: None,
            unmeasured_seconds: None,
            seconds_left: seconds_left(&progress, state, operation, estimate),
            server_versions: ServerVersions::default(),
            ended_at: None,
            reclaimed_bytes: None,
            reclaimed: None,
            all_running: progress.not_running.is_empty(),
            possibly_changed: Vec::new(),
            rollback_cancels: !is_reversible && state.rollback.is_some() && state.end.is_none(),
            is_node_under_way: under_way(state).is_some(),
            other_type: OtherType::of(state),
            conditions: conditions(&progress, |node| node.left_in.clone()),
            has_used_a_fallback: has_used_a_fallback(&progress, state),
            spec,
            progress,
        }
    }

    /// Builds an overview from the full history.
    pub(crate) fn in_history(mut progress: Progress, state: &State, history: &History) -> Self {
        // `Progress` itself lacks this note, because it must be the same for the projection's state, which has no types.
        if let Some(other) = OtherType::of(state)
            && let Some(why) = &mut progress.waiting
            && state.parked.is_none()
            && ongoing_park(state, history).is_none()
        {
            why.detail += &format!("; {}; {}", other.what_happened(), other.what_follows());
        }

        let update = history.update();
        let spec = state.request.as_ref().map(|_| update.spec().clone());
        let estimate = if lacks_added_fields(history) { estimate_by_text(state) } else { update.seconds_per_node() };
        let mut overview = Self::with_spec(progress, state, spec, estimate).with_writes(history.recorded());

        if let Some(changed) = &mut overview.not_undone {
            *changed = update.changed_nodes().cloned().collect();
            overview.possibly_changed = possibly_changed(update);
        }
        if let Some(totals) = reclaimed::totals(history) {
            overview.reclaimed_bytes = totals.cluster_bytes;
            overview.reclaimed = Some(totals.description);
        }
        if state.end.is_some() {
            let is_end = |event: &Event| event.ends_the_update() || matches!(event, Event::UpdateRejected(_));
            let end = events(history.recorded()).find(|(_, event)| is_end(event));
            overview.ended_at = end.map(|(recorded, _)| recorded.at);
        }

        overview.server_versions = ServerVersions::of(state.plan.as_ref(), |node| update.changed_version(node));
        overview.conditions = conditions(&overview.progress, |node| node_condition::of(node, history));
        overview.drift = Drift::of(update);
        overview.task_failure = TaskFailure::of(update);
        overview.suspended_groups = update.suspended_groups().map(str::to_owned).collect();
        overview.warnings = update.warnings().to_vec();
        overview.unmeasured_seconds =
            update.probe_result().map(|result| result.unmeasured_seconds).filter(|seconds| *seconds > 0.0);
        overview
    }

    /// The operation, or `None` if the request is unreadable.
    pub fn operation(&self) -> Option<&Operation> {
        self.spec.as_ref().map(|spec| &spec.operation)
    }

    /// The value of `strategy` that requests this operation.
    pub fn strategy_name(&self) -> Option<&'static str> {
        self.operation().map(Operation::strategy_name)
    }

    /// Adds the write probe's results. The warning describes the worst measurement that exceeded the request's limit.
    pub(crate) fn with_writes(mut self, history: &[Recorded]) -> Self {
        let measurements: Vec<&WritesProbed> = events(history)
            .filter_map(|(_, event)| match event {
                Event::WritesProbed(probed) => Some(probed),
                _ => None,
            })
            .collect();

        let mut total = ProbedWrites::default();
        for measurement in &measurements {
            _ = total.add(&measurement.writes);
        }
        self.writes = (!measurements.is_empty() && !total.is_unmeasured()).then_some(total);

        let worst =
            measurements.iter().max_by(|a, b| a.writes.longest_gap_seconds.total_cmp(&b.writes.longest_gap_seconds));
        let worst_warning = worst.and_then(|measurement| measurement.too_much());
        self.writes_warning =
            worst_warning.or_else(|| measurements.iter().find_map(|measurement| measurement.too_much()));
        self
    }

    /// The disk space that a scavenge has reclaimed so far, for the cluster and for each node.
    pub fn reclaimed_in_words(&self) -> Option<&str> {
        self.reclaimed.as_deref()
    }

    #[doc(hidden)]
    pub fn state(&self) -> UpdateState {
        self.state
    }

    /// Whether a pause waits for the current node to be finished.
    #[doc(hidden)]
    pub fn is_pausing(&self) -> bool {
        self.state == UpdateState::Paused && self.is_node_under_way
    }

    /// Whether the current node is returning with its previous type, which will fail the update.
    #[doc(hidden)]
    pub fn is_failing(&self) -> bool {
        self.other_type.as_ref().is_some_and(OtherType::fails_the_update)
    }

    /// Such as `back to m6i.large`, if this is the node of an update that [`Self::is_failing`].
    #[doc(hidden)]
    pub fn returning_type(&self, node: &NodeName) -> Option<String> {
        let other = self.other_type.as_ref()?;
        (other.fails_the_update() && other.node == *node).then(|| format!("back to {}", other.instance_type))
    }

    /// Whether it has a rollback that has not ended, even if that is paused.
    #[doc(hidden)]
    pub fn is_rolling_back(&self) -> bool {
        self.is_unfinished() && self.rollback.is_some()
    }

    /// Whether an updated node has got a fallback type.
    #[doc(hidden)]
    pub fn has_used_a_fallback(&self) -> bool {
        self.has_used_a_fallback
    }

    /// The nodes as people read them: each phase is in words, and a rollback's types are in its own direction.
    #[doc(hidden)]
    pub fn shown_nodes(&self) -> Vec<NodeProgress> {
        self.nodes.iter().map(|node| self.shown_node(node)).collect()
    }

    /// Whether the node has been updated, and the rollback has yet to select it.
    #[doc(hidden)]
    pub fn awaits_rollback(&self, node: &NodeProgress) -> bool {
        let is_included = self.rollback.as_ref().is_some_and(|rollback| rollback.nodes.contains(&node.name));
        is_included && node.result == NodeResult::Updated
    }

    fn shown_node(&self, node: &NodeProgress) -> NodeProgress {
        let present_type = &node.instance_type;
        let (from, to) = match &self.rollback {
            None => (&node.from_type, self.expected_type(node)),
            Some(rollback) if !rollback.nodes.contains(&node.name) => (present_type, present_type),
            // It was released before its stop.
            Some(_) if node.result == NodeResult::RolledBack && node.left_in.is_some() => (present_type, present_type),
            Some(_) if *present_type == node.from_type => (&node.to_type, &node.from_type),
            Some(_) => (present_type, &node.from_type),
        };

        let (result, phase) = if self.awaits_rollback(node) {
            (NodeResult::Pending, "to roll back")
        } else {
            (node.result, node.standing())
        };
        NodeProgress {
            from_type: from.clone(),
            to_type: to.clone(),
            result,
            phase: phase.into(),
            left_in: self.conditions.get(&node.name).cloned(),
            ..node.clone()
        }
    }

    /// The type that a node is expected to end with, unless the update is rolled back.
    fn expected_type<'a>(&'a self, node: &'a NodeProgress) -> &'a InstanceType {
        match &self.other_type {
            Some(other) if other.node == node.name => &other.instance_type,
            Some(other) if other.fails_the_update() && node.result == NodeResult::Pending => &node.from_type,
            Some(_) | None => &node.to_type,
        }
    }

    /// The number of nodes that the update has yet to change.
    #[doc(hidden)]
    pub fn nodes_left(&self, state: &State) -> usize {
        nodes_left(&self.progress, state, self.operation()).len()
    }

    pub(crate) fn is_being_cancelled(&self) -> bool {
        self.cancelling || self.rollback_cancels
    }
}

impl Deref for Overview {
    type Target = Progress;

    fn deref(&self) -> &Progress {
        &self.progress
    }
}

impl DerefMut for Overview {
    fn deref_mut(&mut self) -> &mut Progress {
        &mut self.progress
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::reason::Code;
    use crate::test_history::{self, HistoryBuilder, phases};
    use crate::update::event::*;
    use crate::update::state::{Body, fold};

    fn of(builder: &HistoryBuilder) -> Progress {
        Progress::of(test_history::UPDATE, &fold(&builder.history), &builder.history, builder.now())
    }

    #[test]
    fn time_left_is_estimated_from_finished_nodes_unless_the_update_is_blocked() {
        let overview = |builder: &HistoryBuilder| Overview::new(of(builder), &fold(&builder.history));
        let mut builder = HistoryBuilder::planned();
        assert_eq!(overview(&builder).seconds_left, None);
        for node in ["esdb-2", "esdb-3"] {
            builder.select(node, Role::Follower).change(node);
        }
        let (headline, left) = (overview(&builder).headline(), overview(&builder).seconds_left);
        assert!(headline.ends_with("2 of 4 nodes updated, about 3 min left"), "{headline}");
        assert_eq!(left, Some(180.0));
        // The third node takes longer than the first two.
        builder.select("esdb-4", Role::ReadOnlyReplica).stop("esdb-4").advance(200);
        assert_eq!(overview(&builder).seconds_left, Some(100.0));
        let mut stalled = of(&builder);
        stalled.waiting = Some(crate::recorded::why::Why::of(Code::NO_WORKER, "no heartbeat"));
        assert_eq!(Overview::new(stalled, &fold(&builder.history)).seconds_left, None);
        builder.push(UpdatePaused { by: None, why: None });
        assert_eq!(overview(&builder).seconds_left, None);
    }

    #[test]
    fn time_left_omits_a_node_that_already_has_the_type() {
        let mut builder = HistoryBuilder::planned();
        let Body::Event(event) = &mut builder.history.last_mut().unwrap().body else { panic!("a plan") };
        let Event::UpdatePlanned(plan) = &mut **event else { panic!("a plan") };
        plan.members[0].old_type = plan.members[0].new_type.clone();
        for node in ["esdb-2", "esdb-3"] {
            builder.select(node, Role::Follower).change(node);
        }
        let state = fold(&builder.history);
        let overview = Overview::new(of(&builder), &state);
        assert_eq!((overview.nodes_left(&state), overview.seconds_left), (1, Some(90.0)));
    }

    #[test]
    fn the_last_line_shows_write_availability() {
        let probed = |gap: f64, limit_seconds| {
            let mut writes = ProbedWrites::default();
            (writes.acknowledged, writes.longest_gap_seconds) = (100, gap);
            WritesProbed { by: "web-1".into(), writes, limit_seconds }
        };
        let last = |builder: &HistoryBuilder| {
            let overview = Overview::new(of(builder), &fold(&builder.history)).with_writes(&builder.history);
            overview.to_string().lines().last().unwrap().to_owned()
        };
        let mut builder = HistoryBuilder::planned();
        assert!(!last(&builder).contains("write"));
        builder.push(probed(1.2, None)).push(probed(0.3, None));
        assert!(last(&builder).contains("1.2 s") && !last(&builder).contains("WARNING"), "{}", last(&builder));
        builder.push(probed(7.0, Some(5.0))).push(probed(0.3, Some(5.0)));
        let warning = format!("WARNING: {} (as seen from", probed(7.0, Some(5.0)).too_much().unwrap());
        assert!(last(&builder).starts_with(&warning), "{}", last(&builder));
    }

    #[test]
    fn time_left_is_estimated_from_past_updates_at_first() {
        let mut builder = HistoryBuilder::planned();
        let Body::Event(event) = &mut builder.history.last_mut().unwrap().body else { panic!("a plan") };
        let Event::UpdatePlanned(plan) = &mut **event else { panic!("a plan") };
        let found = "one node short for 4.0 minutes in all, 1.0 at the longest, as in 8 changes before".into();
        plan.checks.push(PlannedCheck { code: "exposure".into(), found, ..PlannedCheck::default() });
        builder.select("esdb-4", Role::ReadOnlyReplica).stop("esdb-4").advance(20);
        let now = Overview::new(of(&builder), &fold(&builder.history));
        assert!(now.headline().ends_with("0 of 4 nodes updated, about 4 min left"), "{}", now.headline());
    }

    #[test]
    fn the_headline_shows_a_running_and_a_finished_rollback() {
        let overview = |builder: &HistoryBuilder| Overview::new(of(builder), &fold(&builder.history));
        let mut builder = HistoryBuilder::planned();
        for node in ["esdb-2", "esdb-3"] {
            builder.select(node, Role::Follower).change(node);
        }
        builder.push(RollbackRequested::default());
        let begun = overview(&builder);
        let expected = "Resize of prod to m6i.xlarge: running after 2m48s, rolling back to m6i.large: 0 of 2 done";
        assert!(begun.headline().starts_with(expected), "{begun}");
        let json = serde_json::to_value(&begun).unwrap();
        assert_eq!((json["verdict"].as_str(), json["rollback"]["of"].as_u64()), (Some("running"), Some(2)), "{json}");
        let back = |node: &str| NodeRolledBack {
            node: node.into(),
            attempt: 1,
            instance_type: "m6i.large".into(),
            seconds: phases(84.0),
            code: crate::update::state::ROLLED_BACK.into(),
            remedy: String::new(),
            observed: vec![],
        };
        builder.select("esdb-2", Role::Follower).stop("esdb-2");
        assert!(overview(&builder).headline().contains("0 of 2 done"), "{}", overview(&builder));
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).push(RollbackRequested::default()).push(back("esdb-2"));
        let (by, why) = (None, None);
        builder.push(UpdateCancelled { by, why, seconds: 8.0, nodes: vec![], elections: 0, not_running: vec![] });
        let ended = overview(&builder);
        let expected_line =
            "\nResize of prod to m6i.xlarge: rolled back to m6i.large after 8s, with all nodes running\n";
        assert!(ended.to_string().contains(expected_line), "{ended}");
        assert_eq!((ended.standing(), ended.verdict), ("rolled back", "cancelled"));
    }

    #[test]
    fn a_rollback_of_an_irreversible_operation_is_shown_as_cancelling() {
        let headline = |builder: &HistoryBuilder| {
            let (state, spec) = (fold(&builder.history), Spec::new(Operation::Reboot));
            Overview::with_spec(of(builder), &state, Some(spec), None).headline()
        };
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower);
        assert_eq!(headline(&builder), "Reboot of prod: running after 1s, 0 of 4 nodes updated");
        builder.push(RollbackRequested::default());
        assert_eq!(headline(&builder), "Reboot of prod: running after 1s, 0 of 4 nodes updated, cancelling");
    }
}
