//! Reservations in an event store with locks. The simulated ports have no users, so the tests play the other user.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::codec::access::{Method, Restriction, event_after, is_locked};
use esdb_rollout_core::domain::ids::{ACCESS_STREAM, RESERVED_STREAM, Revision, StreamName, UpdateId};
use esdb_rollout_core::ports::{AppendError, Expected};
use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::{Rig, quick_world, request};
use esdb_rollout_sim::model::Write;
use esdb_rollout_worker::{append_after_last, checkpoint, is_reserved, list_reservation, reserve};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

const MINUTE: Duration = Duration::from_secs(60);

async fn restrict(rig: &Rig) {
    let restriction = Restriction { method: Method::StreamAcls, clusters: ["prod".into()].into() };
    let stream = StreamName::from(ACCESS_STREAM);
    rig.log.append(&stream, Expected::NoStream, vec![restriction.encode(&stream, None)]).await.unwrap();
}

pub async fn restricted() -> Rig {
    let rig = Rig::new(quick_world(3));
    restrict(&rig).await;
    rig
}

pub fn with_update(rig: &Rig, number: u128) -> Rig {
    Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() }
}

pub async fn write(rig: &Rig, stream: &StreamName, event_type: &str, data: Value) {
    let event = |_: Option<&_>, last| Some(event_after(stream, last, event_type, data.clone()));
    append_after_last(&*rig.log, stream, event).await.unwrap();
}

/// Suspends its caller for a minute, before the append with this number.
struct Stalls {
    before_append: usize,
    appends: AtomicUsize,
}

#[async_trait]
impl Tap for Stalls {
    async fn before(&self, kind: Kind, _: &str) -> usize {
        if kind == Kind::Append && self.appends.fetch_add(1, Ordering::SeqCst) == self.before_append {
            sleep(MINUTE).await;
        }
        0
    }
}

