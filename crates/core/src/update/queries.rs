//! Read-only queries on an update, for the views.

use std::collections::BTreeSet;

use super::Update;
use super::fold::Folded;
use crate::domain::auto_scaling::processes_command;
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::reason::{self, Code};
use crate::domain::time::lasting;
use crate::domain::writes::ProbedWrites;
use crate::event::{
    CheckOutcome, DeclaredRestart, Event, GateName, GroupLeftSuspended, Hook, HookNames, HookStarted,
    LowPriorityLeader, ManagedNode, NodeResult, Operation, Outcome, PlannedCheck, ReplicaLeftOut, RestartKind,
    RestartNotSeen, TaskEnded, TaskResult,
};
use crate::lifecycle::manual_resignation::resign_by_hand;
use crate::lifecycle::state::{End, Step};
use crate::plan::data_stays;

/// The most warnings that are kept: several for each node of the largest cluster.
const WARNINGS_MAX: usize = 1000;

/// A problem that did not stop the update, but that an operator should check.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Warning<Message = String> {
    /// Stable code.
    pub code: &'static str,
    pub node: NodeName,
    /// What happened, and what to check.
    pub message: Message,
}

/// How the last run of a node's task ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastRun {
    pub outcome: Outcome,
    /// Why the run did not succeed.
    pub reason: Option<String>,
    /// The last lines of output, in order.
    pub output: Vec<String>,
}

/// The measurements of an update's write probes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProbeResult {
    pub writes: ProbedWrites,
    /// Seconds of node updates for which no measurement was recorded, for example after a worker's crash.
    pub unmeasured_seconds: f64,
}

/// The warning for a finding of the plan that limits what the update achieves.
fn warning_of_check(check: &PlannedCheck, operation: &Operation) -> Option<Warning> {
    // Only a check that has not passed names a node.
    let node = check.node.clone()?;
    let (code, message) = match check.code.as_str() {
        reason::SCAVENGE_ARCHIVER => {
            let is = if check.outcome == Some(CheckOutcome::Failed) { "is" } else { "may be" };
            (Code::SCAVENGE_ARCHIVER, format!("{node} {is} an archiver, on which a scavenge erases no deleted data"))
        }
        reason::MISSING_MEMBER => (
            Code::MISSING_MEMBER,
            format!("{node} is left out{} (when planned: {})", data_stays(operation), check.found),
        ),
        reason::REPLICA_LEFT_OUT => (Code::REPLICA_LEFT_OUT, check.found.clone()),
        _ => return None,
    };
    Some(Warning::new(code, node, message))
}

impl Update {
    /// The hooks that the update needs.
    pub fn hooks(&self) -> &HookNames {
        &self.hooks.required
    }

    /// The plan's estimated time per node, in seconds.
    pub fn seconds_per_node(&self) -> Option<f64> {
        self.seconds_per_node
    }

    /// Whether the update starts regardless of the limits on concurrent updates and consecutive failures. An undo
    /// without a window does, because it is urgent.
    pub fn is_exempt_from_limits(&self) -> bool {
        self.spec.rollback_of.is_some() && self.state.request.as_ref().is_some_and(|request| request.window.is_none())
    }

    /// The members whose instance type is also defined by infrastructure code or by a launch template.
    pub fn managed_nodes(&self) -> &[ManagedNode] {
        &self.managed
    }

    /// Whether the update is rolling back, or is the rollback of a finished update.
    pub(super) fn is_rollback(&self) -> bool {
        self.state.goes_back() || self.spec.rollback_of.is_some()
    }

    /// The gate at which the update is parked. `RetryRequested` overrides only this gate.
    pub fn parked_gate(&self) -> Option<GateName> {
        if self.state.parked.is_some() { self.overrides.parked_for } else { None }
    }

    /// The restart that the update is waiting for, as declared by the current node's command.
    pub fn awaited_restart(&self) -> Option<DeclaredRestart> {
        let pending = self.task.restart.as_ref()?;
        self.state.current.is_some().then_some(pending.declared)
    }

