//! The wait for a declared restart. After a command that declares a restart, the node counts as out of service until
//! the restart is seen, whatever the command's outcome.
//!
//! The node may still be serving during the wait, because `shutdown -r +1` returns at once. If the update moved on to
//! the next voter at that point, both nodes could be down at the same time.

use crate::domain::cluster::NodeState;
use crate::domain::ids::NodeName;
use crate::domain::reason::{self, Code};
use crate::domain::time::{Moment, lasting};
use crate::event::{
    DeclaredRestart, Event, GateName, OnRestartTimeout, Operation, Outcome, RestartAwaited, RestartKind,
    RestartNotSeen, RestartSeen, TagRequested,
};
use crate::lifecycle::state::{NodeUpdate, Step, round_ms};
use crate::update::Decision;
use crate::update::decide::DecisionContext;
use crate::update::fold::{PendingRestart, duration, ends_a_node_update};

/// How far the wait for a declared restart has come.
enum RestartStatus {
    /// This event shows the restart, or the process that it must replace.
    Progressed(Box<Event>),
    Awaited,
    /// The time limit has passed, and the update continues without the restart.
    GivenUp,
    /// The time limit has passed, and the update must park.
    Overdue,
}

/// Whether the event marks the node as back in service, or ends its update.
fn releases_the_node(event: &Event) -> bool {
    match event {
        Event::NodeFailed(failed) => !reason::is_instance_gone(&failed.code),
        Event::NodeRejoined(_) | Event::CaughtUp(_) | Event::TagRequested(TagRequested { remove: true, .. }) => true,
        _ => ends_a_node_update(event) || event.ends_the_update(),
    }
}

