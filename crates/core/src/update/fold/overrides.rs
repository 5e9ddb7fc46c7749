//! The gates that an operator has overridden with `RetryRequested`. An override applies to one node.

use std::collections::BTreeSet;

use super::{Folded, ends_a_node_update};
use crate::domain::reason;
use crate::event::old_streams::is_health_hook_by_text;
use crate::event::{Event, GateName, Hook, Outcome, UpdateParked};
use crate::lifecycle::state::State;

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct Overrides {
    /// The gate of the latest `UpdateParked`.
    pub parked_for: Option<GateName>,
    granted: BTreeSet<GateName>,
}

impl Overrides {
    /// Folds one event. `state` must already include it.
    pub fn evolve(&mut self, folded: Folded<'_>, state: &State) {
        match folded.event {
            Some(Event::UpdateParked(parked)) => self.parked_for = parked.gate.or_else(|| gate_of_older_worker(parked)),
            Some(Event::RetryRequested(_)) => {
                if let Some(gate) = self.retried_gate(folded, state) {
                    self.granted.insert(gate);
                }
            }
            Some(event) if ends_a_node_update(event) => self.granted.clear(),
            // The credentials are checked again before the stop.
            Some(Event::NodeSelected(_)) => self.granted.retain(|gate| *gate == GateName::Credentials),
            Some(Event::CanaryPassed(_) | Event::CanaryFailed(_)) => {
                self.granted.remove(&GateName::Credentials);
            }
            Some(Event::ReplicaLeftOut(_)) => {
                self.granted.remove(&GateName::ReplicaFailed);
            }
            // `after_node` closes the hook cycle, so overrides of that cycle's hooks no longer apply.
            Some(Event::HookSkipped(e)) if e.hook == Hook::AfterNode => self.revoke_hooks(),
            Some(Event::HookEnded(e)) if e.hook == Hook::AfterNode && e.outcome == Outcome::Succeeded => {
                self.revoke_hooks();
            }
            _ => {}
        }
    }

    /// The gate at which the update was parked, if the event is a retry that took effect. `state` must already include
    /// the event.
    pub fn retried_gate(&self, folded: Folded<'_>, state: &State) -> Option<GateName> {
        let Some(Event::RetryRequested(retry)) = folded.event else { return None };
        let took_effect = state.granting.contains(&folded.recorded.revision) && state.parked_at == Some(retry.answers);
        if took_effect { self.parked_for } else { None }
    }

    fn revoke_hooks(&mut self) {
        self.granted
            .retain(|gate| !matches!(gate, GateName::BeforeNode | GateName::AfterNode | GateName::HooksMissing));
    }

    pub fn has(&self, gate: GateName) -> bool {
        self.granted.contains(&gate)
    }
}

/// Infers the gate from an event of an older worker, which did not record it.
fn gate_of_older_worker(parked: &UpdateParked) -> Option<GateName> {
    match parked.code.as_str() {
        reason::WRITE_GAP => Some(GateName::WriteGap),
        reason::HOOK_FAILED if is_health_hook_by_text(parked) => Some(GateName::WhileOut),
        reason::HOOK_FAILED => Some(GateName::BeforeNode),
        _ => None,
    }
}
