//! Records unresponsive nodes in the stream, so that readers do not have to poll the nodes or parse a delay's message.

use super::Deciding;
use crate::aggregate::codes::RESTART_AWAITED;
use crate::aggregate::{Decision, DelayedFields, Extension, NewEntry, Operation, UnresponsiveNodes, Update};
use crate::domain::ids::NodeName;
use crate::domain::reason;
use crate::domain::watch::ClusterWatch;
use crate::update::event::Event;
use crate::update::limits::SILENT_FOR;
use crate::update::state::{Step, TASK_RUNS};

impl Deciding<'_> {
    /// Turns a wait into a recorded delay if the current node is down. Readers cannot infer from the step that the node
    /// is down, because a node may keep serving during and after its command.
    pub(super) fn with_unresponsive_current_node(&self, decision: Decision) -> Decision {
        let (Decision::Wait(waiting), Some(current), Operation::Run(run)) =
            (&decision, &self.state.in_hand, &self.update.spec.operation)
        else {
            return decision;
        };
        let is_ordinary = match current.step {
            Step::Rebooting => waiting.code == TASK_RUNS,
            Step::Started => {
                !waiting.delay && !current.marks.contains_key(&Step::Starting) && self.state.parked.is_none()
            }
            step => !step.out_of_service() && waiting.code == RESTART_AWAITED,
        };
        if !is_ordinary || self.observed.watch.silent_for(&current.node, self.now) <= SILENT_FOR {
            return decision;
        }
        let when = if current.has_a_task() { "during" } else { "after" };
        self.delay(None, reason::NODE_SILENT, format!("{} does not respond {when} {}", current.node, run.command))
    }
}

impl Update {
    /// Adds the list of unresponsive nodes to `entry`, if it is a `StepDelayed` or an `UpdateParked` that names no
    /// gate. The list omits the current node.
    pub(super) fn with_unresponsive_nodes(&self, entry: NewEntry, watch: &ClusterWatch) -> NewEntry {
        let NewEntry::Released(event, extension) = entry else { return entry };
        let current = self.state.in_hand.as_ref().map(|current| &current.node);
        let silent = watch.nodes().filter(|(node, track)| track.silent_since.is_some() && Some(*node) != current);
        let unresponsive: Vec<NodeName> = silent.map(|(node, _)| node.clone()).collect();
        let extension = match (&*event, extension) {
            (_, extension) if unresponsive.is_empty() => extension,
            (_, Some(Extension::Delayed(fields))) => Some(Extension::Delayed(DelayedFields { unresponsive, ..fields })),
            (Event::StepDelayed(_), None) => {
                Some(Extension::Delayed(DelayedFields { unresponsive, ..Default::default() }))
            }
            (Event::UpdateParked(_), None) => Some(Extension::ParkedWithout(UnresponsiveNodes { unresponsive })),
            (_, extension) => extension,
        };
        NewEntry::Released(event, extension)
    }
}
