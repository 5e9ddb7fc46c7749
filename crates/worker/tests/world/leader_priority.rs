//! Restoring the leader's priority when its update is cancelled.

use std::time::Duration;

use esdb_rollout_core::event::{CancelRequested, PauseRequested};
use esdb_rollout_rig::{Rig, quick_world, request};
use tokio::time::sleep;

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_priority_that_an_operator_sets_after_the_lowering_is_kept() {
    // The priority that an operator sets while the update is paused, and the priority after the cancellation.
    for (by_operator, expected) in [(None, 0), (Some(2), 2), (Some(-5), -5)] {
        let rig = Rig::new(quick_world(541));
        rig.append(request("m6i.xlarge").into(), 1).await;
        let _worker = rig.spawn(0);

        rig.until("PriorityLoweringRequested", 1).await;
        rig.append(PauseRequested::default().into(), 2).await;
        sleep(Duration::from_secs(10)).await;

        let leader = rig.world.with(|w| (0..w.node_count()).find(|n| w.priority(*n) == -1)).unwrap();
        if let Some(priority) = by_operator {
            rig.world.with(|w| w.set_priority(leader, priority));
        }

        sleep(Duration::from_secs(10)).await;
        rig.append(CancelRequested::default().into(), 3).await;

        let stream = rig.until_end(Duration::from_secs(600)).await;
        let priority = rig.world.with(|w| w.priority(leader));
        assert_eq!(stream.verdict(), "cancelled", "{stream}");
        assert_eq!(priority, expected, "{stream}");
    }
}
