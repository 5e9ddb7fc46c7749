//! A configured command as the task of a node. The command runs at least once. After a worker crash it runs again with
//! the same id, but only when the first run is certain to have exited. A command that restarts its node is tried three
//! times at most.

use std::time::Duration;

use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::event::{CommandTerms, DeclaredRestart, Operation, RestartKind};
use crate::lifecycle::observed::InstanceSeen;
use crate::plan::ResolvedSpec;
use crate::update::decide::DecisionContext;
use crate::update::decide::intent::EffectStatus;
use crate::update::decide::task::{OpenTask, RunEnd, instance_was_stopped};
use crate::update::fold::{TaskRun, duration};
use crate::update::{CommandReport, Decision, EffectReport, Update};

/// How long a command may keep the instance stopped. This applies to a command that restarts the machine, which it may
/// do by stopping and starting the instance.
const OWN_STOP_MAX: Duration = Duration::from_mins(1);

impl Update {
    /// The server version that the command must leave on the current node. What a started command restarts is in the
    /// stream, so every worker expects the same.
    pub(in crate::update) fn expected_version<'a>(&'a self, configured: &'a ResolvedSpec) -> Option<&'a str> {
        match (&self.spec.operation, self.task.run.as_ref().and_then(|run| run.terms)) {
            (Operation::Run(run), Some(terms)) => run.expected_version(terms.restart.is_some()),
            _ => configured.expected_version(),
        }
    }
}