impl DecisionContext<'_> {
    /// The step that replaces the proposal while the node's command may still be running or may still restart it.
    pub(in crate::update) fn outstanding_restart(&self) -> Option<Decision> {
        let Operation::Run(command) = &self.update.spec.operation else { return None };
        let task = &command.command;
        if let Some(step) = self.restart_before_rerun(task) {
            return Some(step);
        }
        if let Some(step) = self.command_outlives_instance(task) {
            return Some(step);
        }
        if !self.proposed().iter().any(releases_the_node) {
            return None;
        }

        let current = self.state.current.as_ref()?;

        // A command with an unknown outcome may still be running. The wait for its restart begins once it has exited.
        let mut exited = None;
        if let Some(run) = &self.update.task.run
            && run.ended == Some(Outcome::Unknown)
        {
            match self.command_exited(task, &current.node, run) {
                Ok(at) => exited = Some(at),
                Err(wait) => return Some(*wait),
            }
        }

        let pending = self.update.task.restart.as_ref()?;
        let since = exited.map_or(pending.since, |exited| exited.max(pending.since));
        let status = self.restart_status(current, pending, since);
        Some(self.step_for_restart(status, task, current, pending, since))
    }

    /// Holds back the failure of a terminated node until its command has exited. The command runs on the worker's machine,
    /// where it would overlap with `after_node` or the next update. The park sends the alert meanwhile.
    fn command_outlives_instance(&self, task: &str) -> Option<Decision> {
        let [Event::NodeFailed(failed)] = self.proposed() else { return None };
        if !reason::is_instance_gone(&failed.code) {
            return None;
        }

        let run = self.update.task.run.as_ref()?;
        let has_no_known_outcome = matches!(run.ended, None | Some(Outcome::Unknown));
        let may_be_running = has_no_known_outcome && self.command_exited(task, &failed.node, run).is_err();
        if !may_be_running {
            return None;
        }

        let state = if failed.code == reason::INSTANCE_TERMINATED { "was terminated" } else { "is unknown to EC2" };
        let found = format!("the instance of {} {state}; the update fails once {task} has exited", failed.node);
        // Two reasons for a park would keep replacing each other.
        Some(match self.state.parked {
            Some(_) => self.wait(None, Code::INSTANCE_TERMINATED, found),
            None => self.park(None, Code::INSTANCE_TERMINATED, found, failed.remedy.clone()),
        })
    }

    /// Tracks the restart that an interrupted command may have scheduled. This applies while the command cannot be run
    /// again, for example during a pause.
    fn restart_before_rerun(&self, task: &str) -> Option<Decision> {
        let current = self.state.current.as_ref()?;
        let pending = self.update.task.restart.as_ref()?;
        if current.step.out_of_service() {
            return None;
        }

        // Only a wait is replaced, and not one that offers the update to another worker.
        let waits_on_this_worker = self.proposal.waiting().is_some_and(|waiting| !waiting.for_another);
        if !waits_on_this_worker {
            return None;
        }

        if self.own_entry(&current.node).is_none() {
            // The wait does not time out while the node is down.
            let detail = format!("waiting for {} to restart after {task}", current.node);
            return Some(self.restart_wait(current, detail));
        }

        let is_parked_for_another_reason =
            self.state.parked.is_some() && !self.is_parked(Some(GateName::Restart), Code::RESTART_NOT_SEEN);
        match self.restart_status(current, pending, pending.since) {
            // The two reasons would keep replacing each other.
            RestartStatus::Overdue if is_parked_for_another_reason => None,
            status => Some(self.step_for_restart(status, task, current, pending, pending.since)),
        }
    }

    fn restart_wait(&self, current: &NodeUpdate, detail: String) -> Decision {
        if !current.step.out_of_service()
            && let Some(delay) = self.silence_delay()
        {
            return delay;
        }
        self.delay(None, Code::RESTART_AWAITED, detail)
    }

    /// Whether a restart counts only if it begins after the command has ended. This applies to a machine restart. It
    /// also applies to a node that was already down, because that node returns with a new process whatever the command
    /// does.
    pub(super) fn needs_later_restart(&self, current: &NodeUpdate, declared: &DeclaredRestart) -> bool {
        let was_down = self.update.task.run.as_ref().is_some_and(|run| !run.node_responded);
        declared.kind == RestartKind::Machine || was_down || current.marks.contains_key(&Step::Stopped)
    }

    /// Whether a declared restart is still pending when its command ends.
    pub(super) fn is_restart_pending(&self, current: &NodeUpdate, declared: &DeclaredRestart) -> bool {
        self.needs_later_restart(current, declared) || !self.has_restarted(current)
    }

    /// The process that serves after `moment`. A process that is still starting does not count: it may exit by itself
    /// to truncate its log, which is not the declared restart.
    pub(super) fn serving_since(&self, node: &NodeName, moment: Moment) -> Option<RestartAwaited> {
        let entry = self.own_entry_since(node, moment)?;
        let serves = matches!(entry.state, NodeState::Leader | NodeState::Follower | NodeState::ReadOnlyReplica);
        serves.then(|| RestartAwaited { node: node.clone(), process: entry.process })
    }

    /// The event that shows the restart, or the process that it must replace.
    fn restart_progress(&self, current: &NodeUpdate, pending: &PendingRestart, since: Moment) -> Option<Event> {
        let node = &current.node;
        let needs_later_restart = self.needs_later_restart(current, &pending.declared);
        if needs_later_restart && pending.serving.is_none() {
            return self.serving_since(node, since).map(Event::from);
        }

        let process = self.own_entry(node)?.process;
        let has_restarted =
            if needs_later_restart { pending.serving != Some(process) } else { self.has_restarted(current) };
        has_restarted.then(|| RestartSeen { node: node.clone(), process }.into())
    }

    /// Judges the wait that began at `since`.
    fn restart_status(&self, current: &NodeUpdate, pending: &PendingRestart, since: Moment) -> RestartStatus {
        if let Some(progress) = self.restart_progress(current, pending, since) {
            return RestartStatus::Progressed(Box::new(progress));
        }
        if self.now.since(since) < duration(pending.declared.wait_seconds) {
            return RestartStatus::Awaited;
        }

        // A cancellation counts as an override, because a cancelled update refuses `retry` and will not touch another
        // node.
        let is_overridden = self.is_overridden(GateName::Restart) || self.state.cancelled.is_some();
        let parks = match pending.declared.on_timeout {
            OnRestartTimeout::Continue => false,
            OnRestartTimeout::Park => true,
            OnRestartTimeout::ParkIfNoRestart => self.succeeded_without_a_restart(current) && !self.state.goes_back(),
        };
        if parks && !is_overridden { RestartStatus::Overdue } else { RestartStatus::GivenUp }
    }

    /// Whether the command has succeeded and the node still runs its earlier process, so that the restart is probably
    /// still scheduled.
    fn succeeded_without_a_restart(&self, current: &NodeUpdate) -> bool {
        let has_succeeded = self.update.task.run.as_ref().is_some_and(|run| run.ended == Some(Outcome::Succeeded));
        let has_same_process =
            self.own_entry(&current.node).is_some_and(|own| Some(own.process) == current.process_before);
        has_succeeded && has_same_process
    }

    fn step_for_restart(
        &self,
        status: RestartStatus,
        task: &str,
        current: &NodeUpdate,
        pending: &PendingRestart,
        since: Moment,
    ) -> Decision {
        let node = &current.node;
        match status {
            RestartStatus::Progressed(progress) => Decision::record(*progress),
            RestartStatus::Awaited => {
                let limit = duration(pending.declared.wait_seconds);
                let what = pending.declared.kind.name();
                let early = self.update.early_restart().map(|early| format!("; {early}")).unwrap_or_default();
                let detail = format!(
                    "{task} has ended; waiting up to {} for the {what} of {node} to restart{early}",
                    lasting(limit)
                );
                self.restart_wait(current, detail)
            }
            RestartStatus::GivenUp => {
                let waited_seconds = round_ms(self.now.since(since).as_secs_f64());
                Decision::record(RestartNotSeen { node: node.clone(), task: task.to_owned(), waited_seconds })
            }
            RestartStatus::Overdue => self.park_for_missing_restart(task, node, &pending.declared),
        }
    }

    fn park_for_missing_restart(&self, task: &str, node: &NodeName, declared: &DeclaredRestart) -> Decision {
        let limit = duration(declared.wait_seconds);
        let what = declared.kind.name();
        let found = match self.update.early_restart() {
            Some(early) => format!("{node}: {early}; no other restart followed"),
            None => format!("the {what} of {node} has not restarted"),
        };
        let found = format!("{found} within {} after {task}", lasting(limit));
        let remedy = format!(
            "the update continues automatically once it restarts; if no restart is scheduled on it, continue without one: `esdb-rollout retry {}`; a command that restarts nothing should create the file $ESDB_ROLLOUT_NO_RESTART_FILE",
            self.observed.update
        );
        self.park(Some(GateName::Restart), Code::RESTART_NOT_SEEN, found, remedy)
    }
}
