//! The release of a cluster whose update was withdrawn, has lost its stream, or was given up by an operator.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use esdb_rollout_core::codec::{CHECKPOINT, CheckpointMoved, encode_admission, encode_record};
use esdb_rollout_core::domain::ids::{CHECKPOINT_STREAM, ClusterName, Revision, StreamName};
use esdb_rollout_core::event::{AdmissionEvent, CancelRequested, Release, UpdateRequested};
use esdb_rollout_core::ports::wrapper::LogWrapper;
use esdb_rollout_core::ports::{AppendError, Appended, EventLog, Expected, NewEvent};
use esdb_rollout_rig::logs::LoggedErrors;
use esdb_rollout_rig::{Rig, quick_world, request};
use esdb_rollout_sim::model::Write;
use esdb_rollout_worker::advance_checkpoint;
use tokio::time::{sleep, timeout};

/// The outline of a request that was cancelled before any worker took its lease.
const WITHDRAWN: &str = "UpdateRequested\nCancelRequested\nUpdateCancelled\n";

/// An event store that is unavailable whenever one of some event types is appended.
struct FailingAppends {
    inner: Arc<dyn EventLog>,
    types: Mutex<&'static [&'static str]>,
}

impl FailingAppends {
    /// Returns a rig whose appends of these types fail.
    fn of(rig: &Rig, types: &'static [&'static str]) -> (Rig, Arc<Self>) {
        let log = Arc::new(Self { inner: rig.log.clone(), types: Mutex::new(types) });
        (Rig { log: log.clone(), ..rig.share() }, log)
    }

    /// Changes the types, and leaves the worker time to retry.
    async fn change_to(&self, types: &'static [&'static str]) {
        *self.types.lock().unwrap() = types;
        sleep(Duration::from_secs(10)).await;
    }
}

impl LogWrapper for FailingAppends {
    fn inner(&self) -> &dyn EventLog {
        &*self.inner
    }

    async fn append(&self, s: &StreamName, e: Expected, events: Vec<NewEvent>) -> Result<Appended, AppendError> {
        let types = *self.types.lock().unwrap();
        if events.iter().any(|event| types.contains(&event.event_type.as_str())) {
            return Err(AppendError::Unavailable { stream: s.clone(), found: "no response".into() });
        }
        self.inner.append(s, e, events).await
    }
}

async fn is_released(rig: &Rig) -> bool {
    let last = rig.log.read_last(&ClusterName::from("prod").admission_stream()).await.unwrap();
    last.expect("the update was not admitted").event_type == "UpdateReleased"
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_lease_is_taken_on_an_update_that_was_cancelled_after_its_admission() {
    let rig = Rig::new(quick_world(91));
    let (failing, appends) = FailingAppends::of(&rig, &["WorkerAssigned", "UpdateReleased"]);
    rig.append(request("m6i.xlarge").into(), 1).await;
    let _worker = failing.spawn(0);
    sleep(Duration::from_secs(5)).await;

    rig.append(CancelRequested::default().into(), 2).await;
    rig.until("UpdateCancelled", 1).await;
    appends.change_to(&["UpdateReleased"]).await;
    appends.change_to(&[]).await;

    assert_eq!(rig.read().await.outline(), WITHDRAWN, "an event follows the end");
    assert!(is_released(&rig).await, "the cluster stays locked");
}

/// The first command ends the request, but exits before it has moved the checkpoint.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_withdrawn_request_that_two_commands_find_ends_once() {
    let rig = Rig::new(quick_world(92));

    let stream = StreamName::from(CHECKPOINT_STREAM);
    let start = CheckpointMoved::from(rig.log.end_of_log().await.unwrap().unwrap());
    let checkpoint = encode_record(&stream, CHECKPOINT, &start, None, &rig.worker(0).writer, rig.clock.wall()).unwrap();
    rig.log.append(&stream, Expected::NoStream, vec![checkpoint]).await.unwrap();

    rig.append(request("m6i.xlarge").into(), 1).await;
    rig.append(CancelRequested::default().into(), 2).await;

    let (failing, _) = FailingAppends::of(&rig, &[CHECKPOINT]);
    for command in [failing.worker(0), rig.worker(1)] {
        timeout(Duration::from_secs(5), advance_checkpoint(&command)).await.expect_err("it follows the log");
        assert_eq!(rig.read().await.outline(), WITHDRAWN, "the request did not end exactly once");
    }
}

