//! A worker whose machine is suspended shortly before a call. To its process, only the wall clock moves.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use esdb_rollout_core::domain::auto_scaling::{GroupAccess, StatusByInstance};
use esdb_rollout_core::domain::ids::{InstanceId, StreamName};
use esdb_rollout_core::domain::instance::{FENCE_TAG, HOLD_TAG, InstanceState};
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::event::UpdateRequested;
use esdb_rollout_core::ports::wrapper::{FleetWrapper, LogWrapper};
use esdb_rollout_core::ports::{
    AppendError, Appended, Clock, Done, EventLog, Expected, Fleet, FleetError, LocalRead, NewEvent,
};
use esdb_rollout_rig::{Rig, quick_world, request, with_group_access};
use tokio::time::sleep;

const SUSPENDED_FOR: Duration = Duration::from_secs(600);
const REPLICA: usize = 3;

/// A machine that is suspended between two readings of its wall clock, after the first stop intent.
struct SuspendedAfterTheIntent {
    rig: Rig,
    /// The number of readings between that intent and the suspend.
    readings_before: usize,
    readings: AtomicUsize,
    intents: AtomicUsize,
    first_stop: OnceLock<FirstStop>,
}

/// When the first stop call was made.
#[derive(Clone, Copy, Debug, PartialEq)]
enum FirstStop {
    BeforeTheSuspend,
    WithAnExpiredIntent,
    WithANewIntent,
}

impl Clock for SuspendedAfterTheIntent {
    fn now(&self) -> Moment {
        self.rig.clock.now()
    }

    fn wall(&self) -> jiff::Timestamp {
        // Readings are counted only from the first intent on.
        if self.intents.load(Ordering::Relaxed) == 0 {
            return self.rig.clock.wall();
        }

        let has_woken = self.readings.fetch_add(1, Ordering::Relaxed) >= self.readings_before;
        let wall = self.rig.clock.wall();
        if has_woken { wall + SUSPENDED_FOR } else { wall }
    }
}

impl LogWrapper for SuspendedAfterTheIntent {
    fn inner(&self) -> &dyn EventLog {
        &*self.rig.log
    }

    async fn append(&self, s: &StreamName, e: Expected, events: Vec<NewEvent>) -> Result<Appended, AppendError> {
        let intents = events.iter().filter(|event| event.event_type == "InstanceStopRequested").count();
        let appended = self.rig.log.append(s, e, events).await?;
        self.intents.fetch_add(intents, Ordering::Relaxed);
        Ok(appended)
    }
}

impl FleetWrapper for SuspendedAfterTheIntent {
    fn inner(&self) -> &dyn Fleet {
        &*self.rig.fleet
    }

    async fn stop(&self, id: &InstanceId) -> Result<Done, FleetError> {
        self.first_stop.get_or_init(|| {
            if self.readings.load(Ordering::Relaxed) <= self.readings_before {
                FirstStop::BeforeTheSuspend
            } else if self.intents.load(Ordering::Relaxed) == 1 {
                FirstStop::WithAnExpiredIntent
            } else {
                FirstStop::WithANewIntent
            }
        });
        self.rig.fleet.stop(id).await
    }
}

/// Tries each moment between the intent and its call at which the worker can notice a suspend, also during the audit.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_stop_intent_from_before_a_suspend_is_never_executed() {
    for readings_before in 0..=usize::MAX {
        let rig = Rig::new(quick_world(96));
        let machine = Arc::new(SuspendedAfterTheIntent {
            rig: rig.share(),
            readings_before,
            readings: AtomicUsize::new(0),
            intents: AtomicUsize::new(0),
            first_stop: OnceLock::new(),
        });
        let suspended = Rig { log: machine.clone(), fleet: machine.clone(), clock: machine.clone(), ..rig.share() };

        rig.append(request("m6i.xlarge").into(), 1).await;
        let (worker, _stop) = suspended.spawn(0);
        rig.until("InstanceStopped", 1).await;
        worker.abort();
        rig.world.stop();

        // Once the suspend comes after the call, every earlier moment has been tried.
        let first_stop = *machine.first_stop.get().unwrap();
        if first_stop == FirstStop::BeforeTheSuspend && readings_before > 0 {
            break;
        }
        assert_eq!(first_stop, FirstStop::WithANewIntent, "suspended after {readings_before} readings of the clock");
    }
}

/// A machine that can write no heartbeat. It is suspended during the guard's read of a stream, which is the last call
/// before a start.
struct SuspendedBeforeTheStart {
    rig: Rig,
    /// Whether an operator gives the instance the hold tag meanwhile.
    is_held_meanwhile: bool,
    has_woken: AtomicBool,
}

impl Clock for SuspendedBeforeTheStart {
    fn now(&self) -> Moment {
        self.rig.clock.now()
    }

