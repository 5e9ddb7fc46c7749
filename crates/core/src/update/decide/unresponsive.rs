//! Records unresponsive nodes in the stream, so that readers do not have to poll the nodes or parse a delay's message.

use super::DecisionContext;
use crate::domain::reason::Code;
use crate::domain::watch::{ClusterWatch, Threshold};
use crate::event::{Event, Operation, StepDelayed, UpdateParked};
use crate::lifecycle::state::Step;
use crate::lifecycle::steps::Waiting;
use crate::update::{Decision, Update};

impl DecisionContext<'_> {
    /// The delay that replaces an ordinary wait if the current node of a command is down. Readers cannot infer that from
    /// the step, because a node may keep serving during and after its command.
    pub(in crate::update) fn silence_delay(&self) -> Option<Decision> {
        let current = self.state.current.as_ref()?;
        let Operation::Run(run) = &self.update.spec.operation else { return None };

        let cluster = self.lifecycle_context()?.cluster;
        if !cluster.verdict_after(Threshold::LastingBesidePeers, &current.node).is_unresponsive() {
            return None;
        }

        let when = if current.step == Step::Task { "during" } else { "after" };
        Some(self.delay(None, Code::NODE_SILENT, format!("{} does not respond {when} {}", current.node, run.command)))
    }

    /// The wait for a running task, or that delay.
    pub(in crate::update) fn during_task(&self, waiting: Waiting) -> Decision {
        let is_running = self.state.current.as_ref().is_some_and(|current| current.step == Step::Task);
        if is_running && let Some(delay) = self.silence_delay() { delay } else { Decision::Wait(waiting) }
    }

    /// Replaces an ordinary wait for the node's return from its command with that delay.
    pub(super) fn with_silence_after_command(&self, decision: Decision) -> Decision {
        let Decision::Wait(waiting) = &decision else { return decision };
        let Some(current) = &self.state.current else { return decision };

        let follows_the_task = current.step == Step::Started && !current.marks.contains_key(&Step::Starting);
        // That the node is down matters more than that EC2 omits its instance.
        let has_other_delay = waiting.delay && !self.observed.watch.is_instance_omitted(&current.node);
        let is_ordinary = follows_the_task && !has_other_delay && self.state.parked.is_none();
        if is_ordinary { self.silence_delay().unwrap_or(decision) } else { decision }
    }
}

impl Update {
    /// Adds the list of unresponsive nodes to `event`, if it is a `StepDelayed` or an `UpdateParked` that names no
    /// gate. The list omits the current node.
    pub(super) fn with_unresponsive_nodes(&self, mut event: Event, watch: &ClusterWatch) -> Event {
        if let Event::StepDelayed(StepDelayed { unresponsive, .. })
        | Event::UpdateParked(UpdateParked { unresponsive, gate: None, .. }) = &mut event
        {
            let current = self.state.current.as_ref().map(|current| &current.node);
            let silent = watch.nodes().filter(|(node, track)| track.silent_since.is_some() && Some(*node) != current);
            *unresponsive = silent.map(|(node, _)| node.clone()).collect();
        }
        event
    }
}
