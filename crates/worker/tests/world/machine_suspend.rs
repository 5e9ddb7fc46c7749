//! A worker whose machine is suspended just before a call. To its process, only the wall clock moves.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use esdb_rollout_core::domain::ids::{InstanceId, StreamName};
use esdb_rollout_core::domain::instance::{FENCE_TAG, HOLD_TAG, InstanceState};
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::ports::wrapper::{FleetWrapper, LogWrapper};
use esdb_rollout_core::ports::{
    AppendError, Appended, Clock, Done, EventLog, Expected, Fleet, FleetError, LocalRead, NewEvent,
};
use esdb_rollout_rig::{Rig, quick_world, request};
use tokio::time::sleep;

const SUSPENDED_FOR: Duration = Duration::from_secs(600);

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
        let has_intent = self.intents.load(Ordering::Relaxed) > 0;
        let has_woken = has_intent && self.readings.fetch_add(1, Ordering::Relaxed) >= self.readings_before;
        if has_woken { self.rig.clock.wall() + SUSPENDED_FOR } else { self.rig.clock.wall() }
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
    for readings_before in 0.. {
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
            self.rig.world.with(|w| w.facts_mut().instances[3].details.tags.insert(HOLD_TAG.into(), "1".into()));
        }
        self.rig.log.read_everywhere(s).await
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_guard_starts_no_instance_on_a_description_from_before_a_suspend() {
    for (is_held_meanwhile, expected) in [(false, InstanceState::Running), (true, InstanceState::Stopped)] {
        let rig = Rig::new(quick_world(97));
        rig.world.with(|w| {
            let id = w.instance_of(3).clone();
            w.stop_instances(&[id]).unwrap();
            w.facts_mut().instances[3].details.tags.insert(FENCE_TAG.into(), format!("{}@8 of prod", rig.update));
        });

        let has_woken = AtomicBool::new(false);
        let machine = Arc::new(SuspendedBeforeTheStart { rig: rig.share(), is_held_meanwhile, has_woken });
        let (worker, _stop) = Rig { log: machine.clone(), clock: machine, ..rig.share() }.spawn(0);
        sleep(Duration::from_secs(180)).await;

        let state = rig.world.with(|w| w.instance_state(3));
        assert_eq!(state, expected, "the instance got the hold tag during the suspend: {is_held_meanwhile}");
        worker.abort();
        rig.world.stop();
    }
}
