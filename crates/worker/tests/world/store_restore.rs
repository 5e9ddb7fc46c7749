//! The event store loses events that a worker has already read, because it was restored from a backup or recreated, or
//! because a stream was deleted.

use std::sync::Arc;
use std::time::Duration;

use esdb_rollout_core::codec::encode_admission;
use esdb_rollout_core::domain::ids::{ClusterName, Revision, StreamName, UpdateId};
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::event::{AdmissionEvent, PauseRequested, Release};
use esdb_rollout_core::ports::wrapper::LogWrapper;
use esdb_rollout_core::ports::*;
use esdb_rollout_sim::model::{WorldConfig, Write};
use esdb_rollout_worker::{Stop, WorkerError};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use uuid::Uuid;

use esdb_rollout_rig::{Rig, quick_world, request};

/// Delegates to one event store until the restore, and to another afterwards.
struct Restored {
    before: Arc<dyn EventLog>,
    after: Arc<dyn EventLog>,
    is_restored: watch::Receiver<bool>,
}

/// Forwards a subscription, and tracks the position from which to resume.
async fn forward(mut feed: mpsc::Receiver<Feed>, from: &mut StartFrom, out: &mpsc::Sender<Feed>) {
    while let Some(item) = feed.recv().await {
        match &item {
            Feed::Event(event) => *from = event.position.map_or(*from, StartFrom::After),
            Feed::Looked(position) => *from = StartFrom::After(*position),
            Feed::CaughtUp | Feed::Reconnecting(_) => {}
        }
        if out.send(item).await.is_err() {
            return;
        }
    }
}

impl LogWrapper for Restored {
    fn inner(&self) -> &dyn EventLog {
        if *self.is_restored.borrow() { &*self.after } else { &*self.before }
    }

    async fn subscribe(&self, from: StartFrom, prefixes: &[&str]) -> mpsc::Receiver<Feed> {
        let (out, feed) = mpsc::channel(16);
        let before = self.before.clone();
        let after = self.after.clone();
        let mut restored = self.is_restored.clone();
        let prefixes: Vec<String> = prefixes.iter().map(ToString::to_string).collect();

        tokio::spawn(async move {
            let prefixes: Vec<&str> = prefixes.iter().map(String::as_str).collect();
            let mut from = from;
            if !*restored.borrow() {
                let feed = before.subscribe(from, &prefixes).await;
                tokio::select! {
                    () = forward(feed, &mut from, &out) => return,
                    Ok(_) = restored.wait_for(|restored| *restored) => {}
                }
                if out.send(Feed::Reconnecting("the store was restored".into())).await.is_err() {
                    return;
                }
            }
            forward(after.subscribe(from, &prefixes).await, &mut from, &out).await;
        });
        feed
    }
}

/// Returns a rig that switches to the event store of `after` when `true` is sent.
fn replaced_by(rig: &Rig, after: &Rig) -> (Rig, watch::Sender<bool>) {
    let (replace, is_restored) = watch::channel(false);
    let log = Arc::new(Restored { before: rig.log.clone(), after: after.log.clone(), is_restored });
    (Rig { log, ..rig.share() }, replace)
}

/// Waits until the worker exits with an error of the event store, and returns its text.
async fn until_store_error(worker: JoinHandle<Result<(), WorkerError>>, within_seconds: u64) -> String {
    let ended =
        tokio::time::timeout(Duration::from_secs(within_seconds), worker).await.expect("the worker exits").unwrap();
    let Err(WorkerError::Store(why)) = ended else { panic!("{ended:?}") };
    why
}

/// The worker must exit. Otherwise it would miss requests made before the new log reached the old log's length, and
/// move the checkpoint past them. An update that was waiting in the old event store would also keep its cluster locked.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_exits_within_a_minute_of_a_restore_and_the_next_worker_sees_new_requests() {
    for (n, new_log_bytes, is_paused) in [(0, 1_000_000, false), (1, 1_000_000, true), (2, 300_000_000, true)] {
        let rig = Rig::new(quick_world(61 + 2 * n));
        let other = Rig::new(WorldConfig { initial_log_bytes: new_log_bytes, ..quick_world(62 + 2 * n) });
        let (switching, replace) = replaced_by(&rig, &other);

        switching.append(request("m6i.xlarge").into(), 1).await;
        let (worker, _stop) = switching.spawn(0);
        if is_paused {
            switching.until("UpdatePlanned", 1).await;
            switching.append(PauseRequested::default().into(), 2).await;
            switching.until("UpdatePaused", 1).await;
        } else {
            switching.until_end(Duration::from_secs(3600)).await;
        }

        replace.send_replace(true);
        let next = Rig { update: other.update, ..switching.share() };
        next.append(request("m6i.2xlarge").into(), 3).await;
        let why = until_store_error(worker, 60).await;
        assert!(why.contains("restored from a backup"), "{why}");

        let (_successor, _stop) = next.spawn(1);
        next.until_end(Duration::from_secs(3600)).await.assert_completed();
    }
}

