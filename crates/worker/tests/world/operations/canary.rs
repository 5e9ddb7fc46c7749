//! What a canary shows an operator, and its inputs that the seeded search lacks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use esdb_rollout_core::domain::ids::NodeName;
use esdb_rollout_core::event::{ApprovalGranted, CancelRequested, PauseRequested, ResumeRequested, UpdateRequested};
use esdb_rollout_core::plan::ResolvedSpec;
use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::{Rig, Snapshot, quick_world};
use esdb_rollout_sim::model::WorldConfig;
use esdb_rollout_sim::world::{SimWorld, World};
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};
use esdb_rollout_worker::{Neighbours, preview};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{LIMIT, Shell, append_request, assert_contains, seconds};
use crate::write_probe::{report, retry};

/// A leader's load, in vCPUs, that the two vCPUs of the target type can carry.
pub(super) const LIGHT_LOAD: f64 = 2.0;

/// A load under which a canary of the target type fails.
pub(super) const HEAVY_LOAD: f64 = 8.0;

/// Three voters of eight vCPUs, whose leader needs `load`.
pub(super) fn cluster(seed: u64, load: f64) -> Rig {
    cluster_in(quick_world(seed), load)
}

fn cluster_in(world: WorldConfig, load: f64) -> Rig {
    let mut config = WorldConfig { instance_type: "m6i.2xlarge".into(), replicas: 0, ..world };
    config.addresses.truncate(3);
    config.names.truncate(3);
    let rig = Rig::new(config);
    rig.world.with(|w| w.set_leader_load(load));
    rig
}

/// A resize to `m6i.large`, whose canary leads for this long.
pub(super) fn request_data(canary_seconds: u64) -> Value {
    json!({ "cluster": "prod", "targetInstanceType": "m6i.large", "canary": { "seconds": canary_seconds } })
}

/// Returns the JSON text of the notice with this code, which must exist.
pub(super) fn notice(status: &Value, code: &str) -> String {
    let notice = status["notices"].as_array().unwrap().iter().find(|notice| notice["code"] == code);
    notice.unwrap_or_else(|| panic!("no {code} in {status:#}")).to_string()
}

fn has_resized_leader(w: &mut World) -> bool {
    w.leader().is_some_and(|leader| w.instance_type(leader) == "m6i.large")
}