/// The worker has seen the end, so it knows that no node is out of service.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_whose_stream_is_deleted_after_its_end_still_releases_its_cluster() {
    let rig = Rig::new(quick_world(93));
    let (failing, appends) = FailingAppends::of(&rig, &["UpdateReleased"]);
    rig.append(UpdateRequested { nodes: Some(vec!["esdb-4".into()]), ..request("m6i.xlarge") }.into(), 1).await;
    let _worker = failing.spawn(0);
    rig.until("UpdateCompleted", 1).await;

    rig.tombstone(rig.update.stream().as_str()).await;
    sleep(Duration::from_secs(5)).await;
    appends.change_to(&[]).await;

    assert!(is_released(&rig).await, "the cluster stays locked");
}

/// The update may have left a node out of service, and no history says which.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_that_finds_an_empty_stream_writes_nothing_and_logs_how_to_release_the_cluster() {
    let errors = LoggedErrors::capture();
    let rig = Rig::new(quick_world(94));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (first, _stop) = rig.spawn(0);

    rig.until("UpdatePlanned", 1).await;
    first.abort();

    rig.delete(rig.update.stream().as_str(), Write::Delete).await;
    let _second = rig.spawn(1);

    for _ in 0..120 {
        sleep(Duration::from_secs(1)).await;
        let written = rig.log.read(&rig.update.stream(), Revision(0), 1).await.unwrap();
        assert!(written.is_empty(), "the deleted update was started again: {written:?}");
    }

    assert!(!is_released(&rig).await, "the cluster was released without an operator");
    assert!(errors.text().contains("then append UpdateReleased"), "no remedy was logged: {}", errors.text());
}

/// Another update may be admitted at any moment, and each would stop a voter.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_stops_no_further_node_once_an_operator_has_released_its_cluster() {
    let rig = Rig::new(quick_world(95));
    rig.append(UpdateRequested { dwell_seconds: Some(30.0), ..request("m6i.xlarge") }.into(), 1).await;
    let _worker = rig.spawn(0);
    rig.until("NodeUpdated", 1).await;

    // An operator appends the release after the admission, which is the stream's only event.
    let cluster = ClusterName::from("prod");
    let admitted = Some(Revision(0));
    let release = AdmissionEvent::UpdateReleased(Release { update: rig.update, unreviewed: None, summary: None });
    let release = encode_admission(&cluster, &release, admitted, &rig.worker(9).writer, rig.clock.wall()).unwrap();
    rig.log.append(&cluster.admission_stream(), Expected::after(admitted), vec![release]).await.unwrap();
    sleep(Duration::from_secs(60)).await;

    let stream = rig.read().await;
    let stops = stream.count("InstanceStopRequested");
    assert_eq!(stops, 1, "the update continued after the release\n{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_refusal_of_a_command_after_the_end_names_the_update() {
    let rig = Rig::new(quick_world(1));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let _worker = rig.spawn(0);
    rig.until_end(Duration::from_hours(1)).await.assert_completed();
    tokio::time::sleep(Duration::from_mins(1)).await;

    rig.append(esdb_rollout_core::event::PauseRequested::default().into(), 2).await;
    rig.until("CommandRefused", 1).await;
    let refusal = serde_json::to_string(&rig.read().await.events().next_back()).unwrap();
    assert!(refusal.contains(&format!("`esdb-rollout retry {}`", rig.update)), "{refusal}");
}