fn stalling(rig: &Rig, before_append: usize) -> Rig {
    tapped(rig, Arc::new(Stalls { before_append, appends: AtomicUsize::new(0) }))
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_killed_requester_blocks_nothing_and_can_repeat_its_request() {
    // It is killed before the lock, the entry in the list, and the request.
    for appends in 0..3 {
        let rig = restricted().await;
        let (_worker, _stop) = rig.spawn(0);
        let killed = stalling(&rig, appends);
        let requesting = async {
            reserve(&*killed.log, rig.update).await.unwrap();
            killed.append(request("m6i.2xlarge").into(), 1).await;
        };
        timeout(MINUTE / 2, requesting).await.expect_err("it is killed");

        for (next, target) in [(with_update(&rig, 1), "m6i.xlarge"), (rig.share(), "m6i.2xlarge")] {
            reserve(&*next.log, next.update).await.unwrap();
            next.append(request(target).into(), 1).await;
            next.until_end(60 * MINUTE).await.assert_completed();
            reserve(&*next.log, next.update).await.expect("a stored request may be repeated");
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_stream_that_another_user_has_touched_is_not_reserved() {
    let rig = restricted().await;
    let mut number = 0;
    for is_metadata in [false, true] {
        // The other user writes before the reservation begins, or between its first read and the lock.
        for delay in [Duration::ZERO, MINUTE / 2] {
            number += 1;
            let update = UpdateId(Uuid::from_u128(number));
            let intruding = async {
                sleep(delay).await;
                if is_metadata {
                    write(&rig, &update.stream().metadata_stream(), "$metadata", json!({ "$maxCount": 1 })).await;
                } else {
                    write(&rig, &update.stream(), "UpdateRequested", json!({ "cluster": "prod" })).await;
                }
            };
            let reserving = async {
                sleep(MINUTE / 4).await;
                reserve(&*stalling(&rig, 0).log, update).await
            };

            let ((), reserved) = tokio::join!(intruding, reserving);
            assert_eq!(reserved, Err(AppendError::Conflict { stream: update.stream() }), "{is_metadata} {delay:?}");
        }
    }
    assert_eq!(rig.log.read_last(&RESERVED_STREAM.into()).await, Ok(None));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_reservation_is_found_among_many_and_ends_with_a_soft_delete() {
    let rig = restricted().await;
    for number in 0..1100 {
        list_reservation(&*rig.log, UpdateId(Uuid::from_u128(number))).await.unwrap();
    }

    for (number, expected) in
        [(0, true), (98, true), (99, true), (599, true), (1098, true), (1099, true), (1100, false)]
    {
        let update = with_update(&rig, number);
        update.append(request("m6i.xlarge").into(), 1).await;
        assert_eq!(is_reserved(&*rig.log, update.update).await, Ok(expected), "{number}");
    }

    let deleted = UpdateId(Uuid::from_u128(0));
    rig.delete(deleted.stream().as_str(), Write::Delete).await;
    write(&rig, &deleted.stream(), "UpdateRequested", json!({ "cluster": "prod" })).await;
    assert_eq!(is_reserved(&*rig.log, deleted).await, Ok(false));
}

/// The ACL that another user has given its own stream.
struct Denies(StreamName, Kind);

#[async_trait]
impl Tap for Denies {
    fn denies(&self, kind: Kind, stream: &str) -> bool {
        stream == self.0.as_str() && kind == self.1
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unreserved_request_that_denies_the_worker_does_not_hold_back_the_checkpoint() {
    for denied in [Kind::Read, Kind::Append] {
        let rig = restricted().await;
        let (_worker, _stop) = tapped(&rig, Arc::new(Denies(rig.update.stream(), denied))).spawn(0);
        rig.append(request("m6i.2xlarge").into(), 1).await;

        let own = with_update(&rig, 1);
        reserve(&*own.log, own.update).await.unwrap();
        own.append(request("m6i.xlarge").into(), 1).await;
        own.until_end(60 * MINUTE).await.assert_completed();

        let skipped = rig.log.read_last(&rig.update.stream()).await.unwrap().unwrap();
        assert_eq!(skipped.event_type, "UpdateRequested");
        assert!(checkpoint(&*rig.log).await.unwrap().1 > skipped.position, "{denied:?}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_running_worker_locks_its_heartbeats_after_the_restriction() {
    let rig = Rig::new(quick_world(3));
    let (_worker, _stop) = rig.spawn(0);
    let has_lock = async || is_locked(&rig.log.read_last(&"$$updateWorker-w1".into()).await.unwrap().unwrap().data);
    sleep(2 * MINUTE).await;
    assert!(!has_lock().await);

    restrict(&rig).await;
    sleep(MINUTE + Duration::from_secs(10)).await;
    assert!(has_lock().await);
}

/// A denial that ends just before the worker first reads its heartbeats.
struct DeniesAtFirst {
    has_ended: AtomicBool,
}

#[async_trait]
impl Tap for DeniesAtFirst {
    fn denies(&self, _: Kind, stream: &str) -> bool {
        if stream == "updateWorker-w1" {
            self.has_ended.store(true, Ordering::SeqCst);
        }
        stream == ACCESS_STREAM && !self.has_ended.load(Ordering::SeqCst)
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_that_starts_as_a_denial_ends_locks_its_heartbeats_first() {
    let rig = restricted().await;
    let (_worker, _stop) = tapped(&rig, Arc::new(DeniesAtFirst { has_ended: AtomicBool::new(false) })).spawn(0);
    sleep(Duration::from_secs(10)).await;

    let first = async |stream: &str| rig.log.read(&stream.into(), Revision(0), 1).await.unwrap().remove(0);
    let metadata = first("$$updateWorker-w1").await;
    let heartbeat = first("updateWorker-w1").await;
    assert!(is_locked(&metadata.data), "{metadata:?}");
    assert!(metadata.position < heartbeat.position, "{metadata:?} follows {heartbeat:?}");
}
