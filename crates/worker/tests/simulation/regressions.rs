//! Fixed scenarios that the seeded search draws too rarely.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use esdb_rollout_sim::model::Fault;
use esdb_rollout_sim::world::Spelling::{Private, Public};
use esdb_rollout_sim::world::{Random, Shape};

use crate::bookings::BookingAct;
use crate::bugs::Bug;
use crate::lasting::{Damage, LastingFault};
use crate::parallel::on_all_processors;
use crate::play::{Played, play};
use crate::scenario::{Act, Command, Cue, FaultKind, OLD, Planned, Scenario, Side, Site};
use crate::{apply, canary, groups, maintenance, reverted, shapes};

#[track_caller]
fn assert_no_violations(played: &Played) {
    assert!(played.violations.is_empty(), "{}", played.trace);
}

#[track_caller]
fn assert_completed_without_violations(played: &Played) {
    assert_no_violations(played);
    assert_eq!(played.verdict, "UpdateCompleted", "{}", played.trace);
}

#[track_caller]
fn assert_trace_has(played: &Played, text: &str) {
    assert!(played.trace.contains(text), "no {text:?} in\n{}", played.trace);
}

#[track_caller]
fn assert_trace_lacks(played: &Played, text: &str) {
    assert!(!played.trace.contains(text), "{text:?} in\n{}", played.trace);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_cluster_with_every_kind_of_stale_gossip_entry_is_updated() {
    on_all_processors(0, 6, |seed| {
        let played = play(&Scenario { shape: shapes::hardest(), ..Scenario::calm(seed) }, None);
        assert!(played.violations.is_empty(), "{}", played.excerpt());
    });
}

/// EC2 finds no instance by a public address, so the first update knows the voter only by that address.
#[test]
fn the_incident_of_an_unplanned_voter_is_resolved_under_any_name() {
    let mut s = Scenario { shape: Shape::addressed(Private, Private, Some(Public)), ..Scenario::calm(7) };
    s.heal_at = Duration::from_secs(300);
    s.on_call_after = Some(Duration::from_secs(30));
    shapes::mistake_a_replica_for_a_voter(&mut s, 1, Some(Duration::from_secs(10)));

    let played = play(&s, None);
    assert_no_violations(&played);
    assert_trace_has(&played, " is resolved");
}

/// The missing voter returns while the replica that was taken for it is starting, and wins the next election.
#[test]
fn an_update_parks_until_a_leader_outside_the_plan_has_resigned() {
    let seconds = Duration::from_secs;
    let mut s = Scenario { heal_at: seconds(180), ends_within: seconds(600), ..Scenario::calm(7) };
    shapes::mistake_a_replica_for_a_voter(&mut s, 1, None);

    // Node 1 is the missing voter, and node 3 the replica.
    s.shape.priorities = vec![0, 10, 0];
    s.world.faults.push(Fault::StaysSilent { node: 3, for_: Some(seconds(90)) });
    s.acts.extend([
        (Duration::ZERO, Act::OperatorStops(1)),
        (seconds(40), Act::OperatorStarts(1)),
        (seconds(70), Act::Resign),
    ]);

    let played = play(&s, None);
    assert_no_violations(&played);

    let steps = ["UpdateParked code=unplannedLeader", "operator makes esdb-2 resign", "CaughtUp esdb-4"];
    let positions = steps.map(|step| played.trace.find(step));
    assert!(positions.iter().all(Option::is_some), "{}", played.trace);
    assert!(positions.is_sorted(), "{}", played.trace);
}

/// The machine wakes up, and has forgotten its observations, just before the scavenge of a dead node is given up.
#[test]
fn the_end_of_an_unfinished_task_waits_to_know_which_nodes_run() {
    let seconds = Duration::from_secs;
    let mut s = Scenario { heal_at: seconds(400), ..Scenario::calm(7) };
    s.request = serde_json::json!({ "cluster": "prod", "strategy": "Scavenge" });
    s.acts.extend([
        (seconds(5), Act::Exit(2)),
        (seconds(100), Act::ClockSteps(-7200)),
        (seconds(300), Act::ClockSteps(7200)),
        (seconds(301), Act::Command(Command::Rollback)),
    ]);

    let played = play(&s, None);
    assert_no_violations(&played);
    assert_trace_has(&played, "TaskEnded esdb-3 outcome=suspended");
}

#[test]
fn a_booking_is_cancelled_while_another_update_has_stopped_a_node() {
    let seconds = Duration::from_secs;
    let mut s = Scenario { heal_at: seconds(30), steered: true, ..Scenario::calm(7) };
    let books = BookingAct::Books { number: 0, target: OLD, starts_in: Some(seconds(600)), limit: None };
    s.acts.push((seconds(1), Act::Booking(books)));
    s.cued.push((Cue::SecondNode, seconds(2), Act::Booking(BookingAct::Cancels(0))));

    let played = play(&s, None);
    assert_completed_without_violations(&played);
    assert_trace_has(&played, "UpdateCancelled");
}

#[test]
fn an_update_completes_without_a_replica_that_was_reverted_and_then_terminated() {
    let seconds = Duration::from_secs;
    let mut s = Scenario { heal_at: seconds(180), ..Scenario::calm(7) };
    s.request["nodes"] = serde_json::json!(["esdb-4", "esdb-1"]);
    // The rule `result` excuses a type that changed in the last 30 s.
    s.world.ec2_start = seconds(40);
    reverted::add(&mut s, Duration::ZERO);
    s.cued.push((Cue::SecondNode, seconds(10), Act::Breaks(LastingFault::Node(3, Damage::Terminated))));

    let played = play(&s, None);
    assert_completed_without_violations(&played);
    assert_trace_lacks(&played, "ForeignChangeSeen");
}

#[test]
fn a_worker_that_reaches_no_node_reports_the_voter_that_the_plan_found_missing() {
    let mut s =
        Scenario { workers: 2, worker_starts: vec![Duration::ZERO, Duration::from_secs(20)], ..Scenario::calm(7) };
    shapes::mistake_a_replica_for_a_voter(&mut s, 0, None);
    s.heal_at = Duration::from_secs(300);

    // The first worker plans the update. The second is cut off from the nodes, takes over, and ends it.
    s.acts.extend([
        (Duration::from_secs(1), Act::Command(Command::Pause)),
        (Duration::from_secs(30), Act::CutOff(1, Side::Nodes, Duration::from_secs(200))),
        (Duration::from_secs(31), Act::RetireWorker(0)),
        (Duration::from_secs(32), Act::Command(Command::Cancel)),
    ]);

    let played = play(&s, None);
    assert_no_violations(&played);
    assert!(played.verdict.starts_with("UpdateCancelled"), "{}", played.trace);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_canary_of_the_right_size_passes_and_one_that_is_too_small_is_rolled_back() {
    on_all_processors(0, 12, |seed| {
        let mut s = Scenario::calm(seed);
        let is_small = seed % 4 == 0;
        let voters = if seed % 3 == 0 { 5 } else { 3 };
        s.set_size(voters, 0);
        // Every election takes longer than this.
        s.request["probe"] = serde_json::json!({ "maxWriteGapSeconds": 0.3 });
        canary::add(&mut s, 10, if is_small { canary::HEAVY } else { canary::LIGHT });

        let played = play(&s, None);
        assert_no_violations(&played);
        assert_trace_lacks(&played, "gate=writeGap");
        assert_trace_lacks(&played, "ResignationRequested");

        let voter_stops = played.stops[..voters].iter().sum::<u32>() as usize;
        if is_small {
            assert_eq!(played.verdict, "UpdateFailed canaryFailed", "{}", played.trace);
            // The canary is stopped for its resize, and again for its rollback.
            assert_eq!(voter_stops, 2, "{}", played.trace);
        } else {
            assert_eq!(played.verdict, "UpdateCompleted", "{}", played.trace);
            assert_eq!(voter_stops, voters, "{}", played.trace);
        }
    });
}

/// A cluster of fewer than three voters. The request accepts downtime, and the event store is separate.
fn few_voters(voters: usize, replicas: usize) -> Scenario {
    let mut s = Scenario::calm(5);
    s.set_size(voters, replicas);
    s.store_elsewhere = true;
    s.request["acceptDowntime"] = serde_json::json!(true);
    s.steered = true;
    s
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn clusters_of_one_and_two_voters_are_updated() {
    let assert_each_node_is_updated_once = |s: &Scenario| {
        let played = play(s, None);
        assert_completed_without_violations(&played);
        assert_eq!(played.stops, vec![1; s.world.names.len()], "{}", played.trace);
        played
    };

    for (voters, replicas) in [(1, 2), (2, 0), (2, 1)] {
        assert_each_node_is_updated_once(&few_voters(voters, replicas));
    }

    // A sole node has no gossip peers, so the worker must not depend on its gossip entry being refreshed.
    let without_fault = assert_each_node_is_updated_once(&few_voters(1, 0));
    for at in 0..without_fault.counted[Site::Append as usize] {
        for wrong in [FaultKind::ResponseLost, FaultKind::RequestLost, FaultKind::CrashAfter] {
            let planned = Some(Planned { site: Site::Append, at, wrong });
            assert_each_node_is_updated_once(&Scenario { planned, ..few_voters(1, 0) });
        }
    }
}

/// No peer is left to report the replica as dead. It fails long before the pause ends, or just before.
#[test]
fn a_sole_voter_that_is_down_is_not_selected_after_its_replica_has_failed() {
    let seconds = Duration::from_secs;
    for replica_exits_at in [30, 55] {
        let mut s = Scenario { heal_at: seconds(90), ..few_voters(1, 1) };
        s.acts = vec![
            (seconds(5), Act::Command(Command::Pause)),
            (seconds(30), Act::Exit(0)),
            (seconds(replica_exits_at), Act::Exit(1)),
            (seconds(60), Act::Command(Command::Resume)),
        ];

        let played = play(&s, None);
        assert_completed_without_violations(&played);
        assert_trace_has(&played, "UpdateParked code=replicaFailed");
        assert!(seconds_at(&played.trace, "NodeSelected esdb-1") > Some(90.0), "{}", played.trace);
    }
}

#[test]
fn a_worker_that_is_cut_off_from_the_nodes_reboots_none_of_them() {
    let mut s = Scenario::calm(5);
    s.store_elsewhere = true;
    s.request["onSilentNode"] = serde_json::json!("reboot");
    s.first_answer_timeout = Duration::from_secs(60);
    s.heal_at = Duration::from_secs(400);
    // The replica is updated first. The worker cannot reach any node from the replica's stop onwards.
    s.acts = vec![(Duration::from_secs(8), Act::CutOff(0, Side::Nodes, Duration::from_secs(300)))];
    s.steered = true;

    let played = play(&s, None);
    assert_completed_without_violations(&played);
    assert_trace_has(&played, "InstanceStarted");
    assert_trace_lacks(&played, "Reboot");
}

#[test]
fn an_instance_with_another_installations_tag_is_started_during_an_outage_of_the_event_store() {
    let seconds = Duration::from_secs;
    let mut s = Scenario { maps_nodes: true, steered: true, heal_at: seconds(120), ..Scenario::calm(5) };
    s.request["notBefore"] = serde_json::json!("2026-01-01T00:03:30Z");
    s.acts = vec![
        (seconds(5), Act::OperatorTags(3)),
        (seconds(5), Act::OperatorStops(3)),
        (seconds(5), Act::StoreIsSlow(seconds(6))),
    ];

    let played = play(&s, None);
    assert_completed_without_violations(&played);

    // The instance of node 3 is started before there is a plan.
    let (before_plan, _) = played.trace.split_once("UpdatePlanned").unwrap();
    assert!(before_plan.contains("calls: start i-0000000000000000d"), "{}", played.trace);
}

#[test]
fn a_step_of_the_wall_clock_does_not_change_the_wait_for_the_task_of_a_dead_worker() {
    for step in [-7200, 7200] {
        let mut s = Scenario::calm(5);
        s.request = serde_json::json!({ "cluster": "prod", "strategy": "Command", "run": { "command": "upgrade" } });
        s.acts = vec![(Duration::from_secs(5), Act::CrashWorker(0)), (Duration::from_secs(6), Act::ClockSteps(step))];
        s.heal_at = Duration::from_secs(60);
        s.ends_within = Duration::from_secs(1800);

        let played = play(&s, None);
        assert_completed_without_violations(&played);
        assert_trace_has(&played, "reason=taskRuns");
    }
}

#[test]
fn a_node_that_is_stopped_and_resized_externally_during_its_task_keeps_the_new_type() {
    let mut s = Scenario::calm(5);
    s.store_elsewhere = true;
    s.request = serde_json::json!({ "cluster": "prod", "strategy": "Ec2InstanceReboot" });

    // Each act has its time in seconds. Node 3 is the replica, whose task comes first.
    let acts = [
        (3, Act::CutOff(0, Side::Ec2, Duration::from_secs(20))),
        (3, Act::OperatorStops(3)),
        // With a voter down, the worker prefers to start the node with its previous type, although no stop intent lists
        // that type.
        (10, Act::OperatorStops(2)),
        (15, Act::OperatorModifies(3, "m6i.2xlarge")),
    ];
    s.acts = acts.map(|(at, act)| (Duration::from_secs(at), act)).into();
    s.heal_at = Duration::from_secs(120);
    s.steered = true;

    let played = play(&s, None);
    assert_no_violations(&played);
    assert_trace_has(&played, "InstanceStartRequested esdb-4 type=m6i.2xlarge");
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_node_is_drained_once_and_selected_when_the_window_opens_again() {
    let mut s = Scenario { hooks: maintenance::Hooks::ALL, steered: true, ..Scenario::calm(5) };
    maintenance::add_option(&mut s, "WithCapacity");
    s.request["window"] = serde_json::json!({ "cron": "*/3 * * * *", "minutes": 1, "timeZone": "UTC" });
    s.request["dwellSeconds"] = serde_json::json!(45);
    s.ends_within = Duration::from_secs(900);

    let played = play(&s, None);
    assert_completed_without_violations(&played);
    assert_trace_has(&played, "reason=windowClosed");

    let drains = played.trace.matches("calls: beforeNode").count();
    assert_eq!(drains, 4, "{}", played.trace);
}

#[test]
fn an_apply_that_times_out_while_it_listens_for_a_dead_worker_pauses_the_update() {
    let seconds = Duration::from_secs;
    let mut s = Scenario { workers: 2, applies: 1, heal_at: seconds(120), steered: true, ..Scenario::calm(5) };
    s.request["notBefore"] = serde_json::json!("2026-01-01T00:01:30Z");

    // Worker 0 is the `apply`. It starts after worker 1, the standing one, has died.
    s.worker_starts = vec![seconds(40), seconds(0)];
    s.acts = vec![(seconds(5), Act::RetireWorker(1))];
    s.launches = vec![apply::Launch::Timeout(seconds(1))];

    let played = play(&s, None);
    assert_no_violations(&played);
    assert_trace_has(&played, "as TimedOut");
}

#[test]
fn the_steps_alone_lead_from_a_killed_apply_to_the_end_of_its_update() {
    let mut s = Scenario { applies: 1, on_call_after: Some(Duration::ZERO), ..Scenario::calm(5) };
    // The second call is the first stop.
    s.planned = Some(Planned { site: Site::Call, at: 1, wrong: FaultKind::CrashAfter });

    let played = play(&s, None);
    let launches = played.trace.lines().filter_map(|line| Some(line.split_once("starts as apply: ")?.1));
    assert_eq!(Vec::from_iter(launches.take(3)), ["Finish", "Recover", "Finish"], "{}", played.trace);
    assert!(played.violations.is_empty(), "{}", played.excerpt());
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_restart_waiver_covers_only_restarts_from_before_the_update() {
    let new_cluster = Scenario { ran_before: Duration::from_secs(30), steered: true, ..Scenario::calm(5) };
    let waived = Scenario { waivers: vec!["voterRestarted"], heal_at: Duration::from_secs(600), ..new_cluster.clone() };

    // The leader restarts during the update of the first follower.
    let mut restarted_later = waived.clone();
    restarted_later.acts.push((Duration::from_secs(20), Act::Kill(1)));

    for (s, must_wait) in [(new_cluster, true), (waived, false), (restarted_later, true)] {
        let played = play(&s, None);
        assert_completed_without_violations(&played);
        assert_eq!(played.trace.contains("reason=voterRestarted"), must_wait, "{}", played.trace);
    }
}

/// The command restarts the service just before it returns, so the old process's last response arrives after that.
#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_late_response_of_the_old_process_does_not_end_the_wait_for_a_reboot() {
    on_all_processors(1, 8, |seed| {
        let mut s = Scenario { script: maintenance::Script::PATCH, ..Scenario::calm(seed) };
        s.request = serde_json::json!({ "cluster": "prod", "strategy": "Command", "run": { "command": "upgrade" } });
        s.wire.slow_ms = 1_000;

        let played = play(&s, None);
        assert_completed_without_violations(&played);
    });
}

/// The node hangs, so that no worker sees its process, and then resumes.
#[test]
fn a_reboot_of_a_hung_node_that_was_never_sent_does_not_succeed() {
    let mut s = Scenario { heal_at: Duration::from_secs(45), respawn: Duration::from_secs(1), ..Scenario::calm(5) };
    s.request = serde_json::json!({ "cluster": "prod", "strategy": "Ec2InstanceReboot" });
    s.acts = vec![(Duration::ZERO, Act::Freeze(3))];
    s.worker_starts = vec![Duration::from_secs(20)];
    s.planned = Some(Planned { site: Site::Call, at: 1, wrong: FaultKind::CrashBefore });

    let played = play(&s, None);
    assert_no_violations(&played);
    assert_trace_has(&played, "outcome=unknown");
}

#[test]
fn the_restart_rule_applies_to_a_new_cluster_without_a_waiver() {
    let s = Scenario { ran_before: Duration::from_secs(30), ..Scenario::calm(5) };

    let played = play(&s, Some(Bug::OverlooksARestart));
    assert!(played.violations.iter().any(|violation| violation.rule == "restart"), "{}", played.trace);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_group_that_is_resumed_from_outside_causes_an_alert_and_no_further_stop() {
    let alerts = AtomicU64::new(0);
    on_all_processors(1, 8, |seed| {
        let mut s = Scenario { heal_at: Duration::from_secs(90), ..Scenario::calm(seed) };
        let is_lifted = true;
        groups::add(&mut s, &mut Random::named(seed, "groups"), is_lifted);

        let played = play(&s, None);
        assert_no_violations(&played);
        if played.trace.contains("code=groupSuspensionLifted") {
            alerts.fetch_add(1, Ordering::Relaxed);
        }
    });

    assert!(alerts.into_inner() >= 4, "too few seeds lift a suspension during the update");
}

/// A worker that has seen a lease expire does not restart its wait when the event store fails to respond.
#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_lost_takeover_is_retried_immediately() {
    let mut s = Scenario::calm(5);
    s.workers = 2;
    s.worker_starts = vec![Duration::ZERO, Duration::from_secs(5)];
    s.acts = vec![(Duration::from_secs(15), Act::CrashWorker(0))];
    s.heal_at = Duration::from_secs(300);
    s.respawn = Duration::from_secs(300);

    // Lose each append in turn. One of them is the second worker's takeover.
    let mut retry_delays = Vec::new();
    for at in 5..30 {
        let planned = Some(Planned { site: Site::Append, at, wrong: FaultKind::RequestLost });
        let trace = play(&Scenario { planned, ..s.clone() }, None).trace;

        // A failed append is traced as `worker: event type: error`.
        let failed_at = seconds_at(&trace, "w2.1: WorkerAssigned: ");
        let taken_over_at = seconds_at(&trace, "reason=silent");
        if let (Some(failed_at), Some(taken_over_at)) = (failed_at, taken_over_at) {
            retry_delays.push(taken_over_at - failed_at);
        }
    }

    assert_eq!(retry_delays.len(), 1, "{retry_delays:?}");
    assert!(retry_delays[0] < 5.0, "{retry_delays:?}");
}

/// The time of the first line of a trace that contains `text`.
fn seconds_at(trace: &str, text: &str) -> Option<f64> {
    let line = trace.lines().find(|line| line.contains(text))?;
    line.split_whitespace().next()?.parse().ok()
}
