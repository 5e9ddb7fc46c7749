//! The state of the current node's update.

use std::collections::BTreeMap;

use super::{Recorded, Step};
use crate::domain::catch_up::Baseline;
use crate::domain::ec2::{CallClass, classify};
use crate::domain::ids::{InstanceId, InstanceType, NodeName, ProcessId, Revision};
use crate::domain::time::Moment;
use crate::event::{CaughtUp, NodeRejoined, PhaseSeconds, PlannedMember, Role};

/// An intent whose outcome has not been recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenIntent {
    pub revision: Revision,
    /// When this process first saw the intent.
    pub seen: Moment,
}

/// A priority that this update lowered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lowered {
    /// The original priority.
    pub original: i32,
    /// The lowered priority.
    pub to: i32,
}

/// The fencing tag on the current node's instance, from the first intent to write it until it is removed or its removal
/// is abandoned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    /// The value in the latest intent to write the tag.
    pub value: String,
    /// When this process first saw that intent. Its call may be in flight for a while afterwards.
    pub asked_seen: Moment,
    /// Whether EC2 has confirmed the tag.
    pub stands: bool,
    /// The value in the latest intent to remove the tag.
    pub remove: Option<String>,
}

/// A failed attempt to start the instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedStart {
    pub instance_type: InstanceType,
    pub code: String,
    /// Whether a retry with the same type can succeed.
    pub again: bool,
    /// When this process first saw the failure.
    pub seen: Moment,
}

/// The current node: the one that is being updated.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeUpdate {
    pub node: NodeName,
    /// The node's role when it was selected.
    pub role: Role,
    pub instance: InstanceId,
    /// The instance type when the node was selected, which is known to start.
    pub old_type: InstanceType,
    /// The target type: the plan's new type, or its old type during a rollback.
    pub wanted_type: InstanceType,
    /// Whether the node was already updated, and is now being rolled back.
    pub rolling_back: bool,
    pub step: Step,
    /// When this process first saw the current step.
    pub step_seen: Moment,
    /// The start of the node timeout: when this process first saw the selection, plus any time suspended since.
    pub selected_seen: Moment,
    /// The intent whose outcome is pending, if any.
    pub intent: Option<OpenIntent>,
    /// The lowered priority, until it is restored.
    pub lowered: Option<Lowered>,
    /// The number of intents of the current kind so far.
    pub attempt: u32,
    /// The number of attempts to lower the priority so far.
    pub lowerings: u32,
    pub resignations: u32,
    /// The leader's epoch at the latest resignation.
    pub led_in: Option<i32>,
    /// The log positions before the stop, or before the task's first attempt.
    pub baseline: Option<Baseline>,
    /// The process that was stopped, or that ran before the task's latest attempt.
    pub process_before: Option<ProcessId>,
    /// The process that ran before the task's first attempt. One that never started does not count.
    pub process_before_task: Option<ProcessId>,
    /// Whether an earlier attempt of the task may have started.
    pub task_may_have_run: bool,
    /// The types with which the instance may be started again. The original type is last.
    pub return_types: Vec<InstanceType>,
    /// The revision of the latest stop intent, which authorizes a recovery start.
    pub recovery_start: Option<Revision>,
    /// When this process first saw the first intent of the latest stop, or the task's first attempt.
    pub stop_seen: Option<Moment>,
    /// The type in the latest modification intent.
    pub intended_type: Option<InstanceType>,
    /// The reason why the stop failed permanently, if it did.
    pub stop_refused: Option<String>,
    pub fence: Option<Fence>,
    /// The number of intents to write the tag.
    pub tags: u32,
    /// The reason why the tag could not be written, if so.
    pub fence_refused: Option<String>,
    pub started_type: Option<InstanceType>,
    /// Whether the instance was started without a recorded intent, as in a recovery start.
    pub started_by_recovery: bool,
    /// A type that was set externally while this update had the instance stopped.
    pub foreign_type: Option<InstanceType>,
    /// Whether the single permitted reboot, or a second stop and start, has been requested.
    pub rebooted: bool,
    /// The reason why the reboot failed permanently, if it did.
    pub reboot_refused: Option<String>,
    /// Whether the node's process kept running throughout its task, and has not been restarted since.
    pub kept_running: bool,
    pub failed_starts: Vec<FailedStart>,
    /// The node's first recorded gossip entry after the start.
    pub rejoined: Option<NodeRejoined>,
    /// The recorded catch-up.
    pub caught_up: Option<CaughtUp>,
    /// When each step was first reached, for the report.
    pub marks: BTreeMap<Step, jiff::Timestamp>,
}

impl NodeUpdate {
    /// Whether a stop of the instance has been requested since the node was selected.
    pub(crate) fn has_stop_intent(&self) -> bool {
        !self.return_types.is_empty()
    }

    /// The process that ran before the stop, or before any attempt of the task. Every later one may lack the data.
    pub(crate) fn original_process(&self) -> Option<ProcessId> {
        if self.has_stop_intent() { self.process_before } else { self.process_before_task }
    }

