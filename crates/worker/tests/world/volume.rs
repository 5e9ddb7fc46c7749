//! A node whose volume is not mounted after its start, and an instance that an operator keeps stopped.

use std::time::Duration;

use esdb_rollout_core::domain::catch_up::DataKept;
use esdb_rollout_core::domain::instance::{HOLD_TAG, InstanceState};
use esdb_rollout_core::event::{Event, NodeResult, UpdateRequested};
use esdb_rollout_sim::model::{Fault, WorldConfig};
use esdb_rollout_worker::Stop;

use esdb_rollout_rig::{Rig, Snapshot, quick_world, request};

const LIMIT: Duration = Duration::from_secs(2 * 3600);

/// The finding for node 0 when it comes back without its volume.
const MISSING: &str =
    "esdb-1's database is now on / (8 GB), but was on /var/lib/kurrentdb (500 GB): is the volume mounted?";

/// A cluster whose node 0 comes back from a stop without its volume.
fn unmounted(seed: u64, log_bytes: u64) -> Rig {
    let faults = vec![Fault::ComesBackEmpty { node: 0 }];
    Rig::new(WorldConfig { faults, initial_log_bytes: log_bytes, ..quick_world(seed) })
}

/// Whether the node kept its data, and the evidence, from each of its `CaughtUp` events.
fn data_kept(stream: &Snapshot, node: &str) -> Vec<(DataKept, String)> {
    let reported = stream.events().filter_map(|event| match event {
        Event::CaughtUp(e) if e.node.as_str() == node => Some((e.data_kept.kept, e.data_kept.how.clone())),
        _ => None,
    });
    reported.collect()
}

fn assert_data_lost(stream: &Snapshot) {
    let end = stream.expect_failed();
    assert_eq!(end.code, "dataLost", "{stream}");
    assert!(end.remedy.starts_with(MISSING), "{}\n{stream}", end.remedy);
    assert_eq!(data_kept(stream, "esdb-1"), [(DataKept::No, MISSING.to_owned())], "{stream}");

    let outline = stream.outline();
    let (_, after_failure) = outline.split_once("NodeFailed").unwrap_or_else(|| panic!("no NodeFailed\n{stream}"));
    assert!(!after_failure.contains("InstanceStopRequested"), "no other node is stopped\n{stream}");
}

/// Includes a log so small that it replicates instantly, and a takeover from the worker that saw the disk before the
/// stop.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unmounted_volume_fails_the_update_at_any_log_size() {
    for log_bytes in [100_000, 5_000_000, 1_000_000_000] {
        let stream = unmounted(31, log_bytes).run_to_end(request("m6i.xlarge"), LIMIT).await;
        assert_data_lost(&stream);
    }

    let rig = unmounted(32, 5_000_000);
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (first, _stop) = rig.spawn(0);
    while !rig.world.with(|w| w.instance_state(0) == InstanceState::Stopped) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    first.abort();
    let (worker, stop) = rig.spawn(1);
    let stream = rig.until_end(LIMIT).await;
    assert_data_lost(&stream);

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

/// A large database does not fit on the root disk, so the update parks while the node is still replicating.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_update_continues_if_an_operator_mounts_the_volume_in_time() {
    let rig = unmounted(33, 20_000_000_000);
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("UpdateParked", 1).await;
    let parked = rig.read().await.state().parked.clone().expect("the update is parked");
    assert_eq!(parked.code, "dataLost", "{}", parked.remedy);
    assert_eq!(parked.found, MISSING, "{}", parked.remedy);

    rig.world.with(|w| {
        w.kill(0);
        w.mount(0);
    });
    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert!(stream.state().results.values().all(|r| r.result == NodeResult::Updated), "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

/// An operator uses the stop to enlarge the volume. Nodes that do not report their disks get the usual data check.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn neither_a_larger_volume_nor_an_unreported_disk_counts_as_data_loss() {
    for reports_disk in [true, false] {
        let rig = Rig::new(quick_world(34));
        if !reports_disk {
            rig.world.with(|w| (0..w.node_count()).for_each(|n| w.hide_disk(n)));
        }
        rig.append(request("m6i.xlarge").into(), 1).await;
        let (worker, stop) = rig.spawn(0);

        rig.until("InstanceStopped", 1).await;
        rig.world.with(|w| (0..w.node_count()).for_each(|n| w.resize_volume(n, 2 << 40, 0)));
        rig.until_end(LIMIT).await.assert_completed();

        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
    }
}

/// The hold tag lets an operator change attributes that EC2 allows to change only on a stopped instance.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn the_hold_tag_keeps_an_instance_stopped_only_while_that_is_safe() {
    let restart: UpdateRequested = serde_json::from_value(serde_json::json!({
        "cluster": "prod", "strategy": "Ec2InstanceRestart", "nodes": ["esdb-1"]
    }))
    .unwrap();

    // Each row gives the event that ends the hold, and the seconds within which the instance then starts.
    type Change = fn(&mut esdb_rollout_sim::world::World);
    let rows: [(&str, Change, std::ops::Range<u64>); 3] = [
        ("the tag is removed", |w| _ = w.facts_mut().instances[0].details.tags.remove(HOLD_TAG), 0..10),
        ("another voter freezes", |w| w.freeze(1), 0..60),
        ("the hold times out", |_| {}, 400..600),
    ];

    for (what, end_hold, within) in rows {
        let rig = Rig::new(quick_world(35));
        rig.world.with(|w| _ = w.facts_mut().instances[0].details.tags.insert(HOLD_TAG.into(), "1".into()));
        rig.append(restart.clone().into(), 1).await;
        let (worker, stop) = rig.spawn(0);
        rig.until("InstanceStopped", 1).await;
        tokio::time::sleep(Duration::from_secs(120)).await;

        let delay = rig.read().await.state().delayed.clone().expect("the update is delayed");
        assert_eq!(delay.reason, "heldStopped", "{what}: {delay:?}");
        assert!(delay.detail.contains("until you remove it"), "{what}: {delay:?}");
        assert_eq!(rig.world.with(|w| w.instance_state(0)), InstanceState::Stopped, "{what}");

        let ended = rig.clock.now();
        rig.world.with(end_hold);
        rig.until("InstanceStarted", 1).await;
        let took = rig.clock.now().since(ended).as_secs();
        assert!(within.contains(&took), "{what}: after {took} s\n{}", rig.read().await);

        rig.world.with(|w| w.unfreeze(1));
        let stream = rig.until_end(LIMIT).await;
        assert_eq!(stream.verdict(), "completed", "{what}\n{stream}");

        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
    }
}
