//! An update of a cluster that runs with `MemDb`, in which the simulated nodes really lose their data.

use std::time::Duration;

use esdb_rollout::domain::reason::DATA_LOST;
use esdb_rollout::event::Event;
use esdb_rollout::lifecycle::state::End;
use esdb_rollout::sim::model::WorldConfig;
use esdb_rollout_rig::{Rig, quick_world, request};

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_node_is_stopped_without_a_waiver_and_only_one_voter_with_it() {
    for is_waived in [false, true] {
        let rig = Rig::new(WorldConfig { replicas: 0, ..quick_world(63) });
        rig.world.with(|w| (0..w.node_count()).for_each(|n| w.keep_in_memory(n)));
        let truth = rig.watch_truth();
        rig.append(request("m6i.xlarge").into(), 1).await;
        if is_waived {
            let waiver = serde_json::json!({ "answers": 0, "check": "inMemoryDatabase", "why": "test data" });
            rig.append(Event::CheckWaived(serde_json::from_value(waiver).unwrap()), 2).await;
        }

        let _worker = rig.spawn(0);
        let stream = rig.until_end(Duration::from_secs(3600)).await;
        let code = match &stream.state().end {
            Some(End::Rejected(end)) => &end.reasons[0].code,
            Some(End::Failed(end)) => &end.code,
            _ => panic!("{stream}"),
        };

        let stops: u32 = truth.stops().iter().sum();
        if is_waived {
            assert_eq!(code, DATA_LOST, "{stream}");
            assert_eq!(stops, 1, "{stream}");
        } else {
            assert_eq!(code, "inMemoryDatabase", "{stream}");
            assert_eq!(stops, 0, "{stream}");
        }
    }
}
