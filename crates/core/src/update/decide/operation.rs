//! The adapter between an operation and the node lifecycle.
//!
//! The lifecycle only takes a node out of service and returns it. This module replaces the stop with the operation's
//! task, and applies the task's outcome to the node's result.

use super::DecisionContext;
use crate::domain::cluster::ServerVersion;
use crate::domain::data_loss::Unreviewed;
use crate::domain::disk::Disk;
use crate::domain::ids::NodeName;
use crate::domain::reason::{self, REPLICA_LEFT_OUT};
use crate::domain::words::without_code;
use crate::event::{
    AdoptedGroup, Event, InstanceRebooted, InstanceStartFailed, InstanceStopRequested, NodeEstimate, NodeFailed,
    NodeRolledBack, NodeUpdated, Operation, Outcome, PlanDetails, Reason, ResignationRequested, TaskStarted,
    UpdateCancelled, UpdatePlanned, UpdateRejected, UpdateSuperseded,
};
use crate::lifecycle::run_id::run_id;
use crate::lifecycle::state::{NodeUpdate, Step, round_ms};
use crate::lifecycle::steps::{Proposal, ec2_message, unwanted_end};
use crate::plan::{exposure, managed_nodes, seconds_per_node};
use crate::update::signals::with_last_line;
use crate::update::{Decision, LastRun};

/// What the task means for the result of a node that has caught up.
enum TaskVerdict<'a> {
    Succeeded,
    /// The task failed, or missed its expected effect, for this reason.
    Failed(String),
    /// The outcome is unknown, and the instance was stopped during the task.
    InstanceStopped,
    /// The outcome is unknown for any other reason.
    Unknown {
        last_line: Option<&'a String>,
    },
}

