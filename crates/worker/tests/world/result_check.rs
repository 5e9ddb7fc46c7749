//! A resize reads each finished node's type again before it completes.

use std::time::Duration;

use esdb_rollout_core::event::*;
use esdb_rollout_rig::{Rig, quick_world, request};
use esdb_rollout_sim::model::Fault;
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};
use tokio::time::{Instant, sleep};

const LIMIT: Duration = Duration::from_secs(600);
const OLD: &str = "m6i.large";
const TARGET: &str = "m6i.xlarge";
const REPLICA: usize = 3;

/// Changes the replica's type as Terraform would.
async fn set_replica_to(rig: &Rig, instance_type: &str) {
    let ids = [rig.world.with(|w| w.instance_of(REPLICA).clone())];
    rig.world.with(|w| w.stop_instances(&ids).unwrap());
    sleep(Duration::from_millis(4500)).await;
    rig.world.with(|w| w.modify_instance_type(&ids[0], &instance_type.into()).unwrap());
    rig.world.with(|w| w.start_instances(&ids).unwrap());
}

/// Requests a resize, sets the replica back while the leader is out, and waits until the leader is updated.
async fn resize_with_a_reverted_replica(rig: &Rig) {
    rig.append(request(TARGET).into(), 1).await;
    rig.until("InstanceStopRequested", 4).await;
    set_replica_to(rig, OLD).await;
    rig.until("NodeUpdated", 4).await;
}

async fn status(rig: &Rig) -> String {
    let history = crate::servers::history(rig).await;
    UpdateStatus::in_history(rig.update, &history, &LiveObservations::default(), rig.clock.wall()).to_string()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_finished_node_with_another_type_pauses_once_and_is_named_in_the_result() {
    for is_repaired in [false, true] {
        let rig = Rig::new(quick_world(3));
        let _worker = rig.spawn(0);
        resize_with_a_reverted_replica(&rig).await;

        // The update neither completes nor pauses at once.
        sleep(Duration::from_secs(25)).await;
        let stream = rig.read().await;
        assert!(stream.state().end.is_none(), "{}", rig.read().await);
        assert!(stream.state().paused.is_none(), "{}", rig.read().await);

        // It then pauses, and the status names the command that resizes the node again.
        sleep(LIMIT).await;
        let text = status(&rig).await;
        let apply = "esdb-rollout apply --cluster prod --target-type m6i.xlarge";
        assert!(rig.read().await.state().needs_a_person(), "{text}");
        assert!(text.contains(&format!("`{apply} --supersede {}`", rig.update)), "{text}");
        assert!(text.contains("  m6i.large, not m6i.xlarge  "), "{text}");

        if is_repaired {
            set_replica_to(&rig, TARGET).await;
            sleep(Duration::from_secs(20)).await;
        }
        rig.append(ResumeRequested::default().into(), 2).await;

        let stream = rig.until_end(LIMIT).await;
        let events = stream.lines();
        let text = status(&rig).await;
        assert_eq!(stream.verdict(), "completed", "{events}");
        assert_eq!(events.matches("UpdatePaused").count(), 1, "{events}");
        assert_eq!(events.matches("NodeSelected").count(), 4, "{events}");

        assert_eq!(text.contains("esdb-4 was changed to m6i.large"), !is_repaired, "{text}");
        assert_eq!(text.contains(&format!("`{apply}`")), !is_repaired, "{text}");
        assert_eq!(text.contains("  m6i.large, not m6i.xlarge  "), !is_repaired, "{text}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_further_node_is_selected_after_a_finished_one_was_set_back() {
    let rig = Rig::new(quick_world(3));
    let _worker = rig.spawn(0);
    rig.append(request(TARGET).into(), 1).await;
    rig.until("InstanceStopRequested", 2).await;
    set_replica_to(&rig, OLD).await;
    rig.until("UpdatePaused", 1).await;

    let events = rig.read().await.lines();
    assert_eq!(events.matches("NodeSelected").count(), 2, "{events}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_check_delays_no_cancellation_or_rollback() {
    // The command, and the event and count that show its effect. A rollback makes the fifth selection.
    let commands: [(Event, _, _); 2] = [
        (CancelRequested::default().into(), "UpdateCancelled", 1),
        (RollbackRequested::default().into(), "NodeSelected", 5),
    ];

    for (command, event, times) in commands {
        let rig = Rig::new(quick_world(3));
        let _worker = rig.spawn(0);
        resize_with_a_reverted_replica(&rig).await;
        sleep(Duration::from_secs(5)).await;

        let sent = Instant::now();
        rig.append(command, 2).await;
        rig.until(event, times).await;
        assert!(sent.elapsed() < Duration::from_secs(15), "{}", rig.read().await);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_result_that_cannot_be_checked_is_no_success() {
    let rig = Rig::new(quick_world(3));
    let _worker = rig.spawn(0);
    resize_with_a_reverted_replica(&rig).await;

    let denied =
        Fault::CallFails { action: "DescribeInstances".into(), code: "UnauthorizedOperation".into(), times: u32::MAX };
    rig.world.with(|w| w.add_fault(denied));
    sleep(LIMIT).await;
    let parked = rig.read().await.state().parked.clone().expect("the update is parked");
    assert_eq!(parked.code, "instanceUnseen");
    assert!(parked.remedy.contains("esdb-rollout cancel"), "{parked:?}");

    rig.append(CancelRequested::default().into(), 2).await;
    rig.until_end(LIMIT).await.expect_cancelled();
}
