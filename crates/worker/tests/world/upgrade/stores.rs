//! The current worker runs the request that waits in an event store of an earlier release (`tests/fixtures/stores/`).

use std::collections::BTreeMap;
use std::path::Path;

use esdb_rollout_core::codec::CHECKPOINT;
use esdb_rollout_core::domain::ids::{Address, CHECKPOINT_STREAM, Revision, StreamName, UpdateId};
use esdb_rollout_core::ports::{Expected, NewEvent};
use esdb_rollout_rig::users::OPERATOR;
use esdb_rollout_rig::{Rig, quick_world};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_store::checkpoint::Checkpoint;
use esdb_rollout_store::index;
use esdb_rollout_store::locks::restriction;
use esdb_rollout_worker::{StartPoint, Stop};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::LIMIT;

/// Loads a recorded event store into the cluster of `sim`. The rig's update is that of the last event.
async fn recorded_store(name: &str) -> Rig {
    let addresses = (1..=3).map(|n| Address::new(format!("127.0.10.{n}"), 2113)).collect();
    let names = (1..=3).map(|n| format!("esdb-{n}")).collect();
    let rig = Rig::new(WorldConfig { replicas: 0, addresses, names, ..quick_world(46) });
    assert!(rig.read().await.recorded().is_empty(), "the event store is available");

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../tests/fixtures/stores/{name}.jsonl"));
    let mut new_positions = BTreeMap::new();
    let mut last_update = None;
    for line in std::fs::read_to_string(path).unwrap().lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        let stream = StreamName::from(line["stream"].as_str().unwrap());
        let mut event = NewEvent {
            id: line["id"].as_str().unwrap().parse().unwrap(),
            event_type: line["type"].as_str().unwrap().to_owned(),
            data: line["data"].clone(),
            metadata: line["metadata"].clone(),
        };

        // This log has other positions, so a checkpoint moves to where it follows the same events.
        if event.event_type == CHECKPOINT {
            let recorded = event.data["commit"].as_u64().unwrap();
            let (_, position) = new_positions.range(..=recorded).next_back().unwrap();
            event.data = json!(position);
        }

        let previous = line["revision"].as_u64().unwrap().checked_sub(1).map(Revision);
        rig.log.append(&stream, Expected::after(previous), vec![event]).await.unwrap();
        new_positions.insert(line["position"].as_u64().unwrap(), rig.log.end_of_log().await.unwrap().unwrap());
        last_update = UpdateId::from_stream(&stream);
    }
    Rig { update: last_update.unwrap(), ..rig.as_user(OPERATOR) }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_request_that_waits_in_a_restricted_store_is_run() {
    for name in ["285868a2/started", "285868a2/offered"] {
        let rig = recorded_store(name).await;
        let restriction = restriction(&*rig.log).await.unwrap().unwrap();
        assert!(restriction.relies_on_the_index(&"prod".into()), "{name}");
        assert_eq!(rig.read().await.recorded().len(), 1, "{name}");

        let (_stop, stopped) = watch::channel(Stop::No);
        let worker = tokio::spawn(rig.worker(9).run(StartPoint::Checkpoint, stopped));
        rig.until_end(LIMIT).await.assert_completed();
        worker.abort();

        rig.world.with(|w| (0..3).for_each(|n| assert_eq!(w.instance_type(n), "m6i.xlarge", "{name}")));
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_that_the_checkpoint_had_passed_stays_ignored() {
    // Without users, an earlier release may replace the checkpoint after the current one has listed the request.
    let without_users = Rig::new(quick_world(47));
    without_users.append(esdb_rollout_rig::request("m6i.xlarge").into(), 1).await;
    index::list(&*without_users.log, without_users.update, None).await.unwrap();

    for (name, rig) in [
        ("without users", without_users),
        ("started", recorded_store("285868a2/started").await),
        ("offered", recorded_store("285868a2/offered").await),
    ] {
        let request = rig.log.read_last(&rig.update.stream()).await.unwrap().unwrap();
        crate::access::write(&rig, &CHECKPOINT_STREAM.into(), CHECKPOINT, json!(request.position)).await;

        let (worker, _stop) = rig.spawn(9);
        tokio::time::sleep(std::time::Duration::from_secs(120)).await;
        assert_eq!(rig.read().await.recorded().len(), 1, "{name}");
        let checkpoint = Checkpoint::read(&*rig.log).await.unwrap().record.unwrap();
        assert!(checkpoint.first_unprocessed().0 > 0 && checkpoint.waiting.is_empty(), "{name}: {checkpoint:?}");
        worker.abort();
        rig.world.stop();
    }
}
