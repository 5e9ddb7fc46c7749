//! No request is lost while it waits, and none with a mistake waits, or cancels an update.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::domain::ids::{CHECKPOINT_STREAM, UPDATE_PREFIX, UpdateId, WORKER_PREFIX};
use esdb_rollout_core::event::PauseRequested;
use esdb_rollout_core::ports::{Expected, NewEvent};
use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::users::OPERATOR;
use esdb_rollout_rig::{Rig, quick_world};
use esdb_rollout_sim::model::Write;
use esdb_rollout_store::checkpoint::{self, Checkpoint};
use esdb_rollout_store::requests::submit;
use esdb_rollout_store::status::StatusReader;
use esdb_rollout_store::tracked::Tracked;
use esdb_rollout_views::Suggestion;
use esdb_rollout_worker::{StartPoint, Stop, Worker};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::access::{restricted, with_update};

const MINUTE: Duration = Duration::from_secs(60);

/// Twenty minutes after the simulation begins.
const LATER: &str = "2026-01-01T00:20:00Z";

/// A resize of the replica, with other or further fields.
fn request(number: u128, fields: Value) -> NewEvent {
    let mut data = json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge", "nodes": ["esdb-4"] });
    data.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    NewEvent { id: Uuid::from_u128(number), event_type: "UpdateRequested".into(), data, metadata: json!({}) }
}

/// Stores and lists a request, without a client's checks.
async fn listed(rig: &Rig, number: u128, fields: Value) -> Rig {
    let rig = with_update(rig, number);
    let event = request(number, fields);
    submit(&*rig.log, rig.update, &event.data["cluster"].as_str().unwrap().into(), std::slice::from_ref(&event))
        .await
        .unwrap();
    rig
}

async fn appended(rig: &Rig, event: NewEvent) -> Rig {
    let rig = with_update(rig, event.id.as_u128());
    rig.log.append(&rig.update.stream(), Expected::NoStream, vec![event]).await.unwrap();
    rig
}

async fn without_users() -> Rig {
    let mut world = quick_world(3);
    world.offered_types.push(("m7g.large".into(), "arm64".into()));
    let rig = Rig::new(world);
    assert!(rig.read().await.recorded().is_empty(), "the event store is available");
    rig
}

async fn initialised() -> Rig {
    let rig = without_users().await;
    checkpoint::initialise(&*rig.log, Uuid::max()).await.unwrap();
    rig
}

async fn rejection(rig: &Rig, limit: Duration) -> String {
    rig.until_end(limit).await.expect_rejected().reasons[0].code.clone()
}

