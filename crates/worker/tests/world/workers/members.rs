//! The poll of the members before a successful exit.

use std::time::Duration;

use esdb_rollout_core::aggregate::History;
use esdb_rollout_core::foreground::Ending;
use esdb_rollout_rig::{Rig, quick_world};
use esdb_rollout_worker::session::MemberCheck;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn a_voter_that_neither_gossip_nor_a_plan_lists_is_down() {
    let rig = Rig::new(quick_world(78));
    let stopped = rig.world.with(|w| w.instance_of(2).clone());
    rig.world.with(|w| w.stop_instances(&[stopped])).unwrap();
    sleep(Duration::from_secs(30)).await;
    rig.world.with(|w| [0, 1, 3].map(|n| w.kill(n)));
    sleep(Duration::from_secs(60)).await;
    let mut handle = rig.worker(0).clusters[&"prod".into()].clone();
    handle.voters = None;
    let ending = MemberCheck::new("prod".into(), &handle).confirm(&History::default(), &*rig.clock).await;
    assert_eq!(ending, Ending::NodeNotRunning);
}
