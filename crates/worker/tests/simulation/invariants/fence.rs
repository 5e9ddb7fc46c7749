//! The `fence` rule: how calls treat the fencing tag, and that no tag is left behind.

use std::time::Duration;

use esdb_rollout_core::domain::instance::{FENCE_TAG, InstanceState};
use esdb_rollout_core::lifecycle::action::Call;
use esdb_rollout_sim::world::World;
use uuid::Uuid;

use super::{Checker, EC2_NOTICED_WITHIN, Entry, may_give_up, short};

/// Whether the node's update has requested a stop that was not aborted, and the node has not caught up since.
fn is_recorded_as_down(history: &[Entry], node: &str) -> bool {
    let of_node = history.iter().rev().filter(|e| e.text("node") == node);
    let mut of_node_update = of_node.take_while(|e| e.kind != "NodeSelected");
    let latest =
        of_node_update.find(|e| e.is_one_of(&["CaughtUp", "InstanceStopRequested"]) || e.text("what") == "stopNotDone");
    latest.is_some_and(|e| e.kind == "InstanceStopRequested")
}

impl Checker {
    /// Checks the fencing tag: a stop requires this update's tag, another update's tag is never overwritten, and tags
    /// do not change while the node is out of service.
    pub(super) fn check_fencing_tag(&mut self, w: &World, history: &[Entry], n: usize, update: Uuid, call: &Call) {
        let now = w.now();
        let is_noticed = |since: Option<Duration>| since.is_some_and(|at| now.saturating_sub(at) >= EC2_NOTICED_WITHIN);
        if matches!(call, Call::StopInstance { .. }) && is_noticed(self.nodes[n].unfenced_since) {
            self.violation("fence", now, format!("{call}: it does not carry the tag of {}", short(update)));
        }

        let (Call::Tag { value, .. } | Call::Untag { value, .. }) = call else { return };
        if !value.starts_with(&format!("{update}@")) {
            self.violation("fence", now, format!("{call}: the value is not one of {}", short(update)));
        }

        if matches!(call, Call::Tag { .. }) && is_noticed(self.nodes[n].other_tag_since) {
            self.violation("fence", now, format!("{call}: it has another update's tag"));
        }

        let is_given_up = n >= self.voters && !self.nodes[n].out_by_update && may_give_up(history);
        let is_released = matches!(call, Call::Untag { .. }) && self.is_catch_up_unconfirmable(w, update, n);
        if is_recorded_as_down(history, &self.names[n]) && !is_given_up && !is_released {
            self.violation("fence", now, format!("{call}: {} is out of service", self.names[n]));
        }
    }

    /// No tag is left on an instance, unless an event records that its removal failed.
    pub(super) fn check_no_tags_left(&mut self, w: &World) {
        for n in 0..self.nodes.len() {
            // The tags of a terminated instance do not matter.
            if w.instance_state(n) == InstanceState::Terminated || self.is_stuck_at(n) {
                continue;
            }

            let Some(tag) = w.facts().instances[n].details.tags.get(FENCE_TAG) else { continue };
            let owner = self.histories.iter().find(|(update, _)| tag.starts_with(&format!("{update}@")));
            let Some((update, history)) = owner else { continue };

            let last = history.iter().rev().find(|e| e.kind == "Untagged" && e.text("node") == self.names[n]);
            let has_removal_failed = last.is_some_and(|e| !e.text("code").is_empty());
            if !has_removal_failed {
                let what = format!("{} still carries a tag of {}", self.names[n], short(*update));
                self.violation("fence", w.now(), what);
            }
        }
    }
}
