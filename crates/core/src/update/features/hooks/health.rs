//! The `while_out` hook: a read-only health check that is polled during every operation. A failure blocks the next
//! node, and never interrupts the current one.
//!
//! Its result is recorded only when it changes.

use std::time::Duration;

use super::watch::HEALTH_FAILURES_MAX;
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::event::{Event, GateName, HealthChanged, Hook};
use crate::update::decide::DecisionContext;
use crate::update::decide::gates::Gates;
use crate::update::{CommandJob, Decision};

/// A failing check parks the update only after this long, because a monitoring alarm can take minutes to clear.
const PARKS_AFTER: Duration = Duration::from_mins(5);

impl DecisionContext<'_> {
    pub(in crate::update) fn health_poll(&self, gates: &Gates<'_>) -> Option<CommandJob> {
        let (run, _) = self.signals.setup.hooks.get(&Hook::WhileOut)?;
        let node = self.node_for_health_check(gates)?;
        Some(CommandJob { id: self.hook_run_id(Hook::WhileOut, node, 0), run: run.clone(), node: node.clone() })
    }

    /// The node that is out of service, or else the next node once it has reached this gate, or else the canary.
    fn node_for_health_check<'a>(&'a self, gates: &Gates<'a>) -> Option<&'a NodeName> {
        if let Some(current) = &self.state.current
            && current.step.out_of_service()
        {
            return Some(&current.node);
        }
        if let Some(next) = gates.node
            && gates.reached(GateName::WhileOut)
        {
            return Some(next);
        }

        let canary = self.update.due_canary()?;
        if self.state.stands_still() && !self.canary_leads() {
            return None;
        }
        Some(canary)
    }

    pub(in crate::update) fn health_change(&self) -> Option<Event> {
        let answer = self.signals.health.fresh(self.now)?;
        let healthy = answer.reason.is_none();
        if self.update.hooks.healthy == Some(healthy) {
            return None;
        }

        let command = self.hook_name(Hook::WhileOut)?;
        Some(HealthChanged { node: answer.node.clone(), command, healthy, reason: answer.reason.clone() }.into())
    }

    /// The health gate. It does not block a rollback.
    pub(in crate::update) fn health(&self, node: &NodeName) -> Option<Decision> {
        let name = self.hook_name(Hook::WhileOut)?;
        if self.state.goes_back() || self.is_overridden(GateName::WhileOut) {
            return None;
        }

        let Some(answer) = self.signals.health.fresh(self.now) else {
            let detail = format!("while_out `{name}` is polled before {node} is selected");
            return Some(self.wait(Some(node), Code::HOOK_RUNS, detail));
        };
        if answer.failures < HEALTH_FAILURES_MAX {
            return None;
        }

        let reason = answer.reason.as_ref()?;
        let found = format!("while_out `{name}` is failing and blocks {node} ({reason})");
        if !self.delayed_for(Code::HOOK_FAILED, PARKS_AFTER) {
            return Some(self.delay(Some(node), Code::HOOK_FAILED, found));
        }
        let remedy = format!(
            "fix the cause, and the update continues automatically; to select {node} anyway: `esdb-rollout retry {}`",
            self.observed.update
        );
        Some(self.park(Some(GateName::WhileOut), Code::HOOK_FAILED, found, remedy))
    }
}
