//! A paused update leaves no node drained and no capacity reserved, once nothing is outstanding.

use std::time::Duration;

use esdb_rollout_core::domain::capacity::ReservationState;
use esdb_rollout_sim::world::World;

use super::outages::responds;
use super::{BEFORE_NODE, Checker, Entry, HolderAccess};

/// It allows for the 15 s after a takeover, and for the checks that end a node's update.
const UNDONE_WITHIN: Duration = Duration::from_secs(60);

impl Checker {
    /// Must be called once per second. Unless a live process `has_hooks`, a drain can only be reported.
    pub fn check_waiting(&mut self, w: &World, holder: HolderAccess, has_hooks: bool) {
        let mut since_the_drain = self.history().iter().rev().take_while(|e| e.kind != "HookStarted");
        let is_reported = since_the_drain.any(|e| e.text("reason") == "hooksMissing");
        let is_excused = !has_hooks && is_reported && w.reservations().is_empty();

        let left = if holder.records && !is_excused { self.left_by_pause(w) } else { None };
        let Some(left) = left else {
            self.paused_idly_for = Duration::ZERO;
            return;
        };

        self.paused_idly_for += Duration::from_secs(1);
        if self.paused_idly_for == UNDONE_WITHIN {
            self.violation("waiting", w.now(), format!("the update has been paused for a minute, and {left}"));
        }
    }

    /// What a paused update keeps, although every node responds and nothing is outstanding.
    fn left_by_pause(&self, w: &World) -> Option<String> {
        let history = self.history();
        let changes_pause = |e: &&Entry| e.is_end() || ["UpdatePaused", "UpdateResumed"].contains(&e.kind.as_str());
        if history.iter().rfind(changes_pause)?.kind != "UpdatePaused" {
            return None;
        }

        let is_busy = |n: usize| {
            !responds(w, n)
                || self.may_be_restarted(n)
                || self.lacks_outcome(n, "TaskStarted", "TaskEnded")
                || self.lacks_outcome(n, "HookStarted", "HookEnded")
        };

        // EC2 refuses to cancel a pending reservation.
        let is_pending = w.reservations().iter().any(|reservation| reservation.state == ReservationState::Pending);
        if is_pending || (0..self.nodes.len()).any(is_busy) {
            return None;
        }
        self.drain_or_reservation(w)
    }

    /// Describes a node that is still drained, or else a reservation that is left.
    pub(super) fn drain_or_reservation(&self, w: &World) -> Option<String> {
        // A failing `after_node` is retried, and parks the update.
        let is_drained =
            |n: &usize| self.stays_drained(*n) && self.last_hook(*n).is_some_and(|run| run.what == BEFORE_NODE);
        if let Some(n) = (0..self.nodes.len()).find(is_drained) {
            return Some(format!("{} is still drained", self.names[n]));
        }
        w.reservations().first().map(|reservation| format!("{} is still reserved", reservation.id))
    }
}
