//! Tells a standing worker whether its clock may decide on a request.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::Mutex;

use crate::domain::environment::ClockOffset;
use crate::domain::ids::ClusterName;
use crate::domain::time::Moment;
use crate::lifecycle::state::State;
use crate::ports::Clock;
use crate::survey::{environment, survey_members};
use crate::update::admission::{Candidate, Time};
use crate::{ClusterHandle, Neighbours, Shared, Worker};

/// The minimum interval between two comparisons for one cluster.
const INTERVAL: Duration = Duration::from_mins(1);

/// How long a comparison waits for the nodes and EC2.
const TIMEOUT: Duration = Duration::from_secs(5);

/// When the clock was last compared, for each cluster.
#[derive(Default)]
pub(crate) struct ClockCheck(Mutex<BTreeMap<ClusterName, Moment>>);

impl ClusterHandle {
    /// The clock's offset if it fails `clockDiffers`, according to the responses that the cluster's clients have seen.
    fn wrong_clock(&self, clock: &dyn Clock) -> Option<ClockOffset> {
        environment(self, clock).clock.filter(ClockOffset::is_excessive)
    }

    /// Calls the nodes and EC2 for the `Date` headers of their responses. An idle worker has seen none, a node's clock may
    /// be the wrong one, and earlier responses are outdated after the machine has slept.
    pub async fn compare_clock(&self) {
        _ = tokio::time::timeout(TIMEOUT, survey_members(self, &Neighbours::new()).boxed()).await;
    }

    /// The time for a standing worker's decisions about this cluster.
    pub fn time(&self, clock: &dyn Clock) -> Time {
        let now = clock.wall();
        match self.wrong_clock(clock) {
            Some(offset) => Time { now: now.checked_sub(offset.ahead).unwrap_or(now), is_disputed: true },
            None => now.into(),
        }
    }
}

impl Shared {
    /// The time at which this worker judges a request. `apply` goes by its own clock, and its plan refuses a wrong one.
    pub(crate) async fn time_for(&self, state: &State, worker: &Worker, cluster: &ClusterHandle) -> Time {
        let clock = &*worker.clock;
        let Some(request) = &state.request else { return clock.wall().into() };
        if !self.scope.is_standing() || !Candidate::depends_on_time(state, clock.wall()) {
            return clock.wall().into();
        }

        if environment(cluster, clock).clock.is_none_or(|offset| offset.is_excessive()) {
            self.clock_check.compare(&request.cluster, cluster, clock).await;
        }
        cluster.time(clock)
    }
}

impl ClockCheck {
    async fn compare(&self, name: &ClusterName, cluster: &ClusterHandle, clock: &dyn Clock) {
        let mut compared_at = self.0.lock().await;
        if compared_at.get(name).is_some_and(|at| clock.now().since(*at) < INTERVAL) {
            return;
        }

        cluster.compare_clock().await;
        compared_at.insert(name.clone(), clock.now());
        if let Some(offset) = cluster.wrong_clock(clock) {
            tracing::error!(cluster = %name, "scheduled requests wait, because this worker's clock is {offset}");
        }
    }
}
