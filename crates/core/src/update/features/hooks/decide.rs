//! The hooks around a node: `before_node` is a gate, and `after_node` is the cleanup that undoes it. Both run at least
//! once, with a stable id.

use std::time::Duration;

use uuid::Uuid;

use super::fold::{HookAttempts, HookCycle};
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::event::{Event, GateName, Hook, HookEnded, HookNames, HookSkipped, HookStarted, Outcome};
use crate::lifecycle::limits::PERSON_AFTER;
use crate::update::decide::DecisionContext;
use crate::update::decide::gates::{Gates, PREPARED_FOR};
use crate::update::decide::intent::EffectStatus;
use crate::update::fold::duration;
use crate::update::signals::with_last_line;
use crate::update::{CommandJob, Decision, EffectReport, Execution, SideEffect};

/// The number of attempts of `after_node` that use the short backoff. The update parks if they all fail.
const QUICK_ATTEMPTS: u32 = 3;
const QUICK_BACKOFF: Duration = Duration::from_secs(10);

const BACKOFF: Duration = Duration::from_mins(1);

/// The backoff becomes long after this many failures, because each attempt writes two events and an update may be
/// parked for days.
const FREQUENT_ATTEMPTS: u32 = 60;
const LONG_BACKOFF: Duration = Duration::from_mins(15);

const NOT_CONFIGURED: &str = "the worker's configuration lacks it";

fn backoff(hook: Hook, failures: u32) -> Duration {
    match failures {
        ..QUICK_ATTEMPTS if hook == Hook::AfterNode => QUICK_BACKOFF,
        ..FREQUENT_ATTEMPTS => BACKOFF,
        _ => LONG_BACKOFF,
    }
}

/// What follows a failed attempt of `after_node`.
enum AfterFailure {
    Skip,
    Park,
    BackOff,
    Retry,
}

impl HookAttempts {
    /// When the last attempt failed, and the failure message.
    fn failure(&self) -> Option<(Moment, String)> {
        let (at, ended) = self.last.as_ref().filter(|(_, ended)| ended.outcome == Outcome::Failed)?;
        let reason = with_last_line(ended.reason.as_deref().unwrap_or("no reason recorded"), &ended.output);
        Some((*at, format!("{} `{}` failed for {} ({reason})", ended.hook.key(), ended.command, ended.node)))
    }

    fn succeeded_at(&self) -> Option<Moment> {
        self.last.as_ref().filter(|(_, ended)| ended.outcome == Outcome::Succeeded).map(|(at, _)| *at)
    }
}

