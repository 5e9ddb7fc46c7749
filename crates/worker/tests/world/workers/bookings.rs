//! Requests that wait unadmitted, for their start time or for a busy cluster.

use esdb_rollout_core::codec::encode_admission;
use esdb_rollout_core::event::{Admission, AdmissionEvent, PauseRequested, Reason, RollbackRequested, Run};
use esdb_rollout_store::reads::recent_admissions;
use esdb_rollout_worker::{Job, RunResult, Terms};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use tokio::time::sleep;

use super::*;

const OLD: &str = "m6i.large";
const LARGE: &str = "m6i.xlarge";
const LARGER: &str = "m6i.2xlarge";

/// The time this many minutes after the simulation begins.
fn minute(minutes: i64) -> Timestamp {
    "2026-01-01T00:00:00Z".parse::<Timestamp>().unwrap() + SignedDuration::from_mins(minutes)
}

fn resize_at(target: &str, minutes: i64) -> Value {
    json!({ "targetInstanceType": target, "notBefore": minute(minutes) })
}

fn resize_within(target: &str, seconds: u32) -> Value {
    json!({ "strategy": "Ec2InstanceTypeUpdateWithConditions", "targetInstanceType": target, "startWithinSeconds": seconds })
}

/// An update that keeps its cluster and its slot at a gate.
fn gated_restart() -> Value {
    json!({ "strategy": "Ec2InstanceRestart", "gates": ["afterFirst"] })
}

fn types(rig: &Rig) -> [String; 4] {
    rig.world.with(|w| [0, 1, 2, 3].map(|n| w.instance_type(n).to_owned()))
}

async fn admitted(rig: &Rig) -> Vec<UpdateId> {
    recent_admissions(&*rig.log, &"c0".into()).await.unwrap().ever
}

