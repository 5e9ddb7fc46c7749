//! The current worker runs what waits, or is under way, in an event store of an earlier release
//! (`tests/fixtures/stores/`).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::codec::{CHECKPOINT, CLUSTER_THAWED};
use esdb_rollout_core::domain::ids::{Address, CHECKPOINT_STREAM, ClusterName, Revision, StreamName, UpdateId};
use esdb_rollout_core::domain::instance::FENCE_TAG;
use esdb_rollout_core::event::{Reason, Run};
use esdb_rollout_core::ports::{Expected, NewEvent, Position, SystemClock};
use esdb_rollout_rig::users::OPERATOR;
use esdb_rollout_rig::{Rig, quick_world};
use esdb_rollout_sim::model::{WorldConfig, Write};
use esdb_rollout_sim::world::SimWorld;
use esdb_rollout_store::checkpoint::{self, Checkpoint};
use esdb_rollout_store::freeze::frozen;
use esdb_rollout_store::index;
use esdb_rollout_store::locks::restriction;
use esdb_rollout_store::reads::recent_admissions;
use esdb_rollout_store::status::{Intervals, Scope, StatusReader};
use esdb_rollout_store::streams::freeze_stream;
use esdb_rollout_store::tracked::Tracked;
use esdb_rollout_store::waiting::{self, Search};
use esdb_rollout_worker::{Commands, Job, RunResult, StartPoint, Stop, Terms};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::sleep;

use super::{LIMIT, assert_nothing_left_behind};

const FROZEN: [&str; 2] = ["2d43545f/frozen", "2d43545f/frozen-without-users"];
const UNDER_WAY: &str = "2d43545f/command-under-way";

fn lines_of(name: &str) -> Vec<Value> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../tests/fixtures/stores/{name}.jsonl"));
    std::fs::read_to_string(path).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn stream_of(line: &Value) -> StreamName {
    line["stream"].as_str().unwrap().into()
}

/// When the event was stored, if the recording has that.
fn created(line: &Value) -> Option<Timestamp> {
    Some(line["created"].as_str()?.parse().unwrap())
}

/// The updates of a recorded event store, in the order of their requests.
fn updates_of(name: &str) -> Vec<UpdateId> {
    let requests = lines_of(name).into_iter().filter(|line| line["type"] == "UpdateRequested");
    requests.map(|line| UpdateId::from_stream(&stream_of(&line)).unwrap()).collect()
}

async fn sleep_until(rig: &Rig, time: Timestamp) {
    sleep(time.duration_since(rig.clock.wall()).try_into().unwrap_or_default()).await;
}

/// Loads a recorded event store into the cluster of `sim`, at its original times if it has those. The rig's update is
/// that of the last request.
async fn recorded_store(name: &str) -> Rig {
    let lines = lines_of(name);
    let addresses = (1..=3).map(|n| Address::new(format!("127.0.10.{n}"), 2113)).collect();
    let names = (1..=3).map(|n| format!("esdb-{n}")).collect();
    // A node whose log is shorter than a recorded baseline would have lost its data.
    let initial_log_bytes = lines.last().unwrap()["position"].as_u64().unwrap();
    let mut rig = Rig::new(WorldConfig { replicas: 0, addresses, names, initial_log_bytes, ..quick_world(46) });
    rig.update = *updates_of(name).last().unwrap();

    if let Some(first) = created(&lines[0]) {
        rig.world.with(|w| w.begin_at(first.as_second()));
        rig.clock = Arc::new(SystemClock::start_at(Timestamp::from_second(first.as_second()).unwrap()));
    }
    assert!(rig.read().await.recorded().is_empty(), "the event store is available");

    let mut new_positions = BTreeMap::new();
    for line in lines {
        if let Some(time) = created(&line) {
            sleep_until(&rig, time).await;
        }
        let mut event = NewEvent {
            id: line["id"].as_str().unwrap().parse().unwrap(),
            event_type: line["type"].as_str().unwrap().to_owned(),
            data: line["data"].clone(),
            metadata: line["metadata"].clone(),
        };

        // This log has other positions, so a checkpoint moves to where it follows the same events.
        if event.event_type == CHECKPOINT {
            let recorded = event.data["commit"].as_u64().unwrap();
            let position = new_positions.range(..=recorded).next_back().map_or(Position::START, |(_, new)| *new);
            event.data["commit"] = position.commit.into();
            event.data["prepare"] = position.prepare.into();
        }

        let previous = line["revision"].as_u64().unwrap().checked_sub(1).map(Revision);
        rig.log.append(&stream_of(&line), Expected::after(previous), vec![event]).await.unwrap();
        new_positions.insert(line["position"].as_u64().unwrap(), rig.log.end_of_log().await.unwrap().unwrap());
    }

    if name.ends_with("without-users") { rig } else { rig.as_user(OPERATOR) }
}

