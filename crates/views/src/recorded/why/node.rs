//! Describes the current node's hook, task or step.

use super::Why;
use super::ending::when_cancelled;
use crate::domain::ids::NodeName;
use crate::domain::reason::{Code, HOOK_RUNS, NODE_SILENT, RESTART_AWAITED};
use crate::event::Operation;
use crate::lifecycle::limits::PERSON_AFTER;
use crate::lifecycle::state::{NodeUpdate, State, Step};
use crate::recorded::current_node::down_since;
use crate::text;
use crate::text::operation::noun;
use crate::text::{seconds_between, short_seconds};
use crate::update::{Activity, CurrentNode, History, Service};
use esdb_rollout_core::plan::license_advice;

/// Describes a running hook. Returns `None` if the worker that started the hook has exited, because the recorded
/// `hookRuns` delay already describes that case.
pub(super) fn running_hook(state: &State, history: &History, now: jiff::Timestamp) -> Option<Why> {
    let is_orphaned = state.delayed.as_ref().is_some_and(|delay| delay.reason == HOOK_RUNS);
    if is_orphaned {
        return None;
    }

    let (hook, started) = history.update().running_hook()?;
    let key = hook.hook.key();
    let elapsed = short_seconds(seconds_between(started, now));
    Some(Why::of(Code::HOOK_RUNS, format!("running {key} `{}` for {} ({elapsed})", hook.command, hook.node)))
}

/// Describes the current node from the start of its task until it rejoins, unless a recorded delay is more specific.
pub(super) fn in_task(state: &State, history: &History, now: jiff::Timestamp) -> Option<Why> {
    let update = history.update();
    let current = state.current.as_ref()?;
    let CurrentNode { node, activity, service, .. } = CurrentNode::of(state, update)?;
    if !activity.is_of_a_task() {
        return None;
    }

    // These delays add nothing to the node's condition, and may be out of date.
    let is_implied = |code: &str| [NODE_SILENT, RESTART_AWAITED].contains(&code);
    let has_specific_delay = state.delayed.as_ref().is_some_and(|delay| !is_implied(&delay.reason));
    if has_specific_delay {
        return None;
    }

    let is_running = activity == Activity::Task;
    let operation = &update.spec().operation;
    let task = if operation.stops_the_instance() { "the task".to_owned() } else { noun(operation) };
    let elapsed = short_seconds(seconds_in_step(current, now));
    let seconds_down = || down_since(history, node).map_or(0.0, |at| seconds_between(at, now));

    let (code, detail) = match (service, update.awaited_restart()) {
        (Service::AwaitsRestart, Some(restart)) => {
            let what = restart.kind.name();
            let limit = short_seconds(restart.wait_seconds);
            let advice = match update.early_restart() {
                Some(early) => format!("{early}; a command avoids this wait if it exits first: `shutdown -r +1`"),
                None => "a command can shorten that with $ESDB_ROLLOUT_NO_RESTART_FILE or restart_wait_seconds".into(),
            };
            let detail = format!(
                "waiting for the {what} of {node} to restart after {task} ({elapsed} of up to {limit}); {advice}"
            );
            (Code::RESTART_AWAITED, detail)
        }
        (Service::InTask, _) if is_running && state.cancelled.is_some() && matches!(operation, Operation::Run(_)) => {
            return Some(Why::of(Code::TASK_RUNS, text!("the update ends {}", when_cancelled(update))));
        }
        (Service::InTask, _) if is_running => (Code::TASK_RUNS, format!("running {task} on {node} ({elapsed})")),
        (Service::InTask, _) => {
            (Code::ANSWER_AWAITED, format!("{task} has finished; checking that {node} responds ({elapsed})"))
        }
        (Service::Down, _) if *operation == Operation::Reboot => {
            let code = if is_running { Code::TASK_RUNS } else { Code::ANSWER_AWAITED };
            let down_for = seconds_down();
            (code, format!("{node} is rebooting ({}){}", short_seconds(down_for), boot_hint(state, node, down_for)))
        }
        (Service::Down, _) => {
            let (code, when) = if is_running { (Code::NODE_SILENT, "during") } else { (Code::ANSWER_AWAITED, "after") };
            let down_for = seconds_down();
            let hint = if is_running { String::new() } else { boot_hint(state, node, down_for) };
            (code, format!("{node} is not responding {when} {task} ({}){hint}", short_seconds(down_for)))
        }
        _ => return None,
    };
    Some(Why::of(code, detail))
}

