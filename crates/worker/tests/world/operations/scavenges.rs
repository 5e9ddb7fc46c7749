//! Scavenges, judged by whether a secret that was deleted before the request is still on each node's disk.

use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::domain::scavenge::Scavenge;
use esdb_rollout_core::event::{CancelRequested, Event, Operation, Outcome, ScavengeEnded, ScavengeStep, Spec};
use esdb_rollout_rig::{Rig, Snapshot, quick_world};
use esdb_rollout_sim::model::{ExpectedRevision, ProposedEvent, WorldConfig, Write};
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};
use serde_json::json;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::{LIMIT, Process, REPLICA, Shell, append_request, seconds, start};

const SECRET: &[u8] = &[b's'; 200_000];

fn cluster(version: &str) -> Rig {
    Rig::new(WorldConfig { version: version.into(), ..quick_world(540) })
}

async fn write_and_delete_secret(rig: &Rig) {
    let id = Uuid::from_u128(1);
    let data = SECRET.to_vec();
    let event = ProposedEvent { id, event_type: "written".into(), is_json: false, data, metadata: Vec::new() };
    let leader = rig.world.with(|w| w.leader().unwrap());
    for write in [Write::Append(vec![event]), Write::Tombstone] {
        rig.world.write(leader, true, "secret", ExpectedRevision::Any, write).await;
    }
}

/// Writes and deletes the secret, then requests a scavenge and starts a worker.
async fn erase_secret(rig: &Rig, options: Scavenge) -> Process {
    write_and_delete_secret(rig).await;
    start(rig, &Spec::new(Operation::Scavenge(options))).await;
    Shell::new(rig).worker(rig, 0, &[])
}

fn nodes_with_secret(rig: &Rig) -> Vec<usize> {
    rig.world.with(|w| (0..4).filter(|n| w.is_on_disk(*n, "secret", SECRET)).collect())
}

#[track_caller]
fn assert_completed_and_erased(rig: &Rig, stream: &Snapshot) {
    assert_eq!(stream.verdict(), "completed", "{stream}");
    assert_eq!(nodes_with_secret(rig), Vec::<usize>::new(), "{stream}");
}

/// The bytes that each node's task has freed, if it reports them.
fn bytes_freed_by_tasks(stream: &Snapshot) -> Vec<i64> {
    stream
        .events()
        .filter_map(|e| if let Event::TaskEnded(end) = e { end.result.as_ref()?.bytes_freed } else { None })
        .collect()
}

/// The runs that have ended. Each node has two: `FinishStopped` and `ReachLatestPoint`. The first node has a third,
/// `CreatePoint`.
fn runs(stream: &Snapshot) -> Vec<&ScavengeEnded> {
    stream.events().filter_map(|e| if let Event::ScavengeEnded(run) = e { Some(run) } else { None }).collect()
}

fn status_text(rig: &Rig, stream: &Snapshot) -> String {
    UpdateStatus::in_history(rig.update, stream, &LiveObservations::default(), rig.clock.wall()).to_string()
}

/// Another party starts a scavenge on a node. Returns its id.
fn start_other_scavenge(rig: &Rig, n: usize, throttle_percent: u32) -> String {
    rig.world.with(|w| w.start_scavenge(n, throttle_percent)).unwrap()
}

