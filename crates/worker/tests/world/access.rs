//! An event store with users: its first write, the index, the offer and the locks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::codec::access::{Method, Opening, event_after, is_locked, with_lock};
use esdb_rollout_core::codec::encode_command;
use esdb_rollout_core::domain::ids::{
    ACCESS_STREAM, CHECKPOINT_STREAM, INDEX_STREAM, NEXT_STREAM, Revision, StreamName, UpdateId,
};
use esdb_rollout_core::event::{CancelRequested, UpdateRequested};
use esdb_rollout_core::ports::{AppendError, Expected, NewEvent};
use esdb_rollout_rig::logs::LoggedErrors;
use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::users::{APPLICATION, OPERATOR};
use esdb_rollout_rig::{Rig, quick_world, request};
use esdb_rollout_sim::model::Write;
use esdb_rollout_sim::ports::SimPorts;
use esdb_rollout_store::checkpoint::{self, Checkpoint};
use esdb_rollout_store::heartbeats::standing_workers;
use esdb_rollout_store::locks::{NarrowLock, append_after_last, has_lock, lock, restriction, test_append};
use esdb_rollout_store::offer::offered;
use esdb_rollout_store::protection::{Protection, StoreTerms, protect};
use esdb_rollout_store::requests::{is_trusted, submit};
use esdb_rollout_store::{index, streams};
use esdb_rollout_worker::{Worker, advance_checkpoint};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

const TERMS: StoreTerms = StoreTerms { cluster_has_users: true, allows_open_store: false };

/// An unused event store, as an operator and as an application see it.
async fn unused() -> (Rig, Rig) {
    let rig = Rig::new(quick_world(3));
    assert!(rig.read().await.recorded().is_empty(), "the event store is available");
    (rig.as_user(OPERATOR), rig.as_user(APPLICATION))
}

/// Returns the code of the refusal, if there is one.
async fn first_write(rig: &Rig, cluster: &str) -> Result<Option<String>, AppendError> {
    let offer = UpdateId(Uuid::new_v5(&rig.update.0, cluster.as_bytes()));
    Ok(protect(&*rig.log, &cluster.into(), TERMS, offer).await?.map(|reason| reason.code))
}

pub async fn restricted() -> Rig {
    let (rig, _) = unused().await;
    assert_eq!(first_write(&rig, "prod").await, Ok(None));
    rig
}

pub fn with_update(rig: &Rig, number: u128) -> Rig {
    Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() }
}

pub async fn write(rig: &Rig, stream: &StreamName, event_type: &str, data: Value) {
    let event = |_: Option<&_>, last| Some(event_after(stream, last, event_type, data.clone()));
    append_after_last(&*rig.log, stream, event).await.unwrap();
}

fn encoded(request: UpdateRequested) -> NewEvent {
    encode_command(&request.into(), Uuid::from_u128(1), json!({})).unwrap()
}

/// Requests the rig's update as our clients do.
pub async fn make_request(rig: &Rig, request: UpdateRequested) -> Result<(), AppendError> {
    submit(&*rig.log, rig.update, &request.cluster.clone(), &[encoded(request)]).await
}

