//! Discovery loses no request, and no stream keeps it from serving later ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use esdb_rollout_core::codec::access::event_after;
use esdb_rollout_core::domain::ids::{Address, NEXT_STREAM, Revision, StreamName};
use esdb_rollout_core::event::CancelRequested;
use esdb_rollout_core::ports::wrapper::{AdminWrapper, LogWrapper};
use esdb_rollout_core::ports::{
    ClusterAdmin, EventLog, Expected, NewEvent, NodeError, Position, ReadError, StoredEvent,
};
use esdb_rollout_rig::logs::LoggedErrors;
use esdb_rollout_rig::{Rig, quick_world, request};
use esdb_rollout_sim::model::Write;
use esdb_rollout_store::checkpoint::Checkpoint;
use esdb_rollout_store::index;
use esdb_rollout_store::offer::offered;
use esdb_rollout_worker::advance_checkpoint;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::access::{make_request, restricted, with_update, write};

const MINUTE: Duration = Duration::from_secs(60);

fn resize() -> Value {
    json!({ "cluster": "prod", "targetInstanceType": "m6i.2xlarge" })
}

/// Requests another update, which a worker must start within `limit`.
async fn assert_serves_a_later_request(rig: &Rig, limit: Duration) -> Rig {
    let later = with_update(rig, 1);
    make_request(&later, request("m6i.xlarge")).await.unwrap();
    timeout(limit, later.until("WorkerAssigned", 1)).await.expect("the later request is served");
    later
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_in_a_soft_deleted_stream_gets_no_response_until_it_is_cancelled() {
    for rig in [Rig::new(quick_world(3)), restricted().await] {
        let stream = rig.update.stream();
        write(&rig, &stream, "UpdateRequested", resize()).await;
        rig.delete(stream.as_str(), Write::Delete).await;
        write(&rig, &stream, "UpdateRequested", json!({ "cluster": "prod", "targetInstanceType": "m6i.4xlarge" }))
            .await;
        index::list(&*rig.log, rig.update, None).await.unwrap();

        let logged = LoggedErrors::capture_with_warnings();
        let (worker, _stop) = rig.spawn(0);
        let later = assert_serves_a_later_request(&rig, Duration::from_secs(5)).await;
        // A second entry makes the worker read the stream again.
        index::list(&*rig.log, rig.update, None).await.unwrap();
        later.until_end(60 * MINUTE).await.assert_completed();
        assert_eq!(rig.read().await.recorded().len(), 1);
        assert_eq!(logged.text().matches("whose first events were deleted").count(), 1, "{}", logged.text());

        // With users, workers have passed the stream.
        if !rig.log.has_users().await {
            rig.append(CancelRequested::default().into(), 2).await;
            rig.until_end(MINUTE).await.assert_verdict("cancelled");
        }
        worker.abort();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rejection_that_an_illegal_history_would_ignore_is_not_appended() {
    for rig in [restricted().await, Rig::new(quick_world(3))] {
        write(&rig, &rig.update.stream(), "UpdateRequested", json!(7)).await;
        index::list(&*rig.log, rig.update, None).await.unwrap();
        let fact = event_after(&rig.update.stream(), Some(Revision(0)), "UpdateResumed", json!({}));
        let metadata = json!({ "worker": "w9", "incarnation": rig.update });
        let fact = NewEvent { metadata, ..fact };
        rig.log.append(&rig.update.stream(), Expected::Exact(Revision(0)), vec![fact]).await.unwrap();
        assert!(rig.read().await.state().broken.is_some());

        let (_worker, _stop) = rig.spawn(0);
        assert_serves_a_later_request(&rig, Duration::from_secs(5)).await;
        assert_eq!(rig.read().await.count("UpdateRejected"), 0);
    }
}

/// An event store on which each read of one stream takes three seconds.
struct SlowStream(Arc<dyn EventLog>, StreamName);

impl LogWrapper for SlowStream {
    fn inner(&self) -> &dyn EventLog {
        &*self.0
    }

    async fn read(&self, stream: &StreamName, from: Revision, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        if *stream == self.1 {
            sleep(Duration::from_secs(3)).await;
        }
        self.0.read(stream, from, max).await
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_stream_that_needs_many_responses_delays_a_later_request_by_ten_seconds() {
    let rig = Rig::new(quick_world(3));
    for _ in 0..20 {
        write(&rig, &rig.update.stream(), "PauseRequested", json!({})).await;
    }

    let slow = Rig { log: Arc::new(SlowStream(rig.log.clone(), rig.update.stream())), ..rig.share() };
    let (_worker, _stop) = slow.spawn(0);
    assert_serves_a_later_request(&rig, Duration::from_secs(13)).await;

    sleep(2 * MINUTE).await;
    assert_eq!(rig.read().await.count("CommandRefused"), 19);
}

/// An event store whose reads of updates go to a former leader, which has no event after `end`.
struct FormerLeader {
    log: Arc<dyn EventLog>,
    end: Option<Position>,
    has_stepped_down: AtomicBool,
}

impl FormerLeader {
    async fn of(rig: &Rig) -> Arc<Self> {
        let end = rig.log.read_last(&NEXT_STREAM.into()).await.unwrap().unwrap().position;
        Arc::new(Self { log: rig.log.clone(), end, has_stepped_down: AtomicBool::new(false) })
    }

    fn has(&self, position: Option<Position>) -> bool {
        self.has_stepped_down.load(Ordering::SeqCst) || position <= self.end
    }
}

impl LogWrapper for FormerLeader {
    fn inner(&self) -> &dyn EventLog {
        &*self.log
    }

    async fn read(&self, stream: &StreamName, from: Revision, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        let mut events = self.log.read(stream, from, max).await?;
        events.retain(|event| *stream == index::stream() || self.has(event.position));
        Ok(events)
    }

    async fn read_latest(&self, stream: &StreamName, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        let events = LogWrapper::read(self, stream, Revision(0), 1000).await?;
        Ok(events[events.len().saturating_sub(max)..].to_vec())
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_listed_request_is_admitted_although_a_former_leader_does_not_have_it() {
    let rig = restricted().await;
    let former_leader = FormerLeader::of(&rig).await;
    make_request(&rig, request("m6i.xlarge")).await.unwrap();

    let (_worker, _stop) = Rig { log: former_leader.clone(), ..rig.share() }.spawn(0);
    sleep(Duration::from_secs(3)).await;
    former_leader.has_stepped_down.store(true, Ordering::SeqCst);

    timeout(MINUTE, rig.until("WorkerAssigned", 1)).await.expect("the request is admitted");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn apply_keeps_a_listed_request_that_a_former_leader_does_not_have() {
    let rig = restricted().await;
    let stale = Rig { log: FormerLeader::of(&rig).await, ..rig.share() };
    make_request(&rig, request("m6i.xlarge")).await.unwrap();
    timeout(MINUTE / 2, advance_checkpoint(&stale.worker(0))).await.expect_err("it follows the index");

    let checkpoint = Checkpoint::read(&*rig.log).await.unwrap().record.unwrap();
    assert_eq!((checkpoint.next_entry, checkpoint.waiting), (Some(Revision(2)), vec![rig.update]));
}

/// A client with a login, of an event store without users, whose `/info` fails until this time.
struct FailingInfo(Arc<dyn EventLog>, Instant);

impl LogWrapper for FailingInfo {
    fn inner(&self) -> &dyn EventLog {
        &*self.0
    }

    fn assumes_users(&self) -> bool {
        Instant::now() < self.1
    }

    async fn has_users(&self) -> bool {
        Instant::now() < self.1
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_that_assumed_users_loses_no_booking_and_then_serves_any_client() {
    let rig = Rig::new(quick_world(3));
    let booking = with_update(&rig, 1);
    let due = rig.clock.wall() + 10 * MINUTE;
    let (first, _stop) = rig.spawn(0);
    let data = json!({ "cluster": "prod", "strategy": "Ec2InstanceRestart", "notBefore": due });
    write(&rig, &booking.update.stream(), "UpdateRequested", data).await;
    sleep(MINUTE).await;
    first.abort();

    let assuming = Rig { log: Arc::new(FailingInfo(rig.log.clone(), Instant::now() + MINUTE)), ..rig.share() };
    let (second, _stop) = assuming.spawn(1);
    write(&rig, &rig.update.stream(), "UpdateRequested", resize()).await;
    sleep(MINUTE - Duration::from_secs(1)).await;
    assert_eq!(rig.read().await.recorded().len(), 1, "an unlisted request is not trusted yet");

    timeout(Duration::from_secs(10), rig.until("WorkerAssigned", 1)).await.expect("discovery asks again");
    booking.until_end(60 * MINUTE).await.assert_completed();

    // Clients use the offer that it has made, so its successor replaces that too.
    second.abort();
    let (_third, _stop) = rig.spawn(2);
    let offer = offered(&*rig.log).await.unwrap().unwrap();
    write(&rig, &offer.stream(), "UpdateRequested", resize()).await;
    sleep(MINUTE).await;
    assert_ne!(offered(&*rig.log).await.unwrap(), Some(offer));
}

/// Nodes without TLS, whose `/info` gives this answer or hangs.
struct ReportsUsers(Arc<dyn ClusterAdmin>, Option<bool>);

impl AdminWrapper for ReportsUsers {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.0
    }

    async fn has_users(&self, _: &Address) -> Result<bool, NodeError> {
        let Some(has_users) = self.1 else { return std::future::pending().await };
        Ok(has_users)
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_store_without_users_is_rejected_only_if_the_cluster_reports_some() {
    for (answer, response) in
        [(Some(true), "UpdateRejected"), (Some(false), "WorkerAssigned"), (None, "WorkerAssigned")]
    {
        let rig = Rig::new(quick_world(3));
        let rig = Rig { admin: Arc::new(ReportsUsers(rig.admin.clone(), answer)), ..rig.share() };
        make_request(&rig, request("m6i.xlarge")).await.unwrap();
        let (_worker, _stop) = rig.spawn(0);
        timeout(Duration::from_secs(10), rig.until(response, 1)).await.expect(response);
    }
}
