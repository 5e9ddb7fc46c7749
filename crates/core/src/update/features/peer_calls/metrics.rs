//! What the reads of one node's metrics have shown.

use crate::domain::gossip_calls::GossipCalls;
use crate::domain::time::Moment;

/// After this many errors, the metrics count as unreadable.
const ERRORS_MAX: usize = 3;

/// A node's response to a request for its metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsRead {
    Counted(GossipCalls),
    /// The node has no series about gossip, or denies its metrics to the worker's user.
    Absent,
    /// An error that may not last, such as status 500.
    Failed,
}

/// Each moment is that of the request.
#[derive(Debug, Default)]
pub(super) struct NodeMetrics {
    counted: Option<(Moment, GossipCalls)>,
    absent_at: Option<Moment>,
    /// The latest errors, oldest first.
    failed_at: Vec<Moment>,
}

impl NodeMetrics {
    pub fn note(&mut self, sent: Moment, read: MetricsRead) {
        match read {
            MetricsRead::Counted(calls) => self.counted = Some((sent, calls)),
            MetricsRead::Absent => self.absent_at = Some(sent),
            MetricsRead::Failed => {
                self.failed_at.push(sent);
                if self.failed_at.len() > ERRORS_MAX {
                    self.failed_at.remove(0);
                }
            }
        }
    }

    /// The latest counts, unless they were requested before `since`.
    pub fn calls_since(&self, since: Moment) -> Option<GossipCalls> {
        let (sent, calls) = self.counted?;
        (sent >= since).then_some(calls)
    }

    /// Whether the metrics have been unreadable since `since`. An error does not cancel counts that were read.
    pub fn is_unreadable_since(&self, since: Moment) -> bool {
        if self.calls_since(since).is_some() {
            return false;
        }

        let errors = self.failed_at.iter().filter(|sent| **sent >= since).count();
        errors >= ERRORS_MAX || self.absent_at.is_some_and(|sent| sent >= since)
    }
}
