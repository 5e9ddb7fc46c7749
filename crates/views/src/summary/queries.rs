//! Questions about an update's [`Progress`], and its nodes as people read them.

use crate::domain::ids::{InstanceType, NodeName};
use crate::event::{NodeResult, Operation};
use crate::lifecycle::state::State;
use crate::recorded::other_type::OtherType;
use crate::recorded::update_state::UpdateState;
use crate::summary::node_progress::NodeProgress;
use crate::summary::progress::Progress;
use crate::summary::time_left::nodes_left;

impl Progress {
    /// The operation, or `None` if the request is unreadable.
    pub fn operation(&self) -> Option<&Operation> {
        self.spec.as_ref().map(|spec| &spec.operation)
    }

    pub fn state(&self) -> UpdateState {
        self.state
    }

    /// Whether a pause waits for the current node to be finished.
    pub fn is_pausing(&self) -> bool {
        self.state == UpdateState::Paused && self.is_node_under_way
    }

    /// Whether the current node is returning with its previous type, which will fail the update.
    pub fn is_failing(&self) -> bool {
        self.other_type.as_ref().is_some_and(OtherType::fails_the_update)
    }

    /// Such as `back to m6i.large`, if this is the node of an update that [`Self::is_failing`].
    pub fn returning_type(&self, node: &NodeName) -> Option<String> {
        let other = self.other_type.as_ref()?;
        (other.fails_the_update() && other.node == *node).then(|| format!("back to {}", other.instance_type))
    }

    /// Whether it has a rollback that has not ended, even if that is paused.
    pub fn is_rolling_back(&self) -> bool {
        self.is_unfinished() && self.rollback.is_some()
    }

    /// The nodes as people read them: each phase is in words, and a rollback's types are in its own direction.
    pub fn shown_nodes(&self) -> Vec<NodeProgress> {
        self.nodes.iter().map(|node| self.shown_node(node)).collect()
    }

    /// Whether the node has been updated, and the rollback has yet to select it.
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
    pub fn nodes_left(&self, state: &State) -> usize {
        nodes_left(self, state).len()
    }

    /// Whether a cancellation is under way. That of a request without a worker takes effect at once.
    pub(crate) fn is_being_cancelled(&self) -> bool {
        (self.cancelling || self.rollback_cancels) && self.state != UpdateState::Cancelled
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::reason::Code;
    use crate::domain::writes::ProbedWrites;
    use crate::event::Spec;
    use crate::event::*;
    use crate::lifecycle::state::{Body, fold};
    use crate::test_history::{self, HistoryBuilder, phases};

    #[test]
    fn time_left_is_estimated_from_finished_nodes_unless_the_update_is_blocked() {
        let mut builder = HistoryBuilder::planned();
        assert_eq!(builder.progress().seconds_left, None);
        for node in ["esdb-2", "esdb-3"] {
            builder.select(node, Role::Follower).change(node);
        }
        let (headline, left) = (builder.progress().headline(), builder.progress().seconds_left);
        assert!(headline.ends_with("2 of 4 nodes updated, about 3 min left"), "{headline}");
        assert_eq!(left, Some(180.0));
        // The third node takes longer than the first two.
        builder.select("esdb-4", Role::ReadOnlyReplica).stop("esdb-4").advance(100);
        assert_eq!(builder.progress().seconds_left, Some(100.0));
        let mut stalled = builder.progress();
        stalled.waiting = Some(crate::recorded::why::Why::of(Code::NO_WORKER, "no heartbeat"));
        stalled.conclude(&fold(&builder.history), &builder.folded(), builder.now());
        assert_eq!(stalled.seconds_left, None);
        builder.push(UpdatePaused { by: None, why: None });
        assert_eq!(builder.progress().seconds_left, None);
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
        let overview = builder.progress();
        assert_eq!((overview.nodes_left(&state), overview.seconds_left), (1, Some(90.0)));
    }

    #[test]
    fn the_last_line_shows_write_availability() {
        let probed = |gap: f64, limit_seconds| {
            let mut writes = ProbedWrites::default();
            (writes.acknowledged, writes.longest_gap_seconds) = (100, gap);
            WritesProbed { by: "web-1".into(), writes, limit_seconds, interval: None }
        };
        let last = |builder: &HistoryBuilder| builder.shown().lines().last().unwrap().to_owned();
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
        let now = builder.progress();
        assert!(now.headline().ends_with("0 of 4 nodes updated, about 4 min left"), "{}", now.headline());
    }

    #[test]
    fn the_headline_shows_a_running_and_a_finished_rollback() {
        let mut builder = HistoryBuilder::planned();
        for node in ["esdb-2", "esdb-3"] {
            builder.select(node, Role::Follower).change(node);
        }
        builder.push(RollbackRequested::default());
        let begun = builder.progress();
        let expected = "Resize of prod to m6i.xlarge: running after 2m48s, rolling back to m6i.large: 0 of 2 done";
        assert!(begun.headline().starts_with(expected), "{begun:?}");
        let json = serde_json::to_value(&begun).unwrap();
        assert_eq!((json["verdict"].as_str(), json["rollback"]["of"].as_u64()), (Some("running"), Some(2)), "{json}");
        let back = |node: &str| NodeRolledBack {
            node: node.into(),
            attempt: 1,
            instance_type: "m6i.large".into(),
            seconds: phases(84.0),
            code: crate::domain::reason::ROLLED_BACK.into(),
            remedy: String::new(),
            observed: vec![],
        };
        builder.select("esdb-2", Role::Follower).stop("esdb-2");
        assert!(builder.progress().headline().contains("0 of 2 done"), "{}", builder.shown());
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).push(RollbackRequested::default()).push(back("esdb-2"));
        let (by, why) = (None, None);
        builder.push(UpdateCancelled {
            by,
            why,
            seconds: 8.0,
            nodes: vec![],
            elections: 0,
            not_running: vec![],
            low_priority_leader: None,
            workloads: None,
        });
        let ended = builder.progress();
        let expected = "Resize of prod to m6i.xlarge: rolled back to m6i.large after 8s, with all nodes running";
        assert_eq!(ended.headline(), expected);
        assert_eq!((ended.standing(), ended.verdict.name()), ("rolled back", "cancelled"));
    }

    #[test]
    fn a_rollback_of_an_irreversible_operation_is_shown_as_cancelling() {
        let mut builder = HistoryBuilder::planned();
        let reboot = UpdateRequested { spec: Spec::new(Operation::Reboot), ..test_history::request() };
        builder.history[0].body = Body::Event(Box::new(reboot.into()));
        builder.select("esdb-2", Role::Follower);
        assert_eq!(builder.progress().headline(), "Reboot of prod: running after 1s, 0 of 4 nodes updated");
        builder.push(RollbackRequested::default());
        assert_eq!(builder.progress().headline(), "Reboot of prod: running after 1s, 0 of 4 nodes updated, cancelling");
    }
}
