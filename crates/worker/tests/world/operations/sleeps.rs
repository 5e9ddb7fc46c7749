//! A worker whose machine sleeps. To its process, the wall clock and the cluster change in no time.

use std::sync::OnceLock;

use esdb_rollout_core::domain::ids::StreamName;
use esdb_rollout_core::event::{Event, ProbeSpec};
use esdb_rollout_core::ports::wrapper::LogWrapper;
use esdb_rollout_core::ports::{AppendError, Appended, Clock, EventLog, ReadError, StoredEvent};
use esdb_rollout_rig::quick_world;

use super::*;

/// Sleeps after a voter's first event of one type. The other follower hangs meanwhile.
struct Laptop {
    rig: Rig,
    after: &'static str,
    /// In seconds.
    sleeps_for: u64,
    /// The follower that hangs. It is set when the machine sleeps.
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

    async fn append(
        &self,
        stream: &StreamName,
        expected: Expected,
        events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        let event = events.iter().find(|event| event.event_type == self.after);
        let voter = event.and_then(|event| (0..3).find(|n| event.data["node"] == format!("esdb-{}", n + 1)));
        let appended = self.rig.log.append(stream, expected, events).await;

        if let (Some(voter), None) = (voter, self.hung.get()) {
            self.rig.world.with(|w| {
                let other = (0..3).find(|n| *n != voter && Some(*n) != w.leader()).unwrap();
                self.hung.set(other).unwrap();
                w.freeze(other);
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

/// Once the probe has written, the event store hangs during a read of the freeze, and the machine then sleeps.
struct SleepsInFreezeRead {
    rig: Rig,
    stage: watch::Sender<Stage>,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Starting,
    ProbeHasWritten,
    StoreHangs,
    Woken,
}

impl Clock for SleepsInFreezeRead {
    fn now(&self) -> Moment {
        self.rig.clock.now()
    }

    fn wall(&self) -> jiff::Timestamp {
        self.rig.clock.wall() + seconds(if *self.stage.borrow() == Stage::Woken { 600 } else { 0 })
    }
}

impl LogWrapper for SleepsInFreezeRead {
    fn inner(&self) -> &dyn EventLog {
        &*self.rig.log
    }

    async fn append(
        &self,
        stream: &StreamName,
        expected: Expected,
        events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        self.stage.subscribe().wait_for(|stage| *stage != Stage::StoreHangs).await.unwrap();
        let appended = self.rig.log.append(stream, expected, events).await;
        if stream.0.starts_with("probeWrites-") && *self.stage.borrow() == Stage::Starting {
            self.stage.send_replace(Stage::ProbeHasWritten);
        }
        appended
    }

    async fn read_last(&self, stream: &StreamName) -> Result<Option<StoredEvent>, ReadError> {
        if !stream.0.starts_with("frozenCluster-") || *self.stage.borrow() != Stage::ProbeHasWritten {
            return self.rig.log.read_last(stream).await;
        }

        self.stage.send_replace(Stage::StoreHangs);
        sleep(seconds(3)).await;
        self.stage.send_replace(Stage::Woken);
        Err(ReadError::Unavailable { what: stream.to_string(), found: "no response".into() })
    }
}

/// The failed read stops the probe, before the worker has noticed the sleep.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_probe_that_is_stopped_on_waking_does_not_record_the_sleep_as_measured() {
    let rig = Rig::new(quick_world(3));
    let laptop = Arc::new(SleepsInFreezeRead { rig: rig.share(), stage: watch::Sender::new(Stage::Starting) });
    let mut spec = Spec::new(Operation::Resize);
    spec.probe = Some(ProbeSpec::new(Some(seconds(1))));
    start(&rig, &spec).await;
    let _worker = Rig { log: laptop.clone(), clock: laptop.clone(), ..rig.share() }.spawn(0);

    sleep(seconds(30)).await;

    let stream = rig.read().await;
    let Some(interval) = stream.events().find_map(|e| if let Event::WritesProbed(e) = e { e.interval } else { None })
    else {
        panic!("the write gap is not recorded\n{stream}");
    };
    let measured = interval.measured_until.duration_since(interval.measured_from);
    assert!(measured.as_secs() < 30, "{measured:#} count as measured\n{stream}");
}
