//! The record of the leader's workloads: the continuous projections and persistent subscriptions that must continue
//! after a leader change.

use std::collections::BTreeMap;

use crate::domain::ids::NodeName;
use crate::domain::stored::stored;
use crate::event::Event;

stored! {
    /// Why a projection or subscription group is listed.
    enum WorkloadState {
        /// It may still return in time, or the leader could not be read.
        Awaited,
        /// It has not returned in time.
        Missing,
        /// It has not returned in time, and the leader lists the projection as stopped or faulted.
        Stopped,
    }

    /// The projections or subscription groups that were active before a leader change, and have not been since.
    #[derive(Default)]
    struct InterruptedWorkloads {
        /// The state of each. A group is named `STREAM::GROUP`.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        names: BTreeMap<String, WorkloadState>,
        /// Why the list may be incomplete, or could not be checked.
        unverified?: String,
        /// Whether the leader has ignored requests for its projections for 60 s. None of them runs then.
        stuck?: bool,
    }

    /// What has not continued since the update's leader changes.
    struct Workloads {
        /// The epoch of the last leader that was asked to resign.
        epoch: i32,
        /// The last known leader.
        leader: NodeName,
        /// The continuous projections.
        projections: InterruptedWorkloads,
        /// The persistent subscription groups.
        subscriptions: InterruptedWorkloads,
    }

}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkloadKind {
    Projections,
    Subscriptions,
}

impl WorkloadKind {
    pub const ALL: [Self; 2] = [Self::Projections, Self::Subscriptions];

    /// The name of one such workload, for messages.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Projections => "projection",
            Self::Subscriptions => "subscription group",
        }
    }
}

impl Workloads {
    pub fn of(&self, kind: WorkloadKind) -> &InterruptedWorkloads {
        match kind {
            WorkloadKind::Projections => &self.projections,
            WorkloadKind::Subscriptions => &self.subscriptions,
        }
    }
}
/// Borrows the field `workloads`, which is recorded with other events instead of in one of its own.
macro_rules! workloads {
    ($event:expr, $($borrow:tt)+) => {
        match $event {
            Event::ResignationRequested(e) => Some($($borrow)+ e.workloads),
            Event::ElectionRequested(e) => Some($($borrow)+ e.workloads),
            Event::ElectionEnded(e) => Some($($borrow)+ e.workloads),
            Event::CanaryPassed(e) => Some($($borrow)+ e.workloads),
            Event::NodeUpdated(e) => Some($($borrow)+ e.workloads),
            Event::StepDelayed(e) => Some($($borrow)+ e.workloads),
            Event::UpdateCompleted(e) => Some($($borrow)+ e.workloads),
            Event::UpdateFailed(e) => Some($($borrow)+ e.workloads),
            Event::UpdateCancelled(e) => Some($($borrow)+ e.workloads),
            Event::UpdateSuperseded(e) => Some($($borrow)+ e.workloads),
            _ => None,
        }
    };
}

impl Event {
    /// The field `workloads`, if the event's type has it.
    pub(crate) fn workloads_mut(&mut self) -> Option<&mut Option<Workloads>> {
        workloads!(self, &mut)
    }

    pub fn workloads(&self) -> Option<&Workloads> {
        workloads!(self, &)?.as_ref()
    }
}
