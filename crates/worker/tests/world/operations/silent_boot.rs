//! A node whose instance runs, but whose server does not start at boot.

use esdb_rollout_rig::quick_world;

use super::*;

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_status_has_a_hint_after_two_silent_minutes() {
    for (operation, event) in [(Operation::Resize, "InstanceStarted"), (Operation::Reboot, "TaskStarted")] {
        let rig = Rig::new(esdb_rollout_sim::model::WorldConfig { boot: seconds(600), ..quick_world(3) });
        start(&rig, &Spec::new(operation)).await;
        let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

        rig.until(event, 1).await;
        // The waits add up, so the status is read after 100 s and after 140 s.
        for (wait, has_hint) in [(100, false), (40, true)] {
            sleep(seconds(wait)).await;
            let waiting = rig.read().await.status()["waiting"].to_string();
            assert_eq!(waiting.contains("check-node.sh"), has_hint, "{waiting}");
        }
    }
}
