//! The simulated command and hooks. A run continues when its worker dies, and so does a restart that it has scheduled.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::domain::ids::ClusterName;
use esdb_rollout_core::domain::reason::Code;
use esdb_rollout_core::event::{OnRestartTimeout, Reason, Run};
use esdb_rollout_core::lifecycle::action::Call;
use esdb_rollout_core::ports::EventLog;
use esdb_rollout_worker::{AroundNode, Commands, Job, RunResult, Terms, unknown_command};
use tokio::time::sleep;

use crate::bugs::Bug;
use crate::invariants::{AFTER_NODE, BEFORE_NODE, WHILE_OUT};
use crate::lasting::replace_without_volume;
use crate::maintenance::{COMMAND_LIMIT, Declared, HOOK_LIMIT, Hook, RESTART_WAIT, Refused};
use crate::ports::{FaultyPorts, Shared};
use crate::scenario::FaultKind;

const UPGRADE: &str = "upgrade";

#[async_trait]
impl Commands for FaultyPorts {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        if self.hook(&run.command).is_some() {
            if self.hooks.lack_variables {
                return Err(Reason::of(Code::COMMAND_REFUSED, "a variable is not set", "a value", "set it"));
            }
            return Ok(Terms::new(HOOK_LIMIT, false));
        }

        if run.command != UPGRADE {
            return Err(unknown_command(run, &[UPGRADE]));
        }

        let script = self.shared.script;
        let mut terms = Terms::new(COMMAND_LIMIT, script.declared != Declared::Nothing).with_restart_wait(RESTART_WAIT);
        if script.declared == Declared::Machine && self.shared.bug != Some(Bug::AcceptsAServiceRestartForAReboot) {
            terms = terms.restarting_the_machine();
        }
        if self.shared.bug == Some(Bug::IgnoresAMissingRestart) {
            terms = terms.on_restart_timeout(OnRestartTimeout::Continue);
        }
        Ok(if script.parks { terms.on_restart_timeout(OnRestartTimeout::Park) } else { terms })
    }

    fn around(&self, _: &ClusterName, when: AroundNode) -> Option<Run> {
        let name = match when {
            AroundNode::BeforeNode => BEFORE_NODE,
            AroundNode::AfterNode => AFTER_NODE,
            AroundNode::WhileOut => WHILE_OUT,
        };
        self.hook(name).map(|_| Run::of(name))
    }

    fn client(&self, _: &ClusterName) -> Option<Arc<dyn EventLog>> {
        Some(self.client.clone())
    }

    async fn run(&self, job: Job) -> RunResult {
        let n = self.shared.checker(|c| c.of_instance(&job.instance.0));
        let n = n.expect("a node of the cluster");
        let hook = self.hook(&job.run.command);
        assert!(hook.is_none() || !self.hooks.lack_variables, "a hook runs without its variables");
        let result = match hook {
            Some((WHILE_OUT, hook)) => self.poll(hook).await,
            Some((name, hook)) => self.run_hook(name, hook, n, &job).await,
            None => self.run_command(n, &job).await,
        };

        let result = match self.shared.bug {
            Some(bug) => bug.result(result),
            None => result,
        };
        self.deliver(result).await
    }
}

/// The result of a run that exits with code 0 or 1.
fn exits(succeeds: bool) -> RunResult {
    if succeeds {
        RunResult::new(None, vec![]).with_exit_code(Some(0))
    } else {
        RunResult::new(Some("exit code 1".to_owned()), vec![]).with_exit_code(Some(1))
    }
}

impl FaultyPorts {
    /// The hook in this worker's configuration whose command has this name.
    fn hook(&self, command: &str) -> Option<(&'static str, Hook)> {
        let hooks = self.hooks;
        let all = [(BEFORE_NODE, hooks.before_node), (AFTER_NODE, hooks.after_node), (WHILE_OUT, hooks.while_out)];
        let (name, hook) = all.into_iter().find(|(name, _)| *name == command)?;
        Some((name, hook?))
    }

    /// How long a run takes, and whether it succeeds.
    fn draw_run(&self, takes: (u64, u64), fails: u32) -> (Duration, bool) {
        let (least, most) = takes;
        let is_faulty = self.shared.faulty.load(Ordering::SeqCst);
        let duration = self.draw(|r| r.millis(least, most));
        let has_failed = is_faulty && self.draw(|r| r.percent(fails));
        (duration, !has_failed)
    }

    /// Runs a health check. It changes nothing, so it is not a site for a planned crash.
    async fn poll(&self, hook: Hook) -> RunResult {
        self.may_die("before a health check").await;
        let (takes, succeeds) = self.draw_run(hook.takes, hook.fails);
        sleep(takes).await;
        let me = self.process.incarnation;
        self.shared.observe(|checker, world| checker.polled(world.now(), me, succeeds));
        exits(succeeds)
    }

