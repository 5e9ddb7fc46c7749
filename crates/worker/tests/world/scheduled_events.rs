//! The record of the events that AWS has scheduled for a cluster's instances.

use esdb_rollout_core::domain::ids::{ClusterName, Revision};
use esdb_rollout_core::domain::inspection::ScheduledEvent;
use esdb_rollout_rig::{Rig, quick_world};
use esdb_rollout_sim::world::World;
use esdb_rollout_worker::look_for_events_of_aws;

/// A description of a fault, and the fault.
type Fault = (&'static str, fn(&mut World));

fn retirement() -> ScheduledEvent {
    ScheduledEvent { code: "instance-retirement".into(), description: String::new(), not_before: None }
}

async fn records(rig: &Rig) -> usize {
    rig.log.read(&"updateWorkerAwsEvents-prod".into(), Revision(0), 10).await.unwrap().len()
}

/// The stream has no size limit, and every worker polls for as long as it runs.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unchanged_event_is_recorded_once() {
    let rig = Rig::new(quick_world(98));
    rig.world.with(|w| w.facts_mut().instances[1].events = vec![retirement()]);

    for _ in 0..3 {
        look_for_events_of_aws(&rig.worker(0), &"prod".into()).await.unwrap();
    }
    assert_eq!(records(&rig).await, 1, "three polls found the same event");
}

/// An incomplete survey finds no instances, and so no events.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_failed_survey_does_not_clear_a_retirement() {
    let faults: [Fault; 2] = [
        ("no node responds", |w| (0..4).for_each(|n| w.freeze(n))),
        ("EC2 denies the search", |w| w.facts_mut().denied.extend(["DescribeInstances".to_owned()])),
    ];

    for (what, fault) in faults {
        // The event store is another cluster, so that it stays available.
        let store = Rig::new(quick_world(98));
        let rig = Rig { log: store.log.clone(), ..Rig::new(quick_world(99)) };
        let cluster = ClusterName::from("prod");
        rig.world.with(|w| w.facts_mut().instances[1].events = vec![retirement()]);
        look_for_events_of_aws(&rig.worker(0), &cluster).await.unwrap();

        rig.world.with(fault);
        let polled = look_for_events_of_aws(&rig.worker(0), &cluster).await;
        assert_eq!(records(&rig).await, 1, "{what}, and the retirement was cleared");
        assert!(polled.is_err(), "{what}, and the poll reports {polled:?}");
    }
}
