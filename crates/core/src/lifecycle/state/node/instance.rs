//! Applies the facts about the instance: this update's calls from the stop to the start, and external changes.

use crate::domain::ec2::{lacks_capacity, may_pass};
use crate::domain::ids::{InstanceId, InstanceType};
use crate::domain::reason;
use crate::domain::time::Moment;
use crate::event::*;
use crate::lifecycle::state::{FailedStart, NodeUpdate, Recorded, State, Step};

/// The number of most recent failed starts that are kept: three days' worth at one start every five minutes.
const FAILED_STARTS_MAX: usize = 1_000;

/// Truncates a name from an event, which a client could have forged. EC2's own names have about twenty characters.
fn excerpt(text: &str) -> String {
    text.chars().take(200).collect()
}

/// Whether a reboot with this error code was refused permanently. An unknown outcome or an abort is no refusal.
fn is_permanent_reboot_failure(code: &str) -> bool {
    let is_refusal = ![reason::OUTCOME_UNKNOWN, reason::INSTANCE_NOT_RUNNING, reason::NODE_ANSWERS].contains(&code);
    is_refusal && !may_pass(code)
}

/// The reason why a stop did not happen, unless the worker itself aborted it.
fn stop_refusal(e: &ForeignChangeSeen) -> Option<String> {
    (e.found != reason::TURNED_BACK).then(|| e.found.clone())
}

/// The instance type that an event reports, if it reports one.
pub(super) fn reported_type(event: &Event) -> Option<&InstanceType> {
    if let Event::InstanceStopped(InstanceStopped { instance_type, .. })
    | Event::TypeModified(TypeModified { instance_type, .. })
    | Event::InstanceStarted(InstanceStarted { instance_type, .. })
    | Event::NodeUpdated(NodeUpdated { instance_type, .. })
    | Event::NodeRolledBack(NodeRolledBack { instance_type, .. }) = event
    {
        Some(instance_type)
    } else {
        None
    }
}

impl NodeUpdate {
    /// Rejects an intent for any instance other than the planned one.
    pub(super) fn check_instance(&self, fact: &str, instance: &InstanceId) -> Result<(), String> {
        if *instance == self.instance {
            Ok(())
        } else {
            Err(format!("{fact} for {instance}, but the plan has {}", self.instance))
        }
    }

    pub(super) fn stop(&mut self, e: &InstanceStopRequested, recorded: &Recorded) -> Result<(), String> {
        self.check_instance("InstanceStopRequested", &e.instance)?;
        self.return_types = e.return_types.clone();
        self.baseline = e.baseline.or(self.baseline);
        self.process_before = e.process.or(self.process_before);
        self.recovery_start = Some(recorded.revision);

        if matches!(self.step, Step::Started | Step::Rejoined) {
            // A second stop and start also produces a new process, so it counts as the single reboot that the node may
            // get.
            self.rebooted = true;
            self.stop_refused = None;
            self.stop_seen = None;
        }

        self.stop_seen.get_or_insert(recorded.seen);
        self.intend(Step::Stopping, e.attempt, recorded);
        Ok(())
    }

    pub(super) fn modify(&mut self, e: &TypeModificationRequested, recorded: &Recorded) -> Result<(), String> {
        let to = &e.instance_type;
        if !self.return_types.contains(to) {
            return Err(format!("TypeModificationRequested to {to}, which the stop intent does not list"));
        }
        self.intended_type = Some(to.clone());
        self.intend(Step::Modifying, e.attempt, recorded);
        Ok(())
    }

    pub(super) fn start(&mut self, e: &InstanceStarted, recorded: &Recorded) {
        self.started_type = Some(e.instance_type.clone());
        self.reboot_refused = None;
        self.kept_running = false;
        self.started_by_recovery |= e.return_ticket;
        self.reach(Step::Started, recorded);
    }

    pub(super) fn fail_to_start(&mut self, e: &InstanceStartFailed, recorded: &Recorded) {
        if self.failed_starts.len() >= FAILED_STARTS_MAX {
            self.failed_starts.remove(0);
        }
        self.failed_starts.push(FailedStart {
            instance_type: InstanceType(excerpt(&e.instance_type.0)),
            code: excerpt(&e.code),
            again: e.again,
            seen: recorded.seen,
        });
        self.reach(Step::StartFailed, recorded);
    }

