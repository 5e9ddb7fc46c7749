//! The `ClusterSize` that each voter's process reports.

use std::collections::BTreeMap;

use crate::domain::ids::{NodeName, ProcessId};
use crate::domain::time::Moment;

#[derive(Debug, Default)]
pub struct ClusterSizes(BTreeMap<NodeName, SizeReading>);

#[derive(Debug)]
pub(super) struct SizeReading {
    process: ProcessId,
    /// When the process was first queried, and when last.
    pub first_at: Moment,
    pub at: Moment,
    /// `None` until a query succeeds. `Some(None)` if the node does not report its options.
    size: Option<Option<u32>>,
}

/// What the queries of a process have shown.
pub(super) enum ReportedSize {
    /// Every query has failed.
    Unread,
    /// The node does not report its options.
    NotReported,
    Known(u32),
}

impl SizeReading {
    pub fn size(&self) -> ReportedSize {
        match self.size {
            None => ReportedSize::Unread,
            Some(None) => ReportedSize::NotReported,
            Some(Some(size)) => ReportedSize::Known(size),
        }
    }
}

impl ClusterSizes {
    /// Records a query of `process`. A failed one, `None`, keeps the earlier result, because only a restart changes it.
    pub fn observe(&mut self, node: NodeName, process: ProcessId, at: Moment, size: Option<Option<u32>>) {
        let reading = match self.of(&node, process) {
            Some(earlier) => SizeReading { process, first_at: earlier.first_at, at, size: size.or(earlier.size) },
            None => SizeReading { process, first_at: at, at, size },
        };
        self.0.insert(node, reading);
    }

    pub(super) fn of(&self, node: &NodeName, process: ProcessId) -> Option<&SizeReading> {
        self.0.get(node).filter(|reading| reading.process == process)
    }
}