    /// Whether the node is a read-only replica that did not respond when its stop or task was requested.
    pub(crate) fn is_replica_that_was_down(&self) -> bool {
        self.role == Role::ReadOnlyReplica && self.baseline.is_none() && self.stop_seen.is_some()
    }

    /// Whether the node's update may end although the node is out of service.
    pub(crate) fn may_be_given_up(&self) -> bool {
        self.is_replica_that_was_down() && matches!(self.step, Step::StartFailed | Step::Started | Step::Rejoined)
    }

    /// Whether no other type is left to try after `t`. A task lists no types, and keeps the one that it found.
    pub(crate) fn is_last_type(&self, t: &InstanceType) -> bool {
        t == self.return_types.last().unwrap_or(&self.old_type)
    }

    /// The last failed start, if EC2 refused it for the caller's permissions or credentials, and only another caller or
    /// a repair can help. A denied type change does not count while another type is left to try.
    pub(crate) fn refused_caller(&self) -> Option<&FailedStart> {
        if !(Step::Stopped..Step::Started).contains(&self.step) {
            return None;
        }

        let failure = self.failed_starts.last()?;
        let class = classify(&failure.code);
        let is_denied_last_type = class == CallClass::Denied && self.is_last_type(&failure.instance_type);
        if class == CallClass::Unauthenticated || is_denied_last_type { Some(failure) } else { None }
    }

    /// The state of a newly selected node whose instance has the type `has`.
    pub fn new(member: &PlannedMember, has: InstanceType, rolling_back: bool, role: Role, recorded: &Recorded) -> Self {
        Self {
            node: member.node.clone(),
            role,
            instance: member.instance.clone(),
            old_type: has,
            wanted_type: if rolling_back { &member.old_type } else { &member.new_type }.clone(),
            rolling_back,
            step_seen: recorded.seen,
            selected_seen: recorded.seen,
            attempt: 1,
            marks: BTreeMap::from([(Step::Selected, recorded.at)]),
            ..Self::default()
        }
    }

    /// When the node's task was first started, unless the instance has been stopped since the node was selected.
    pub fn task_started_at(&self) -> Option<jiff::Timestamp> {
        if self.marks.contains_key(&Step::Stopping) {
            return None;
        }
        self.marks.get(&Step::Task).copied()
    }

    /// Whether the node's task is running, or has ended and the node has neither rejoined nor been stopped since.
    pub(crate) fn is_in_task(&self) -> bool {
        let was_stopped = self.marks.range(Step::Stopping..Step::Started).next().is_some();
        self.step == Step::Task || (self.step == Step::Started && !was_stopped)
    }

    /// The name of the current phase, for display.
    pub fn doing(&self) -> &'static str {
        if self.step == Step::Task { "running a task" } else { self.step.name() }
    }

    /// Applies an intent, which starts or retries a step.
    pub(super) fn intend(&mut self, step: Step, attempt: u32, recorded: &Recorded) {
        self.attempt = attempt;
        self.go(step, Some(OpenIntent { revision: recorded.revision, seen: recorded.seen }), recorded);
    }

    /// Applies an outcome, which closes any open intent.
    pub(super) fn reach(&mut self, step: Step, recorded: &Recorded) {
        self.go(step, None, recorded);
    }

    fn go(&mut self, step: Step, intent: Option<OpenIntent>, recorded: &Recorded) {
        if self.step != step {
            self.step_seen = recorded.seen;
            self.marks.entry(step).or_insert(recorded.at);
        }
        self.step = step;
        self.intent = intent;
    }

    /// The attempt number of the next intent for `step`.
    pub fn next_attempt(&self, step: Step) -> u32 {
        if self.step == step { self.attempt.saturating_add(1) } else { 1 }
    }

    /// The duration of each phase up to `now`, from the timestamps of the events.
    pub fn phases(&self, now: jiff::Timestamp) -> PhaseSeconds {
        let mark = |step: Step| self.marks.get(&step).copied();
        let selected = mark(Step::Selected).unwrap_or(now);
        let stopping = mark(Step::Stopping).or_else(|| mark(Step::Task)).unwrap_or(now);
        let stopped = mark(Step::Stopped).unwrap_or(stopping);
        let modified = mark(Step::Modified).unwrap_or(stopped);
        let started = mark(Step::Started).unwrap_or(modified);
        let rejoined = mark(Step::Rejoined).unwrap_or(started);
        let caught_up = mark(Step::CaughtUp).unwrap_or(now);

        let between = |a: jiff::Timestamp, b: jiff::Timestamp| round_ms(b.duration_since(a).as_secs_f64().max(0.0));
        PhaseSeconds {
            prepare: between(selected, stopping),
            stop: between(stopping, stopped),
            modify: between(stopped, modified),
            start: between(modified, started),
            rejoin: between(started, rejoined),
            catch_up: between(rejoined, caught_up),
            total: between(selected, caught_up),
        }
    }
}

/// Rounds seconds to milliseconds, so that stored numbers are short.
pub fn round_ms(seconds: f64) -> f64 {
    (seconds * 1000.0).round() / 1000.0
}
