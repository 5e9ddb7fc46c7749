//! The final check of calls that concern an Auto Scaling group. Like `update::audit`, it shares no rule with `decide`.

use crate::lifecycle::action::Call;
use crate::lifecycle::audit::Violation;
use crate::plan::Disruption;
use crate::update::{Decision, SideEffect, Signals, Update};

impl Update {
    /// Checks two rules. A member may be taken down only if its group was read after the intent and was suspended in
    /// that read. The update may resume only the processes that it suspended.
    pub(in crate::update) fn audit_groups(&self, decision: &Decision, signals: &Signals) -> Result<(), Vec<Violation>> {
        let found = match decision {
            Decision::Call(action) => self.audit_group_call(&action.call, signals),
            Decision::Execute(execution) => self.audit_group_effect(&execution.effect, signals),
            Decision::Record(_) | Decision::Observe(_) | Decision::Wait(_) | Decision::Done(_) => None,
        };

        match found {
            Some(found) => Err(vec![Violation { rule: "S6", found }]),
            None => Ok(()),
        }
    }

    fn audit_group_call(&self, call: &Call, signals: &Signals) -> Option<String> {
        match call {
            Call::StopInstance { .. } | Call::RebootInstance { .. } => self.unconfirmed_group(signals),
            Call::SetPriority { .. }
            | Call::Resign { .. }
            | Call::ModifyType { .. }
            | Call::StartInstance { .. }
            | Call::Tag { .. }
            | Call::Untag { .. } => None,
        }
    }

    fn audit_group_effect(&self, effect: &SideEffect, signals: &Signals) -> Option<String> {
        match effect {
            SideEffect::Reboot(_) | SideEffect::RunTask(_) => {
                if signals.setup.spec.disruption() == Disruption::None {
                    return None;
                }
                self.unconfirmed_group(signals)
            }
            SideEffect::ResumeGroup { group, processes } => self.foreign_process(group, processes.as_slice()),
            SideEffect::StartScavenge { .. }
            | SideEffect::StopScavenge { .. }
            | SideEffect::RunHook(_)
            | SideEffect::Reserve(_)
            | SideEffect::Release(_)
            | SideEffect::SuspendGroup { .. }
            | SideEffect::SetPriority(..)
            | SideEffect::Resign(_) => None,
        }
    }

    /// Checks that this update suspended each of the processes. Returns the problem, if any.
    fn foreign_process(&self, group: &str, processes: &[String]) -> Option<String> {
        let state = self.groups.by_name.get(group);
        let is_ours = |process: &String| state.is_some_and(|state| state.ours.contains(process));
        let process = processes.iter().find(|process| !is_ours(process))?;
        Some(format!("this update did not suspend {process} of {group}"))
    }

    /// Checks that a read made since the open intent shows the current node's group as suspended. Returns the problem,
    /// if any.
    fn unconfirmed_group(&self, signals: &Signals) -> Option<String> {
        let current = self.state.current.as_ref()?;
        let (name, _) = self.groups.by_name.iter().find(|(_, group)| group.nodes.contains(&current.node))?;

        if let Some(intent) = &current.intent
            && let Some(group) = signals.groups.described_since(name, intent.seen)
        {
            let has_left = group.members.iter().all(|member| member.instance != current.instance);
            let is_suspended = group.suspended.contains("HealthCheck") && group.suspended.contains("ReplaceUnhealthy");
            if has_left || is_suspended {
                return None;
            }
        }
        Some(format!("Auto Scaling group {name} is not confirmed as suspended"))
    }
}
