//! The latest record of the leader's workloads, and the time of the last leader change.

use crate::domain::time::Moment;
use crate::event::{Event, Workloads};
use crate::update::Update;
use crate::update::fold::Folded;

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct RecordedWorkloads {
    latest: Option<Workloads>,
    /// When this process saw the last event of the last resignation.
    pub leader_changed: Moment,
    /// The epoch of the last leader that was asked to resign.
    pub resigned_epoch: Option<i32>,
}

impl RecordedWorkloads {
    pub fn evolve(&mut self, folded: Folded<'_>) {
        if matches!(
            folded.event,
            Some(
                Event::ResignationRequested(_)
                    | Event::LeadershipTransferred(_)
                    | Event::ElectionRequested(_)
                    | Event::ElectionEnded(_)
            )
        ) {
            self.leader_changed = folded.recorded.seen;
        }
        match folded.event {
            Some(Event::ResignationRequested(e)) => self.resigned_epoch = e.epoch,
            Some(Event::ElectionRequested(e)) => self.resigned_epoch = Some(e.epoch),
            _ => {}
        }
        if let Some(workloads) = folded.event.and_then(Event::workloads) {
            self.latest = Some(workloads.clone());
        }
    }
}

impl Update {
    /// The projections and subscription groups that have not continued since this update's leader changes.
    pub fn workloads(&self) -> Option<&Workloads> {
        self.workloads.latest.as_ref()
    }
}
