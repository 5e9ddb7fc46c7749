//! One cluster with two names in one event store.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::codec::access::event_after;
use esdb_rollout_core::codec::encode_command;
use esdb_rollout_core::domain::ids::{ClusterName, InstanceId, Revision, UpdateId};
use esdb_rollout_core::domain::instance::Instance;
use esdb_rollout_core::event::{CheckWaived, Event, Reason, UpdateRequested};
use esdb_rollout_core::ports::Expected;
use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::users::OPERATOR;
use esdb_rollout_rig::{Rig, Snapshot, quick_world, quick_world_in, request};
use esdb_rollout_store::protection::protect;
use esdb_rollout_store::requests::submit;
use esdb_rollout_store::{checkpoint, index};
use esdb_rollout_worker::Stop;
use serde_json::json;
use uuid::Uuid;

const LIMIT: Duration = Duration::from_secs(3600);

const SECOND_NAME: &str = "eventstore-prod";

fn resize_of(name: &str) -> UpdateRequested {
    UpdateRequested { cluster: name.into(), nodes: Some(vec!["esdb-4".into()]), ..request("m6i.xlarge") }
}

/// Resizes the replica with a worker that calls the rig's cluster `name`.
async fn resize(rig: &Rig, name: &str, number: u128, waiver: Option<CheckWaived>) -> Snapshot {
    let rig = Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() };
    let events = std::iter::once(Event::from(resize_of(name))).chain(waiver.map(Event::from));
    let encode = |(event, n)| encode_command(&event, Uuid::from_u128(number * 100 + n), json!({})).unwrap();
    submit(&*rig.log, rig.update, &name.into(), &Vec::from_iter(events.zip(0..2).map(encode))).await.unwrap();

    let mut worker = rig.worker(number);
    worker.clusters = Arc::new([(name.into(), worker.clusters[&"prod".into()].clone())].into());
    let (worker, stop) = rig.spawn_worker(worker);
    let ended = rig.until_end(LIMIT).await;
    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    ended
}

/// A cluster that has been resized as `prod`.
async fn resized() -> Rig {
    let rig = Rig::new(quick_world(3));
    rig.world.until(|w| w.leader()).await;
    checkpoint::initialise(&*rig.log, rig.update.0).await.unwrap();
    resize(&rig, "prod", 1, None).await.assert_completed();
    rig
}

/// Why `plan` refuses a resize of the rig's cluster under the second name.
async fn refusals(rig: &Rig) -> Vec<Reason> {
    let handle = rig.worker(0).clusters[&"prod".into()].clone();
    let request = UpdateRequested { cluster: SECOND_NAME.into(), ..request("m6i.2xlarge") };
    let assessment = rig.preview(&handle, &request, &[]).await.assessment;
    assert_eq!(assessment.missing, [""; 0]);
    assessment.reasons
}

/// Records the streams that are used, and can keep `prod`'s admissions from being read.
#[derive(Default)]
struct Reads {
    streams: Mutex<Vec<String>>,
    is_denied: bool,
    is_away: Mutex<bool>,
}

const FIRST_ADMISSIONS: &str = "updatedCluster-prod";

#[async_trait]
impl Tap for Reads {
    async fn before(&self, _: Kind, stream: &str) -> usize {
        self.streams.lock().unwrap().push(stream.to_owned());
        0
    }

    fn denies(&self, _: Kind, stream: &str) -> bool {
        self.is_denied && stream == FIRST_ADMISSIONS
    }