/// Copies the first events of a stream, as a backup would.
pub async fn back_up(from: &Rig, to: &Rig, stream: &StreamName, events: usize) {
    for (n, e) in from.log.read(stream, Revision(0), events).await.unwrap().into_iter().enumerate() {
        let event = NewEvent { id: e.id, event_type: e.event_type, data: e.data, metadata: e.metadata };
        let expected = Expected::after(n.checked_sub(1).map(|n| Revision(n as u64)));
        while to.log.append(stream, expected, vec![event.clone()]).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Only this worker knows that the node is down, because the event store is empty or its backup predates the stop.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn after_a_restore_the_worker_starts_its_stopped_node_before_it_exits() {
    for (n, is_backup) in [(0, false), (1, true)] {
        let rig = Rig::new(WorldConfig { ec2_stop: Duration::from_secs(30), ..quick_world(71 + 2 * n) });
        let other = Rig::new(quick_world(72 + 2 * n));
        let truth = rig.watch_truth();
        let (switching, replace) = replaced_by(&rig, &other);
        switching.append(request("m6i.xlarge").into(), 1).await;
        let (worker, _stop) = switching.spawn(0);

        // The replica is updated, and a voter is stopping.
        switching.until("InstanceStopRequested", 2).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        if is_backup {
            let outline = switching.read().await.outline();
            let mut stops = outline.lines().enumerate().filter(|(_, line)| line.starts_with("InstanceStopRequested"));
            let (events_before_second_stop, _) = stops.nth(1).unwrap();
            back_up(&rig, &other, &rig.update.stream(), events_before_second_stop).await;
            back_up(&rig, &other, &ClusterName::from("prod").admission_stream(), 1).await;
        }

        replace.send_replace(true);
        until_store_error(worker, 400).await;
        let states = rig.world.with(|w| (0..4).map(|n| w.instance_state(n)).collect::<Vec<_>>());
        assert_eq!(states, [InstanceState::Running; 4]);

        if is_backup {
            let (_successor, _stop) = switching.spawn(1);
            switching.until_end(Duration::from_secs(3600)).await.assert_completed();
        } else {
            assert!(switching.read().await.recorded().is_empty(), "nothing is written to the new event store");
        }
        truth.check();
    }
}

/// The event store is intact, but the stream of an active update is deleted.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_paused_update_whose_stream_was_deleted_is_dropped_once_an_operator_releases_the_cluster() {
    let rig = Rig::new(quick_world(81));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("UpdatePlanned", 1).await;
    rig.append(PauseRequested::default().into(), 2).await;
    rig.until("UpdatePaused", 1).await;

    rig.delete(rig.update.stream().as_str(), Write::Delete).await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert!(rig.read().await.recorded().is_empty(), "the update is not restarted");

    // An operator releases the cluster.
    let cluster = ClusterName::from("prod");
    let writer = rig.worker(9).writer;
    let released = AdmissionEvent::UpdateReleased(Release { update: rig.update, unreviewed: None, summary: None });
    let last = rig.log.read_last(&cluster.admission_stream()).await.unwrap().map(|e| e.revision);
    let released = encode_admission(&cluster, &released, last, &writer, rig.clock.wall()).unwrap();
    rig.log.append(&cluster.admission_stream(), Expected::after(last), vec![released]).await.unwrap();

    let next = Rig { update: UpdateId(Uuid::from_u128(0xabc2)), ..rig.share() };
    next.append(request("m6i.2xlarge").into(), 3).await;
    next.until_end(Duration::from_secs(3600)).await.assert_completed();

    stop.send(Stop::AtSafePoint).unwrap();
    tokio::time::timeout(Duration::from_secs(120), worker)
        .await
        .expect("the worker has no update left")
        .unwrap()
        .unwrap();
}