    /// A note if the current node's server restarted too early to count as the reboot that its command declares.
    pub fn early_restart(&self) -> Option<&'static str> {
        let run = self.task.run.as_ref()?;
        let process_after = run.process_after?;
        let process_before = self.state.current.as_ref()?.process_before?;
        let declared = run.terms?.restart?;

        let is_early = process_after != process_before && declared.kind == RestartKind::Machine;
        is_early.then_some("its server restarted, but that may not have been the reboot")
    }

    /// When the running command times out, and the restart that it declares.
    pub fn command_deadline(&self) -> Option<(jiff::Timestamp, Option<DeclaredRestart>)> {
        let run = self.task.run.as_ref().filter(|run| run.ended.is_none())?;
        let terms = run.terms?;
        let timeout = super::fold::duration(terms.timeout_seconds);
        let deadline = run.announced.at.checked_add(timeout).ok()?;
        Some((deadline, terms.restart))
    }

    /// Whether the current node may be down because of the update. This is always true while a declared restart is
    /// outstanding.
    pub fn node_is_out_of_service(&self) -> bool {
        if self.awaited_restart().is_some() {
            return true;
        }

        let Some(current) = &self.state.current else { return false };
        let serves_during_its_task = current.step == Step::Task && self.spec.operation.leaves_the_node_serving();
        current.step.out_of_service() && !serves_during_its_task
    }

    /// Whether a worker has something to finish or undo for a node that is in service: a running task or hook, a
    /// changed priority, a canary's election, the fencing tag, `after_node` or a capacity reservation. The drain and
    /// the reservation of a node that is not done yet count only while the update is paused, because a running update
    /// still needs them.
    pub fn has_pending_cleanup(&self) -> bool {
        if self.state.end.is_some() {
            return false;
        }

        let has_canary_cleanup =
            self.canary.priority.is_some() || self.canary.election.is_some() || self.failed_canary().is_some();
        if has_canary_cleanup || self.task_is_running() || self.running_hook().is_some() {
            return true;
        }

        let is_paused = self.state.paused.is_some();
        let drain = if self.hooks().after_node.is_some() { self.hooks.cycle.as_ref() } else { None };
        let has_reservation = self.capacity.node.is_some();
        match &self.state.current {
            Some(current) if current.step < Step::Stopping => is_paused && (drain.is_some() || has_reservation),
            Some(current) => current.step >= Step::CaughtUp,
            None => {
                let is_after_node_due = drain.is_some_and(|cycle| cycle.selected || is_paused);
                let is_release_due = has_reservation && (self.capacity.node_finished || is_paused);
                is_after_node_due || is_release_due
            }
        }
    }

    /// The node for which capacity is reserved, and the reserved instance types.
    pub fn reservations(&self) -> Option<(&NodeName, BTreeSet<&InstanceType>)> {
        let node = self.capacity.node.as_ref()?;
        let results = self.capacity.requests.iter().filter_map(|request| request.result.as_ref());
        let reserved = results.filter(|(_, result)| result.outcome == Outcome::Succeeded);
        let types: BTreeSet<&InstanceType> = reserved.map(|(_, result)| &result.instance_type).collect();
        (!types.is_empty()).then_some((node, types))
    }

    /// Whether the current node has a `TaskStarted` without a `TaskEnded`.
    pub fn task_is_running(&self) -> bool {
        self.task.run.as_ref().is_some_and(|run| run.ended.is_none()) && self.state.current.is_some()
    }

    /// How the last run of a node's task ended. Runs that never started are ignored.
    pub fn last_run(&self, node: &NodeName) -> Option<&LastRun> {
        self.task.last_runs.get(node)
    }

    /// The `before_node` or `after_node` hook that has been started and has not ended, and when it was started.
    pub fn running_hook(&self) -> Option<(&HookStarted, jiff::Timestamp)> {
        self.hooks.open_attempt().map(|(announced, started)| (started, announced.at))
    }

    /// If the update is parked because of a hook, the node that the hook applies to.
    pub fn hook_node(&self) -> Option<&NodeName> {
        match self.parked_gate() {
            Some(GateName::BeforeNode | GateName::AfterNode) => self.hooks.cycle.as_ref().map(|cycle| &cycle.node),
            _ => None,
        }
    }

    /// The nodes that the operation has changed, in order. This includes nodes whose task failed or is still running,
    /// because such a task may have changed its node.
    pub fn changed_nodes(&self) -> impl Iterator<Item = &NodeName> {
        let state = &self.state;
        let current = state.current.as_ref().map(|current| &current.node);
        state.order.iter().filter(move |node| {
            let is_updated = state.results.get(*node).is_some_and(|outcome| outcome.result == NodeResult::Updated);
            let runs_its_task = current == Some(node) && self.task_is_running();
            is_updated || self.last_run(node).is_some() || runs_its_task
        })
    }

    /// Whether `after_node` has undone every `before_node` of this node.
    pub fn before_node_is_undone(&self, node: &NodeName) -> bool {
        let is_due = self.hooks.cycle.as_ref().is_some_and(|cycle| cycle.node == *node);
        let is_skipped =
            self.warnings.iter().any(|warning| warning.code == reason::HOOK_SKIPPED && warning.node == *node);
        self.before_node_ran(node) && !is_due && !is_skipped
    }

    /// Whether `before_node` may have run for this node.
    pub fn before_node_ran(&self, node: &NodeName) -> bool {
        self.hooks.drained.contains(node)
    }

    /// The probes' measurements, if the request enables the probe.
    pub fn probe_result(&self) -> Option<&ProbeResult> {
        self.spec.probe.is_some().then_some(&self.probe.result)
    }

    /// The Auto Scaling groups in which the update currently has processes suspended.
    pub fn suspended_groups(&self) -> impl Iterator<Item = &str> {
        let groups = self.groups.by_name.iter().filter(|(_, group)| !group.ours.is_empty() && self.state.end.is_none());
        groups.map(|(name, _)| name.as_str())
    }

    /// Whether the update left a group suspended because it was cancelled or has failed. An update that completes does
    /// so only at an operator's request, or with a replica down.
    pub fn abandoned_a_group(&self) -> bool {
        let is_incomplete = self.state.end.as_ref().is_some_and(|end| !matches!(end, End::Completed(_)));
        is_incomplete && self.warnings.iter().any(|warning| warning.code == reason::GROUP_NOT_RESUMED)
    }

    /// Whether the update is parked only to send an alert, and will end without an operator if a worker keeps running.
    pub fn ends_despite_its_park(&self) -> bool {
        let state = &self.state;
        let is_incomplete = state.cancelled.is_some() || state.failure.is_some() || state.goes_back();

        // The wait for a group does not clear an earlier park.
        if is_incomplete && self.groups.resume_delayed_at.is_some() && state.has_no_node_left() {
            return true;
        }

        match self.parked_gate() {
            Some(GateName::GroupResume) => is_incomplete,
            Some(GateName::GroupLifted) => {
                let ends_as_failed = state.failure.is_some() && state.current.is_none() && state.has_no_node_left();
                state.cancelled.is_some() || ends_as_failed
            }
            _ => false,
        }
    }

    /// The update's warnings, oldest first.
    pub fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    pub(super) fn note_warning(&mut self, folded: Folded<'_>) {
        if let Some(Event::UpdatePlanned(plan)) = folded.event {
            let warnings = plan.checks.iter().filter_map(|check| warning_of_check(check, &self.spec.operation));
            self.warnings.extend(warnings.take(WARNINGS_MAX));
        } else if let Some(Event::PeerCallsAccepted(accepted)) = folded.event {
            self.warnings.retain(|warning| warning.code != reason::PEER_CALLS_DENIED || warning.node != accepted.node);
        } else if let Some(warning) = self.warning_of_event(folded)
            && self.warnings.len() < WARNINGS_MAX
        {
            self.warnings.push(warning);
        }
    }

    fn warning_of_event(&self, folded: Folded<'_>) -> Option<Warning> {
        let (code, node, message) = match folded.event {
            Some(Event::RestartNotSeen(e)) => (Code::RESTART_NOT_SEEN, &e.node, self.describe_missing_restart(e)),
            Some(Event::PeerCallsDenied(e)) => (Code::PEER_CALLS_DENIED, &e.node, self.describe_denial(e)),
            Some(Event::GroupLeftSuspended(e)) => {
                (Code::GROUP_NOT_RESUMED, &e.node, self.describe_group_left_suspended(e))
            }
            Some(Event::GroupSuspensionLifted(e)) => {
                let node = match &self.state.current {
                    Some(current) => &current.node,
                    None => &self.state.plan.as_ref()?.members.first()?.node,
                };
                let message = format!(
                    "Auto Scaling group {} was resumed outside this update; check that it replaced no member",
                    e.group
                );
                (Code::GROUP_SUSPENSION_LIFTED, node, message)
            }
            Some(Event::ReplicaLeftOut(e)) => (Code::REPLICA_LEFT_OUT, &e.node, self.describe_replica_left_out(e)),
            Some(Event::NodeFailed(e)) if e.code == reason::REPLICA_LEFT_OUT => {
                (Code::REPLICA_LEFT_OUT, &e.node, e.remedy.clone())
            }
            Some(Event::HookSkipped(e)) => {
                let check = if e.hook == Hook::AfterNode { "; check that the node is back in use" } else { "" };
                let message = format!("{} was skipped for {}: {}{check}", e.hook.key(), e.node, e.reason);
                (Code::HOOK_SKIPPED, &e.node, message)
            }
            Some(Event::CaughtUp(e)) => {
                let problem = e.checked_license.as_ref()?.problem()?;
                (Code::SERVER_LICENSE, &e.node, format!("{} rejoined, but {problem}; check the node's log", e.node))
            }
            Some(Event::TaskEnded(e)) if e.code.as_deref() == Some(reason::OUTCOME_UNKNOWN) => {
                let message = format!("the outcome of {} on {} is unknown; check the node", e.task, e.node);
                (Code::OUTCOME_UNKNOWN, &e.node, message)
            }
            Some(Event::TaskEnded(e @ TaskEnded { result: Some(TaskResult { left_running: Some(id), .. }), .. })) => {
                let message = format!(
                    "scavenge {id} was left running on {}, because this update is not known to have started it; to \
                     stop it: DELETE /admin/scavenge/{id}",
                    e.node
                );
                (Code::SCAVENGE_LEFT_RUNNING, &e.node, message)
            }
            Some(event) if event.ends_the_update() => {
                let LowPriorityLeader { node, priority, preferred, preferred_priority, resign_url } =
                    event.low_priority_leader()?;
                let message = format!(
                    "{node} became the leader with priority {priority}, although {preferred} has priority \
                     {preferred_priority}; {}",
                    resign_by_hand(resign_url).0
                );
                (Code::LOW_PRIORITY_LEADER, node, message)
            }
            _ => return None,
        };
        Some(Warning::new(code, node.clone(), message))
    }

    fn describe_missing_restart(&self, event: &RestartNotSeen) -> String {
        let waited = lasting(super::fold::duration(event.waited_seconds));
        let found = match self.early_restart() {
            Some(early) => format!("{}: {early}; no other restart followed", event.node),
            None => format!("{} did not restart", event.node),
        };
        format!("{found} within {waited} after command `{}` exited; a restart may still be scheduled on it", event.task)
    }

    fn describe_group_left_suspended(&self, event: &GroupLeftSuspended) -> String {
        let GroupLeftSuspended { group, reason, .. } = event;
        let resume = processes_command("resume", group, &event.processes);
        let advice = format!("once every member is healthy, run: `{resume}`");

        let message = match event.successor {
            None => format!("Auto Scaling group {group} was left suspended ({reason}); {advice}"),
            Some(successor) => format!(
                "Auto Scaling group {group} was left suspended for update {successor} to resume; only if neither \
                 that update nor a successor gets a plan, and {advice}; cause: {reason}"
            ),
        };
        self.state.with_region(&message)
    }

    fn describe_replica_left_out(&self, event: &ReplicaLeftOut) -> String {
        let consequence = if !event.skipped {
            "the update continued without it"
        } else if matches!(self.spec.operation, Operation::Scavenge(_)) {
            "it was not scavenged, so deleted data stays there"
        } else if self.is_rollback() {
            "it was not rolled back"
        } else {
            "it was not updated"
        };
        format!("the replica {} was {}, and {consequence}", event.node, event.condition())
    }
}