    fn wall(&self) -> jiff::Timestamp {
        let wall = self.rig.clock.wall();
        if self.has_woken.load(Ordering::Relaxed) { wall + SUSPENDED_FOR } else { wall }
    }
}

impl LogWrapper for SuspendedBeforeTheStart {
    fn inner(&self) -> &dyn EventLog {
        &*self.rig.log
    }

    async fn append(&self, s: &StreamName, _: Expected, _: Vec<NewEvent>) -> Result<Appended, AppendError> {
        Err(AppendError::Unavailable { stream: s.clone(), found: "no response".into() })
    }

    async fn read_everywhere(&self, s: &StreamName) -> Vec<LocalRead> {
        self.has_woken.store(true, Ordering::Relaxed);
        if self.is_held_meanwhile {
            self.rig.world.with(|w| w.facts_mut().instances[REPLICA].details.tags.insert(HOLD_TAG.into(), "1".into()));
        }
        self.rig.log.read_everywhere(s).await
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_guard_starts_no_instance_on_a_description_from_before_a_suspend() {
    for (is_held_meanwhile, expected) in [(false, InstanceState::Running), (true, InstanceState::Stopped)] {
        let rig = Rig::new(quick_world(97));
        rig.world.with(|w| {
            let id = w.instance_of(REPLICA).clone();
            w.stop_instances(&[id]).unwrap();
            w.facts_mut().instances[REPLICA].details.tags.insert(FENCE_TAG.into(), format!("{}@8 of prod", rig.update));
        });

        let has_woken = AtomicBool::new(false);
        let machine = Arc::new(SuspendedBeforeTheStart { rig: rig.share(), is_held_meanwhile, has_woken });
        let (worker, _stop) = Rig { log: machine.clone(), clock: machine, ..rig.share() }.spawn(0);
        sleep(Duration::from_secs(180)).await;

        let state = rig.world.with(|w| w.instance_state(REPLICA));
        assert_eq!(state, expected, "the instance got the hold tag during the suspend: {is_held_meanwhile}");
        worker.abort();
        rig.world.stop();
    }
}

/// A machine that is suspended for nine seconds while the first good status checks of the resized replica are on their
/// way to it. So short a suspend counts as a clock adjustment.
struct SuspendedDuringAGroupPoll {
    rig: Rig,
    /// Whether the replica's instance is impaired meanwhile.
    is_impaired_meanwhile: bool,
    has_woken: AtomicBool,
}

impl Clock for SuspendedDuringAGroupPoll {
    fn now(&self) -> Moment {
        self.rig.clock.now()
    }

    fn wall(&self) -> jiff::Timestamp {
        let wall = self.rig.clock.wall();
        if self.has_woken.load(Ordering::Relaxed) { wall + Duration::from_secs(9) } else { wall }
    }
}

impl FleetWrapper for SuspendedDuringAGroupPoll {
    fn inner(&self) -> &dyn Fleet {
        &*self.rig.fleet
    }

    async fn status_checks(&self, ids: &[InstanceId]) -> Result<StatusByInstance, FleetError> {
        let checks = self.rig.fleet.status_checks(ids).await?;
        let is_resized = self.rig.world.with(|w| w.instance_type(REPLICA) == "m6i.xlarge");
        let is_healthy = checks.values().all(|check| check.instance == "ok");

        if is_resized && is_healthy && !self.has_woken.swap(true, Ordering::Relaxed) {
            self.rig.world.with(|w| w.impair_instance(REPLICA, self.is_impaired_meanwhile));
            // The worker notices the jump of its clock before the response arrives.
            sleep(Duration::from_secs(3)).await;
        }
        Ok(checks)
    }
}

/// The resumed group would terminate the impaired member.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_group_is_resumed_on_status_checks_from_before_a_short_suspend() {
    for (is_impaired_meanwhile, resumes) in [(false, 1), (true, 0)] {
        let rig = Rig::new(quick_world(98));
        rig.world.with(|w| _ = w.add_to_group("esdb-prod", 0..4));

        let has_woken = AtomicBool::new(false);
        let machine = Arc::new(SuspendedDuringAGroupPoll { rig: rig.share(), is_impaired_meanwhile, has_woken });
        let worker = Rig { fleet: machine.clone(), clock: machine.clone(), ..rig.share() }.worker(0);

        rig.append(UpdateRequested { nodes: Some(vec!["esdb-4".into()]), ..request("m6i.xlarge") }.into(), 1).await;
        let (worker, _stop) = rig.spawn_worker(with_group_access(worker, GroupAccess::Suspend));
        rig.until("NodeUpdated", 1).await;
        sleep(Duration::from_secs(180)).await;

        let stream = rig.read().await;
        assert!(machine.has_woken.load(Ordering::Relaxed), "the machine was never suspended\n{stream}");
        assert_eq!(stream.count("GroupResumeRequested"), resumes, "{stream}");
        worker.abort();
        rig.world.stop();
    }
}