impl DecisionContext<'_> {
    /// The hooks in this worker's configuration.
    pub(in crate::update) fn configured_hooks(&self) -> HookNames {
        let name = |hook| match self.signals.setup.refused_hooks.get(&hook) {
            Some((run, _)) => Some(HookNames::display_name(&run.command)),
            None => self.hook_name(hook),
        };
        HookNames {
            before_node: name(Hook::BeforeNode),
            after_node: name(Hook::AfterNode),
            while_out: name(Hook::WhileOut),
        }
    }

    pub(in crate::update) fn hook_name(&self, hook: Hook) -> Option<String> {
        self.signals.setup.hooks.get(&hook).map(|(run, _)| HookNames::display_name(&run.command))
    }

    /// Whether the plan or this worker's configuration names the hook.
    fn has_hook(&self, hook: Hook) -> bool {
        let is_refused = self.signals.setup.refused_hooks.contains_key(&hook);
        self.update.hooks.required.get(hook).is_some() || self.can_run_hook(hook) || is_refused
    }

    /// Whether this worker has the hook, and everything that it needs.
    fn can_run_hook(&self, hook: Hook) -> bool {
        self.signals.setup.hooks.contains_key(&hook)
    }

    /// The hooks that the update needs and this worker cannot run.
    fn missing_hooks(&self) -> impl Iterator<Item = Hook> {
        let hooks = [Hook::BeforeNode, Hook::AfterNode, Hook::WhileOut].into_iter();
        hooks.filter(|hook| self.has_hook(*hook) && !self.can_run_hook(*hook))
    }

    /// The run id of a hook. It is the same in every attempt, and differs in the node's next cycle.
    pub(super) fn hook_run_id(&self, hook: Hook, node: &NodeName, cycle: u32) -> Uuid {
        let cycle = if cycle == 0 { String::new() } else { format!("\n{cycle}") };
        Uuid::new_v5(&self.observed.update.0, format!("{node}\n{hook:?}{cycle}").as_bytes())
    }

    pub(in crate::update) fn due_hook(&self) -> Option<Execution> {
        let (announced, started) = self.update.hooks.open_attempt()?;
        self.if_due(*announced, &started.node, || {
            let (run, _) = self.signals.setup.hooks.get(&started.hook)?;
            Some(SideEffect::RunHook(CommandJob { id: started.run, run: run.clone(), node: started.node.clone() }))
        })
    }

    /// The outcome of the open attempt, once it has one.
    pub(in crate::update) fn hook_outcome(&self) -> Option<Event> {
        let (announced, started) = self.update.hooks.open_attempt()?;
        let ended = |outcome, reason: Option<&str>| HookEnded {
            node: started.node.clone(),
            hook: started.hook,
            command: started.command.clone(),
            run: started.run,
            outcome,
            exit_code: None,
            reason: reason.map(str::to_owned),
            output: vec![],
        };

        let event = match self.effect_status(*announced) {
            EffectStatus::Unacknowledged | EffectStatus::Due(_) | EffectStatus::Running => return None,
            EffectStatus::Expired => ended(Outcome::NotStarted, Some("the store was too slow")),
            EffectStatus::Finished(_, EffectReport::Command(report)) => {
                let outcome = if report.failure.is_some() { Outcome::Failed } else { Outcome::Succeeded };
                HookEnded {
                    exit_code: report.exit_code,
                    output: report.output.clone(),
                    ..ended(outcome, report.failure.as_deref())
                }
            }
            EffectStatus::Finished(..) => ended(Outcome::Failed, Some("the worker could not wait for its exit")),
            // Wait for the orphaned run to exit. Otherwise a drain could finish after the hook that undoes it.
            EffectStatus::OtherProcess => {
                match self.orphaned_command_exited(*announced, duration(started.timeout_seconds)) {
                    Ok(_) => ended(Outcome::Unknown, Some("the worker that started it has exited")),
                    Err(_) => return None,
                }
            }
        };
        Some(event.into())
    }

    /// The wait for the open attempt.
    fn await_running_hook(&self) -> Option<Decision> {
        let (announced, started) = self.update.hooks.open_attempt()?;
        let HookStarted { node, command, .. } = started;
        let key = started.hook.key();

        if let EffectStatus::OtherProcess = self.effect_status(*announced)
            && let Err(until) = self.orphaned_command_exited(*announced, duration(started.timeout_seconds))
        {
            let until = until.strftime("%H:%M:%S");
            let detail = format!(
                "a previous worker may have started {key} `{command}` for {node}, and it may run until {until} UTC"
            );
            return Some(self.delay(Some(node), Code::HOOK_RUNS, detail));
        }
        Some(self.wait(Some(node), Code::HOOK_RUNS, format!("{key} `{command}` is running for {node}")))
    }

    fn start_hook(&self, hook: Hook, node: &NodeName, cycle: u32, attempts: u32) -> Option<Decision> {
        let (_, limit) = self.signals.setup.hooks.get(&hook)?;
        Some(Decision::record(HookStarted {
            node: node.clone(),
            hook,
            command: self.hook_name(hook)?,
            run: self.hook_run_id(hook, node, cycle),
            attempt: attempts.saturating_add(1),
            timeout_seconds: limit.as_secs_f64(),
        }))
    }

    /// The gate that blocks if the plan names a hook that this worker lacks.
    pub(in crate::update) fn blocked_by_missing_hooks(&self, node: &NodeName) -> Option<Decision> {
        let missing: Vec<&str> = self.missing_hooks().map(Hook::key).collect();
        if missing.is_empty() || self.is_overridden(GateName::HooksMissing) {
            return None;
        }
        Some(self.step_for_missing_hooks(node, &missing.join(", ")))
    }

    fn step_for_missing_hooks(&self, node: &NodeName, keys: &str) -> Decision {
        let (found, fix) = match self.signals.setup.refused_hooks.first_key_value() {
            Some((hook, (_, reason))) => (format!("{}: {}", hook.key(), reason.found), reason.remedy.as_str()),
            None => (
                format!("the update was planned with hooks that this worker's configuration lacks: {keys}"),
                "add them to the cluster's [hooks] and restart the worker, or start a worker that has them",
            ),
        };

        let gate = Some(GateName::HooksMissing);
        if !self.delayed_for(Code::HOOKS_MISSING, PERSON_AFTER) || self.is_parked(gate, Code::HOOKS_MISSING) {
            return self.offer_lease(node, Code::HOOKS_MISSING, found);
        }

        let skipped = if self.signals.setup.refused_hooks.is_empty() { "them" } else { keys };
        let remedy = format!("{fix}; to skip {skipped} for {node}: `esdb-rollout retry {}`", self.observed.update);
        self.park(gate, Code::HOOKS_MISSING, found, remedy)
    }

    /// Why this worker cannot run a hook that the update needs.
    fn why_missing(&self, hook: Hook) -> &str {
        match self.signals.setup.refused_hooks.get(&hook) {
            Some((_, reason)) => &reason.found,
            None => NOT_CONFIGURED,
        }
    }

    /// Whether the retry of a hook that failed `at` that moment must wait. A new lease holder retries at once, because a
    /// repeated `apply` exits again before a backoff would end.
    fn backs_off(&self, hook: Hook, at: Moment, attempts: &HookAttempts) -> bool {
        self.now.since(at) < backoff(hook, attempts.failures) && self.observed.took_over_at < Some(at)
    }

    /// The open cycle in which this node may be selected.
    fn cycle_before(&self, node: &NodeName) -> Option<&HookCycle> {
        self.update.hooks.cycle.as_ref().filter(|cycle| cycle.precedes(node))
    }

    /// Whether `before_node` has failed for this node, and is being retried.
    pub(in crate::update) fn before_node_fails(&self, node: &NodeName) -> bool {
        let fails = |cycle: &HookCycle| cycle.before.failures > 0 && cycle.before.succeeded_at().is_none();
        self.cycle_before(node).is_some_and(fails) && !self.is_overridden(GateName::BeforeNode)
    }

    /// The gate that runs `before_node`.
    pub(in crate::update) fn before_node(&self, node: &NodeName) -> Option<Decision> {
        if let Some(waits) = self.await_running_hook() {
            return Some(waits);
        }
        if self.is_overridden(GateName::BeforeNode) || !self.can_run_hook(Hook::BeforeNode) {
            return None;
        }

        let Some(HookCycle { number, before, .. }) = self.cycle_before(node) else {
            let number = self.update.hooks.cycles.get(node).copied().unwrap_or(0);
            return self.start_hook(Hook::BeforeNode, node, number, 0);
        };

        // The effect of `before_node`, such as a drain, lasts until `after_node` undoes it. If there is no
        // `after_node`, then `before_node` is only a check, and its result becomes stale.
        let is_valid = |at| self.has_hook(Hook::AfterNode) || self.now.since(at) <= PREPARED_FOR;
        if before.succeeded_at().is_some_and(is_valid) {
            return None;
        }

        if let Some((at, found)) = before.failure()
            && self.backs_off(Hook::BeforeNode, at, before)
        {
            let remedy = format!(
                "fix the cause, and the update continues automatically; to select {node} without before_node: `esdb-rollout retry {}`",
                self.observed.update
            );
            return Some(self.park(Some(GateName::BeforeNode), Code::HOOK_FAILED, found, remedy));
        }
        self.start_hook(Hook::BeforeNode, node, *number, before.started)
    }

    /// The hooks that an operator has overridden for the node that is being selected.
    pub(in crate::update) fn skipped_hooks(&self) -> Vec<Event> {
        let Some(node) = self.selected_node().or(self.resumed_node()) else { return Vec::new() };
        let skip = |hook, reason: &str| HookSkipped { node: node.clone(), hook, reason: reason.into() };

        let mut skipped = Vec::new();
        for (hook, gate) in [(Hook::BeforeNode, GateName::BeforeNode), (Hook::WhileOut, GateName::WhileOut)] {
            if self.is_overridden(gate) {
                skipped.push(skip(hook, "it failed, and an operator continued with `retry`"));
            }
        }
        for hook in self.missing_hooks().filter(|hook| *hook != Hook::AfterNode) {
            skipped.push(skip(hook, self.why_missing(hook)));
        }

        if self.cycle_before(node).is_some_and(|cycle| cycle.before.succeeded_at().is_some()) {
            skipped.retain(|skipped| skipped.hook != Hook::BeforeNode);
        }
        skipped.into_iter().map(Event::from).collect()
    }

    /// Whether the cycle is over: its node's update has ended or is waiting, or the node will not be selected after all.
    fn is_over(&self, cycle: &HookCycle, gates: &Gates<'_>) -> bool {
        if self.ends_the_update() || cycle.after.started > 0 {
            return true;
        }
        if cycle.selected {
            return self.state.current.is_none()
                || self.update.current.is_unprepared
                || self.waits_with_a_serving_node();
        }

        let is_stale = cycle.before.succeeded_at().is_some_and(|at| self.now.since(at) > PREPARED_FOR);
        (is_stale && !gates.are_open()) || self.is_abandoned(&cycle.node, gates)
    }

    /// The node whose `after_node` is due while the update waits, if this worker lacks the hook.
    pub(in crate::update) fn node_left_drained(&self, gates: &Gates<'_>) -> Option<&NodeName> {
        let cycle = self.update.hooks.cycle.as_ref()?;
        let lacks_hook = self.missing_hooks().any(|hook| hook == Hook::AfterNode);
        if !self.state.stands_still() || !lacks_hook || !self.is_over(cycle, gates) {
            return None;
        }
        Some(&cycle.node)
    }

    /// Reports a node that stays drained during a pause. Outside the window, the recorded delay must remain that one.
    pub(in crate::update) fn drained_during_pause(&self, gates: &Gates<'_>) -> Option<Decision> {
        let node = self.node_left_drained(gates)?;
        if self.state.paused.is_some() { Some(self.step_for_missing_hooks(node, Hook::AfterNode.key())) } else { None }
    }

    /// The cleanup that runs `after_node`. Returns `None` if the hook is not due or has already run.
    pub(in crate::update) fn after_node(&self, gates: &Gates<'_>) -> Option<Decision> {
        let cycle = self.update.hooks.cycle.as_ref()?;
        if !self.is_over(cycle, gates) {
            return None;
        }

        let HookCycle { node, number, after, .. } = cycle;
        if let Some(waits) = self.await_running_hook() {
            return Some(waits);
        }
        let is_expected = self.has_hook(Hook::AfterNode) || after.started > 0;
        if !is_expected {
            return None;
        }
        if !self.can_run_hook(Hook::AfterNode) {
            return self.step_for_missing_after_node(node, gates);
        }

        if let Some((failed_at, found)) = after.failure() {
            match self.judge_after_node_failure(after, failed_at) {
                AfterFailure::Skip => return Some(skip_after_node(node, found)),
                AfterFailure::Park => return Some(self.park_for_after_node(node, found)),
                AfterFailure::BackOff => return Some(self.wait(Some(node), Code::HOOK_FAILED, found)),
                AfterFailure::Retry => {}
            }
        }

        if self.took_over_recently() {
            return Some(self.wait(Some(node), Code::HOOK_RUNS, format!("after_node is about to run for {node}")));
        }
        self.start_hook(Hook::AfterNode, node, *number, after.started)
    }

    /// A cancelled or failed update may end without the hook. Completing without it needs an operator's decision.
    fn may_end_without_after_node(&self) -> bool {
        let completes = self.proposed().iter().any(|event| matches!(event, Event::UpdateCompleted(_)));
        self.ends_the_update() && !completes
    }

    /// The step if `after_node` is due, and this worker lacks it.
    fn step_for_missing_after_node(&self, node: &NodeName, gates: &Gates<'_>) -> Option<Decision> {
        let gives_up = self.may_end_without_after_node() && self.delayed_for(Code::HOOKS_MISSING, PERSON_AFTER);
        if gives_up || self.is_overridden(GateName::HooksMissing) {
            return Some(skip_after_node(node, self.why_missing(Hook::AfterNode).into()));
        }
        if !self.needs_cleanups(gates) {
            return None;
        }
        Some(self.step_for_missing_hooks(node, Hook::AfterNode.key()))
    }

    fn judge_after_node_failure(&self, attempts: &HookAttempts, failed_at: Moment) -> AfterFailure {
        // Without `before_node` there is nothing to undo.
        if !self.has_hook(Hook::BeforeNode) || self.is_overridden(GateName::AfterNode) {
            return AfterFailure::Skip;
        }
        // The operator may have repaired the hook before cancelling.
        if self.state.cancelled.is_some() && !attempts.has_run_since_cancel {
            return AfterFailure::Retry;
        }

        let is_exhausted = attempts.failures >= QUICK_ATTEMPTS;
        if is_exhausted && self.may_end_without_after_node() {
            return AfterFailure::Skip;
        }
        if !self.backs_off(Hook::AfterNode, failed_at, attempts) {
            return AfterFailure::Retry;
        }

        // If the node lifecycle has its own reason to park, that takes precedence.
        let may_park = self.state.parked.is_none() || self.proposal.waiting().is_none();
        if is_exhausted && may_park && !self.is_parked(Some(GateName::AfterNode), Code::HOOK_FAILED) {
            return AfterFailure::Park;
        }
        AfterFailure::BackOff
    }

    fn park_for_after_node(&self, node: &NodeName, found: String) -> Decision {
        let remedy = format!(
            "{node} may still be drained; fix the cause, and the update continues automatically; to continue without after_node: `esdb-rollout retry {}`",
            self.observed.update
        );
        self.park(Some(GateName::AfterNode), Code::HOOK_FAILED, found, remedy)
    }
}

fn skip_after_node(node: &NodeName, reason: String) -> Decision {
    Decision::record(HookSkipped { node: node.clone(), hook: Hook::AfterNode, reason })
}