async fn assert_rejected(rig: &Rig, code: &str) {
    let stream = rig.until_end(LIMIT).await;
    assert_eq!(Vec::from_iter(stream.expect_rejected().reasons.iter().map(|r| r.code.as_str())), [code], "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn friday_and_monday_both_run_beside_other_work_and_across_a_crash() {
    let fleet = Fleet::new(31, 2, vec![]);
    let worker = fleet.spawn("w0", 0, Limits::default());
    let friday = fleet.submit(0, 1, resize_at(LARGER, 20)).await;
    let monday = fleet.submit(0, 2, resize_at(OLD, 40)).await;
    sleep(Duration::from_secs(10)).await;

    // They hold neither their cluster nor the only slot.
    let restart = fleet.submit(0, 3, json!({ "strategy": "Ec2InstanceRestart", "nodes": ["esdb-4"] })).await;
    restart.until_end(LIMIT).await.assert_completed();
    fleet.request(1).await;
    fleet.completed(1).await;
    assert!(friday.clock.wall() < minute(20));

    worker.task.abort();
    let _worker = fleet.spawn("w0", 1, Limits::default());
    for (booking, start, target) in [(&friday, 20, LARGER), (&monday, 40, OLD)] {
        let stream = booking.until_end(LIMIT).await.assert_completed();
        let delay = stream.times_of("WorkerAssigned")[0].duration_since(minute(start)).as_secs_f64();
        assert!((0.0..5.0).contains(&delay), "{delay}\n{stream}");
        assert_eq!(types(booking), [target; 4]);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_booking_never_undoes_an_emergency_resize_even_to_fridays_type() {
    for is_rolled_back in [false, true] {
        let fleet = Fleet::new(32, 1, vec![]);
        let _worker = fleet.spawn("w0", 0, Limits::default());
        let friday = fleet.submit(0, 1, resize_at(LARGER, 20)).await;
        let monday = fleet.submit(0, 2, resize_at(LARGE, 40)).await;

        let emergency = fleet.submit(0, 3, json!({ "targetInstanceType": LARGER })).await;
        emergency.until_end(LIMIT).await.assert_completed();
        if is_rolled_back {
            let undo = fleet.submit(0, 4, json!({ "targetInstanceType": OLD, "rollbackOf": emergency.update })).await;
            undo.until_end(LIMIT).await.assert_completed();
        }

        // Its release says what it did.
        sleep(Duration::from_secs(10)).await;
        emergency.tombstone(emergency.update.stream().as_str()).await;

        friday.until_end(LIMIT).await.assert_completed();
        if is_rolled_back {
            monday.until_end(LIMIT).await.assert_completed();
        } else {
            assert_rejected(&monday, "overwritesLaterResize").await;
        }
        assert_eq!(types(&monday), [if is_rolled_back { LARGE } else { LARGER }; 4]);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_that_is_over_a_day_overdue_is_rejected() {
    let fleet = Fleet::new(33, 1, vec![]);
    let missed = fleet.submit(0, 1, resize_at(LARGER, 1)).await;
    let late = fleet.submit(0, 2, resize_at(LARGE, 10)).await;
    let forgotten = fleet.submit(0, 3, json!({ "targetInstanceType": LARGER })).await;
    sleep(Duration::from_mins(24 * 60 + 5)).await;

    let _worker = fleet.spawn("w0", 0, Limits::default());
    assert_rejected(&missed, "startMissed").await;
    assert_rejected(&forgotten, "startMissed").await;
    late.until_end(LIMIT).await.assert_completed();
    assert_eq!(admitted(&late).await, [late.update]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn due_bookings_wait_for_a_running_update_and_start_in_order_within_their_limits() {
    let fleet = Fleet::new(34, 2, vec![]);
    let _worker = fleet.spawn("w0", 0, Limits::default());
    let running = fleet.submit(0, 1, gated_restart()).await;
    running.until("ApprovalAwaited", 1).await;

    let last = fleet.submit(0, 2, json!({ "strategy": "Ec2InstanceRestart", "notBefore": minute(5) })).await;
    let first = fleet.submit(0, 3, resize_within(LARGE, 3600)).await;

    // One waits for its cluster, and the other for the only slot.
    for (cluster, number) in [(0, 4), (1, 5)] {
        assert_rejected(&fleet.submit(cluster, number, resize_within(LARGER, 200)).await, "startMissed").await;
    }
    assert!(running.clock.wall() < minute(10));

    running.append(CancelRequested::default().into(), 0x91).await;
    last.until_end(LIMIT).await.assert_completed();
    assert_eq!(admitted(&last).await, [running.update, first.update, last.update]);
    assert_eq!(types(&last), [LARGE; 4]);

    // The booking that was rejected in the queue has released its cluster.
    fleet.request(1).await;
    fleet.completed(1).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_booking_waits_unadmitted_for_the_end_of_a_freeze() {
    let fleet = Fleet::new(35, 1, vec![]);
    let _worker = fleet.spawn("w0", 0, Limits::default());
    let booking = fleet.submit(0, 1, resize_at(LARGE, 1)).await;
    let data = json!({ "until": minute(10) });
    let freeze = NewEvent { id: Uuid::from_u128(9), event_type: "ClusterFrozen".into(), data, metadata: json!({}) };
    let stream = esdb_rollout_store::streams::freeze_stream(&"c0".into());
    booking.log.append(&stream, Expected::NoStream, vec![freeze]).await.unwrap();

    sleep(Duration::from_mins(9)).await;
    assert_eq!(admitted(&booking).await, []);
    booking.until_end(Duration::from_mins(10)).await.assert_completed();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_cancelled_or_superseded_booking_ends_at_once_and_leaves_the_active_update_alone() {
    let fleet = Fleet::new(36, 1, vec![]);
    let _worker = fleet.spawn("w0", 0, Limits::default());
    let cancelled = fleet.submit(0, 1, resize_at(LARGE, 5)).await;
    let replaced = fleet.submit(0, 2, resize_at(LARGER, 5)).await;
    let running = fleet.submit(0, 3, gated_restart()).await;
    running.until("ApprovalAwaited", 1).await;

    cancelled.append(CancelRequested::default().into(), 0x91).await;
    cancelled.until_end(Duration::from_secs(10)).await.assert_verdict("cancelled");

    let mut replacement = resize_at(LARGE, 600);
    replacement["supersedes"] = json!(replaced.update);
    let replacement = fleet.submit(0, 4, replacement).await;
    assert!(matches!(replaced.until_end(Duration::from_secs(10)).await.expect_end(), End::Superseded(_)));
    assert_eq!(running.read().await.count("CancelRequested"), 0);

    running.append(CancelRequested::default().into(), 0x92).await;
    sleep(Duration::from_mins(10)).await;
    assert_eq!(admitted(&running).await, [running.update]);
    assert_eq!(replacement.read().await.recorded().len(), 1);
    assert_eq!(types(&running), [OLD; 4]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_running_booking_can_be_paused_and_then_superseded_or_rolled_back() {
    for is_superseded in [false, true] {
        let fleet = Fleet::new(37, 1, vec![]);
        let _worker = fleet.spawn("w0", 0, Limits::default());
        let booking = fleet.submit(0, 1, resize_within(LARGE, 10)).await;
        booking.until("InstanceStopped", 1).await;
        booking.append(PauseRequested::default().into(), 0x91).await;
        booking.until("UpdatePaused", 1).await;

        // Its limit no longer applies.
        sleep(Duration::from_mins(2)).await;
        if is_superseded {
            let next = fleet.submit(0, 2, json!({ "targetInstanceType": LARGER, "supersedes": booking.update })).await;
            next.until_end(LIMIT).await.assert_completed();
        } else {
            booking.append(RollbackRequested::default().into(), 0x92).await;
            booking.until_end(LIMIT).await.assert_verdict("cancelled");
        }
        assert_eq!(types(&booking), [if is_superseded { LARGER } else { OLD }; 4]);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn only_from_is_judged_when_the_booking_is_due() {
    let fleet = Fleet::new(38, 1, vec![]);
    let _worker = fleet.spawn("w0", 0, Limits::default());
    let from = |expected: &str, minutes| {
        let mut request = resize_at(LARGER, minutes);
        request["strategy"] = json!("Ec2InstanceTypeUpdateWithConditions");
        request["onlyFrom"] = json!([expected]);
        request
    };
    fleet.submit(0, 1, resize_at(LARGE, 1)).await;
    let outdated = fleet.submit(0, 2, from(OLD, 10)).await;
    let expected = fleet.submit(0, 3, from(LARGE, 11)).await;

    let stream = outdated.until_end(LIMIT).await;
    assert_eq!(stream.expect_rejected().reasons[0].code, "typeNotExpected", "{stream}");
    expected.until_end(LIMIT).await.assert_completed();
}

/// Release `285868a2` admitted a scheduled update at once, and assigned a worker.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_that_an_older_worker_has_scheduled_still_runs() {
    let fleet = Fleet::new(39, 1, vec![]);
    let scheduled = fleet.submit(0, 1, resize_at(LARGE, 10)).await;
    let Rig { log, clock, update, .. } = &scheduled;
    let cluster = ClusterName::from("c0");
    let writer = fleet.worker("w0", 0, Limits::default()).writer;

    let admission = AdmissionEvent::UpdateAdmitted(Admission { update: *update });
    let admission = encode_admission(&cluster, &admission, None, &writer, clock.wall()).unwrap();
    log.append(&cluster.admission_stream(), Expected::NoStream, vec![admission]).await.unwrap();
    let data =
        json!({ "worker": "w0", "incarnation": writer.incarnation, "reason": "admitted", "toolVersion": "0.1.0" });
    let metadata = json!({ "incarnation": writer.incarnation });
    let assigned = NewEvent { id: Uuid::from_u128(9), event_type: "WorkerAssigned".into(), data, metadata };
    log.append(&update.stream(), Expected::Exact(Revision(0)), vec![assigned]).await.unwrap();
    assert!(scheduled.read().await.state().holder.is_some());

    let _worker = fleet.spawn("w0", 1, Limits::default());
    let stream = scheduled.until_end(LIMIT).await.assert_completed();
    assert!(stream.state().accepted_at.unwrap() >= minute(10), "{stream}");
}

/// Commands that succeed at once, and restart nothing.
struct Settings;

#[async_trait::async_trait]
impl esdb_rollout_worker::Commands for Settings {
    fn terms(&self, _: &ClusterName, _: &Run) -> Result<Terms, Reason> {
        Ok(Terms::new(Duration::from_mins(1), false))
    }

    async fn run(&self, _: Job) -> RunResult {
        RunResult::new(None, Vec::new())
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_booked_command_replaces_no_arguments_of_a_later_unplanned_one() {
    let fleet = Fleet::new(40, 1, vec![]);
    let set = |value: &str, node: &str, start: Option<i64>| {
        let run = json!({ "command": "set", "arguments": { "value": value } });
        json!({ "strategy": "Command", "run": run, "nodes": [node], "notBefore": start.map(minute) })
    };
    let outdated = fleet.submit(0, 1, set("100", "esdb-4", Some(4))).await;
    let equal = fleet.submit(0, 2, set("900", "esdb-4", Some(4))).await;
    let elsewhere = fleet.submit(0, 3, set("100", "esdb-2", Some(4))).await;
    let planned = fleet.submit(0, 4, set("500", "esdb-2", Some(2))).await;
    let urgent = fleet.submit(0, 5, set("900", "esdb-4", None)).await;
    let _worker = urgent.spawn_with(fleet.worker("w0", 0, Limits::default()), std::sync::Arc::new(Settings));

    for update in [urgent, planned, equal, elsewhere] {
        update.until_end(LIMIT).await.assert_completed();
    }
    assert_rejected(&outdated, "overwritesLaterCommand").await;
}
