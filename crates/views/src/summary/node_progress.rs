//! One node's phase, result and times.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::domain::ids::{Address, InstanceId, InstanceType, NodeName};
use crate::event::{NodeResult, Operation, PhaseSeconds, PlannedMember, Role};
use crate::lifecycle::state::{NodeUpdate, State, Step};
use crate::recorded::Span;
use crate::recorded::unfinished::Unfinished;
use crate::text::seconds_between;
use crate::update::{Activity, CurrentNode, History, Service};

/// The progress of one node.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct NodeProgress {
    /// The node's name.
    pub name: NodeName,
    /// The node's role when it was selected or skipped.
    pub role_at_selection: Option<Role>,
    /// The node's role when the update was planned.
    pub planned_role: Role,
    /// The instance type when the update was planned.
    pub from_type: InstanceType,
    /// The planned new instance type.
    pub to_type: InstanceType,
    /// The most recently recorded instance type.
    #[serde(rename = "type")]
    pub instance_type: InstanceType,
    /// The node's EC2 instance.
    pub instance: InstanceId,
    /// The node's host and port.
    pub address: Address,
    /// The current step for the current node. For other nodes, usually the result.
    pub phase: String,
    /// The result. It is `pending` until the node is done, and again while the node is being rolled back.
    pub result: NodeResult,
    /// The condition in which the node was left, if that is unusual.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_in: Option<String>,
    /// Seconds per phase and in total. For the current node, they are counted up to now.
    pub seconds: PhaseSeconds,
}

pub const CHANGED_EXTERNALLY: &str = "changed externally";

impl NodeProgress {
    /// A node whose type was changed outside the update also has the result `rolledBack`, but keeps that type.
    pub fn is_changed_externally(&self) -> bool {
        self.result == NodeResult::RolledBack && self.instance_type != self.from_type
    }

    /// The phase for display. It avoids `pending`, which EC2 uses for an instance that is starting.
    pub(crate) fn standing(&self) -> &str {
        if self.phase != self.result.to_string() {
            return &self.phase;
        }

        match self.result {
            NodeResult::Pending => "not started",
            NodeResult::RolledBack if self.is_changed_externally() => CHANGED_EXTERNALLY,
            NodeResult::RolledBack => "rolled back",
            _ => &self.phase,
        }
    }
}

/// The phases of one word, for which a command with the same name must not be mistaken.
const RESERVED_PHASES: [&str; 18] = [
    "pending",
    "updated",
    "skipped",
    "rolledBack",
    "failed",
    "down",
    "unreachable",
    "rejoining",
    "selected",
    "resigning",
    "follows",
    "tagging",
    "tagged",
    "stopping",
    "stopped",
    "starting",
    "booting",
    "rebooting",
];

/// The phase of the current node.
fn current_phase(current: &NodeUpdate, state: &State, history: &History) -> String {
    let operation = &history.update().spec().operation;
    let Some(CurrentNode { activity, service, .. }) = CurrentNode::of(state, history.update()) else {
        return String::new();
    };

    let phase = match (service, operation.task_name()) {
        (Service::Unreachable, _) => "unreachable",
        (Service::AwaitsRestart, _) => "awaiting restart",
        (Service::InTask, _) if activity == Activity::AfterTask => "rejoining",
        (Service::InTask, Some(task)) if RESERVED_PHASES.contains(&task) => return format!("running {task}"),
        (Service::InTask, Some(task)) => task,
        (Service::Down, _) if activity.is_of_a_task() && *operation == Operation::Reboot => "rebooting",
        (Service::Down, _) if activity != Activity::Restarting => "down",
        _ => current.doing(),
    };
    phase.to_owned()
}

pub(super) fn node(
    state: &State,
    history: &History,
    member: &PlannedMember,
    spans: &BTreeMap<NodeName, Span>,
    now: jiff::Timestamp,
) -> NodeProgress {
    let name = &member.node;
    let current = state.current.as_ref().filter(|current| current.node == *name);
    // A node that is selected again for a rollback is no longer done, whatever its earlier result.
    let outcome = if current.is_some() { None } else { state.results.get(name) };
    let result = outcome.map_or(NodeResult::Pending, |outcome| outcome.result);
    let unfinished = Unfinished::of(history.update(), name, result);

    let phase = match (current, unfinished) {
        (Some(current), _) => current_phase(current, state, history),
        (None, Some(unfinished)) => unfinished.phase().to_owned(),
        (None, None) => result.to_string(),
    };
    let is_abandoned = unfinished == Some(Unfinished::Abandoned);
    let left_in = if outcome.is_some() && !is_abandoned { state.left_in(name) } else { None };

    let seconds = match (current, state.phases.get(name)) {
        (Some(current), _) => phases_so_far(current, now),
        // `NodeFailed` records no durations. If a failed node has any, they are from an earlier, successful pass.
        (None, Some(recorded)) if result != NodeResult::Failed => recorded.clone(),
        (None, _) => {
            let total = spans.get(name).map_or(0.0, |span| span.seconds(now));
            PhaseSeconds { total, ..PhaseSeconds::default() }
        }
    };

    NodeProgress {
        name: name.clone(),
        role_at_selection: state.roles.get(name).copied(),
        planned_role: member.role,
        from_type: member.old_type.clone(),
        to_type: member.new_type.clone(),
        instance_type: state.types.get(name).unwrap_or(&member.old_type).clone(),
        instance: member.instance.clone(),
        address: member.address.clone(),
        phase,
        result,
        left_in,
        seconds,
    }
}

/// Seconds per phase of the current node: the finished phases, and the current phase up to `now`.
fn phases_so_far(current: &NodeUpdate, now: jiff::Timestamp) -> PhaseSeconds {
    let mut phases = PhaseSeconds::default();
    let Some(selected) = current.marks.get(&Step::Selected).copied() else { return phases };
    phases.total = seconds_between(selected, current.marks.get(&Step::CaughtUp).copied().unwrap_or(now));

    let ends = [
        (Step::Stopping, &mut phases.prepare),
        (Step::Stopped, &mut phases.stop),
        (Step::Modified, &mut phases.modify),
        (Step::Started, &mut phases.start),
        (Step::Rejoined, &mut phases.rejoin),
        (Step::CaughtUp, &mut phases.catch_up),
    ];
    let mut since = selected;
    for (end, seconds) in ends {
        let ended_at = match current.task_started_at() {
            // A task replaces the stop, and its time is counted as `start`.
            Some(task_started) if end < Step::Started => Some(task_started),
            Some(_) | None => current.marks.get(&end).copied(),
        };
        match ended_at {
            Some(at) => {
                *seconds = seconds_between(since, at);
                since = at;
            }
            // A restart skips the type change.
            None if end == Step::Modified && current.step >= Step::Starting => {}
            None => {
                *seconds = seconds_between(since, now);
                break;
            }
        }
    }
    phases
}
