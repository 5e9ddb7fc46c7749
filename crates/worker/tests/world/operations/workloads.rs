//! Projections and persistent subscriptions after a leader change.

use esdb_rollout_core::event::{CancelRequested, Event, PauseRequested};
use esdb_rollout_rig::quick_world;
use esdb_rollout_sim::world::Consumer;

use super::*;

/// A cluster with one group whose consumer resubscribes, one without a consumer, and `orders::billing`.
fn cluster(billing: Consumer) -> Rig {
    let rig = Rig::new(quick_world(3));
    rig.world.with(|w| {
        w.run_projection("by-day", false);
        w.set_consumer("$all::audit", Consumer::Resubscribes(seconds(3)));
        w.set_consumer("orders::unused", Consumer::Absent);
        w.set_consumer("orders::billing", billing);
    });
    rig
}

async fn resize(rig: &Rig) -> Process {
    start(rig, &Spec::new(Operation::Resize)).await;
    Shell::new(rig).worker(rig, 0, &[])
}

/// Returns the names in a message of the form `problem: names; remedy`.
fn names_in(message: &str) -> Option<&str> {
    let (_problem, rest) = message.split_once(": ")?;
    let (names, _remedy) = rest.split_once(';')?;
    Some(names)
}

/// The verdict, followed by the notices about workloads without their remedies.
async fn result(rig: &Rig) -> Vec<String> {
    let stream = rig.until_end(LIMIT).await;
    let account = UpdateStatus::in_history(rig.update, &stream, &LiveObservations::default(), rig.clock.wall());

    let mut result = vec![stream.verdict().to_owned()];
    for notice in &account.status.notices {
        match notice.code.as_str() {
            "projectionsStopped" | "projectionsMissing" | "consumersMissing" => {
                assert!(account.progress.warnings.iter().any(|warning| warning.message == notice.message));
                let names = names_in(&notice.message).unwrap_or_else(|| panic!("no names in: {}", notice.message));
                result.push(format!("{}: {names}", notice.code));
            }
            "workloadsNotVerified" => result.push(notice.message.to_string()),
            _ => {}
        }
    }
    result
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_completion_waits_only_while_a_consumer_is_missing_and_then_names_its_group() {
    // The consumer, the time from the leader change to the end, and the result.
    for (billing, expected_seconds, expected) in [
        (Consumer::Resubscribes(seconds(1)), 0..25, &["completed"][..]),
        (Consumer::Resubscribes(seconds(45)), 42..50, &["completed"]),
        (Consumer::UntilElection, 59..65, &["completed", "consumersMissing: orders::billing"]),
    ] {
        let rig = cluster(billing);
        let _worker = resize(&rig).await;

        rig.until("LeadershipTransferred", 1).await;
        let changed = rig.clock.now();
        assert_eq!(result(&rig).await, expected);
        let waited = rig.clock.now().since(changed).as_secs();
        assert!(expected_seconds.contains(&waited), "{billing:?}: {waited} s");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn projections_that_vanish_are_named_by_a_worker_that_never_saw_them() {
    let rig = cluster(Consumer::Absent);
    rig.world.with(|w| w.lose_projections_at_next_election());
    let first = resize(&rig).await;

    rig.until("LeadershipTransferred", 1).await;
    drop(first);
    let _second = Shell::new(&rig).worker(&rig, 1, &[]);
    assert_eq!(result(&rig).await, ["completed", "projectionsMissing: by-day"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_consumer_that_returned_and_left_is_not_named_after_a_takeover() {
    let rig = cluster(Consumer::UntilElection);
    let first = resize(&rig).await;

    rig.until("NodeUpdated", 4).await;
    drop(first);
    rig.world.with(|w| w.set_consumer("$all::audit", Consumer::Absent));
    let _second = Shell::new(&rig).worker(&rig, 1, &[]);
    assert_eq!(result(&rig).await, ["completed", "consumersMissing: orders::billing"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_leader_changes_of_a_canary_and_of_a_scavenge_are_checked() {
    for request in [
        json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge", "canary": { "seconds": 5 } }),
        json!({ "cluster": "prod", "strategy": "Scavenge" }),
    ] {
        let rig = cluster(Consumer::UntilElection);
        // This projection stops at the next election.
        rig.world.with(|w| w.run_projection("totals", true));
        append_request(&rig, request).await;
        let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

        let expected = ["completed", "projectionsStopped: totals", "consumersMissing: orders::billing"];
        assert_eq!(result(&rig).await, expected);
    }
}

/// A scavenge restarts no node, so stuck projections stay stuck.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_new_leader_that_ignores_requests_for_projections_is_reported_whatever_the_old_one_listed() {
    for (is_old_stuck, is_new_stuck, expected) in [
        (false, true, &["completed", "projectionsMissing: by-day"][..]),
        (true, true, &["completed", "projectionsMissing: all of them"]),
        (true, false, &["completed"]),
    ] {
        let rig = cluster(Consumer::Absent);
        let old = rig.world.until(|w| w.leader()).await;
        for n in 0..3 {
            let is_stuck = if n == old { is_old_stuck } else { is_new_stuck };
            if is_stuck {
                rig.world.with(|w| w.stick_projections(n));
            }
        }

        let request = json!({ "cluster": "prod", "strategy": "Scavenge" });
        append_request(&rig, request).await;
        let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

        rig.until("LeadershipTransferred", 1).await;
        let changed = rig.clock.now();
        assert_eq!(result(&rig).await, expected, "{is_old_stuck} {is_new_stuck}");
        let has_waited_a_minute = rig.clock.now().since(changed) >= seconds(59);
        assert_eq!(has_waited_a_minute, is_new_stuck);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_list_that_cannot_be_read_before_or_after_the_resignation_is_not_verified() {
    for from in ["UpdateRequested", "ResignationRequested"] {
        let rig = cluster(Consumer::UntilElection);
        let _worker = resize(&rig).await;

        rig.until(from, 1).await;
        rig.world.with(|w| w.deny_subscription_groups());
        let [verdict, note] = result(&rig).await.try_into().unwrap();
        assert_eq!(verdict, "completed");
        assert!(note.starts_with("subscription groups were not verified"), "{note}");
        assert!(note.contains("401"), "{note}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_cancellation_and_a_pause_end_the_wait() {
    let commands: [(Event, _); 2] =
        [(CancelRequested::default().into(), "cancelled"), (PauseRequested::default().into(), "completed")];
    for (command, expected) in commands {
        let rig = cluster(Consumer::UntilElection);
        let _worker = resize(&rig).await;
        rig.until("NodeUpdated", 4).await;
        rig.append(command, 7).await;

        rig.until_end(seconds(3)).await;
        let [verdict, note] = result(&rig).await.try_into().unwrap();
        assert_eq!(verdict, expected);
        assert!(note.contains("not verified"), "{note}");
        assert!(note.ends_with("check orders::billing"), "{note}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_record_and_the_warning_are_bounded() {
    let rig = cluster(Consumer::Absent);
    rig.world.with(|w| (0..500).for_each(|n| w.set_consumer(&format!("s::{n:0>500}"), Consumer::UntilElection)));
    let _worker = resize(&rig).await;

    // With `$all::audit`, 501 groups are active. Only 191 of their names fit into the record (`NAMES_BYTES_MAX`).
    let [_, warning, note] = result(&rig).await.try_into().unwrap();
    assert!(warning.ends_with(" and 170 more"), "{warning}");
    assert!(note.contains("501 were active, and only 191 were checked"), "{note}");
}