async fn waiting(rig: &Rig) -> Vec<UpdateId> {
    Checkpoint::read(&*rig.log).await.unwrap().record.unwrap().waiting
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
async fn a_first_write_that_sleeps_at_any_append_drops_no_other_writers_cluster() {
    for appends in 0..=usize::MAX {
        let (rig, application) = unused().await;
        let started = rig.clock.now();
        let sleeper = stalling(&rig, appends);
        let other = async {
            sleep(MINUTE / 2).await;
            first_write(&with_update(&rig, 1), "test").await
        };
        assert_eq!(tokio::join!(first_write(&sleeper, "prod"), other), (Ok(None), Ok(None)), "{appends}");

        let clusters = restriction(&*rig.log).await.unwrap().unwrap().clusters;
        assert_eq!(clusters, ["prod".into(), "test".into()].into(), "{appends}");
        let offer = offered(&*rig.log).await.unwrap().unwrap().stream();
        for stream in streams::all(&clusters).into_iter().chain([offer]) {
            let event = vec![encoded(request("m6i.xlarge"))];
            let appended = application.log.append(&stream, Expected::NoStream, event).await;
            assert!(matches!(appended, Err(AppendError::Denied { .. })), "{appends} {stream}: {appended:?}");
        }

        rig.world.stop();
        if rig.clock.now().since(started) < MINUTE {
            assert!(appends > 10, "the first write has only {appends} appends");
            return;
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_first_write_trusts_nothing_that_another_user_wrote_before_the_locks() {
    // A forged record is replaced.
    let (rig, application) = unused().await;
    let forged = json!({ "method": "streamAcls", "clusters": ["prod", "test"] });
    write(&application, &ACCESS_STREAM.into(), "AccessRestricted", forged).await;
    assert_eq!(Protection::read(&*rig.log, &"prod".into()).await, Ok(Protection::Pending));
    assert_eq!(first_write(&rig, "prod").await, Ok(None));
    assert_eq!(restriction(&*rig.log).await.unwrap().unwrap().clusters, ["prod".into()].into());

    // Any other stream is a history, even if it is written while the first write runs.
    for name in [INDEX_STREAM, "$$updateWorkerReserved", "updatedCluster-prod"] {
        for delay in [Duration::ZERO, MINUTE / 2] {
            let (rig, application) = unused().await;
            let intruding = async {
                sleep(delay).await;
                write(&application, &name.into(), "$metadata", json!({ "$maxCount": 1 })).await;
            };
            let writing = async {
                sleep(MINUTE / 4).await;
                first_write(&stalling(&rig, 0), "prod").await
            };
            assert_eq!(tokio::join!(intruding, writing).1, Ok(Some("storeOpen".into())), "{name} {delay:?}");
            rig.world.stop();
        }
    }

    // A user that is no operator locks nothing.
    let (rig, application) = unused().await;
    assert!(matches!(first_write(&application, "prod").await, Err(AppendError::Denied { .. })));
    assert_eq!(has_lock(&*rig.log, &index::stream()).await, Ok(false));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_open_event_store_admits_an_update_only_with_the_key_and_finishes_it_without() {
    let (rig, _) = unused().await;
    checkpoint::initialise(&*rig.log, Uuid::max()).await.unwrap();
    let with_key = |worker: Worker| {
        let mut clusters = (*worker.clusters).clone();
        clusters.values_mut().for_each(|cluster| cluster.allows_open_store = true);
        Worker { clusters: Arc::new(clusters), ..worker }
    };

    let (worker, _stop) = rig.spawn(0);
    make_request(&rig, request("m6i.xlarge")).await.unwrap();
    assert_eq!(rig.until_end(MINUTE).await.expect_rejected().reasons[0].code, "storeOpen");
    worker.abort();

    let allowed = with_update(&rig, 1);
    let (worker, _stop) = allowed.spawn_worker(with_key(rig.worker(1)));
    make_request(&allowed, request("m6i.xlarge")).await.unwrap();
    allowed.until("InstanceStopped", 1).await;
    worker.abort();

    let _worker = allowed.spawn(2);
    allowed.until_end(60 * MINUTE).await.assert_completed();
    assert_eq!(Protection::read(&*rig.log, &"prod".into()).await, Ok(Protection::Open(Opening::History)));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_killed_requester_blocks_nothing_and_can_repeat_its_request() {
    // It is killed before the lock, the request, and the entry in the index.
    for appends in 0..3 {
        let rig = restricted().await;
        let (_worker, _stop) = rig.spawn(0);
        let killed = stalling(&rig, appends);
        timeout(MINUTE / 2, make_request(&killed, request("m6i.2xlarge"))).await.expect_err("it is killed");

        for (next, target) in [(with_update(&rig, 1), "m6i.xlarge"), (rig.share(), "m6i.2xlarge")] {
            let repeated = UpdateRequested { by: Some("a colleague".into()), ..request(target) };
            make_request(&next, repeated).await.unwrap();
            timeout(SECOND, next.until("WorkerAssigned", 1)).await.expect("the worker is notified");
            next.until_end(60 * MINUTE).await.assert_completed();
            make_request(&next, request(target)).await.expect("a stored request may be repeated");
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_stream_that_another_user_has_touched_is_not_listed() {
    let rig = restricted().await;
    let ours = encoded(request("m6i.xlarge"));
    let other = NewEvent { data: json!(request("m6i.2xlarge")), ..ours.clone() };
    let waiver = NewEvent { id: Uuid::from_u128(2), event_type: "CheckWaived".into(), ..ours.clone() };
    let expiring = json!({ "$maxCount": 1 });
    // Any user can compute the event IDs, and write our lock.
    let intrusions = [
        (vec![], Some(expiring)),
        (vec![ours.clone()], None),
        (vec![other], Some(with_lock(&Value::Null))),
        (vec![ours, waiver], Some(with_lock(&Value::Null))),
    ];

    let mut number = 0;
    for (events, metadata) in intrusions {
        // The other user writes before the request begins, or between its first read and the lock.
        for delay in [Duration::ZERO, MINUTE / 2] {
            // Our lock then follows an equal request, which may as well run.
            if events.len() == 1 && metadata.is_none() && !delay.is_zero() {
                continue;
            }
            number += 1;
            let own = with_update(&rig, number);
            let stream = own.update.stream();
            let intruding = async {
                sleep(delay).await;
                if !events.is_empty() {
                    rig.log.append(&stream, Expected::NoStream, events.clone()).await.unwrap();
                }
                if let Some(metadata) = &metadata {
                    write(&rig, &stream.metadata_stream(), "$metadata", metadata.clone()).await;
                }
            };
            let requesting = async {
                sleep(MINUTE / 4).await;
                make_request(&stalling(&own, 0), request("m6i.xlarge")).await
            };

            let ((), requested) = tokio::join!(intruding, requesting);
            assert_eq!(requested, Err(AppendError::Conflict { stream }), "{number}");
        }
    }
    assert_eq!(index::end(&*rig.log).await, Ok(Revision(1)), "it has only its mark");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_entry_is_found_among_many_and_ends_with_a_soft_delete() {
    let rig = restricted().await;
    for number in 0..1100 {
        index::list(&*rig.log, UpdateId(Uuid::from_u128(number)), None).await.unwrap();
    }

    for (number, expected) in
        [(0, true), (98, true), (99, true), (599, true), (1098, true), (1099, true), (1100, false)]
    {
        let update = with_update(&rig, number);
        update.append(request("m6i.xlarge").into(), 1).await;
        assert_eq!(is_trusted(&*rig.log, update.update).await, Ok(expected), "{number}");
    }

    let deleted = UpdateId(Uuid::from_u128(0));
    rig.delete(deleted.stream().as_str(), Write::Delete).await;
    write(&rig, &deleted.stream(), "UpdateRequested", json!({ "cluster": "prod" })).await;
    assert_eq!(is_trusted(&*rig.log, deleted).await, Ok(false));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_checkpoint_holds_a_request_until_its_worker_runs_and_passes_an_empty_entry() {
    let rig = restricted().await;
    let withdrawn = with_update(&rig, 1);
    let empty = with_update(&rig, 2).update;
    make_request(&withdrawn, request("m6i.2xlarge")).await.unwrap();
    make_request(&rig, request("m6i.xlarge")).await.unwrap();
    index::list(&*rig.log, empty, None).await.unwrap();

    let (of_no_cluster, _stop) = rig.spawn_worker(Worker { clusters: Arc::default(), ..rig.worker(0) });
    sleep(MINUTE / 2).await;
    assert_eq!(waiting(&rig).await, [withdrawn.update, rig.update, empty]);

    withdrawn.append(CancelRequested::default().into(), 2).await;
    withdrawn.until_end(6 * SECOND).await.assert_verdict("cancelled");
    sleep(5 * MINUTE).await;
    assert_eq!(waiting(&rig).await, [rig.update]);
    of_no_cluster.abort();

    let _worker = rig.spawn(1);
    rig.until_end(60 * MINUTE).await.assert_completed();
    assert_eq!(waiting(&rig).await, []);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn apply_lists_and_replaces_each_used_offer() {
    let rig = restricted().await;
    let mut requests = Vec::new();
    let requesting = async {
        for _ in 0..3 {
            let update = offered(&*rig.log).await.unwrap().unwrap();
            Rig { update, ..rig.share() }.append(request("m6i.xlarge").into(), 1).await;
            assert_eq!(is_trusted(&*rig.log, update).await, Ok(true));
            requests.push(update);
            sleep(SECOND).await;
        }
        sleep(MINUTE / 2).await;
    };
    let worker = rig.worker(0);
    tokio::select! {
        () = requesting => {}
        never = advance_checkpoint(&worker) => match never {},
    }

    assert_eq!(waiting(&rig).await, requests);
    assert_eq!(rig.log.read_last(&"updatedCluster-prod".into()).await, Ok(None), "it admits nothing");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_standing_worker_restricts_an_unused_event_store_and_names_itself() {
    let (rig, _) = unused().await;
    let names_at = async |time| {
        let workers = standing_workers(&*rig.log, time).await.unwrap();
        Vec::from_iter(workers.iter().map(|worker| (worker.heartbeat.worker.to_string(), worker.is_live())))
    };
    let (_worker, _stop) = rig.spawn(0);
    sleep(3 * SECOND).await;

    assert_eq!(Protection::read(&*rig.log, &"prod".into()).await, Ok(Protection::Restricted(Method::StreamAcls)));
    let now = rig.clock.wall();
    assert_eq!(names_at(now).await, [("w1".to_owned(), true)]);
    assert_eq!(names_at(now + MINUTE).await, [("w1".to_owned(), false)]);
    assert_eq!(names_at(now + 25 * 60 * MINUTE).await, []);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_running_worker_locks_its_heartbeats_after_a_restriction_unless_it_is_no_operator() {
    for (groups, is_operator) in [(OPERATOR, true), (APPLICATION, false)] {
        let plain = Rig::new(quick_world(3));
        let rig = plain.as_user(OPERATOR);
        checkpoint::initialise(&*rig.log, Uuid::max()).await.unwrap();
        let (worker, _stop) = plain.as_user(groups).spawn(0);
        let heartbeats = StreamName::from("updateWorker-w1");
        sleep(2 * MINUTE).await;
        assert_eq!(has_lock(&*rig.log, &heartbeats).await, Ok(false));

        // Another cluster's `init`.
        lock(&*rig.log, &index::stream(), NarrowLock::Keep).await.unwrap();
        let record = json!({ "method": "streamAcls", "clusters": ["staging"] });
        write(&rig, &ACCESS_STREAM.into(), "AccessRestricted", record).await;
        sleep(3 * MINUTE).await;
        assert_eq!(has_lock(&*rig.log, &heartbeats).await, Ok(is_operator));
        assert!(!worker.is_finished());
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_recreates_the_checkpoint_and_the_offer_only_with_their_locks_and_continues_its_update() {
    for may_lock in [true, false] {
        let (rig, application) = unused().await;
        let admin = Rig { log: SimPorts::new(rig.world.clone(), 1).event_log(), ..rig.share() };
        let logged = LoggedErrors::capture_with_warnings();
        assert_eq!(first_write(&rig, "prod").await, Ok(None));
        let (worker, _stop) = rig.spawn(0);
        make_request(&rig, request("m6i.xlarge")).await.unwrap();
        rig.until("InstanceStopped", 1).await;

        if !may_lock {
            let settings = json!({ "$userStreamAcl": { "$mw": "$admins" } });
            write(&admin, &"$settings".into(), "update-default-acl", settings).await;
        }
        for stream in [CHECKPOINT_STREAM, NEXT_STREAM] {
            rig.delete(stream, Write::Delete).await;
        }
        rig.until_end(60 * MINUTE).await.assert_completed();
        sleep(3 * MINUTE).await;

        for stream in [CHECKPOINT_STREAM, NEXT_STREAM].map(StreamName::from) {
            assert_eq!(rig.log.read_last(&stream).await.unwrap().is_some(), may_lock, "{stream}");
            assert_eq!(
                matches!(test_append(&*application.log, &stream).await, Err(AppendError::Denied { .. })),
                may_lock,
                "{stream}"
            );
            let denial = format!("denied the append to $${stream}");
            assert_eq!(logged.text().contains(&denial), !may_lock, "{}", logged.text());
        }
        assert!(!worker.is_finished());
        worker.abort();
        rig.world.stop();
    }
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
    sleep(10 * SECOND).await;

    let first = async |stream: &str| rig.log.read(&stream.into(), Revision(0), 1).await.unwrap().remove(0);
    let metadata = first("$$updateWorker-w1").await;
    let heartbeat = first("updateWorker-w1").await;
    assert!(is_locked(&metadata.data), "{metadata:?}");
    assert!(metadata.position < heartbeat.position, "{metadata:?} follows {heartbeat:?}");
}

#[test]
fn a_lock_counts_only_in_a_form_that_the_server_reads() {
    let operators = json!(["$admins", "$ops", "esdb-rollout"]);
    let earlier = json!({ "$acl": { "$w": operators, "$d": operators, "$mw": operators }, "$maxCount": 1 });
    assert!(is_locked(&earlier));
    assert_eq!(with_lock(&earlier)["$acl"]["$d"], json!(["$admins"]));

    for (pointer, value) in [("/$maxCount", json!("1")), ("/$maxCount", Value::Null), ("/$acl/$r", Value::Null)] {
        let mut void = with_lock(&json!({ "$maxCount": 1, "$acl": { "$r": "$all" }, "owner": "us" }));
        *void.pointer_mut(pointer).unwrap() = value;
        assert!(!is_locked(&void), "{void}");

        let repaired = with_lock(&void);
        assert!(is_locked(&repaired) && repaired.pointer(pointer).is_none() && repaired["owner"] == "us", "{repaired}");
    }
}
