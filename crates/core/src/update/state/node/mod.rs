//! Applies the facts about the current node. Each submodule covers one phase of the node update.

mod instance;
mod outcome;
mod prepare;
mod transitions;

use super::super::event::*;
use super::{FENCE_NOT_WRITTEN, Recorded, STOP_NOT_DONE, State, Step, node_of};
use crate::domain::catch_up::DataKept;

impl State {
    /// Applies a fact about the current node. An illegal fact changes nothing.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "`apply` handles all other events, and passes only the facts about a node"
    )]
    pub(super) fn apply_to_node(&mut self, recorded: &Recorded, event: &Event) -> Result<(), String> {
        let illegal = |why: String| Err(format!("{} {why}", event.type_name()));
        let Some(hand) = self.in_hand.as_mut() else { return illegal("while no node is selected".into()) };
        let Some(node) = node_of(event).filter(|node| **node == hand.node) else {
            return illegal(format!("for a node other than {}", hand.node));
        };
        if !hand.may_be_followed_by(event) {
            return illegal(format!("while the node is {}", hand.step.name()));
        }
        match event {
            Event::PriorityLoweringRequested(e) => hand.lower_priority(e, recorded),
            Event::PriorityLowered(_) => hand.reach(Step::PriorityLowered, recorded),
            Event::ResignationRequested(e) => {
                let won_again = hand.resign(e, recorded);
                self.elections = self.elections.saturating_add(u32::from(won_again));
            }
            Event::LeadershipTransferred(_) => {
                // Count transfers rather than epochs, because one election can advance the epoch by more than one.
                self.elections = self.elections.saturating_add(1);
                hand.reach(Step::Transferred, recorded);
            }
            Event::PriorityRestorationRequested(e) => hand.request_restoration(e, recorded),
            Event::PriorityRestored(_) => hand.restore_priority(recorded),
            Event::TagRequested(e) => hand.ask_for_tag(e, recorded)?,
            Event::Tagged(_) => hand.tag(recorded),
            Event::Untagged(_) => hand.untag(recorded),
            Event::InstanceStopRequested(e) => hand.stop(e, recorded)?,
            Event::InstanceStopped(_) => hand.reach(Step::Stopped, recorded),
            Event::TypeModificationRequested(e) => hand.modify(e, recorded)?,
            Event::TypeModified(_) => hand.reach(Step::Modified, recorded),
            Event::InstanceStartRequested(e) => hand.intend(Step::Starting, e.attempt, recorded),
            Event::InstanceStarted(e) => {
                hand.start(e, recorded);
                self.forget_lack(e);
            }
            Event::InstanceStartFailed(e) => {
                hand.fail_to_start(e, recorded);
                self.remember_lack(e, recorded.seen);
            }
            Event::InstanceRebootRequested(e) => hand.ask_for_reboot(e, recorded),
            Event::InstanceRebooted(e) => hand.reboot(e, recorded),
            Event::TaskStarted(e) => hand.begin_task(e, recorded)?,
            Event::TaskEnded(e) => hand.end_task(e, recorded),
            Event::NodeRejoined(e) => hand.rejoin(e, recorded),
            Event::CaughtUp(e) => {
                hand.catch_up(e, recorded);
                if e.data_kept.kept == DataKept::Unknown {
                    self.data_unknown.push((recorded.revision, e.node.clone()));
                }
            }
            Event::ForeignChangeSeen(e) => {
                hand.find_changed(e, recorded);
                if ![STOP_NOT_DONE, FENCE_NOT_WRITTEN].contains(&e.what.as_str()) {
                    self.foreign_change(e);
                }
            }
            Event::NodeUpdated(e) => self.node_updated(e),
            Event::NodeRolledBack(e) => self.node_rolled_back(e, recorded.revision),
            Event::NodeFailed(e) => self.node_failed(e, recorded.revision),
            _ => return illegal("is not an event about a node".into()),
        }
        if let Some(has) = instance::type_told(event) {
            self.types.insert(node.clone(), has.clone());
        }
        Ok(())
    }
}