/// Some fields of the JSON status of each update in a loaded store.
async fn statuses(rig: &Rig, name: &str) -> Vec<Value> {
    let mut statuses = Vec::new();
    for update in updates_of(name) {
        let tracked = Tracked::read(&*rig.log, &*rig.clock, update).await.unwrap();
        let mut reader = StatusReader::new(Scope::new(["prod".into()], 1), Intervals::default());
        reader.read(&tracked, &*rig.log, &*rig.clock).await.unwrap();

        let status = json!(reader.status(&tracked, None, &*rig.clock));
        let results = Vec::from_iter(status["nodes"].as_array().unwrap().iter().map(|node| &node["result"]));
        statuses.push(json!([status["operation"]["name"], status["state"], status["waiting"]["code"], results]));
    }
    statuses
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
async fn a_request_that_the_checkpoint_had_passed_is_rejected() {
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
        assert_eq!(rig.until_end(LIMIT).await.expect_rejected().reasons[0].code, "askedTooEarly", "{name}");
        worker.abort();
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_that_the_release_ignored_never_runs_although_the_checkpoint_is_deleted() {
    for (name, is_deleted_first) in [(FROZEN[0], false), (FROZEN[1], false), (FROZEN[0], true), (FROZEN[1], true)] {
        // The checkpoint passes the restart, and holds both bookings.
        let rig = recorded_store(name).await;
        let [_, up, restart, down] = updates_of(name).try_into().unwrap();
        let mut checkpoint = Checkpoint::read(&*rig.log).await.unwrap().record.unwrap();
        checkpoint.next_entry = Some(index::end(&*rig.log).await.unwrap());
        checkpoint.waiting = vec![up, down];
        crate::access::write(&rig, &CHECKPOINT_STREAM.into(), CHECKPOINT, json!(checkpoint)).await;

        if !is_deleted_first {
            let (worker, _stop) = rig.spawn(8);
            sleep(Duration::from_secs(30)).await;
            worker.abort();
        }
        rig.delete(CHECKPOINT_STREAM, Write::Delete).await;
        if is_deleted_first {
            let (worker, _stop) = rig.spawn(8);
            let error = worker.await.unwrap().unwrap_err().to_string();
            assert!(error.contains("esdb-rollout init"), "{name}: {error}");
            checkpoint::initialise(&*rig.log, uuid::Uuid::max()).await.unwrap();
        }

        let _worker = rig.spawn(9);
        sleep(Duration::from_secs(30)).await;
        let ignored = Rig { update: restart, ..rig.share() }.read().await;
        assert_eq!(ignored.expect_rejected().reasons[0].code, "askedTooEarly", "{name}");
        let waiting = Checkpoint::read(&*rig.log).await.unwrap().record.unwrap().waiting;
        assert_eq!(waiting, if is_deleted_first { vec![] } else { vec![up, down] }, "{name}");
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_frozen_store_shows_its_bookings_its_request_and_its_freeze() {
    let prod = ClusterName::from("prod");
    for name in FROZEN {
        let rig = recorded_store(name).await;
        let expected = [
            json!(["command", "completed", null, ["updated", "updated", "updated"]]),
            json!(["resize", "scheduled", "notBefore", []]),
            json!(["restart", "queued", "notBegun", []]),
            json!(["resize", "scheduled", "notBefore", []]),
        ];
        assert_eq!(statuses(&rig, name).await, expected, "{name}");

        let [_, up, _, down] = updates_of(name).try_into().unwrap();
        let booked = waiting::bookings(&*rig.log, &*rig.clock, std::slice::from_ref(&prod), Search::All).await.unwrap();
        assert_eq!(Vec::from_iter(booked.iter().map(|booking| booking.update)), [up, down], "{name}");

        let freeze = frozen(&*rig.log, &prod, rig.clock.wall()).await.unwrap().unwrap();
        assert_eq!(freeze.by.as_deref(), Some("ada"), "{name}");
        assert_eq!(freeze.why.as_deref(), Some("incident 4711"), "{name}");
        assert_eq!(restriction(&*rig.log).await.unwrap().is_some(), rig.log.has_users().await, "{name}");
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn the_requests_of_a_frozen_store_run_once_the_freeze_has_ended() {
    for name in FROZEN {
        let rig = recorded_store(name).await;
        let freeze = frozen(&*rig.log, &"prod".into(), rig.clock.wall()).await.unwrap().unwrap();
        let _worker = rig.spawn(9);
        assert_run_in_turn(&rig, name, freeze.until).await;
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn the_requests_of_a_frozen_store_run_once_it_is_thawed() {
    for name in FROZEN {
        let rig = recorded_store(name).await;
        let _worker = rig.spawn(9);
        sleep(Duration::from_mins(2)).await;

        let thawed_at = rig.clock.wall();
        crate::access::write(&rig, &freeze_stream(&"prod".into()), CLUSTER_THAWED, json!({ "by": "bob" })).await;
        assert_run_in_turn(&rig, name, thawed_at).await;
    }
}

/// Asserts that each waiting request of a frozen store selects its first node as soon as the freeze, its start time
/// and the request before it allow.
async fn assert_run_in_turn(rig: &Rig, name: &str, freeze_ends_at: Timestamp) {
    let truth = rig.watch_truth();
    let [command, up, restart, down] = updates_of(name).try_into().unwrap();

    let mut free_at = freeze_ends_at;
    for (update, instance_type) in [(restart, "m6i.large"), (up, "m6i.2xlarge"), (down, "m6i.xlarge")] {
        let stream = Rig { update, ..rig.share() }.until_end(LIMIT).await.assert_completed();
        rig.world.with(|w| (0..3).for_each(|n| assert_eq!(w.instance_type(n), instance_type, "{name}\n{stream}")));

        let start_time = stream.state().request.as_ref().unwrap().not_before;
        let due_at = start_time.map_or(free_at, |start_time| start_time.max(free_at));
        let delay = stream.times_of("NodeSelected")[0].duration_since(due_at).as_secs_f64();
        assert!((0.0..30.0).contains(&delay), "{name}: {delay} s after {due_at}\n{stream}");
        free_at = stream.times_of("UpdateCompleted")[0];
    }

    assert_eq!(truth.check(), [3; 3], "{name}");
    let admissions = recent_admissions(&*rig.log, &"prod".into()).await.unwrap();
    assert_eq!(admissions.ever, [command, restart, up, down], "{name}");
    rig.world.with(|w| assert_nothing_left_behind(w, name));
    rig.world.stop();
}

/// The recorded command `patch`. It reboots its node and waits for it, and finds nothing to do on `esdb-2`, where its
/// first attempt has done that.
struct Patch {
    world: SimWorld,
    jobs: Mutex<Vec<Job>>,
}

#[async_trait]
impl Commands for Patch {
    fn terms(&self, _: &ClusterName, _: &Run) -> Result<Terms, Reason> {
        Ok(Terms::new(Duration::from_secs(60), true).restarting_the_machine())
    }

    async fn run(&self, job: Job) -> RunResult {
        if job.node.as_str() != "esdb-2" {
            self.world.with(|w| w.reboot_instance(&job.instance)).unwrap();
            sleep(Duration::from_secs(25)).await;
        }
        self.jobs.lock().unwrap().push(job);
        RunResult::default().without_pending_restart()
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_command_that_rebooted_its_node_before_its_worker_was_killed_is_finished() {
    let rig = recorded_store(UNDER_WAY).await;
    let lines = lines_of(UNDER_WAY);
    let latest = |event_type: &str| &lines.iter().rfind(|line| line["type"] == event_type).unwrap()["data"];
    let tag = latest("Tagged")["value"].as_str().unwrap();
    rig.world.with(|w| {
        let instance = w.instance_of(1).clone();
        w.create_tags(std::slice::from_ref(&instance), &[(FENCE_TAG.into(), tag.to_owned())]).unwrap();
        w.reboot_instance(&instance).unwrap();
    });

    let expected = json!(["command", "running", "taskRuns", ["updated", "pending", "pending"]]);
    assert_eq!(statuses(&rig, UNDER_WAY).await, [expected]);

    let patch = Arc::new(Patch { world: rig.world.clone(), jobs: Mutex::default() });
    let _worker = rig.spawn_with(rig.worker(9), patch.clone());
    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(stream.warnings(), [""; 0], "{stream}");

    // The first attempt may have outlived its worker, so the second waits for its timeout, and keeps its ID.
    let started = stream.times_of("TaskStarted");
    assert!(started[2].duration_since(started[1]).as_secs() >= 60, "{stream}");
    let jobs = patch.jobs.lock().unwrap();
    assert_eq!(Vec::from_iter(jobs.iter().map(|job| job.node.as_str())), ["esdb-2", "esdb-3"], "{stream}");
    assert_eq!(json!(jobs[0].id), latest("TaskStarted")["run"]);

    rig.world.with(|w| assert_nothing_left_behind(w, UNDER_WAY));
    rig.world.stop();
}