/// Waits until the update's run that creates the new point is in progress.
async fn until_point_is_created(rig: &Rig) {
    let created = rig.world.until(|w| (w.scavenge_points() > 0).then_some(()));
    timeout(seconds(600), created).await.expect("a new scavenge point");
    sleep(seconds(2)).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn every_node_erases_the_secret_whatever_was_scavenged_before() {
    // Each history lists earlier scavenges: the node, and whether the scavenge was stopped.
    let histories: [&[(usize, bool)]; 5] =
        [&[], &[(0, false)], &[(REPLICA, true)], &[(REPLICA, true), (0, false), (0, false)], &[(1, true), (2, true)]];
    for history in histories {
        let rig = cluster("24.10.14.0");
        for (n, is_stopped) in history {
            let id = start_other_scavenge(&rig, *n, 100);
            sleep(seconds(if *is_stopped { 2 } else { 15 })).await;
            assert_eq!(rig.world.with(|w| w.stop_scavenge(*n, &id)), *is_stopped);
        }

        let points = rig.world.with(|w| w.scavenge_points());
        let _worker = erase_secret(&rig, Scavenge::default()).await;

        let stream = rig.until_end(LIMIT).await;
        assert_eq!(stream.verdict(), "completed", "{history:?}\n{stream}");
        assert_eq!(nodes_with_secret(&rig), Vec::<usize>::new(), "{history:?}\n{stream}");
        assert_eq!(rig.world.with(|w| w.scavenge_points()), points + 1, "{history:?}");
        assert_eq!(runs(&stream).len(), 9, "{history:?}");

        // Each node's task reports the sum of its runs, which includes the secret.
        let task_totals: Vec<i64> =
            bytes_freed_by_tasks(&stream).into_iter().filter(|bytes| *bytes > 190_000).collect();
        let freed_by_runs: i64 = runs(&stream).iter().map(|run| run.bytes_freed.unwrap()).sum();
        assert_eq!(task_totals.len(), 4, "{history:?}");
        assert_eq!(task_totals.iter().sum::<i64>(), freed_by_runs, "{history:?}");

        let status = status_text(&rig, &stream);
        assert!(status.contains("the cluster reclaimed 0.8 MB (esdb-1 reclaimed 0.2 MB, esdb-2"), "{status}");
        for caveat in ["deleted data may remain", "archiver", "secondary"] {
            assert!(!status.contains(caveat), "{status}");
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_result_names_the_archiver_and_the_secondary_indexes_that_keep_the_secret() {
    let rig = cluster("26.0.3");
    rig.world.with(|w| w.make_archiver(REPLICA));
    let _worker = erase_secret(&rig, Scavenge::default()).await;

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(nodes_with_secret(&rig), vec![REPLICA], "{stream}");
    let status = status_text(&rig, &stream);

    for expected in [
        "WARNING: scavengeArchiver: esdb-4 is an archiver",
        "an erasure needs a hard delete",
        "secondary indexes on esdb-1, esdb-2, esdb-3",
    ] {
        assert!(status.contains(expected), "{expected}: {status}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_node_that_an_earlier_update_finished_is_scavenged_again() {
    let rig = cluster("26.0.3");
    write_and_delete_secret(&rig).await;
    let resumes = json!([{ "node": "esdb-4", "done": true }, { "node": "esdb-2", "done": true }]);
    let request = json!({ "cluster": "prod", "strategy": "Scavenge", "resumes": resumes });
    append_request(&rig, request).await;
    let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

    let stream = rig.until_end(LIMIT).await;
    assert_completed_and_erased(&rig, &stream);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn another_partys_scavenge_is_waited_for_and_does_not_count() {
    let rig = cluster("24.10.14.0");
    let other = start_other_scavenge(&rig, REPLICA, 5);
    sleep(seconds(2)).await;
    let _worker = erase_secret(&rig, Scavenge::default()).await;

    let stream = rig.until_end(LIMIT).await;
    assert_completed_and_erased(&rig, &stream);
    assert!(rig.world.with(|w| w.scavenge_succeeded(&other)));
    assert!(runs(&stream).iter().all(|run| run.scavenge_id.as_ref().is_some_and(|id| *id != other)), "{stream}");
    assert!(stream.lines().contains("scavengeRunning"), "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_cancel_leaves_another_partys_scavenge_running_and_warns() {
    let rig = cluster("24.10.14.0");
    let other = start_other_scavenge(&rig, REPLICA, 1);
    let _worker = erase_secret(&rig, Scavenge::default()).await;

    rig.until("TaskStarted", 1).await;
    sleep(seconds(30)).await;
    rig.append(CancelRequested::default().into(), 2).await;

    let stream = rig.until_end(LIMIT).await.assert_verdict("cancelled");
    assert_eq!(stream.warnings(), vec!["scavengeLeftRunning"], "{stream}");
    assert_eq!(rig.world.with(|w| w.facts().scavenges.get(&REPLICA).cloned()), Some(other));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_run_that_a_restart_interrupts_is_run_again() {
    for version in ["23.10.5.0", "24.10.14.0"] {
        let rig = cluster(version);
        let _worker = erase_secret(&rig, Scavenge::default()).await;
        until_point_is_created(&rig).await;
        rig.world.with(|w| w.kill(REPLICA));

        let stream = rig.until_end(LIMIT).await;
        assert_completed_and_erased(&rig, &stream);

        let interrupted = runs(&stream)[2];
        assert_eq!(interrupted.step, ScavengeStep::CreatePoint, "{stream}");
        assert_eq!(interrupted.outcome, Outcome::Unknown, "{stream}");

        let next = runs(&stream)[3];
        assert_eq!(next.step, ScavengeStep::FinishStopped, "{stream}");
        assert_eq!(next.outcome, Outcome::Succeeded, "{stream}");
    }
}

/// Unlike a replica, a voter writes a result for the interrupted run after its restart.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_run_that_a_voter_reports_as_interrupted_does_not_count() {
    let rig = cluster("26.0.3");
    let _worker = erase_secret(&rig, Scavenge::default()).await;

    let started = rig.world.until(|w| w.facts().scavenges.keys().copied().find(|n| *n != REPLICA));
    let voter = timeout(seconds(600), started).await.expect("a run on a voter");
    sleep(seconds(2)).await;
    rig.world.with(|w| w.kill(voter));

    let stream = rig.until_end(LIMIT).await;
    assert_completed_and_erased(&rig, &stream);

    // The voter's first run follows the replica's three.
    let run = runs(&stream)[3];
    assert_eq!(run.outcome, Outcome::Failed, "{stream}");
    assert_eq!(run.reason.as_deref(), Some("The node was restarted."), "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_run_that_an_operator_stops_fails_the_update() {
    // Without the stream, the result comes from `/admin/scavenge/last`.
    for is_stream_denied in [false, true] {
        let rig = cluster("24.10.14.0");
        if is_stream_denied {
            rig.world.with(|w| w.deny_scavenge_results());
        }
        let _worker = erase_secret(&rig, Scavenge::default()).await;

        until_point_is_created(&rig).await;
        assert!(rig.world.with(|w| w.stop_scavenge(REPLICA, "current")));

        let stream = rig.until_end(LIMIT).await.assert_verdict("failed");
        assert_eq!(runs(&stream).len(), 3, "{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn without_access_to_the_result_stream_only_a_server_with_the_last_endpoint_completes() {
    for (version, verdict, nodes_not_erased) in [("24.10.14.0", "completed", 0), ("23.10.5.0", "failed", 4)] {
        let rig = cluster(version);
        rig.world.with(|w| w.deny_scavenge_results());
        let _worker = erase_secret(&rig, Scavenge::default()).await;

        let stream = rig.until_end(LIMIT).await;
        assert_eq!(stream.verdict(), verdict, "{stream}");
        assert_eq!(nodes_with_secret(&rig).len(), nodes_not_erased, "{stream}");
        assert!(runs(&stream).iter().all(|run| run.bytes_freed.is_none()), "{stream}");
        let status = status_text(&rig, &stream);
        assert!(status.contains("the cluster reclaimed an unknown amount"), "{status}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_run_starts_on_a_node_that_may_lack_the_latest_point() {
    let rig = cluster("24.10.14.0");
    let _worker = erase_secret(&rig, Scavenge::default()).await;

    rig.until("NodeSelected", 1).await;
    rig.world.with(|w| w.hang_volume(REPLICA));
    sleep(seconds(120)).await;
    let stream = rig.read().await;
    assert_eq!(stream.count("TaskStarted"), 1, "{stream}");
    assert_eq!(stream.count("ScavengeRequested"), 0, "{stream}");

    rig.world.with(|w| w.free_volume(REPLICA));
    let stream = rig.until_end(LIMIT).await;
    assert_completed_and_erased(&rig, &stream);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_requested_threshold_applies_on_every_node_despite_an_older_point() {
    let rig = cluster("24.10.14.0");
    start_other_scavenge(&rig, 0, 100);
    sleep(seconds(15)).await;
    let options = Scavenge { threshold: Some(1000), ..Scavenge::default() };
    let _worker = erase_secret(&rig, options).await;

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(nodes_with_secret(&rig).len(), 4, "{stream}");
    let status = status_text(&rig, &stream);
    assert!(status.contains("(threshold 1000; deleted data may remain)"), "{status}");

    let newest = rig.world.with(|w| w.committed().into_iter().rfind(|record| record.stream == "$scavengePoints"));
    assert_eq!(newest.unwrap().data, br#"{"threshold":1000}"#);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_threads_and_a_threshold_of_minus_one_reach_the_server() {
    let rig = cluster("26.0.3");
    let options = Scavenge { all_chunks: true, threads: Some(8), ..Scavenge::default() };
    let _worker = erase_secret(&rig, options).await;

    until_point_is_created(&rig).await;
    sleep(seconds(3)).await;
    assert_eq!(nodes_with_secret(&rig), [0, 1, 2], "with one thread, the replica's run takes ten seconds");
    let point = rig.world.with(|w| w.committed().into_iter().find(|record| record.stream == "$scavengePoints"));
    assert_eq!(point.unwrap().data, br#"{"threshold":-1}"#);

    let status = status_text(&rig, &rig.read().await);
    assert!(status.contains("threads 8, of which the server uses 4"), "{status}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_node_that_is_upgraded_during_its_scavenge_pauses_the_update() {
    let rig = cluster("24.10.13.0");
    let options = Scavenge { throttle_percent: Some(5), ..Scavenge::default() };
    let _worker = erase_secret(&rig, options).await;

    rig.until("ScavengeStarted", 1).await;
    rig.world.with(|w| {
        w.install(REPLICA, "24.10.14.0");
        w.restart_from_inside(REPLICA, seconds(10));
    });
    let stream = rig.read_after("UpdatePaused").await;
    assert!(status_text(&rig, &stream).contains("rejoined with server version 24.10.14.0"), "{stream}");
    assert_eq!(stream.count("NodeSelected"), 1, "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_crash_during_a_scavenge_is_an_external_restart_for_this_update_and_the_next() {
    // esdb-2 crashes during its scavenge. esdb-3 follows it, either in the same update or in the next.
    for is_next in [false, true] {
        let rig = cluster("26.0.3");
        let nodes = if is_next { json!(["esdb-2"]) } else { json!(["esdb-2", "esdb-3"]) };
        let request = json!({ "cluster": "prod", "strategy": "Scavenge", "nodes": nodes });
        append_request(&rig, request).await;
        let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

        rig.until("ScavengeStarted", 1).await;
        rig.world.with(|w| w.kill(1));

        let mut waiting_update = rig.share();
        if is_next {
            rig.until_end(LIMIT).await;
            sleep(seconds(5)).await;
            waiting_update.update = UpdateId(Uuid::from_u128(2));
            let request = json!({ "cluster": "prod", "strategy": "Ec2InstanceRestart", "nodes": ["esdb-3"] });
            append_request(&waiting_update, request).await;
        }

        // esdb-3 is selected only when esdb-2 has been up for five minutes (`RESTART_REST`).
        waiting_update.until("NodeSelected", if is_next { 1 } else { 2 }).await;
        let uptime = rig.world.with(|w| w.process_age(1));
        assert!(uptime > seconds(295), "{uptime:?}\n{}", waiting_update.read().await);
    }
}