    fn is_away(&self, stream: &str) -> bool {
        *self.is_away.lock().unwrap() && stream == FIRST_ADMISSIONS
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_second_name_is_rejected_until_it_has_a_plan() {
    let rig = resized().await;

    // The worker waits out an outage. The rejected update then gives the name an admission, but no plan.
    let reads = Arc::new(Reads { is_away: Mutex::new(true), ..Reads::default() });
    let watched = tapped(&rig, reads.clone());
    let repair = async {
        tokio::time::sleep(Duration::from_secs(90)).await;
        *reads.is_away.lock().unwrap() = false;
    };
    let (rejected, ()) = tokio::join!(resize(&watched, SECOND_NAME, 2, None), repair);
    let reasons = &rejected.expect_rejected().reasons;
    assert_eq!(Vec::from_iter(reasons.iter().map(|reason| &reason.code)), ["otherName"]);
    assert!(reasons[0].remedy.contains("`clusters.eventstore-prod` with `clusters.prod`"), "{reasons:?}");
    assert_eq!(refusals(&rig).await, *reasons);

    let waiver = CheckWaived {
        answers: Revision(0),
        check: Some("otherName".into()),
        node: None,
        until: None,
        by: None,
        why: Some("renamed".into()),
    };
    resize(&rig, SECOND_NAME, 3, Some(waiver)).await.assert_completed();

    reads.streams.lock().unwrap().clear();
    assert_eq!(refusals(&watched).await, []);
    let streams = reads.streams.lock().unwrap();
    assert!(!streams.iter().any(|read| read == FIRST_ADMISSIONS || read == index::stream().as_str()), "{streams:?}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn only_an_instance_at_its_address_in_a_readable_plan_matches() {
    let original = resized().await;
    let in_the_same_store = |rig: Rig| Rig { log: original.log.clone(), clock: original.clock.clone(), ..rig };

    let elsewhere = in_the_same_store(Rig::new(quick_world_in(2, 4)));
    elsewhere.world.until(|w| w.leader()).await;
    assert_eq!(refusals(&elsewhere).await, []);

    // One instance that is left is enough. With none, it is a copy at the original's addresses.
    let copy = in_the_same_store(Rig::new(quick_world(5)));
    copy.world.until(|w| w.leader()).await;
    let replace = |n: usize| {
        let id = InstanceId(format!("i-c0b1{n:013x}"));
        copy.world.with(|w| w.follow_instance(n, &Instance { id, ..w.described(n) }));
    };
    (1..4).for_each(replace);
    assert_eq!(refusals(&copy).await[0].code, "otherName");
    replace(0);
    assert_eq!(refusals(&copy).await, []);

    assert_eq!(refusals(&tapped(&original, Arc::new(Reads { is_denied: true, ..Reads::default() }))).await, []);
    original.tombstone("frozenCluster-prod").await;
    assert_eq!(refusals(&original).await[0].code, "otherName");
    original.tombstone(FIRST_ADMISSIONS).await;
    assert_eq!(refusals(&original).await, []);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_old_name_of_a_restricted_store_is_found_without_reading_the_whole_index() {
    let rig = Rig::new(quick_world(3)).as_user(OPERATOR);
    rig.world.until(|w| w.leader()).await;
    let prod = ClusterName::from("prod");
    let terms = rig.worker(0).clusters[&prod].store_terms().await;
    assert_eq!(protect(&*rig.log, &prod, terms, UpdateId(Uuid::max())).await, Ok(None));
    resize(&rig, "prod", 1, None).await.assert_completed();

    let end = index::end(&*rig.log).await.unwrap();
    let entry = |n: u128| json!({ "update": Uuid::from_u128(1000 + n), "cluster": "busy" });
    let entries = (0..5000).map(|n| event_after(&index::stream(), None, "UpdateListed", entry(n)));
    rig.log.append(&index::stream(), Expected::Exact(Revision(end.0 - 1)), entries.collect()).await.unwrap();
    let checkpoint = checkpoint::Checkpoint::read(&*rig.log).await.unwrap();
    let mut record = checkpoint.record.clone().unwrap();
    record.next_entry = Some(index::end(&*rig.log).await.unwrap());
    checkpoint.replace(&*rig.log, &record, rig.update.0).await.unwrap();

    let reads = Arc::new(Reads::default());
    assert_eq!(refusals(&tapped(&rig, reads.clone())).await[0].code, "otherName");
    let streams = reads.streams.lock().unwrap();
    assert_eq!(streams.iter().filter(|read| *read == index::stream().as_str()).count(), 2, "{streams:?}");
}
