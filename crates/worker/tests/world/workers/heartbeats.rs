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
        let (died, name) = heartbeats.standing_worker().unwrap();

        let alive_after_another = async || {
            let last = rig.log.read_last(&name.stream()).await.unwrap().unwrap();
            let kind = last.event_type.clone();
            let data = last.data.clone();
            let metadata = last.metadata.clone();
            let event = NewEvent { id: Uuid::from_u128(last.revision.0.into()), event_type: kind, data, metadata };
            rig.log.append(&name.stream(), Expected::after(Some(last.revision)), vec![event]).await.unwrap();
            sleep(Duration::from_secs(5)).await;
            heartbeats.standing_worker().unwrap().0
        };

        assert_eq!(alive_after_another().await, died, "a frozen event store may have delayed this one");
        assert!(rig.clock.now().since(alive_after_another().await) < Duration::from_secs(20));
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
        worker.iter().for_each(|(worker, _)| worker.abort());
        let heartbeats = Heartbeats::new(Some("prod".into()), rig.clock.now()).expecting_a_worker(is_expected);
        tokio::time::timeout(Duration::from_secs(2), heartbeats.monitor(&*rig.log, &*rig.clock)).await.unwrap_err();
        assert_eq!(heartbeats.is_listening(rig.clock.now()), is_expected || has_run);
    }
}
