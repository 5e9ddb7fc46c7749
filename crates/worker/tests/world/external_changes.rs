//! Changes that the update did not make: a voter that restarts, a node that rejoins with another version or without its
//! runtime settings, a plan that is weeks old, and an instance that an operator stops.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::domain::inspection::ScheduledEvent;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::event::Operation;
use esdb_rollout_core::event::*;
use esdb_rollout_core::lifecycle::state::{End, State};
use esdb_rollout_core::ports::Clock;
use esdb_rollout_rig::tap::{Tap, tapped};
use esdb_rollout_rig::{Rig, Snapshot, quick_world, request};
use esdb_rollout_sim::world::World;
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};
use esdb_rollout_worker::Stop;
use serde_json::json;
use uuid::Uuid;

const LIMIT: Duration = Duration::from_secs(3 * 3600);
const TARGET: &str = "m6i.xlarge";
const REPLICA: usize = 3;

fn seconds(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn request_with(more: serde_json::Value) -> UpdateRequested {
    let mut request = serde_json::to_value(request(TARGET)).unwrap();
    request.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    serde_json::from_value(request).unwrap()
}

/// Returns the update's current status text.
async fn status_text(rig: &Rig) -> String {
    let stream = rig.read().await;
    let last = stream.recorded().last().unwrap().at;
    UpdateStatus::in_history(rig.update, &stream, &LiveObservations::default(), last).to_string()
}

/// Waits until the update's state meets the condition, and returns that state.
async fn until(rig: &Rig, what: &str, condition: impl Fn(&State) -> bool) -> State {
    for _ in 0..20_000 {
        let stream = rig.read().await;
        if condition(stream.state()) {
            return stream.state().clone();
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    panic!("timed out waiting for {what}\n{}", rig.read().await);
}

async fn until_parked(rig: &Rig) -> UpdateParked {
    until(rig, "the update to park", |state| state.parked.is_some()).await.parked.unwrap()
}

fn name(n: usize) -> String {
    format!("esdb-{}", n + 1)
}

/// Returns the leader and the two followers.
fn voters(rig: &Rig) -> (usize, [usize; 2]) {
    let leader = rig.world.with(|w| w.leader()).unwrap();
    let mut followers = (0..3).filter(|n| *n != leader);
    (leader, [followers.next().unwrap(), followers.next().unwrap()])
}

/// Returns the time of the first fact of this type.
fn time_of(stream: &Snapshot, event_type: &str) -> jiff::Timestamp {
    *stream.times_of(event_type).first().unwrap_or_else(|| panic!("no {event_type}\n{stream}"))
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn no_voter_is_stopped_while_another_one_keeps_restarting() {
    let rig = Rig::new(quick_world(90));
    let truth = rig.watch_truth();
    let (_, [to_update, restarting]) = voters(&rig);
    rig.append(request_with(json!({ "nodes": [name(to_update)] })).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("UpdatePlanned", 1).await;

    // An update that is blocked for an hour parks, whatever the cause.
    for _ in 0..20 {
        assert!(rig.read().await.state().parked.is_none(), "{}", rig.read().await);
        rig.world.with(|w| w.kill(restarting));
        tokio::time::sleep(seconds(180)).await;
    }

    let parked = until_parked(&rig).await;
    assert!(parked.found.contains("1 h"), "{parked:?}");
    assert!(parked.found.contains(&name(restarting)), "{parked:?}");

    let so_far = rig.read().await.lines();
    assert!(so_far.contains("voterRestarted"), "{so_far}");
    assert!(!so_far.contains("InstanceStopRequested"), "{so_far}");

    // The voter now stays up, and the update continues automatically.
    rig.until_end(LIMIT).await.assert_completed();

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

/// Nodes that report no process information, as behind a proxy that blocks `/stats`.
struct HiddenProcesses;

#[async_trait]
impl Tap for HiddenProcesses {
    fn hides_processes(&self) -> bool {
        true
    }
}

/// The new worker did not observe the restart. It learns of it from the node.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_that_takes_over_waits_for_a_voter_that_restarted_as_well() {
    let rig = Rig::new(quick_world(91));
    let (_, [to_update, restarting]) = voters(&rig);
    rig.append(request_with(json!({ "nodes": [name(to_update)] })).into(), 1).await;
    let (worker, _stop) = rig.spawn(0);

    rig.until("UpdatePlanned", 1).await;
    rig.world.with(|w| w.kill(restarting));
    let killed = rig.clock.wall();
    until(&rig, "voterRestarted", |s| s.delayed.as_ref().is_some_and(|d| d.reason == "voterRestarted")).await;

    tokio::time::sleep(seconds(30)).await;
    worker.abort();
    let (worker, stop) = rig.spawn(1);

    // The wait lasts five minutes from the restart, not from the takeover.
    let stream = rig.until_end(LIMIT).await;
    let waited = time_of(&stream, "InstanceStopRequested").duration_since(killed).as_secs();
    assert!((300..310).contains(&waited), "{waited} s\n{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

/// No worker observed the restart, but nodes report the start time of their process.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_restart_before_the_update_causes_a_wait_for_a_voter_but_not_for_a_replica() {
    // The seed, whether the nodes hide their start time, whether a voter restarts (or else the replica), and the
    // seconds from that restart to the first stop. The request is made after 60 s.
    let rows = [(94, false, true, 300..310), (95, false, false, 60..80), (96, true, true, 60..80)];

    for (seed, is_hidden, is_voter, expected_wait) in rows {
        let rig = Rig::new(quick_world(seed));
        let rig = if is_hidden { tapped(&rig, Arc::new(HiddenProcesses)) } else { rig };
        let truth = rig.watch_truth();
        let (_, [to_update, other]) = voters(&rig);
        let restarting = if is_voter { other } else { REPLICA };

        tokio::time::sleep(seconds(600)).await;
        rig.world.with(|w| w.kill(restarting));
        let killed = rig.clock.wall();
        tokio::time::sleep(seconds(60)).await;

        let stream = rig.run_to_end(request_with(json!({ "nodes": [name(to_update)] })), LIMIT).await;
        let shown = stream.lines();
        let waited = time_of(&stream, "InstanceStopRequested").duration_since(killed).as_secs();
        assert!(expected_wait.contains(&waited), "{waited} s\n{shown}");

        let delay_detail = format!("voter {} restarted recently", name(restarting));
        assert_eq!(shown.contains(&delay_detail), is_voter && !is_hidden, "{shown}");
        assert_eq!(stream.verdict(), "completed", "the update continues automatically\n{shown}");
        truth.check();
    }
}

/// An operator who updates nodes one at a time, or rolls back a finished update, does not wait because of the previous
/// update's restarts.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_voter_that_an_earlier_update_restarted_causes_no_wait() {
    let rig = Rig::new(quick_world(97));
    let (_, [first, second]) = voters(&rig);
    tokio::time::sleep(seconds(600)).await;

    rig.run_to_end(request_with(json!({ "nodes": [name(first)] })), LIMIT).await;
    let rig = Rig { update: UpdateId(Uuid::from_u128(0xabc1_0000)), ..rig };
    let stream = rig.run_to_end_as(1, request_with(json!({ "nodes": [name(second)] })), LIMIT).await;

    let waited =
        time_of(&stream, "InstanceStopRequested").duration_since(time_of(&stream, "UpdateRequested")).as_secs();
    assert!(waited < 30, "{waited} s\n{stream}");
    assert!(matches!(stream.state().end, Some(End::Completed(_))), "{waited} s\n{stream}");
}

/// The restarts were caused by the rollback, so they do not change the order.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn after_a_rollback_nodes_are_updated_in_the_planned_order() {
    let rig = Rig::new(quick_world(98));
    let (leader, [_, second]) = voters(&rig);
    tokio::time::sleep(seconds(600)).await;
    rig.append(request_with(json!({ "nodes": [name(second), name(leader)] })).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("NodeUpdated", 1).await;
    rig.append(RollbackRequested::default().into(), 2).await;
    rig.until_end(LIMIT).await;

    let next = Rig { update: UpdateId(Uuid::from_u128(0xabc1_0001)), ..rig.share() };
    next.append(request("m6i.xlarge").into(), 3).await;

    let next_stream = next.until_end(LIMIT).await;
    let shown = next_stream.lines();
    let state = next_stream.state();
    assert_eq!(state.plan.as_ref().unwrap().order, state.order, "{shown}");
    assert!(!shown.contains("restarted"), "{shown}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

/// The voter may need the requested change, such as more memory.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_pending_voter_that_restarted_is_updated_first() {
    let rig = Rig::new(quick_world(92));
    let truth = rig.watch_truth();
    let (_, [_, restarting]) = voters(&rig);
    rig.append(request_with(json!({ "nodes": ["esdb-1", "esdb-2", "esdb-3"] })).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("UpdatePlanned", 1).await;
    rig.world.with(|w| w.kill(restarting));

    let stream = rig.until_end(LIMIT).await;
    let shown = stream.lines();
    assert_eq!(stream.state().order[0].as_str(), name(restarting), "{shown}");
    assert!(!shown.contains("voterRestarted"), "the update's own restart supersedes the earlier one\n{shown}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

/// Returns the kind of each external change that the update recorded.
fn external_changes(stream: &Snapshot) -> Vec<String> {
    let changes = stream.events().filter_map(|event| match event {
        Event::ForeignChangeSeen(change) => Some(change.what.clone()),
        _ => None,
    });
    changes.collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unexpected_server_version_pauses_the_update_before_the_next_node() {
    let restart = json!({ "strategy": "Ec2InstanceRestart" });
    let newer = "26.1.0";
    let older = "26.0.1";
    let all: &[usize] = &[0, 1, 2, 3];

    // Each row gives the request, the nodes on which a version is installed, that version, and the number of pauses.
    let rows = [
        ("an upgrade that waits for the next start of each node", json!({}), all, newer, 1),
        ("a patch on a single node", json!({}), &all[REPLICA..], "26.0.3.1", 0),
        ("a restart that activates an upgrade", restart.clone(), all, newer, 0),
        ("a restart that activates an older version", restart, &all[REPLICA..], older, 1),
    ];

    for (what, request, nodes, version, pauses) in rows {
        let rig = Rig::new(quick_world(93));
        rig.world.with(|w| nodes.iter().for_each(|n| w.install(*n, version)));
        let mut request = request_with(request);
        if request.spec.operation != Operation::Resize {
            request.target_instance_type = None;
        }

        rig.append(request.into(), 1).await;
        let (worker, stop) = rig.spawn(0);

        for n in 0..pauses {
            rig.until("UpdatePaused", n + 1).await;
            let text = status_text(&rig).await;
            assert!(text.contains("esdb-4 rejoined with server version"), "{what}\n{text}");
            assert!(text.contains(version), "{what}\n{text}");
            assert!(text.contains(&format!("esdb-rollout resume {}", rig.update)), "{what}\n{text}");
            rig.append(ResumeRequested::default().into(), 2 + n as u128).await;
        }

        let stream = rig.until_end(LIMIT).await;
        assert_eq!(stream.verdict(), "completed", "{what}\n{stream}");
        assert_eq!(stream.count("UpdatePaused"), pauses, "{what}\n{stream}");

        // Only the patch on a single node goes unreported.
        let is_reported = nodes.len() > 1 || pauses > 0;
        let expected_changes = if is_reported { nodes.len() } else { 0 };
        assert_eq!(external_changes(&stream).len(), expected_changes, "{what}\n{stream}");

        let shows_version = status_text(&rig).await.contains(&format!("server {version}, was 26.0.3"));
        assert_eq!(shows_version, is_reported, "{what}\n{stream}");

        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn runtime_settings_that_a_restart_lost_are_reported() {
    let rig = Rig::new(quick_world(94));
    let (leader, [follower, _]) = voters(&rig);
    rig.world.with(|w| {
        w.set_priority(leader, 5);
        w.set_priority(follower, 3);
        w.run_projection("orders", true);
        w.run_projection("by-day", false);
    });

    let stream = rig.run_to_end(request_with(json!({})), LIMIT).await;
    let shown = format!("{}\n{}", status_text(&rig).await, stream.lines());
    assert_eq!(stream.verdict(), "completed", "{shown}");

    let left_in = |n: usize| stream.state().left_in(&name(n).as_str().into()).unwrap_or_default();
    assert_eq!(left_in(follower), "priority 0, was 3 (POST /admin/node/priority/3 sets it)", "{shown}");

    let of_the_leader = "priority 0, was 5 (POST /admin/node/priority/5 sets it), projections stopped: orders";
    assert_eq!(left_in(leader), of_the_leader, "{shown}");
    assert!(shown.contains(of_the_leader), "{shown}");

    // Two priorities and the stopped projection.
    assert_eq!(external_changes(&stream).len(), 3, "{shown}");
}

/// A clock whose wall time the test can advance by weeks, which would take too long even in virtual time.
struct AdjustableClock {
    inner: Arc<dyn Clock>,
    ahead: Mutex<Duration>,
}

impl Clock for AdjustableClock {
    fn now(&self) -> Moment {
        self.inner.now()
    }

    fn wall(&self) -> jiff::Timestamp {
        self.inner.wall() + *self.ahead.lock().unwrap()
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_resume_after_weeks_repeats_the_preflight_checks() {
    const HOUR: u64 = 3600;

    /// Injects the fault (`true`) or removes it (`false`).
    type Change = fn(&mut World, bool);

    let scheduled_stop: Change = |w, is_scheduled| {
        let not_before = Some("2026-01-16T00:00:00Z".parse().unwrap());
        let event = ScheduledEvent { code: "instance-stop".into(), description: String::new(), not_before };
        w.facts_mut().instances[1].events = if is_scheduled { vec![event] } else { vec![] };
    };
    let nothing: Change = |_, _| {};
    let type_withdrawn: Change = |w, is_withdrawn| {
        let zones = if is_withdrawn { w.zones().into_iter().skip(1).collect() } else { Vec::new() };
        w.facts_mut().not_offered = zones.into_iter().map(|zone| (TARGET.into(), zone)).collect();
    };

    // The seconds for which the update is paused, what changes meanwhile, and the code with which it then parks.
    let rows = [
        (14 * 24 * HOUR, scheduled_stop, Some("scheduledEvent")),
        (14 * 24 * HOUR, type_withdrawn, Some("typeNotOffered")),
        (2 * HOUR, nothing, None),
    ];

    for (paused_seconds, change, code) in rows {
        let mut rig = Rig::new(quick_world(95));
        let wall_clock = Arc::new(AdjustableClock { inner: rig.clock.clone(), ahead: Mutex::default() });
        rig.clock = wall_clock.clone();

        rig.append(request_with(json!({})).into(), 1).await;
        let (worker, stop) = rig.spawn(0);
        rig.until("NodeUpdated", 1).await;
        rig.append(PauseRequested::default().into(), 2).await;
        rig.until("UpdatePaused", 1).await;

        // Let the current node finish first.
        tokio::time::sleep(seconds(120)).await;
        *wall_clock.ahead.lock().unwrap() = seconds(paused_seconds);
        rig.world.with(|w| change(w, true));

        let stops = rig.read().await.count("InstanceStopRequested");
        rig.append(ResumeRequested::default().into(), 3).await;
        if let Some(code) = code {
            let parked = until_parked(&rig).await;
            assert_eq!(parked.code, code, "{parked:?}");

            // No node is stopped until the fault is removed.
            tokio::time::sleep(seconds(600)).await;
            let so_far = rig.read().await;
            assert_eq!(so_far.count("InstanceStopRequested"), stops, "{so_far}");
            rig.world.with(|w| change(w, false));
        }

        let stream = rig.until_end(LIMIT).await;
        assert_eq!(stream.verdict(), "completed", "{code:?}\n{stream}");
        assert_eq!(stream.outline().contains("UpdateParked"), code.is_some(), "{code:?}\n{stream}");

        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_updated_node_that_an_operator_stops_is_reported_until_it_runs_again() {
    // The operator starts the instance either before or after resuming.
    for starts_it_first in [true, false] {
        let rig = Rig::new(quick_world(96));
        rig.append(request_with(json!({ "dwellSeconds": 60 })).into(), 1).await;
        let (worker, stop) = rig.spawn(0);

        // An operator stops the first updated voter while the update dwells.
        let state = until(&rig, "the first voter", |s| s.results.len() == 2 && s.current.is_none()).await;
        let updated = state.order[1].clone();
        let n = rig.world.with(|w| w.config().names.iter().position(|name| *name == updated.as_str())).unwrap();
        let id = rig.world.with(|w| w.instance_of(n).clone());
        rig.world.with(|w| w.stop_instances(std::slice::from_ref(&id)).unwrap());

        // The status names the node and the command that starts it.
        rig.until("UpdatePaused", 1).await;
        until(&rig, "a delay for the node", |s| s.delayed.as_ref().is_some_and(|d| d.node.as_ref() == Some(&updated)))
            .await;
        let text = status_text(&rig).await;
        assert!(text.contains(&format!("{updated} is DOWN")), "{text}");
        assert!(text.contains(&format!("aws ec2 start-instances --region eu-west-1 --instance-ids {id}")), "{text}");

        let start = || rig.world.with(|w| w.start_instances(std::slice::from_ref(&id)).unwrap());
        if starts_it_first {
            start();
            until(&rig, "the delay to clear", |s| s.delayed.as_ref().is_some_and(|d| d.node.is_none())).await;
            let text = status_text(&rig).await;
            assert!(!text.to_lowercase().contains("is down"), "{text}");
        }

        // A resume while the instance is still stopped parks the update.
        rig.append(ResumeRequested::default().into(), 2).await;
        if !starts_it_first {
            let parked = until_parked(&rig).await;
            assert_eq!(parked.code, "otherInstanceOff", "{parked:?}");
            assert!(parked.remedy.contains(id.as_str()), "{parked:?}");
            let text = status_text(&rig).await;
            assert!(text.contains(&format!("{updated} is DOWN")), "{text}");
            start();
        }

        rig.until_end(LIMIT).await.assert_completed();
        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
    }
}
