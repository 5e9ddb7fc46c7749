//! What a command in the foreground concludes from the heartbeats of a standing worker.

use std::time::Duration;

use esdb_rollout_core::domain::ids::ClusterName;
use esdb_rollout_core::ports::{Expected, NewEvent};
use esdb_rollout_rig::{Rig, quick_world};
use esdb_rollout_worker::session::Heartbeats;
use tokio::time::sleep;
use uuid::Uuid;

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_heartbeat_that_arrives_long_after_the_previous_one_does_not_show_a_live_worker() {
    let rig = Rig::new(quick_world(77));
    let heartbeats = Heartbeats::new(Some(ClusterName::from("prod")), rig.clock.now());

    let scenario = async {
        let (worker, _stop) = rig.spawn(0);
        sleep(Duration::from_secs(12)).await;
        worker.abort();
        sleep(Duration::from_secs(60)).await;
        let (last_alive, name) = heartbeats.standing_worker().unwrap();

        // Appends a copy of the last heartbeat, and returns when the worker is last known to have been alive.
        let repeat_heartbeat = async || {
            let last = rig.log.read_last(&name.stream()).await.unwrap().unwrap();
            let event = NewEvent {
                id: Uuid::from_u128(last.revision.0.into()),
                event_type: last.event_type.clone(),
                data: last.data.clone(),
                metadata: last.metadata.clone(),
            };
            rig.log.append(&name.stream(), Expected::after(Some(last.revision)), vec![event]).await.unwrap();

            sleep(Duration::from_secs(5)).await;
            let (alive_at, _) = heartbeats.standing_worker().unwrap();
            alive_at
        };

        assert_eq!(repeat_heartbeat().await, last_alive, "a frozen event store may have delayed this one");

        // The next one follows within seconds, so it counts.
        assert!(rig.clock.now().since(repeat_heartbeat().await) < Duration::from_secs(20));
    };

    tokio::select! {
        never = heartbeats.monitor(&*rig.log, &*rig.clock) => match never {},
        () = scenario => {}
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_is_awaited_only_if_it_is_expected_or_has_sent_a_heartbeat() {
    for (is_expected, has_run) in [(false, false), (false, true), (true, false)] {
        let rig = Rig::new(quick_world(78));
        let worker = has_run.then(|| rig.spawn(0));
        sleep(Duration::from_secs(12)).await;
        if let Some((task, _)) = &worker {
            task.abort();
        }

        let heartbeats = Heartbeats::new(Some("prod".into()), rig.clock.now()).expecting_a_worker(is_expected);
        tokio::time::timeout(Duration::from_secs(2), heartbeats.monitor(&*rig.log, &*rig.clock)).await.unwrap_err();
        assert_eq!(heartbeats.is_listening(rig.clock.now()), is_expected || has_run);
    }
}
