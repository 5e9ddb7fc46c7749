//! Decides when a worker may stop running an update that has not ended.

use crate::domain::instance::InstanceState;
use crate::domain::time::Moment;
use crate::lifecycle::limits::LASTING;
use crate::lifecycle::steps::serves_unheard;
use crate::update::{Inputs, Update};

impl Update {
    /// Whether the worker leaves the update as it is if an operator has released its cluster.
    pub fn may_be_abandoned(&self) -> bool {
        !self.node_is_out_of_service() && self.state.end.is_none()
    }

    /// Whether the update is at a safe point: no node needs this worker, and it has nothing left to record that only it
    /// knows.
    ///
    /// The worker does not wait for failing appends to succeed, because the event store may have been replaced.
    pub fn is_at_safe_point(&self, inputs: &Inputs<'_>, now: Moment) -> bool {
        if self.node_needs_this_worker(inputs, now) {
            return false;
        }

        let cannot_record = inputs.heartbeats_fail_since.is_some_and(|since| now.since(since) >= LASTING);
        cannot_record || !self.awaits_own_record(inputs.signals, now)
    }

    /// Whether the stream has the current node out of service, and no observation shows otherwise.
    fn node_needs_this_worker(&self, inputs: &Inputs<'_>, now: Moment) -> bool {
        if !self.node_is_out_of_service() {
            return false;
        }

        let is_back_unrecorded = inputs.observed.recovery_start_spent && inputs.heartbeats_fail_since.is_some();
        if is_back_unrecorded || self.needs_no_start(inputs) {
            return false;
        }
        !serves_unheard(&self.state, inputs.observed.watch, now)
    }

    /// Whether EC2 shows that the current node needs no start, so long after the last recorded intent that no stop can
    /// still take effect.
    fn needs_no_start(&self, inputs: &Inputs<'_>) -> bool {
        let Inputs { observed, signals, .. } = inputs;
        let Some(current) = &self.state.current else { return false };
        let Some(seen) = observed.instances.get(&current.instance) else { return false };
        let Some(failing_since) = observed.appends_fail_since else { return false };

        let is_settled = seen.times >= 2 && seen.at.since(failing_since) >= LASTING;
        is_settled
            && matches!(seen.instance.state, InstanceState::Running | InstanceState::Terminated)
            && !signals.attempts.is_any_running()
    }
}