impl DecisionContext<'_> {
    /// The decision before the plan, after the end, and while another worker holds the lease. Completes
    /// `UpdateAccepted` and `UpdatePlanned`.
    pub(super) fn step_without_stages(&self) -> Decision {
        // An older worker may have admitted the request.
        if let Some(rejected) = self.update.rejection_for_mistakes() {
            return Decision::record_event(rejected);
        }
        if let Some(reason) = self.wrong_cluster() {
            return Decision::record_event(UpdateRejected { reasons: vec![reason] });
        }
        if !self.proposed().iter().any(|event| matches!(event, Event::UpdatePlanned(_))) {
            return self.proposal.clone().into();
        }

        let earlier = match self.earlier_data_losses() {
            Ok(earlier) => earlier,
            Err(wait) => return *wait,
        };
        let (adopted_groups, observed_groups) = match self.adoption() {
            Ok(adoption) => adoption,
            Err(wait) => return *wait,
        };

        let mut events = self.proposed().to_vec();
        for event in &mut events {
            match event {
                Event::UpdateAccepted(accepted) => accepted.spec = Some(Box::new(self.update.spec.clone())),
                Event::UpdatePlanned(plan) => {
                    let details = self.plan_details(plan, &earlier, &adopted_groups);
                    plan.details = (details != PlanDetails::default()).then_some(details);
                }
                _ => {}
            }
        }
        events.extend(observed_groups);
        Decision::Record(events)
    }

    /// The reason to reject a request for another cluster, in place of whatever the checks have found in this one.
    fn wrong_cluster(&self) -> Option<Reason> {
        let decides_on_the_request =
            self.proposed().iter().any(|event| matches!(event, Event::UpdateAccepted(_) | Event::UpdateRejected(_)));
        if !decides_on_the_request {
            return None;
        }

        let members: Vec<_> = self.observed.survey?.members.values().map(|member| &member.address).collect();
        self.update.requested_for_another_cluster(&members)
    }

    fn plan_details(&self, plan: &UpdatePlanned, earlier: &Unreviewed, adopted_groups: &[AdoptedGroup]) -> PlanDetails {
        let survey = self.observed.survey;
        let estimates = survey
            .iter()
            .flat_map(|survey| exposure(survey, &plan.order))
            .map(|(node, seconds)| NodeEstimate { node, seconds: round_ms(seconds) })
            .collect();
        let managed = match survey {
            Some(survey) if self.update.spec.operation.stops_the_instance() => {
                managed_nodes(survey, self.observed.watch.survey_details())
            }
            _ => Vec::new(),
        };

        PlanDetails {
            hooks: self.configured_hooks(),
            seconds_per_node: survey.and_then(|survey| seconds_per_node(survey, &plan.order)),
            estimates,
            managed,
            adopted_groups: adopted_groups.to_vec(),
            licensed: self.licensed_members(plan),
            validated_machines: self.validated_machines(plan),
            data_losses: earlier.losses.clone(),
            data_doubts: earlier.doubts.clone(),
        }
    }

    /// The lifecycle's proposal, adapted to this operation and its options.
    pub(super) fn lifecycle_step(&self) -> Decision {
        let Proposal::Record(events) = self.proposal else { return self.proposal.clone().into() };

        // For a selection, the gates have already run the checks.
        if self.selected_node().is_none()
            && let Some(blocked) = self.checks()
        {
            return blocked;
        }

        let mut entries: Vec<Event> = self.probe_measurement().into_iter().chain(self.skipped_hooks()).collect();
        for event in events {
            let entry = match self.adapt(event) {
                Ok(entry) => entry,
                Err(blocked) => return *blocked,
            };
            let is_end = entry.ends_the_update();
            let license_lost = self.license_lost(&entry);
            entries.push(self.noting_leader_priority(entry));
            entries.extend(license_lost);
            if is_end {
                break;
            }
        }
        Decision::Record(entries)
    }

    /// Adapts one lifecycle event to the operation. `Err`: the step to take instead.
    fn adapt(&self, event: &Event) -> Result<Event, Box<Decision>> {
        let Some(current) = &self.state.current else {
            return Ok(self.incomplete_scavenge_end(event).unwrap_or_else(|| event.clone()));
        };

        if let Some(blocked) = self.group_blocks(current, event) {
            return Err(Box::new(blocked));
        }
        let leaves_out_a_replica = matches!(event, Event::NodeFailed(failed) if failed.code == REPLICA_LEFT_OUT);
        if leaves_out_a_replica
            && self.state.cancelled.is_none()
            && let Some(parked) = self.unreachable_replica(&current.node)
        {
            return Err(Box::new(parked));
        }

        let event = if self.hides_unfinished_task(event)
            && let Some(end) = unwanted_end(self.state, self.observed, self.now)
        {
            if let Some(Proposal::Wait(waiting)) =
                self.lifecycle_context().map(|update| update.propose_end(end.clone()))
            {
                return Err(Box::new(Decision::Wait(waiting)));
            }
            end
        } else {
            event.clone()
        };
        self.adapt_for_node(current, event)
    }

    /// Adds the optional fields to an event of the current node, and applies the task to it. `Err`: the step to take
    /// instead.
    fn adapt_for_node(&self, current: &NodeUpdate, event: Event) -> Result<Event, Box<Decision>> {
        Ok(match (event, self.update.spec.operation.task_name()) {
            // Only the first stop becomes the task. A second stop is part of recovering the node.
            (Event::InstanceStopRequested(stop), Some(task)) if current.started_type.is_none() => {
                if let Some(blocked) = self.blocked_by_missing_command(&current.node) {
                    return Err(Box::new(blocked));
                }
                self.task_started(task, current, stop)
            }
            (Event::InstanceStopRequested(stop), None) if current.started_type.is_none() => {
                self.stop_requested(self.with_capacity(stop)?, self.disk(&current.node))
            }
            (Event::InstanceStopRequested(stop), _) => self.stop_requested(stop, None),
            (Event::InstanceStartFailed(failed), _) => {
                let ec2_message = ec2_message(self.observed, &failed.instance, &failed.code);
                InstanceStartFailed { ec2_message, ..failed }.into()
            }
            (Event::InstanceRebooted(reboot), _) => {
                let ec2_message =
                    reboot.code.as_ref().and_then(|code| ec2_message(self.observed, &reboot.instance, code));
                InstanceRebooted { ec2_message, ..reboot }.into()
            }
            (Event::ResignationRequested(resignation), _) => {
                ResignationRequested { followers: Some(self.followers(&resignation.node)), ..resignation }.into()
            }
            (change @ Event::ForeignChangeSeen(_), _) => change,
            (Event::CaughtUp(caught_up), _) => self.with_license(caught_up)?,
            (Event::NodeUpdated(updated), Some(task)) => self.node_result(task, current, updated),
            (event, Some(task)) => self.noting_unfinished_task(task, current, event),
            (event, None) => event,
        })
    }

    fn disk(&self, node: &NodeName) -> Option<Disk> {
        self.observed.watch.node(node)?.disk().cloned()
    }

    fn stop_requested(&self, stop: InstanceStopRequested, disk: Option<Disk>) -> Event {
        let released = self.observed.instances.get(&stop.instance).and_then(|seen| seen.instance.automatic_public_ip());
        InstanceStopRequested { disk, public_ip: released.map(|ip| ip.to_string()), ..stop }.into()
    }

    fn task_started(&self, task: &str, current: &NodeUpdate, stop: InstanceStopRequested) -> Event {
        let InstanceStopRequested { node, instance, baseline, process, observed, .. } = stop;
        // An unresponsive node may respond again with the same process, which must not count as a restart.
        let last_seen = || Some(self.observed.watch.node(&node)?.last_own()?.process);
        let process = process.or_else(last_seen);

        let terms = self.configured_terms();
        let started = TaskStarted {
            timeout_seconds: terms.map(|terms| terms.timeout_seconds),
            restart: terms.and_then(|terms| terms.restart),
            disk: self.disk(&node),
            node,
            attempt: current.next_attempt(Step::Task),
            instance,
            task: task.to_owned(),
            run: run_id(self.observed.update, current),
            baseline,
            process,
            observed,
        };
        started.into()
    }

    /// Whether this event would report a node as updated or unchanged, although its task may have run in part.
    fn hides_unfinished_task(&self, event: &Event) -> bool {
        let reports_a_result = match event {
            Event::NodeUpdated(_) => true,
            Event::NodeRolledBack(rolled_back) => rolled_back.code == reason::ROLLED_BACK,
            _ => false,
        };
        reports_a_result
            && self.update.current_run().is_some_and(|run| matches!(run.outcome, Outcome::Unknown | Outcome::Suspended))
    }

    /// Whether a cancelled or rolling-back update must end now, because the proposed event would hide an unfinished
    /// task.
    pub(super) fn ends_without_the_task(&self) -> bool {
        self.is_cancelled_or_rolling_back() && self.proposed().iter().any(|event| self.hides_unfinished_task(event))
    }

    /// Notes in a final event that the current node's task may have run.
    fn noting_unfinished_task(&self, task: &str, current: &NodeUpdate, mut event: Event) -> Event {
        if let Event::UpdateCancelled(UpdateCancelled { nodes, .. })
        | Event::UpdateSuperseded(UpdateSuperseded { nodes, .. }) = &mut event
            && let Some(run) = self.update.current_run()
            && let Some(outcome) = nodes.iter_mut().find(|outcome| outcome.node == current.node)
        {
            match run.outcome {
                Outcome::Suspended => outcome.left_in = Some(format!("{task} stopped before finishing")),
                Outcome::Unknown => outcome.left_in = Some(format!("outcome of {task} unknown")),
                Outcome::Succeeded | Outcome::Failed | Outcome::NotStarted => {}
            }
        }
        event
    }

    /// The result of a node that has caught up. It counts as updated only if its task is known to have succeeded.
    fn node_result(&self, task: &str, current: &NodeUpdate, updated: NodeUpdated) -> Event {
        let node = &current.node;
        let id = self.observed.update;
        let failed = |found: String, left_in: String| {
            let found = without_code(&found);
            let remedy =
                format!("{found}; the node is in service; fix the cause, then retry: `esdb-rollout retry {id}`");
            Event::from(NodeFailed {
                node: node.clone(),
                attempt: 1,
                code: reason::TASK_FAILED.into(),
                remedy,
                left_in,
                observed: updated.observed.clone(),
            })
        };

        match self.task_verdict(current) {
            TaskVerdict::Succeeded => updated.into(),
            TaskVerdict::Failed(why) => {
                failed(format!("{task} failed on {node} ({why})"), format!("in service, but {task} did not succeed"))
            }
            // The update pauses, and `resume` selects the node again.
            TaskVerdict::InstanceStopped => {
                let NodeUpdated { node, attempt, instance_type, seconds, observed, .. } = updated;
                let remedy = format!(
                    "the instance was stopped during {}, whose outcome is unknown; to run it again: \
                     `esdb-rollout resume {id}`; to end the update: `esdb-rollout cancel {id}`",
                    without_code(task)
                );
                let code = reason::FOREIGN_CHANGE.into();
                NodeRolledBack { node, attempt, instance_type, seconds, code, remedy, observed }.into()
            }
            TaskVerdict::Unknown { last_line } => {
                let why = last_line.map(|why| format!(" ({why})")).unwrap_or_default();
                let found = format!("the outcome of {task} on {node} is unknown{why}");
                failed(found, format!("in service, but the outcome of {task} is unknown"))
            }
        }
    }

    fn task_verdict(&self, current: &NodeUpdate) -> TaskVerdict<'_> {
        match self.update.current_run() {
            Some(LastRun { outcome: Outcome::Succeeded, .. }) => match self.missed_effect(current) {
                Some(problem) => TaskVerdict::Failed(problem),
                None => TaskVerdict::Succeeded,
            },
            Some(LastRun { outcome: Outcome::Failed, reason, output }) => {
                TaskVerdict::Failed(with_last_line(reason.as_deref().unwrap_or("no reason recorded"), output))
            }
            _ if current.marks.contains_key(&Step::Stopped) => TaskVerdict::InstanceStopped,
            last_run => TaskVerdict::Unknown { last_line: last_run.and_then(|run| run.output.last()) },
        }
    }

    /// Checks that a task had its expected effect on the node, after the task has reported success. Returns the
    /// problem, if any.
    fn missed_effect(&self, current: &NodeUpdate) -> Option<String> {
        match &self.update.spec.operation {
            Operation::Reboot => current.kept_running.then(|| super::reboot::not_restarted(&current.node)),
            Operation::Run(run) => {
                // A release that planned without the default of the expected version also ran without it.
                let checks = &self.state.plan.as_ref()?.checks;
                let was_planned_with_it = checks.iter().any(|check| check.code == reason::LATER_VERSION_INSTALLED);
                if run.expect_version.is_none() && !was_planned_with_it {
                    return None;
                }

                let expected = self.update.expected_version(&self.signals.setup.spec)?;
                let entry = self.observed.watch.node(&current.node).and_then(|track| track.last_own());
                let version = entry.and_then(|entry| entry.version.as_deref()).unwrap_or("an unreported version");

                let is_expected = ServerVersion::satisfies(version, expected);
                (!is_expected).then(|| format!("it runs {version}, but {expected} was expected"))
            }
            Operation::Resize | Operation::Restart | Operation::Scavenge(_) => None,
        }
    }
}