async fn waiting(rig: &Rig) -> Vec<UpdateId> {
    Checkpoint::read(&*rig.log).await.unwrap().record.unwrap().waiting
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_deleted_checkpoint_loses_no_booking_and_revives_no_earlier_request() {
    for (has_users, is_restarted, repeats_init) in
        [(false, false, false), (false, true, false), (false, true, true), (true, true, false), (true, true, true)]
    {
        let rig = if has_users { restricted().await } else { without_users().await };
        let mut earlier = Vec::new();
        if !has_users {
            earlier = vec![listed(&rig, 1, json!({})).await, appended(&rig, request(2, json!({}))).await];
            checkpoint::initialise(&*rig.log, Uuid::max()).await.unwrap();
            assert_eq!(rejection(&earlier[0], MINUTE).await, "askedTooEarly");
        }

        let (first, _stop) = rig.spawn(0);
        let booking = listed(&rig, 3, json!({ "notBefore": "2026-01-01T00:05:00Z" })).await;
        sleep(MINUTE).await;
        assert_eq!(waiting(&rig).await, [booking.update]);
        if is_restarted {
            first.abort();
        }
        rig.delete(CHECKPOINT_STREAM, Write::Delete).await;
        if repeats_init {
            checkpoint::initialise(&*rig.log, Uuid::from_u128(7)).await.unwrap();
        }

        let (_stop, stopped) = watch::channel(Stop::No);
        let second = is_restarted.then(|| tokio::spawn(rig.worker(1).run(StartPoint::Checkpoint, stopped)));
        // A command makes a worker read the unlisted request.
        if let Some(unlisted) = earlier.last() {
            unlisted.append(PauseRequested::default().into(), 9).await;
        }
        booking.until_end(10 * MINUTE).await.assert_completed();
        for request in earlier {
            assert_eq!(request.read().await.count("WorkerAssigned"), 0);
        }
        second.unwrap_or(first).abort();
        rig.world.stop();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_booking_outlasts_the_turning_on_of_users() {
    let rig = initialised().await;
    let (first, _stop) = rig.spawn(0);
    let booking = appended(&rig, request(1, json!({ "notBefore": LATER }))).await;
    sleep(11 * MINUTE).await;
    first.abort();

    // The event store stays open for a while.
    let rig = rig.as_user(OPERATOR);
    let (second, _stop) = rig.spawn(1);
    sleep(2 * MINUTE).await;
    assert_eq!(waiting(&rig).await, [booking.update]);
    second.abort();

    let mut clusters = (*rig.worker(2).clusters).clone();
    clusters.values_mut().for_each(|cluster| cluster.allows_open_store = true);
    let _third = rig.spawn_worker(Worker { clusters: Arc::new(clusters), ..rig.worker(2) });
    booking.until_end(15 * MINUTE).await.assert_completed();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn two_thousand_requests_wait_and_a_further_one_is_rejected_unless_it_can_start() {
    let rig = initialised().await;
    for number in 1..=2001 {
        listed(&rig, number, json!({ "cluster": "other" })).await;
    }
    let urgent = listed(&rig, 3000, json!({})).await;

    let _worker = rig.spawn(0);
    urgent.until_end(5 * MINUTE).await.assert_completed();
    assert_eq!(rejection(&with_update(&rig, 2001), 2 * MINUTE).await, "askedTooEarly");
    sleep(MINUTE).await;
    assert_eq!(waiting(&rig).await.len(), 2000);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_age_of_a_request_does_not_depend_on_its_requesters_clock() {
    let rig = initialised().await;
    let _worker = rig.spawn(0);
    let fields = json!({ "strategy": "Ec2InstanceTypeUpdateWithOptions", "startWithinSeconds": 600 });
    let two_hours_behind = NewEvent { metadata: json!({ "at": "2025-12-31T22:00:00Z" }), ..request(1, fields) };
    appended(&rig, two_hours_behind).await.until_end(5 * MINUTE).await.assert_completed();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_new_request_with_a_mistake_is_rejected_before_it_waits_or_cancels_an_update() {
    let rig = initialised().await;
    let either_day = json!({ "cron": "0 2 8-14 * SAT", "minutes": 60, "timeZone": "UTC" });
    let mistakes = json!({ "notBefore": LATER, "targetInstanceType": "m6i.hug", "window": either_day });
    let old = appended(&rig, request(1, mistakes)).await;
    sleep(11 * MINUTE).await;
    let _worker = rig.spawn(0);
    let active = appended(&rig, request(2, json!({ "nodes": null, "gates": ["afterFirst"] }))).await;
    active.until("ApprovalAwaited", 1).await;

    let mut numbers = 10..;
    for (field, value, code) in [
        ("targetInstanceType", json!("m6i.larg"), "unknownInstanceType"),
        ("targetInstanceType", json!("m7g.large"), "architectureDiffers"),
        ("nodes", json!(["esdb-9"]), "unknownNode"),
    ] {
        for mut fields in [json!({ "notBefore": LATER }), json!({ "supersedes": active.update })] {
            fields[field] = value.clone();
            let mistaken = appended(&rig, request(numbers.next().unwrap(), fields)).await;
            assert_eq!(rejection(&mistaken, Duration::from_secs(4)).await, code);
        }
    }

    // The later of two equal bookings is rejected, although both are stored before the worker reads either.
    let twin = |number| appended(&rig, request(number, json!({ "notBefore": LATER })));
    let (first, second) = tokio::join!(twin(20), twin(21));
    sleep(Duration::from_secs(4)).await;
    let ends = [first.read().await, second.read().await].map(|twin| twin.lines().contains("alreadyBooked"));
    assert_eq!(ends.iter().filter(|is_rejected| **is_rejected).count(), 1);

    // What a repeat supersedes does not matter.
    let repeat = appended(&rig, request(22, json!({ "notBefore": LATER, "supersedes": active.update }))).await;
    assert_eq!(rejection(&repeat, Duration::from_secs(4)).await, "alreadyBooked");

    // The cluster may have changed since an older request, and may change again before that is due.
    assert_eq!(old.read().await.recorded().len(), 1);
    assert_eq!(active.read().await.count("CancelRequested"), 0);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_booking_that_supersedes_the_active_update_blocks_nothing_and_keeps_its_limit() {
    let rig = initialised().await;
    let _worker = rig.spawn(0);
    let gated = json!({ "nodes": null, "gates": ["afterFirst"] });
    let old = appended(&rig, request(1, gated.clone())).await;
    old.until("ApprovalAwaited", 1).await;

    let fields = json!({
        "strategy": "Ec2InstanceTypeUpdateWithOptions",
        "supersedes": old.update,
        "notBefore": "2026-01-01T00:05:00Z",
        "startWithinSeconds": 60,
    });
    let booking = appended(&rig, request(2, fields)).await;
    old.until_end(MINUTE).await.assert_verdict("cancelled");

    appended(&rig, request(3, gated)).await.until("ApprovalAwaited", 1).await;
    assert_eq!(rejection(&booking, 10 * MINUTE).await, "startMissed");
}

/// Delays each read by 20 ms, and counts those of updates.
#[derive(Default)]
struct SlowReads(AtomicUsize);

#[async_trait]
impl Tap for SlowReads {
    async fn before(&self, kind: Kind, stream: &str) -> usize {
        if kind == Kind::Read {
            self.0.fetch_add(usize::from(stream.starts_with(UPDATE_PREFIX)), Ordering::Relaxed);
            sleep(Duration::from_millis(20)).await;
        }
        0
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn many_bookings_hardly_delay_a_restarted_worker() {
    let rig = restricted().await;
    for number in 1..=200 {
        listed(&rig, number, json!({ "notBefore": format!("{}-01-01T00:00:00Z", 2100 + number) })).await;
    }
    let urgent = listed(&rig, 1000, json!({})).await;

    let _worker = tapped(&rig, Arc::new(SlowReads::default())).spawn(0);
    timeout(Duration::from_secs(8), urgent.until("WorkerAssigned", 1)).await.expect("one read for each booking");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_for_a_cluster_that_nobody_serves_is_soon_read_rarely() {
    let rig = restricted().await;
    listed(&rig, 1, json!({ "cluster": "other" })).await;
    let reads = Arc::new(SlowReads::default());
    let _worker = tapped(&rig, reads.clone()).spawn(0);
    sleep(11 * MINUTE).await;

    reads.0.store(0, Ordering::Relaxed);
    sleep(5 * MINUTE).await;
    // Each minute, the worker looks for a request under the offered ID.
    assert!(reads.0.load(Ordering::Relaxed) <= 12, "{}", reads.0.load(Ordering::Relaxed));
}

struct DeniesHeartbeats;

#[async_trait]
impl Tap for DeniesHeartbeats {
    fn denies(&self, _: Kind, stream: &str) -> bool {
        stream.starts_with(WORKER_PREFIX)
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_advice_on_a_booking_claims_no_missing_worker_and_repeats_no_past_time() {
    let rig = initialised().await;
    let _worker = rig.spawn(0);
    let booking = listed(&rig, 1, json!({ "notBefore": LATER })).await;
    sleep(MINUTE).await;

    let tracked = Tracked::read(&*rig.log, &*rig.clock, booking.update).await.unwrap();
    let mut reader = StatusReader::default();
    reader.read(&tracked, &*tapped(&rig, Arc::new(DeniesHeartbeats)).log, &*rig.clock).await.unwrap();
    assert_eq!(reader.heard.held_back, None);

    let now = rig.clock.wall();
    let [before, after] = [now, now + 60 * MINUTE]
        .map(|at| Suggestion::book_instead(tracked.update, &tracked.booking().unwrap().again(at)).to_string());
    assert!(before.ends_with(&format!("--not-before {LATER}")), "{before}");
    assert!(after.contains("--start-within") && !after.contains("--not-before"), "{after}");
}
