//! Updates with a write probe, which measures write availability and can block the next node.

use std::time::Duration;

use esdb_rollout_core::domain::ids::Revision;
use esdb_rollout_core::domain::reason::WRITE_GAP;
use esdb_rollout_core::domain::writes::ProbedWrites;
use esdb_rollout_core::event::{Event, Operation, ProbeSpec, RetryRequested, Spec, WritesProbed};
use esdb_rollout_core::ports::{Expected, NewEvent};
use esdb_rollout_rig::{Rig, Snapshot, quick_world};
use esdb_rollout_sim::model::{Fault, WorldConfig, Write};
use esdb_rollout_store::streams::probe_stream;
use esdb_rollout_worker::{PROBE_REPORTED, Probe, ProbeReport};
use serde_json::json;
use tokio::time::sleep;
use uuid::Uuid;

use crate::tasks::submit;

const LIMIT: Duration = Duration::from_secs(3600);

/// A restart with a write probe that allows a gap of this many seconds.
fn allowing(seconds: u64) -> Spec {
    Spec { probe: Some(ProbeSpec::new(Some(Duration::from_secs(seconds)))), ..Spec::new(Operation::Restart) }
}

fn probed(stream: &Snapshot) -> Vec<&WritesProbed> {
    let probes = stream.events().filter_map(|event| match event {
        Event::WritesProbed(probed) => Some(probed),
        _ => None,
    });
    probes.collect()
}

/// Retries the parked update as an operator would, which overrides the blocking gate.
pub async fn retry(rig: &Rig, id: u128) {
    let answers = rig.read().await.state().parked_at.expect("the update is parked");
    let retry = RetryRequested { answers, check: None, node: None, until: None, by: None, why: None };
    rig.append(retry.into(), id).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_healthy_cluster_passes_and_each_node_update_records_its_writes() {
    let rig = Rig::new(quick_world(401));
    let truth = rig.watch_truth();
    submit(&rig, &allowing(5)).await;
    let (worker, _stop) = rig.spawn(0);

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(truth.check(), vec![1; 4], "{stream}");
    assert_eq!(stream.count("UpdateParked"), 0, "{stream}");

    let probed = probed(&stream);
    assert_eq!(probed.len(), 4, "{stream}");
    assert_eq!(stream.update().probe_result().unwrap().unmeasured_seconds, 0.0, "{stream}");

    let mut total = ProbedWrites::default();
    for of_node in probed {
        _ = total.add(&of_node.writes);
    }
    assert!(total.acknowledged > 100, "{total:?}");
    assert!(total.longest_gap_seconds < 5.0, "{total:?}");
    assert_eq!(total.missing, 0, "{total:?}");
    assert_eq!(total.doubled, 0, "{total:?}");
    worker.abort();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_write_gap_on_a_healthy_cluster_blocks_the_next_node_until_a_retry() {
    let faults = vec![Fault::OthersVolumesHang { for_: Duration::from_secs(20) }];
    let rig = Rig::new(WorldConfig { faults, ..quick_world(402) });
    let truth = rig.watch_truth();
    submit(&rig, &allowing(5)).await;
    let (worker, _stop) = rig.spawn(0);

    rig.until("UpdateParked", 1).await;
    sleep(Duration::from_secs(600)).await;
    let stream = rig.read().await;
    let parked = stream.state().parked.as_ref().expect("the update is parked");
    assert_eq!(parked.code, WRITE_GAP, "{stream}");
    assert!(parked.found.contains("a write by probe worker-w1 took"), "{stream}");

    // Two nodes are updated: the replica, and the voter during whose stop the volume hung. The update parks afterwards.
    assert_eq!(stream.count("NodeSelected"), 2, "{stream}");
    assert_eq!(stream.count("NodeUpdated"), 2, "{stream}");
    assert_eq!(stream.count("UpdateParked"), 1, "{stream}");

    retry(&rig, 2).await;
    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(truth.check(), vec![1; 4], "{stream}");
    assert_eq!(stream.count("UpdateParked"), 1, "{stream}");
    worker.abort();
}

/// Appends a report from an external probe, with its longest gap in seconds. `ends` marks the probe's final report.
pub async fn report(rig: &Rig, revision: u64, gap: f64, ends: bool) {
    let writes = ProbedWrites { acknowledged: 50, longest_gap_seconds: gap, ..ProbedWrites::default() };

    let event = NewEvent {
        id: Uuid::from_u128(0x9e00 + u128::from(revision)),
        event_type: PROBE_REPORTED.into(),
        data: json!(ProbeReport::new("web-1", writes, ends)),
        metadata: json!({ "at": rig.clock.wall() }),
    };
    let expected = Expected::after(revision.checked_sub(1).map(Revision));
    while rig.log.append(&probe_stream(&"prod".into()), expected, vec![event.clone()]).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_external_probe_parks_the_update_if_it_reports_a_gap_or_stops_reporting() {
    let rig = Rig::new(quick_world(403));
    submit(&rig, &allowing(5)).await;
    let (worker, _stop) = rig.spawn(0);

    rig.until("NodeSelected", 1).await;
    report(&rig, 0, 7.0, false).await;
    rig.until("UpdateParked", 1).await;
    let finding = rig.read().await.state().parked.clone().unwrap().found;
    assert!(finding.contains("a write by probe web-1 took 7.0 s; the limit is 5 s"), "{finding}");

    // The probe reports once more, and then stops reporting.
    report(&rig, 1, 0.2, false).await;
    sleep(Duration::from_secs(10)).await;
    retry(&rig, 2).await;
    rig.until("UpdateParked", 2).await;
    let finding = rig.read().await.state().parked.clone().unwrap().found;
    assert!(finding.contains("probe web-1 has reported nothing for"), "{finding}");

    // The update continues automatically once the probe sends its final report.
    report(&rig, 2, 0.2, true).await;
    rig.until_end(LIMIT).await.assert_completed();
    worker.abort();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_probe_writes_again_after_its_stream_was_deleted_or_has_expired() {
    let rig = Rig::new(quick_world(401));
    let assert_probe_writes = async |number| {
        let probe = Probe::start(rig.log.clone(), rig.clock.clone(), "a", Uuid::from_u128(number));
        sleep(Duration::from_secs(15)).await;
        let seen = probe.seen();
        assert!(seen.acknowledged > 50, "run {number}: {seen:?}");
        assert_eq!(seen.missing, 0, "run {number}: {seen:?}");
        assert_eq!(seen.doubled, 0, "run {number}: {seen:?}");
    };
    assert_probe_writes(1).await;

    rig.delete("probeWrites-a", Write::Delete).await;
    assert_probe_writes(2).await;

    // Let every event of the stream expire.
    let stream = "$$probeWrites-a".into();
    let last = rig.log.read_last(&stream).await.unwrap().map(|event| event.revision);
    let id = Uuid::from_u128(9);
    let data = json!({ "$maxAge": 60 });
    let metadata = NewEvent { id, event_type: "$metadata".into(), data, metadata: json!({}) };
    rig.log.append(&stream, Expected::after(last), vec![metadata]).await.unwrap();
    sleep(Duration::from_secs(61)).await;
    assert_probe_writes(3).await;
}
