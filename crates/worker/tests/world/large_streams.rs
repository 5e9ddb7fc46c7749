//! Streams that are too long to read in one page, or to hold in memory.

use std::time::Duration;

use esdb_rollout_core::codec::event_data;
use esdb_rollout_core::domain::ids::{Revision, StreamName};
use esdb_rollout_core::domain::reason::WRITE_GAP;
use esdb_rollout_core::domain::writes::ProbedWrites;
use esdb_rollout_core::event::{ProbeSpec, Spec};
use esdb_rollout_core::ports::{Expected, NewEvent, ReadError};
use esdb_rollout_rig::{Rig, put_spec, quick_world, request};
use esdb_rollout_store::reads::read_all;
use esdb_rollout_store::streams::probe_stream;
use esdb_rollout_worker::{PROBE_REPORTED, ProbeReport, REPORTS_KEPT};
use serde_json::{Value, json};
use tokio::time::sleep;
use uuid::Uuid;

/// Appends events of one type to a stream that has `length` events.
async fn append(rig: &Rig, stream: &StreamName, length: u64, event_type: &str, data: Vec<Value>) {
    let event = |data: Value, revision: u64| NewEvent {
        id: Uuid::new_v5(&Uuid::nil(), format!("{stream}@{revision}").as_bytes()),
        event_type: event_type.into(),
        data,
        metadata: json!({ "at": rig.clock.wall() }),
    };
    let events = data.into_iter().zip(length..).map(|(data, revision)| event(data, revision)).collect();
    rig.log.append(stream, Expected::after(length.checked_sub(1).map(Revision)), events).await.unwrap();
}

/// The final report of a remote probe.
fn report(longest_gap_seconds: f64) -> Value {
    let writes = ProbedWrites { acknowledged: 50, longest_gap_seconds, ..ProbedWrites::default() };
    json!(ProbeReport::new("web-1", writes, true))
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_write_gap_behind_an_hour_of_old_reports_blocks_the_next_node() {
    let rig = Rig::new(quick_world(101));
    let reports = probe_stream(&"prod".into());
    append(&rig, &reports, 0, PROBE_REPORTED, (0..REPORTS_KEPT).map(|_| report(0.2)).collect()).await;

    let mut probed = event_data(&request("m6i.xlarge").into()).unwrap();
    put_spec(&Spec { probe: Some(ProbeSpec::new(Some(Duration::from_secs(5)))), ..Spec::default() }, &mut probed);
    append(&rig, &rig.update.stream(), 0, "UpdateRequested", vec![probed]).await;
    let _worker = rig.spawn(0);

    rig.until("NodeSelected", 1).await;
    append(&rig, &reports, REPORTS_KEPT, PROBE_REPORTED, vec![report(7.0)]).await;
    rig.until("NodeUpdated", 1).await;
    sleep(Duration::from_secs(10)).await;

    let stream = rig.read().await;
    let selected = stream.count("NodeSelected");
    assert_eq!(selected, 1, "a node was selected after the gap\n{stream}");
    assert_eq!(stream.state().parked.as_ref().expect("the update is parked").code, WRITE_GAP);
}

/// Any client that may write to an update's stream could otherwise exhaust the memory of its readers.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_stream_of_over_sixteen_mebibytes_is_refused() {
    let rig = Rig::new(quick_world(102));
    let stream = rig.update.stream();
    for length in 0..17 {
        append(&rig, &stream, length, "SomethingElse", vec![json!({ "of": "x".repeat(1_000_000) })]).await;
    }

    let read_from = async |from| read_all(&*rig.log, &stream, Revision(from)).await.map(|events| events.len());
    assert_eq!(read_from(1).await, Ok(16));

    let whole = read_from(0).await;
    assert!(matches!(whole, Err(ReadError::Refused { .. })), "17 MB were read: {whole:?}");
}