fn canary(stream: &Snapshot) -> NodeName {
    stream.update().canary().unwrap().selected.node.clone()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_status_shows_the_time_left_and_then_both_leaders() {
    let rig = cluster(630, LIGHT_LOAD);
    append_request(&rig, request_data(300)).await;
    let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

    rig.until("CanaryStarted", 1).await;
    sleep(seconds(100)).await;
    let stream = rig.read().await;
    let status = stream.status();
    let seconds_left = status["waiting"]["numbers"][0]["value"].as_f64().unwrap_or_else(|| panic!("{status:#}"));
    assert_eq!(status["waiting"]["code"], "canary", "{status:#}");
    assert!((198.0..=202.0).contains(&seconds_left), "{status:#}");
    assert!(notice(&status, "canaryUndecided").contains(canary(&stream).as_str()));

    // The result has the measurements of the previous leader and of the canary, which still leads.
    let stream = rig.until_end(LIMIT).await;
    let verdict = notice(&stream.status(), "canaryPassed");
    assert_eq!(verdict.matches("median write").count(), 2, "{verdict}");
    assert_eq!(verdict.matches("load 2.0").count(), 2, "{verdict}");
    assert_eq!(rig.world.with(|w| w.config().names[w.leader().unwrap()].clone()), canary(&stream).as_str());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_canary_that_fails_while_out_is_rolled_back_and_the_result_has_the_recovery_time() {
    let rig = cluster(631, LIGHT_LOAD);
    let truth = rig.watch_truth();
    let shell = Shell::new(&rig);
    append_request(&rig, request_data(600)).await;
    let _worker = shell.worker(&rig, 0, &["alarm"]);

    rig.until("CanaryStarted", 1).await;
    shell.fail(&["alarm"]);

    let stream = rig.until_end(LIMIT).await;
    let verdict = notice(&stream.status(), "canaryFailed");
    assert_contains(verdict, &["while_out `alarm` is failing", " s later"]);
    assert_eq!(stream.verdict(), "failed", "{stream}");

    // The canary is stopped for its resize and for its rollback.
    assert_eq!(truth.check().iter().sum::<u32>(), 2, "{stream}");
    assert!(rig.world.with(|w| (0..3).all(|n| w.instance_type(n) == "m6i.2xlarge")), "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unproven_leader_that_the_worker_cannot_or_may_not_replace_comes_with_the_command_to_resign() {
    let rig = cluster(632, HEAVY_LOAD);
    append_request(&rig, request_data(600)).await;
    let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

    let stream = rig.read_after("CanaryStarted").await;
    let leader = rig.world.with(|w| w.leader().unwrap());
    let command = format!("curl -X POST -d '' http://10.0.1.{}:2113/admin/node/resign", leader + 1);

    // The worker cannot replace the canary while the event store is unavailable.
    let without_store = UpdateStatus::in_history(
        rig.update,
        &stream,
        &LiveObservations::with_store_away(seconds(90)),
        rig.clock.wall(),
    );
    assert_contains(notice(&json!(without_store), "storeAway"), &[r#""severity":"alert""#, &command]);

    // It may not replace the canary after a cancellation.
    rig.append(CancelRequested::default().into(), 2).await;
    let stream = rig.until_end(LIMIT).await;
    assert_eq!(stream.verdict(), "cancelled", "{stream}");
    assert_eq!(rig.world.with(|w| w.leader()), Some(leader), "{stream}");
    assert_eq!(rig.world.with(|w| w.instance_type(leader).to_owned()), "m6i.large", "{stream}");
    assert!(notice(&stream.status(), "canaryUndecided").contains(&command));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_canary_that_wins_its_election_after_a_pause_is_reported_as_an_unproven_leader() {
    let rig = cluster(635, HEAVY_LOAD);
    append_request(&rig, request_data(600)).await;
    let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

    while !rig.world.with(has_resized_leader) {
        sleep(seconds(1) / 10).await;
    }
    rig.append(PauseRequested::default().into(), 2).await;

    sleep(seconds(60)).await;
    let stream = rig.read().await;
    let warning = notice(&stream.status(), "canaryUndecided");
    assert_eq!(stream.count("CanaryStarted"), 0, "{warning}\n{stream}");
    assert!(warning.contains("/admin/node/resign"), "{warning}\n{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_canary_is_elected_when_the_window_opens_again() {
    // The window closes while the first node stops.
    let rig = cluster_in(WorldConfig { ec2_stop: seconds(70), ..quick_world(637) }, LIGHT_LOAD);
    let mut data = request_data(10);
    data["window"] = json!({ "cron": "*/5 * * * *", "minutes": 1, "timeZone": "UTC" });
    append_request(&rig, data).await;
    let _worker = Shell::new(&rig).worker(&rig, 0, &["alarm"]);

    rig.until("CanarySelected", 1).await;
    sleep(seconds(60)).await;
    assert_eq!(rig.read().await.status()["waiting"]["code"], "windowClosed");

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(stream.count("CanaryPassed"), 1, "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_retry_of_a_canary_needs_a_new_approval() {
    let rig = cluster(636, HEAVY_LOAD);
    let mut data = request_data(10);
    data["onFailure"] = json!("hold");
    data["gates"] = json!(["beforeLeader"]);
    append_request(&rig, data).await;
    let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

    let answers = rig.read_after("ApprovalAwaited").await.state().awaited.as_ref().unwrap().revision;
    rig.append(ApprovalGranted { answers, check: None, node: None, until: None, by: None, why: None }.into(), 2).await;

    // The canary fails, and an operator retries it.
    let elections = rig.read_after("UpdateParked").await.count("ElectionRequested");
    retry(&rig, 3).await;
    sleep(seconds(300)).await;

    let stream = rig.read().await;
    assert_eq!(stream.count("ApprovalAwaited"), 2, "{stream}");
    assert_eq!(stream.count("ElectionRequested"), elections, "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_remote_probes_late_report_of_the_election_does_not_fail_the_canary() {
    let rig = cluster(633, LIGHT_LOAD);
    let mut data = request_data(10);
    data["probe"] = json!({ "maxWriteGapSeconds": 1 });
    append_request(&rig, data).await;
    let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

    let mut elections = 0;
    let mut gap_due = None;

    // The remote probe reports every five seconds.
    for revision in 0..100 {
        let gap = if gap_due == Some(revision) { 2.0 } else { 0.1 };
        report(&rig, revision, gap, false).await;

        for _ in 0..25 {
            sleep(seconds(1) / 5).await;
            let elections_now = rig.world.with(|w| w.elections());
            if elections_now != elections {
                elections = elections_now;
                // The report after the next one has the first write after an election.
                gap_due = Some(revision + 2);
            }
        }
    }

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert_eq!(stream.count("UpdateParked"), 0, "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_canary_without_a_resized_voter_is_refused() {
    let rig = Rig::new(quick_world(634));
    let handle = rig.worker(1).clusters.values().next().unwrap().clone();

    // In the last two cases, the selected voter has the target type already.
    for (node, target, is_mixed, is_refused) in [
        ("esdb-4", "m6i.xlarge", false, true),
        ("esdb-1", "m6i.xlarge", false, false),
        ("esdb-1", "m6i.large", false, false),
        ("esdb-1", "m6i.large", true, true),
    ] {
        if is_mixed {
            // Another voter gets a different type.
            let other = rig.world.with(|w| w.instance_of(2).clone());
            rig.fleet.stop(&other).await.unwrap();
            sleep(seconds(60)).await;
            rig.fleet.modify_type(&other, &"m6i.xlarge".into()).await.unwrap();
            rig.fleet.start(&other).await.unwrap();
            sleep(seconds(600)).await;
        }

        let mut data = request_data(10);
        data["targetInstanceType"] = json!(target);
        data["nodes"] = json!([node]);
        let request: UpdateRequested = serde_json::from_value(data).unwrap();
        let spec = ResolvedSpec::from(request.spec.clone());

        let plan = preview(&handle, &Neighbours::new(), &*rig.log, &rig.clock, &spec, &request, &[]).await;
        let is_impossible = plan.assessment.reasons.iter().any(|reason| reason.code == "canaryImpossible");
        assert_eq!(is_impossible, is_refused);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_canary_that_resigns_during_a_pause_is_elected_again_but_one_that_crashes_has_failed() {
    for (crashes, verdict) in [(false, "completed"), (true, "failed")] {
        let rig = cluster(638, LIGHT_LOAD);
        append_request(&rig, request_data(10)).await;
        let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

        rig.until("CanaryStarted", 1).await;
        rig.append(PauseRequested::default().into(), 2).await;
        let elections = rig.read_after("UpdatePaused").await.count("ElectionRequested");

        // The canary loses the leadership during the pause. It may win an election, so this is repeated.
        let canary = rig.world.with(|w| w.leader().unwrap());
        while rig.world.with(|w| w.leader()) == Some(canary) {
            rig.world.with(|w| if crashes { w.kill(canary) } else { w.resign(canary) });
            sleep(seconds(30)).await;
        }
        rig.append(ResumeRequested::default().into(), 3).await;

        let stream = rig.until_end(LIMIT).await;
        assert_eq!(stream.verdict(), verdict, "{stream}");
        let is_elected_again = stream.count("ElectionRequested") > elections;
        assert_eq!(is_elected_again, !crashes, "{stream}");
    }
}

/// The probe cannot connect until the flag is set.
#[derive(Default)]
struct ProbeConnects(AtomicBool);

#[async_trait]
impl Tap for ProbeConnects {
    fn denies(&self, _: Kind, stream: &str) -> bool {
        stream.starts_with("probeWrites-") && !self.0.load(Ordering::SeqCst)
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_node_is_selected_for_a_canary_before_the_probe_has_written() {
    for (is_repaired, verdict) in [(true, "completed"), (false, "cancelled")] {
        let rig = cluster(639, LIGHT_LOAD);
        let connects = Arc::new(ProbeConnects::default());
        append_request(&rig, request_data(5)).await;
        let _worker = tapped(&rig, connects.clone()).spawn(0);

        rig.until("UpdateParked", 1).await;
        retry(&rig, 2).await;
        sleep(seconds(60)).await;
        let stream = rig.read().await;
        assert_eq!(stream.count("NodeSelected"), 0, "{stream}");
        assert!(notice(&stream.status(), "canaryNotMeasured").contains("access denied"), "{stream}");

        if is_repaired {
            connects.0.store(true, Ordering::SeqCst);
        } else {
            rig.append(CancelRequested::default().into(), 3).await;
        }

        let stream = rig.until_end(LIMIT).await;
        let gap = stream.status()["writes"]["longestGapSeconds"].as_f64();
        assert_eq!(stream.verdict(), verdict, "{stream}");
        if is_repaired {
            // The time before the probe's first write is not a gap.
            assert!(gap.is_some_and(|gap| gap < 10.0), "{gap:?} {stream}");
        } else {
            assert_eq!(gap, None, "the probe has measured nothing\n{stream}");
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_probe_that_cannot_connect_reports_its_error_instead_of_a_write_gap() {
    let rig = cluster(640, LIGHT_LOAD);
    append_request(&rig, json!({ "cluster": "prod", "targetInstanceType": "m6i.large", "probe": {} })).await;
    let _worker = tapped(&rig, Arc::new(ProbeConnects::default())).spawn(0);

    let stream = rig.until_end(LIMIT).await;
    let status = stream.status();
    assert!(status["writes"].is_null(), "{}", status["writes"]);
    assert!(status["unmeasuredSeconds"].as_f64() > Some(30.0), "{status}");
    assert_contains(notice(&status, "writesNotMeasured"), &["access denied"]);
    assert_eq!(stream.verdict(), "completed");
}

/// Under a resized leader, the probe's writes take a second during the first part of each minute.
struct SlowProbe {
    world: SimWorld,
    slow_seconds: u64,
}

#[async_trait]
impl Tap for SlowProbe {
    async fn before(&self, kind: Kind, stream: &str) -> usize {
        let is_resized = self.world.with(has_resized_leader);
        let is_probe = kind == Kind::Append && stream.starts_with("probeWrites-");
        if is_probe && is_resized && self.world.with(|w| w.now()).as_secs() % 60 < self.slow_seconds {
            sleep(seconds(1)).await;
        }
        0
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_canary_fails_if_it_is_slow_most_of_the_time_although_most_writes_are_fast() {
    for (slow_seconds, verdict) in [(52, "failed"), (20, "completed")] {
        let rig = cluster(641, LIGHT_LOAD);
        append_request(&rig, request_data(60)).await;
        let _worker = tapped(&rig, Arc::new(SlowProbe { world: rig.world.clone(), slow_seconds })).spawn(0);
        assert_eq!(rig.until_end(LIMIT).await.verdict(), verdict, "{slow_seconds}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn both_leaders_are_shown_before_the_verdict_and_the_replicas_rollback_after_it() {
    let rig = Rig::new(WorldConfig { instance_type: "m6i.2xlarge".into(), ..quick_world(642) });
    rig.world.with(|w| w.set_leader_load(HEAVY_LOAD));
    append_request(&rig, request_data(30)).await;
    let _worker = rig.spawn(0);

    rig.until("CanaryStarted", 1).await;
    sleep(seconds(12)).await;
    let running = notice(&rig.read().await.status(), "canaryUndecided");
    let failed = notice(&rig.until_end(LIMIT).await.status(), "canaryFailed");

    assert_eq!(running.matches("median write").count(), 2, "{running}\n{failed}");
    assert_contains(failed, &["esdb-4", &format!("`esdb-rollout rollback {}`", rig.update)]);
}
