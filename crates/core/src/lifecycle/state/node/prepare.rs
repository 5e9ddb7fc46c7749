//! Applies the facts about the node's priority, leadership and fencing tag, before the stop and after the catch-up.

use crate::event::*;
use crate::lifecycle::state::{Fence, Lowered, NodeUpdate, Recorded, Step};

impl NodeUpdate {
    pub(super) fn lower_priority(&mut self, e: &PriorityLoweringRequested, recorded: &Recorded) {
        self.lowered = Some(Lowered { original: e.original, to: e.priority });
        self.lowerings = e.attempt;
        self.intend(Step::LoweringPriority, e.attempt, recorded);
    }

    pub(super) fn request_restoration(&mut self, e: &PriorityRestorationRequested, recorded: &Recorded) {
        if let Some(lowered) = &mut self.lowered {
            lowered.original = e.priority;
        }
        self.intend(Step::RestoringPriority, e.attempt, recorded);
    }

    pub(super) fn restore_priority(&mut self, recorded: &Recorded) {
        self.lowered = None;
        if self.step == Step::RestoringPriority {
            self.reach(self.step_after_cleanup(), recorded);
        }
    }

    /// Applies a resignation intent. Returns whether the node was re-elected since its previous resignation, as a later
    /// epoch shows.
    pub(super) fn resign(&mut self, e: &ResignationRequested, recorded: &Recorded) -> bool {
        let won_again = self.led_in.zip(e.epoch).is_some_and(|(before, now)| now > before);
        self.resignations += 1;
        self.led_in = e.epoch.or(self.led_in);
        self.intend(Step::Resigning, e.attempt, recorded);
        won_again
    }

    /// Applies an intent to write or remove the fencing tag.
    pub(super) fn request_tag(&mut self, e: &TagRequested, recorded: &Recorded) -> Result<(), String> {
        self.check_instance("TagRequested", &e.instance)?;
        match &mut self.fence {
            Some(fence) if e.remove => fence.remove = Some(e.value.clone()),
            Some(_) | None => {
                self.tags += 1;
                self.fence =
                    Some(Fence { value: e.value.clone(), asked_seen: recorded.seen, stands: false, remove: None });
            }
        }
        self.intend(if e.remove { Step::Untagging } else { Step::Tagging }, e.attempt, recorded);
        Ok(())
    }

    pub(super) fn tag(&mut self, recorded: &Recorded) {
        if let Some(fence) = &mut self.fence {
            fence.stands = true;
        }
        self.reach(Step::Tagged, recorded);
    }

    pub(super) fn untag(&mut self, recorded: &Recorded) {
        self.fence = None;
        self.reach(self.step_after_cleanup(), recorded);
    }

    /// The step to which the node returns once its priority is restored or its tag is removed.
    fn step_after_cleanup(&self) -> Step {
        if self.caught_up.is_some() { Step::CaughtUp } else { Step::Selected }
    }
}
