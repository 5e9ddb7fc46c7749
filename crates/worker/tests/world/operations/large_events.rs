//! Events whose optional detail exceeds what an earlier release can read.

use esdb_rollout_core::domain::ids::Revision;
use esdb_rollout_rig::quick_world;
use esdb_rollout_sim::world::Consumer;
use esdb_rollout_store::reads::read_all;

use super::*;

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn thousands_of_subscription_groups_leave_every_event_readable() {
    let rig = Rig::new(quick_world(3));
    rig.world.with(|w| {
        for n in 0..2_600 {
            w.set_consumer(&format!("tenant-{n:04}::billing"), Consumer::UntilElection);
        }
    });
    start(&rig, &Spec::new(Operation::Resize)).await;
    let first = Shell::new(&rig).worker(&rig, 0, &[]);

    // Another worker takes over after the leader change, so it knows the groups only from the stream.
    rig.until("InstanceStopRequested", 4).await;
    sleep(seconds(1)).await;
    drop(first);
    let _second = Shell::new(&rig).worker(&rig, 1, &[]);

    let stream = rig.until_end(LIMIT).await;
    // Every release reads an event of up to 10,000 parts (`PARTS_MAX` of the codec).
    for event in read_all(&*rig.log, &rig.update.stream(), Revision(0)).await.unwrap() {
        let parts = event.data.to_string().matches(['{', '[', ':', ',']).count();
        assert!(parts <= 10_000, "{} has {parts} parts", event.event_type);
    }

    assert_eq!(stream.verdict(), "completed", "{stream}");
    assert_contains(stream.status(), &["tenant-0000::billing", "some were not checked"]);
}
