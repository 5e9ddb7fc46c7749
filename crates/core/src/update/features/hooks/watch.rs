//! This process's results of the `while_out` health check.

use std::time::Duration;

use crate::domain::ids::NodeName;
use crate::domain::time::Moment;
use crate::update::CommandReport;
use crate::update::signals::with_last_line;

/// A `while_out` result is stale after this time, which is three poll intervals.
const HEALTH_MAX_AGE: Duration = Duration::from_mins(1);

/// The number of consecutive `while_out` failures that blocks the next node. A few failures are expected while a node
/// restarts.
pub(in crate::update) const HEALTH_FAILURES_MAX: u32 = 3;

/// The results of the `while_out` health check.
#[derive(Debug, Default)]
pub struct HealthWatch(Option<HealthAnswer>);

#[derive(Debug)]
pub(in crate::update) struct HealthAnswer {
    pub at: Moment,
    pub node: NodeName,
    /// Consecutive failures.
    pub failures: u32,
    pub reason: Option<String>,
}

impl HealthWatch {
    /// The latest result, unless it is stale.
    pub(in crate::update) fn fresh(&self, now: Moment) -> Option<&HealthAnswer> {
        self.0.as_ref().filter(|answer| now.since(answer.at) <= HEALTH_MAX_AGE)
    }

    /// Records the result of one health check for this node.
    pub fn observe(&mut self, at: Moment, node: NodeName, report: &CommandReport) {
        let reason = report.failure.as_ref().map(|failure| with_last_line(failure, &report.output));
        let failures = match (&reason, self.fresh(at)) {
            (None, _) => 0,
            (Some(_), Some(previous)) => previous.failures.saturating_add(1),
            // Without a recent result, assume that the check has been failing while it was not polled.
            (Some(_), None) => HEALTH_FAILURES_MAX,
        };
        self.0 = Some(HealthAnswer { at, node, failures, reason });
    }
}