    pub(super) fn request_reboot(&mut self, e: &InstanceRebootRequested, recorded: &Recorded) {
        self.rebooted = true;
        self.intend(Step::Rebooting, e.attempt, recorded);
    }

    pub(super) fn reboot(&mut self, e: &InstanceRebooted, recorded: &Recorded) {
        self.reboot_refused = e.code.as_deref().filter(|code| is_permanent_reboot_failure(code)).map(excerpt);
        self.kept_running = false;
        self.reach(Step::Started, recorded);
    }

    /// Applies the start of a task that replaces the stop.
    pub(super) fn begin_task(&mut self, e: &TaskStarted, recorded: &Recorded) -> Result<(), String> {
        self.check_instance("TaskStarted", &e.instance)?;
        self.process_before = e.process.or(self.process_before);
        // Older workers recorded no end for an interrupted attempt.
        self.task_may_have_run |= self.step == Step::Task;

        // A rerun may start on a node that has lost its data and been refilled, so it is no reference for that data.
        if !self.task_may_have_run {
            self.baseline = e.baseline.or(self.baseline);
            self.process_before_task = self.process_before;
            self.stop_seen = Some(recorded.seen);
        }
        self.intend(Step::Task, e.attempt, recorded);
        Ok(())
    }

    pub(super) fn end_task(&mut self, e: &TaskEnded, recorded: &Recorded) {
        self.task_may_have_run |= e.code.as_deref() != Some(reason::NOT_BEGUN);
        if e.code.as_deref() == Some(reason::PUT_OFF) {
            // A suspended task may have run all night. That time does not count towards the node timeout.
            self.selected_seen = self.selected_seen.after(recorded.seen.since(self.step_seen));
        }
        if matches!(e.code.as_deref(), Some(reason::NOT_BEGUN | reason::PUT_OFF | reason::INTERRUPTED)) {
            self.reach(Step::Selected, recorded);
            return;
        }

        // The task counts as the single reboot that an unresponsive node may get.
        self.rebooted = true;
        self.recovery_start = Some(recorded.revision);
        self.started_type = Some(self.old_type.clone());
        self.kept_running = !e.restarted;
        self.reach(Step::Started, recorded);
    }

    /// Applies a `ForeignChangeSeen` event to the current node.
    pub(super) fn apply_external_change(&mut self, e: &ForeignChangeSeen, recorded: &Recorded) {
        match e.what.as_str() {
            // The instance was stopped externally after this update started it. The update must still recover it.
            reason::INSTANCE_STOPPED if matches!(self.step, Step::Started | Step::Rejoined) => {
                self.reach(Step::Stopped, recorded)
            }
            reason::INSTANCE_TYPE => self.foreign_type = Some(e.found.as_str().into()),
            reason::FENCE_NOT_WRITTEN if self.step < Step::Stopping => {
                self.fence_refused = Some(e.found.clone());
                self.reach(Step::Selected, recorded);
            }
            // The stop for a rollback did not happen, so the process that is still running is the one that must catch
            // up.
            reason::STOP_NOT_DONE if self.step == Step::Stopping && self.started_type.is_some() => {
                self.process_before = None;
                self.stop_refused = stop_refusal(e);
                self.reach(Step::Started, recorded);
            }
            // The stop did not happen, or affected another machine. The node stays in service.
            reason::STOP_NOT_DONE if matches!(self.step, Step::Stopping | Step::Started) => {
                self.stop_refused = stop_refusal(e);
                self.reach(Step::Selected, recorded);
            }
            _ => {}
        }
    }
}

impl State {
    /// Remembers that a type lacked capacity in the node's zone.
    pub(super) fn note_capacity_shortage(&mut self, e: &InstanceStartFailed, seen: Moment) {
        if lacks_capacity(&e.code) && self.lacked.len() < FAILED_STARTS_MAX {
            let zone = self.member(&e.node).and_then(|member| member.zone.clone());
            self.lacked.insert((InstanceType(excerpt(&e.instance_type.0)), zone), seen);
        }
    }

    /// Forgets a lack of capacity after a successful start with that type in that zone.
    pub(super) fn clear_capacity_shortage(&mut self, e: &InstanceStarted) {
        if let Some(zone) = self.member(&e.node).map(|member| member.zone.clone()) {
            self.lacked.remove(&(e.instance_type.clone(), zone));
        }
    }
}
