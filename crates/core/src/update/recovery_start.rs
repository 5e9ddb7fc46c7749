//! Tracks the recovery start (`Warrant::RecoveryStart`). A recorded intent to stop a node also authorizes starting that
//! node without the event store, until the node runs again.

use crate::domain::ids::Revision;
use crate::domain::instance::InstanceState;
use crate::domain::time::Moment;
use crate::lifecycle::observed::InstanceSeen;
use crate::lifecycle::state::State;

/// This worker's use of one recovery start authorization.
#[derive(Debug, Default)]
pub struct RecoveryStart {
    /// The revision of the stop intent that grants it.
    intent: Option<Revision>,
    /// When it was last used.
    pub called: Option<Moment>,
    /// Whether EC2 has reported the instance as stopped.
    seen_down: bool,
    /// Whether EC2 has reported the instance as running again, which ends the authorization.
    pub spent: bool,
}

impl RecoveryStart {
    /// Returns the state for this stop intent. If the state belonged to another intent, it is reset first.
    pub fn of(&mut self, intent: Revision) -> &mut Self {
        if self.intent != Some(intent) {
            *self = Self { intent: Some(intent), ..Self::default() };
        }
        self
    }

    /// Returns the state if it belongs to the current node's stop intent, and `None` if it is from a previous node.
    pub fn for_current_node(&self, state: &State) -> Option<&Self> {
        let current = state.current.as_ref()?;
        let stop_intent = current.recovery_start?;
        (self.intent == Some(stop_intent)).then_some(self)
    }

    /// Detects that the current node's instance runs again after its stop, even if this worker did not start it.
    pub fn note_return(&mut self, state: &State, seen: &InstanceSeen) {
        let Some(current) = &state.current else { return };
        if !current.step.out_of_service() || current.instance != seen.instance.id {
            return;
        }
        let Some(stop_intent) = current.recovery_start else { return };

        let recovery = self.of(stop_intent);
        match seen.instance.state {
            InstanceState::Stopped => recovery.seen_down = true,
            // Require two observations, because a single one may be stale data from before the stop.
            InstanceState::Running if recovery.seen_down && seen.times >= 2 => recovery.spent = true,
            _ => {}
        }
    }
}
