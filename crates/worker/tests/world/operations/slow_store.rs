//! Voters that fail between an append and its acknowledgement.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::{Rig, quick_world, request};
use tokio::time::sleep;

use super::{LIMIT, Shell, patch, seconds, start};

/// Acknowledges each append to an update after four seconds, unless it is unavailable by then.
#[derive(Default)]
struct SlowStore {
    is_unavailable: AtomicBool,
}

#[async_trait]
impl Tap for SlowStore {
    /// Returns the delay of the acknowledgement in seconds, which `after` receives.
    async fn before(&self, kind: Kind, to: &str) -> usize {
        if kind == Kind::Append && to.starts_with("clusterUpdate-") { 4 } else { 0 }
    }
    async fn after(&self, delay: usize) {
        sleep(seconds(delay as u64)).await;
    }
    fn is_away(&self, _: &str) -> bool {
        self.is_unavailable.load(Ordering::SeqCst)
    }
    fn loses_answers(&self, stream: &str) -> bool {
        self.is_away(stream)
    }
}

fn followers(rig: &Rig) -> [usize; 2] {
    [1, 2].map(|next| (rig.world.with(|w| w.leader()).unwrap() + next) % 3)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_replicas_task_does_not_start_if_a_voter_has_failed_since_its_intent() {
    let rig = Rig::new(quick_world(640));
    let shell = Shell::new(&rig);
    start(&rig, &patch()).await;
    let _worker = shell.worker(&tapped(&rig, Arc::new(SlowStore::default())), 0, &[]);

    rig.until("TaskStarted", 1).await;
    let [follower, _] = followers(&rig);
    rig.world.with(|w| w.freeze(follower));
    let stream = rig.read_after("TaskEnded").await;
    assert_eq!(shell.runs("patch").len(), 0, "{stream}");

    rig.world.with(|w| w.unfreeze(follower));
    rig.until_end(LIMIT).await.assert_completed();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_quorum_that_is_lost_before_the_plan_is_acknowledged_is_recorded() {
    let rig = Rig::new(quick_world(641));
    let store = Arc::new(SlowStore::default());
    rig.append(request("m6i.xlarge").into(), 1).await;
    let _worker = Shell::new(&rig).worker(&tapped(&rig, store.clone()), 0, &[]);

    rig.until("UpdatePlanned", 1).await;
    let followers = followers(&rig);
    store.is_unavailable.store(true, Ordering::SeqCst);
    rig.world.with(|w| followers.map(|n| w.freeze(n)));
    sleep(seconds(60)).await;

    // The quorum returns before the worker reaches the event store again.
    rig.world.with(|w| followers.map(|n| w.unfreeze(n)));
    sleep(seconds(30)).await;
    store.is_unavailable.store(false, Ordering::SeqCst);

    let stream = rig.until_end(LIMIT).await;
    assert_eq!(stream.count("QuorumLost"), 1, "{stream}");
    assert_eq!(stream.count("QuorumRestored"), 1, "{stream}");
}
