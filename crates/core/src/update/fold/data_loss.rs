//! The data losses and doubts that no operator has reviewed. Each plan lists those of all earlier updates, so the next
//! update needs to read only the last one that was planned.

use std::collections::BTreeMap;

use super::Folded;
use super::task::TaskState;
use crate::domain::catch_up::DataKept;
use crate::domain::data_loss::{DataDoubt, DataLoss, Unreviewed};
use crate::domain::ids::{NodeName, UpdateId};
use crate::domain::reason;
use crate::domain::reason::CATCH_UP_UNCONFIRMED;
use crate::event::{Event, GateName, TaskEnded, UpdatePlanned};
use crate::lifecycle::state::State;
use crate::update::Update;

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct DataLosses {
    /// The findings of earlier updates, until an operator retries this update at their gate.
    earlier: Unreviewed,
    /// The nodes that this update's failed command may reboot while nothing checks their data, until that same retry.
    unseen_reboots: BTreeMap<NodeName, jiff::Timestamp>,
    /// The losses of this update, until an operator retries it while it is on hold.
    own: BTreeMap<NodeName, jiff::Timestamp>,
    /// The doubts of this update, until an operator approves at the gate `dataUnknown`.
    pub own_doubts: BTreeMap<NodeName, jiff::Timestamp>,
    /// The nodes whose data was not judged after this update's command: their instance is gone, or the command was
    /// interrupted and not run again. It may have cost them their data, and would do the same to the other nodes. Only a
    /// later update reviews these doubts.
    unjudged: BTreeMap<NodeName, jiff::Timestamp>,
    is_on_hold: bool,
}

impl DataLosses {
    /// Folds one event. `state` must already include it. `retried` is the gate that the event overrides.
    pub fn evolve(&mut self, folded: Folded<'_>, state: &State, retried: Option<GateName>) {
        match folded.event {
            Some(Event::UpdatePlanned(UpdatePlanned { details: Some(planned), .. })) => {
                self.earlier = Unreviewed { losses: planned.data_losses.clone(), doubts: planned.data_doubts.clone() };
            }
            Some(Event::CaughtUp(e)) if e.data_kept.kept != DataKept::Yes && state.member(&e.node).is_some() => {
                let findings = if e.data_kept.kept == DataKept::No { &mut self.own } else { &mut self.own_doubts };
                findings.insert(e.node.clone(), folded.recorded.at);
            }
            // The data is judged only with the catch-up.
            Some(Event::NodeFailed(e)) if e.code == CATCH_UP_UNCONFIRMED && state.member(&e.node).is_some() => {
                self.own_doubts.insert(e.node.clone(), folded.recorded.at);
            }
            // An approval after the end is refused.
            Some(Event::ApprovalGranted(_)) if state.end.is_none() && state.broken.is_none() => {
                self.own_doubts.retain(|node, _| state.data_unknown.iter().any(|(_, unknown)| unknown == node));
            }
            _ if retried == Some(GateName::DataLoss) => {
                self.earlier = Unreviewed::default();
                self.unseen_reboots.clear();
            }
            _ if self.is_on_hold && state.failure.is_none() => self.own.clear(),
            _ => {}
        }
        self.is_on_hold = state.held();
    }

    /// Folds an event that follows the start of the current node's command. `task` must not include it yet.
    pub fn evolve_after_command(&mut self, folded: Folded<'_>, task: &TaskState) {
        match folded.event {
            Some(Event::NodeFailed(e)) if reason::is_instance_gone(&e.code) => {
                self.unjudged.insert(e.node.clone(), folded.recorded.at);
            }
            Some(Event::TaskEnded(e)) if is_interrupted_restart(e) => {
                self.unjudged.insert(e.node.clone(), folded.recorded.at);
            }
            Some(Event::CaughtUp(e)) if task.interruptions > 0 => _ = self.unjudged.remove(&e.node),
            Some(Event::RestartNotSeen(e)) if task.may_reboot_late() => {
                self.unseen_reboots.insert(e.node.clone(), folded.recorded.at);
            }
            _ => {}
        }
    }

    /// The findings that this update must have reviewed at its gate. `id` is its id.
    pub fn at_the_gate(&self, id: UpdateId) -> Unreviewed {
        let mut findings = self.earlier.clone();
        for (node, at) in &self.unseen_reboots {
            findings.doubts.retain(|doubt| doubt.node != *node);
            findings.doubts.push(DataDoubt { node: node.clone(), update: id, at: *at });
        }
        findings
    }
}

/// Whether a run is to be repeated, and has restarted its node or may still do so.
fn is_interrupted_restart(ended: &TaskEnded) -> bool {
    let is_restart_pending = ended.result.as_ref().is_some_and(|result| result.restart_pending.is_some());
    ended.code.as_deref() == Some(reason::INTERRUPTED) && (ended.restarted || is_restart_pending)
}

impl Update {
    /// The findings that bind the next update, with each node's latest loss and doubt. `id` is this update's id.
    pub fn unreviewed_data_losses(&self, id: UpdateId) -> Unreviewed {
        let DataLosses { own, own_doubts, unjudged, .. } = &self.data_losses;
        let Unreviewed { mut losses, mut doubts } = self.data_losses.at_the_gate(id);

        losses.retain(|loss| !own.contains_key(&loss.node));
        losses.extend(own.iter().map(|(node, at)| DataLoss { node: node.clone(), update: id, at: *at }));

        let own_doubts: BTreeMap<_, _> = own_doubts.iter().chain(unjudged).collect();
        doubts.retain(|doubt| !own_doubts.contains_key(&doubt.node));
        doubts.extend(own_doubts.into_iter().map(|(node, at)| DataDoubt { node: node.clone(), update: id, at: *at }));

        Unreviewed { losses, doubts }
    }
}
