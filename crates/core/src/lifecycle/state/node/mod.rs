//! Applies the facts about the current node. Each submodule covers one phase of the node update.

mod instance;
mod outcome;
mod prepare;
mod transitions;

use super::{Recorded, State, Step};
use crate::domain::catch_up::DataKept;
use crate::event::Refusal;
use crate::event::*;

impl State {
    /// Applies a fact about the current node. An illegal fact changes nothing.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "`apply` handles all other events, and passes only the facts about a node"
    )]
    pub(super) fn apply_to_node(&mut self, recorded: &Recorded, event: &Event) -> Result<(), String> {
        let illegal = |why: String| Err(format!("{} {why}", event.type_name()));
        let Some(current) = self.current.as_mut() else { return illegal("while no node is selected".into()) };
        let Some(node) = event.node().filter(|node| **node == current.node) else {
            return illegal(format!("for a node other than {}", current.node));
        };
        if !current.may_be_followed_by(event) {
            return illegal(format!("while the node is {}", current.step.name()));
        }

        match event {
            Event::PriorityLoweringRequested(e) => current.lower_priority(e, recorded),
            Event::PriorityLowered(_) => current.reach(Step::PriorityLowered, recorded),
            Event::ResignationRequested(e) => {
                let won_again = current.resign(e, recorded);
                self.elections = self.elections.saturating_add(u32::from(won_again));
            }
            Event::LeadershipTransferred(_) => {
                // Count transfers rather than epochs, because one election can advance the epoch by more than one.
                self.elections = self.elections.saturating_add(1);
                current.reach(Step::Transferred, recorded);
            }
            Event::PriorityRestorationRequested(e) => current.request_restoration(e, recorded),
            Event::PriorityRestored(_) => current.restore_priority(recorded),
            Event::TagRequested(e) => current.request_tag(e, recorded)?,
            Event::Tagged(_) => current.tag(recorded),
            Event::Untagged(_) => current.untag(recorded),
            Event::InstanceStopRequested(e) => current.stop(e, recorded)?,
            Event::InstanceStopped(_) => current.reach(Step::Stopped, recorded),
            Event::TypeModificationRequested(e) => current.modify(e, recorded)?,
            Event::TypeModified(_) => current.reach(Step::Modified, recorded),
            Event::InstanceStartRequested(e) => current.intend(Step::Starting, e.attempt, recorded),
            Event::InstanceStarted(e) => {
                current.start(e, recorded);
                self.clear_capacity_shortage(e);
            }
            Event::InstanceStartFailed(e) => {
                current.fail_to_start(e, recorded);
                self.note_capacity_shortage(e, recorded.seen);
            }
            Event::InstanceRebootRequested(e) => current.request_reboot(e, recorded),
            Event::InstanceRebooted(e) => current.reboot(e, recorded),
            Event::TaskStarted(e) => current.begin_task(e, recorded)?,
            Event::TaskEnded(e) => current.end_task(e, recorded),
            Event::NodeRejoined(e) => current.rejoin(e, recorded),
            Event::CaughtUp(e) => {
                current.catch_up(e, recorded);
                if e.data_kept.kept == DataKept::Unknown {
                    self.data_unknown.push((recorded.revision, e.node.clone()));
                }
            }
            Event::ForeignChangeSeen(e) => {
                current.apply_external_change(e, recorded);
                if !Refusal::is_reported_as(&e.what) {
                    self.note_external_change(e);
                }
            }
            Event::NodeUpdated(e) => self.node_updated(e),
            Event::NodeRolledBack(e) => self.node_rolled_back(e, recorded.revision),
            Event::NodeFailed(e) => self.node_failed(e, recorded.revision),
            _ => return illegal("is not an event about a node".into()),
        }

        if let Some(instance_type) = instance::reported_type(event) {
            self.types.insert(node.clone(), instance_type.clone());
        }
        Ok(())
    }
}
