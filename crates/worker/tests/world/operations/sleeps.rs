//! A worker whose machine sleeps. To its process, the wall clock and the cluster change in no time.

use std::sync::OnceLock;

use esdb_rollout_core::domain::ids::StreamName;
use esdb_rollout_core::ports::wrapper::LogWrapper;
use esdb_rollout_core::ports::{AppendError, Appended, Clock, EventLog};
use esdb_rollout_rig::quick_world;

use super::*;

/// Sleeps after a voter's first event of one type. The other follower hangs meanwhile.
struct Laptop {
    rig: Rig,
    after: &'static str,
    sleeps_for: u64,
    hung: OnceLock<usize>,
}

impl Clock for Laptop {
    fn now(&self) -> Moment {
        self.rig.clock.now()
    }

    fn wall(&self) -> jiff::Timestamp {
        self.rig.clock.wall() + seconds(if self.hung.get().is_some() { self.sleeps_for } else { 0 })
    }
}

impl LogWrapper for Laptop {
    fn inner(&self) -> &dyn EventLog {
        &*self.rig.log
    }

    async fn append(&self, s: &StreamName, e: Expected, events: Vec<NewEvent>) -> Result<Appended, AppendError> {
        let event = events.iter().find(|event| event.event_type == self.after);
        let voter = event.and_then(|event| (0..3).find(|n| event.data["node"] == format!("esdb-{}", n + 1)));
        let appended = self.rig.log.append(s, e, events).await;
        if let (Some(voter), None) = (voter, self.hung.get()) {
            self.rig.world.with(|w| {
                let other = (0..3).find(|n| *n != voter && Some(*n) != w.leader()).unwrap();
                w.freeze(*self.hung.get_or_init(|| other));
            });
        }
        appended
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_woken_worker_stops_no_voter_beside_one_that_failed_during_its_sleep() {
    let events = ["TagRequested", "Tagged", "InstanceStopRequested"];
    for (after, sleeps_for) in events.into_iter().flat_map(|after| [(after, 9), (after, 600)]) {
        let rig = Rig::new(quick_world(3));
        let truth = rig.watch_truth();
        let laptop = Arc::new(Laptop { rig: rig.share(), after, sleeps_for, hung: OnceLock::new() });
        start(&rig, &Spec::new(Operation::Resize)).await;
        let _worker = Rig { log: laptop.clone(), clock: laptop.clone(), ..rig.share() }.spawn(0);

        sleep(seconds(180)).await;
        assert_eq!(truth.stops(), [0, 0, 0, 1], "{sleeps_for} s after {after}\n{}", rig.read().await);

        rig.world.with(|w| w.unfreeze(*laptop.hung.get().unwrap()));
        let stream = rig.until_end(LIMIT).await.assert_completed();
        assert_eq!(truth.check(), vec![1; 4], "{stream}");
    }
}
