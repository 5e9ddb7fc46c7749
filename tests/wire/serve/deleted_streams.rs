//! A new worker's API and metrics after the streams of ended updates were deleted.

use esdb_rollout::sim::model::Write as Deletion;

use super::*;

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_released_update_without_a_stream_is_neither_running_nor_the_latest() {
    let rig = Rig::new(quick_world(71));
    let replica = |target| UpdateRequested { nodes: Some(vec!["esdb-4".into()]), ..request(target) };
    rig.run_to_end(replica("m6i.xlarge"), LIMIT).await;

    // Three later updates complete, and then lose their streams.
    for (number, how) in [(2, Deletion::Delete), (3, Deletion::Tombstone), (4, Deletion::Delete)] {
        let later = Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() };
        later.run_to_end_as(number, replica("m6i.xlarge"), LIMIT).await;
        later.delete(later.update.stream().as_str(), how).await;
    }

    let (_worker, served) = Served::start(rig.worker(9), Some(TOKENS));
    tokio::time::resume();

    served.until("/api/updates", is_complete).await;
    let metrics = served.get("/metrics").await.text().await.unwrap();
    for (state, count) in [("running", 0), ("completed", 1), ("unreadable", 3)] {
        let line = format!("esdb_rollout_updates{{cluster=\"prod\",state=\"{state}\"}} {count}\n");
        assert!(metrics.contains(&line), "{line}{metrics}");
    }
    assert_eq!(served.json("/api/clusters").await["clusters"][0]["update"]["update"], json!(rig.update));

    // Their IDs cannot be used again.
    for number in [2, 3] {
        let update = UpdateId(Uuid::from_u128(number));
        let (status, problem) = served.start_once(update, &json!({ "targetInstanceType": "m6i.2xlarge" })).await;
        assert_eq!(status, 409, "{problem}");
        assert_error_contains(&problem, "deleted or truncated");
    }
}
