//! An update as one row of an auditor's table. What was not recorded stays empty.

use std::collections::BTreeSet;

use jiff::Timestamp;

use crate::domain::ids::{ClusterName, UpdateId};
use crate::event::{Event, Operation};
use crate::recorded::{events, origins};
use crate::summary::progress::{NodeProgress, Progress};
use crate::text::operation::with_arguments;
use crate::update::History;

#[derive(Clone, Debug, Default)]
pub struct Change {
    pub id: String,
    pub requested: String,
    pub started: String,
    pub ended: String,
    pub cluster: String,
    pub operation: String,
    pub nodes: String,
    pub requester: String,
    pub reason: String,
    pub approvers: String,
    pub waivers: String,
    pub result: String,
    pub cancelled_by: String,
    pub rolled_back_by: String,
}

impl Change {
    pub const TITLES: [&str; 14] = [
        "id",
        "requested",
        "started",
        "ended",
        "cluster",
        "operation",
        "nodes",
        "requester",
        "reason",
        "approvers",
        "waivers",
        "result",
        "cancelled_by",
        "rolled_back_by",
    ];

    pub fn cells(&self) -> [&str; 14] {
        [
            &self.id,
            &self.requested,
            &self.started,
            &self.ended,
            &self.cluster,
            &self.operation,
            &self.nodes,
            &self.requester,
            &self.reason,
            &self.approvers,
            &self.waivers,
            &self.result,
            &self.cancelled_by,
            &self.rolled_back_by,
        ]
    }

    pub fn of(update: UpdateId, cluster: &ClusterName, history: &History, now: Timestamp) -> Self {
        let state = history.state();
        let progress = Progress::of(update, state, history, now);
        let time = |at: Option<Timestamp>| at.map(|at| format!("{at:.0}")).unwrap_or_default();
        let operation = match progress.operation() {
            Some(operation @ Operation::Run(_)) => with_arguments(operation),
            Some(_) | None => progress.what(),
        };
        let code = progress.code.iter().chain(progress.reasons.iter().map(|reason| &reason.code));

        let mut change = Self {
            id: update.to_string(),
            requested: time(progress.requested_at),
            started: time(state.accepted_at),
            ended: time(progress.ended_at),
            cluster: cluster.to_string(),
            operation,
            nodes: Vec::from_iter(progress.nodes.iter().map(|node| describe_node(node, history))).join("; "),
            requester: origins::of_request(history.recorded()).map(|who| who.full()).unwrap_or_default(),
            reason: progress.why.clone().unwrap_or_default(),
            result: code.fold(progress.state_with_rollback(), |result, code| format!("{result}; {code}")),
            ..Self::default()
        };
        change.add_commands(history);
        change
    }

    /// Adds who has approved, waived, cancelled or rolled back. A refused command has done none of that.
    fn add_commands(&mut self, history: &History) {
        let mut seen = BTreeSet::new();
        for (recorded, event) in events(history.recorded()) {
            let (column, check, node, why) = match event {
                Event::ApprovalGranted(e) if e.check.is_some() => (&mut self.waivers, &e.check, &e.node, &e.why),
                Event::CheckWaived(e) => (&mut self.waivers, &e.check, &e.node, &e.why),
                Event::ApprovalGranted(e) => (&mut self.approvers, &None, &None, &e.why),
                Event::CancelRequested(e) => (&mut self.cancelled_by, &None, &None, &e.why),
                Event::RollbackRequested(e) => (&mut self.rolled_back_by, &None, &None, &e.why),
                _ => continue,
            };
            if origins::is_refused(recorded.revision, history.recorded()) {
                continue;
            }

            let node = node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
            let subject = check.as_ref().map(|check| format!("{check}{node} by ")).unwrap_or_default();
            let who = match event {
                Event::CancelRequested(e) if let Some(successor) = e.superseded_by => format!("update {successor}"),
                _ => origins::of_event(recorded, history.recorded()).map(|who| who.full()).unwrap_or_default(),
            };
            let why = why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            let entry = format!("{subject}{who}{why}");
            if seen.insert((event.type_name(), entry.clone())) {
                add_entry(column, &entry);
            }
        }
    }

    /// Names a later update that has rolled this one back.
    pub fn add_rollback(&mut self, rollback: &Self) {
        add_entry(&mut self.rolled_back_by, &format!("{}, with update {}", rollback.requester, rollback.id));
    }
}

fn add_entry(column: &mut String, entry: &str) {
    if !column.is_empty() {
        column.push_str("; ");
    }
    column.push_str(entry);
}

/// What a node had before the update and has after it: its version if a command has run, and otherwise its type.
fn describe_node(node: &NodeProgress, history: &History) -> String {
    let update = history.update();
    let version = history.state().member(&node.name).and_then(|member| member.version.as_deref());
    let (before, after) = match (&update.spec().operation, version) {
        (Operation::Run(_), Some(version)) => (version, update.changed_version(&node.name).unwrap_or(version)),
        _ => (node.from_type.as_str(), node.instance_type.as_str()),
    };
    let change = if before == after { before.to_owned() } else { format!("{before} to {after}") };
    format!("{}: {change} ({})", node.name, node.standing())
}
