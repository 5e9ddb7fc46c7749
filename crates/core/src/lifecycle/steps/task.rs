//! Waits for a task (reboot, command or scavenge), which runs instead of an instance stop. `Update::decide` runs it.

use super::pre_stop_checks::closed_window;
use super::{NodeContext, Proposal};
use crate::domain::reason::Code;
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::observed::Observed;
use crate::lifecycle::state::State;

/// Whether a resumable task must be suspended now: the update is paused, cancelled or rolling back, or its maintenance
/// window has closed.
pub fn is_put_off(state: &State, observed: &Observed<'_>) -> bool {
    let is_unwanted = state.cancelled.is_some() || state.rollback.is_some();
    is_unwanted || state.paused.is_some() || closed_window(state, observed).is_some()
}

impl NodeContext<'_> {
    pub(super) fn task_runs(&self) -> Proposal {
        if let Some(seen) = self.description()
            && seen.instance.state.is_gone()
        {
            return self.terminated(seen);
        }

        let seconds = Measurement::Seconds.of(self.time_in_step().as_secs_f64());
        let detail = "the requested operation is running on the node".into();
        Proposal::TaskRuns(self.waiting(Code::TASK_RUNS, detail, vec![seconds], false))
    }
}