impl DecisionContext<'_> {
    /// The timeout and the declared restart of the requested command, according to this worker's configuration.
    pub(in crate::update) fn configured_terms(&self) -> Option<CommandTerms> {
        match &self.signals.setup.command {
            Some(Ok(terms)) => Some(*terms),
            Some(Err(_)) | None => None,
        }
    }

    /// Blocks while this worker's configuration lacks the request's command.
    pub(in crate::update) fn blocked_by_missing_command(&self, node: &NodeName) -> Option<Decision> {
        let Some(Err(reason)) = &self.signals.setup.command else { return None };
        Some(self.offer_lease(node, Code::COMMAND_UNKNOWN, format!("{}; {}", reason.found, reason.remedy)))
    }

    fn terms(&self, run: &TaskRun) -> Option<CommandTerms> {
        run.terms.or_else(|| self.configured_terms())
    }

    /// Returns the moment by which the run's command had exited, or `Err` with a wait if it may still be running.
    pub(super) fn command_exited(&self, name: &str, node: &NodeName, run: &TaskRun) -> Result<Moment, Box<Decision>> {
        let wait = match self.effect_status(run.announced) {
            EffectStatus::Finished(at, _) => return Ok(at),
            EffectStatus::Expired => return Ok(run.announced.seen),
            EffectStatus::OtherProcess => match self.terms(run) {
                Some(terms) => match self.orphaned_command_exited(run.announced, duration(terms.timeout_seconds)) {
                    Ok(at) => return Ok(at),
                    Err(until) => self.await_orphaned_command(name, node, until),
                },
                None => self.await_command_terms(name, node),
            },
            EffectStatus::Unacknowledged | EffectStatus::Due(_) | EffectStatus::Running => {
                self.await_command_exit(format!("{name} is still running for {node}"))
            }
        };
        Err(Box::new(wait))
    }

    fn await_command_exit(&self, detail: String) -> Decision {
        self.during_task(self.waiting(None, Code::TASK_RUNS, detail, true))
    }

    /// This promises no rerun, because it is recorded before EC2 has shown whether the instance still exists.
    fn await_orphaned_command(&self, name: &str, node: &NodeName, until: jiff::Timestamp) -> Decision {
        let until = until.strftime("%H:%M:%S");
        self.await_command_exit(format!(
            "a previous worker may have started {name} on {node}, and it may run until {until} UTC"
        ))
    }

    fn await_command_terms(&self, name: &str, node: &NodeName) -> Decision {
        if let Some(not_configured) = self.blocked_by_missing_command(node) {
            return not_configured;
        }
        self.delay(None, Code::COMMAND_UNKNOWN, format!("the time limit of {name} is unknown"))
    }

    pub(in crate::update) fn command_step(&self, task: OpenTask<'_>, stopped: Option<&InstanceSeen>) -> Decision {
        let mut end = match (self.effect_status(task.run.announced), stopped) {
            (EffectStatus::Finished(at, EffectReport::Command(report)), _) => {
                return self.command_ended(task, at, report);
            }
            (EffectStatus::Running, None) => return self.task_waits(task, "is running"),
            (EffectStatus::Running, Some(seen)) if self.may_be_stopped_by_command(task.run, seen) => {
                let detail = format!(
                    "the instance of {} is {} while {} runs; it is started once it has been stopped for {} s",
                    task.current.node,
                    seen.instance.state,
                    task.name,
                    OWN_STOP_MAX.as_secs()
                );
                return self.delay(None, Code::INSTANCE_STOPPED, detail);
            }
            // Start the instance without waiting for the command. The node's update stays open until the command has
            // exited.
            (_, Some(_)) => instance_was_stopped(),
            (EffectStatus::Finished(..), None) => RunEnd::unknown("the worker could not wait for its exit"),
            (_, None) => match self.command_exited(task.name, &task.current.node, task.run) {
                Ok(_) => self.interrupted("the worker that started it has exited"),
                Err(waits) => return *waits,
            },
        };

        end.result.restart_pending = self.pending_declared_restart(task);
        self.end_task(task, end)
    }

    /// Whether the command may have stopped the instance to restart the machine, and still has time to start it.
    fn may_be_stopped_by_command(&self, run: &TaskRun, seen: &InstanceSeen) -> bool {
        let restarts_machine =
            self.restart_declared_by(run).is_some_and(|restart| restart.kind == RestartKind::Machine);
        let has_time =
            seen.instance.state == InstanceState::Stopping || self.now.since(seen.state_since) < OWN_STOP_MAX;
        restarts_machine && has_time
    }

    fn restart_declared_by(&self, run: &TaskRun) -> Option<DeclaredRestart> {
        self.terms(run)?.restart
    }

    /// The restart that the command declares, if it is still pending as the command ends.
    fn pending_declared_restart(&self, task: OpenTask<'_>) -> Option<DeclaredRestart> {
        self.restart_declared_by(task.run).filter(|restart| self.is_restart_pending(task.current, restart))
    }

    fn command_ended(&self, task: OpenTask<'_>, exited: Moment, report: &CommandReport) -> Decision {
        let node = &task.current.node;
        // Wait for a response from after the command's exit. An earlier response may come from a process that the
        // command stopped as its last action.
        if self.own_entry(node).is_some() && self.own_entry_since(node, exited).is_none() {
            return self.task_waits(task, "has exited");
        }

        // An attempt that had no effect says nothing about the restart that an earlier one may have scheduled.
        let is_untouched = report.had_no_effect && report.failure.is_some() && !task.run.is_rerun;
        let may_restart = !report.no_restart_pending && !is_untouched;
        let pending = if may_restart { self.pending_declared_restart(task) } else { None };

        let end = match &report.failure {
            Some(failure) => RunEnd::failed(failure.clone()),
            None => RunEnd::succeeded(),
        };
        let mut end = end.with_output(report.output.clone());
        end.result.exit_code = report.exit_code;
        end.result.restart_pending = pending;

        let mut entries = vec![self.task_ended(task, end)];
        // Record the serving process in the same append, because the machine may go down within a second.
        if pending.is_some_and(|restart| self.needs_later_restart(task.current, &restart))
            && let Some(serving) = self.serving_since(node, exited)
        {
            entries.push(serving.into());
        }
        Decision::Record(entries)
    }
}