    async fn run_hook(&self, name: &'static str, hook: Hook, n: usize, job: &Job) -> RunResult {
        if self.shared.bug.is_some_and(|bug| bug.skips(name)) {
            return exits(true);
        }

        let planned = self.before_action(&format!("{name} of {}", job.node)).await;
        let (takes, succeeds) = self.draw_run(hook.takes, hook.fails);
        let me = self.process.incarnation;
        let run = self.shared.observe(|checker, world| checker.hook_begins(world.now(), me, name, n, job.id));

        let shared = self.shared.clone();
        let task = tokio::spawn(async move {
            sleep(takes).await;
            shared.observe(|checker, world| checker.run_ends(world.now(), run, succeeds));
        });

        self.crash_point(FaultKind::CrashDuring, planned).await;
        task.await.expect("the run does not panic");
        self.crash_point(FaultKind::CrashAfter, planned).await;
        exits(succeeds)
    }

    async fn run_command(&self, n: usize, job: &Job) -> RunResult {
        let planned = self.before_action(&format!("{UPGRADE} on {}", job.node)).await;
        let me = self.process.incarnation;
        let script = self.shared.script;
        let id = if self.shared.bug == Some(Bug::ChangesTheRunId) { self.draw(|r| r.uuid()) } else { job.id };
        let run = self.shared.observe(|checker, world| {
            // A command may take the node out of service, so the rules for a stop apply.
            checker.call(world, me, &Call::RebootInstance { instance: job.instance.clone() });
            checker.command_begins(world.now(), n, id)
        });

        let is_refused = match script.refused {
            Refused::Never => false,
            Refused::Reruns => self.shared.observe(|checker, _| checker.is_rerun(run)),
            Refused::Percent(percent) => self.draw(|r| r.percent(percent)),
        };

        let is_faulty = self.shared.faulty.load(Ordering::SeqCst);
        if is_refused && is_faulty {
            self.shared.observe(|checker, world| checker.command_is_refused(world.now(), run));
            self.crash_point(FaultKind::CrashDuring, planned).await;
            self.crash_point(FaultKind::CrashAfter, planned).await;
            return exits(false).without_effect();
        }

        if script.skips_reruns && self.shared.checker(|checker| checker.has_restarted_since_selection(n)) {
            self.shared.observe(|checker, world| checker.run_ends(world.now(), run, true));
            self.crash_point(FaultKind::CrashDuring, planned).await;
            self.crash_point(FaultKind::CrashAfter, planned).await;
            return exits(true).without_pending_restart();
        }

        let times_out = script.times_out && is_faulty && !self.shared.checker(|c| c.has_given_up_a_restart());
        let (takes, succeeds) = self.draw_run(script.takes, script.fails);
        let succeeds = succeeds && !times_out;
        // Half of the scripts return right after they have restarted the service.
        let until_restart = self.draw(|r| if r.percent(50) { takes } else { r.millis(0, takes.as_millis() as u64) });
        let scheduled_restart = script.restarts_after.map(|(least, most)| self.draw(|r| r.millis(least, most)));

        let shared = self.shared.clone();
        let task = tokio::spawn(async move {
            sleep(until_restart).await;
            if script.replaces == Some(n) {
                shared.observe(|checker, world| replace_without_volume(checker, world, n));
            }
            if script.restarts_service {
                shared.observe(|checker, world| {
                    if let Some(version) = script.installs {
                        world.install(n, version);
                    }
                    world.kill(n);
                    if script.formats == Some(n) && is_faulty {
                        checker.format_volume(world, n);
                    }
                    checker.restarted_by_us(world, n);
                });
            }

            sleep(takes - until_restart).await;
            shared.observe(|checker, world| checker.run_ends(world.now(), run, succeeds));
            if let Some(delay) = scheduled_restart {
                schedule_restart(shared, n, run, delay);
            }
        });

        if self.shared.bug == Some(Bug::DoesNotWaitForTheCommand) {
            return exits(true);
        }

        self.crash_point(FaultKind::CrashDuring, planned).await;
        task.await.expect("the run does not panic");
        self.crash_point(FaultKind::CrashAfter, planned).await;

        let restarts = scheduled_restart.is_some() || (script.restarts_service && script.declared == Declared::Service);
        if script.signals && !restarts && !times_out {
            exits(succeeds).without_pending_restart()
        } else {
            exits(succeeds)
        }
    }
}

/// Behaves like `shutdown -r`: a later run replaces the schedule, and stopping the instance clears it.
fn schedule_restart(shared: Arc<Shared>, n: usize, run: usize, delay: Duration) {
    let script = shared.script;
    shared.checker(|checker| checker.restart_scheduled(n, run, script.declared == Declared::Machine));
    tokio::spawn(async move {
        sleep(delay).await;
        shared.observe(|checker, world| {
            if checker.restart_is_scheduled(n, run) {
                world.restart_from_inside(n, script.outage);
                checker.scheduled_restart_happens(world, n);
            }
        });
    });
}