fn seconds_in_step(current: &NodeUpdate, now: jiff::Timestamp) -> f64 {
    current.marks.get(&current.step).map_or(0.0, |at| seconds_between(*at, now))
}

pub(super) fn current_step(state: &State, now: jiff::Timestamp) -> Option<Why> {
    let current = state.current.as_ref()?;
    let node = &current.node;
    let (code, what) = match current.step {
        Step::Selected | Step::Tagged => (Code::SAFE_TO_STOP_AWAITED, format!("running pre-stop checks for {node}")),
        Step::LoweringPriority => (Code::PRIORITY_AWAITED, format!("lowering the election priority of leader {node}")),
        Step::PriorityLowered => (Code::SAFE_TO_STOP_AWAITED, format!("waiting until leader {node} can resign safely")),
        Step::Resigning => (Code::RESIGNATION_AWAITED, format!("transferring leadership from {node} to another node")),
        Step::Transferred => (Code::SAFE_TO_STOP_AWAITED, format!("running pre-stop checks for former leader {node}")),
        Step::Tagging => (Code::TAG_AWAITED, format!("tagging the instance of {node}")),
        Step::Stopping => (Code::STOP_AWAITED, format!("stopping {node}")),
        Step::Stopped => (Code::TYPE_AWAITED, format!("{node} is stopped")),
        Step::Modifying => (Code::TYPE_AWAITED, format!("changing the instance type of {node}")),
        Step::Modified => (Code::TYPE_AWAITED, format!("{node} is about to be started")),
        Step::Starting => (Code::START_AWAITED, format!("starting {node}")),
        Step::StartFailed => (Code::START_AWAITED, format!("{node} failed to start; retrying")),
        Step::Started => (Code::ANSWER_AWAITED, format!("{node} is booting, and is not responding yet")),
        Step::Task => (Code::TASK_RUNS, format!("running a task on {node}")),
        Step::Rebooting => (Code::ANSWER_AWAITED, format!("rebooting {node} because it did not respond")),
        Step::Rejoined => (Code::CATCH_UP_AWAITED, format!("{node} is catching up with the leader")),
        Step::CaughtUp => (Code::CATCH_UP_AWAITED, format!("{node} has caught up")),
        Step::RestoringPriority => (Code::PRIORITY_AWAITED, format!("restoring the priority of {node}")),
        Step::Untagging => (Code::TAG_AWAITED, format!("removing the update's tag from {node}")),
    };

    let elapsed = seconds_in_step(current, now);
    let hint = if current.step == Step::Started { boot_hint(state, node, elapsed) } else { String::new() };
    Some(Why::of(code, format!("{what} ({}){hint}", short_seconds(elapsed))))
}

/// The note for a node that has been silent for this many seconds since its machine was started. The server's packages
/// do not enable its service.
fn boot_hint(state: &State, node: &NodeName, seconds: f64) -> String {
    if seconds < PERSON_AFTER.as_secs_f64() {
        return String::new();
    }

    let expected_version = match state.request.as_ref().map(|request| &request.spec.operation) {
        Some(Operation::Run(run)) => run.expected_version(true),
        _ => None,
    };
    let advice = state.plan.as_ref().and_then(|plan| license_advice(plan, node, expected_version)).unwrap_or(
        "a large database can take longer, but run the packaged upkeep/check-node.sh on the node, to check that its \
         server starts at boot",
    );
    format!("; {advice}")
}
