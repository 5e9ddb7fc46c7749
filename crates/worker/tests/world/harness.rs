//! The harness itself: what makes a test fail, and what its failure says.

use std::sync::Arc;
use std::time::Duration;

use esdb_rollout_core::domain::ids::InstanceId;
use esdb_rollout_core::ports::wrapper::FleetWrapper;
use esdb_rollout_core::ports::{Done, Fleet, FleetError};
use esdb_rollout_rig::{Rig, quick_world, request};

const LIMIT: Duration = Duration::from_secs(600);

const FOLLOWERS: [usize; 2] = [0, 1];
const LEADER: usize = 2;
const REPLICA: usize = 3;

fn cluster() -> Rig {
    let rig = Rig::new(quick_world(3));
    assert_eq!(rig.world.with(|w| w.leader()), Some(LEADER));
    rig
}

fn instance(rig: &Rig, node: usize) -> InstanceId {
    rig.world.with(|w| w.instance_of(node).clone())
}

fn workers_fleet(rig: &Rig) -> Arc<dyn Fleet> {
    rig.worker(0).clusters[&"prod".into()].fleet.clone()
}

/// A bug that stops the leader's instance instead of the requested one.
struct StopsTheLeader {
    inner: Arc<dyn Fleet>,
    leader: InstanceId,
}

impl FleetWrapper for StopsTheLeader {
    fn inner(&self) -> &dyn Fleet {
        &*self.inner
    }

    async fn stop(&self, _: &InstanceId) -> Result<Done, FleetError> {
        self.inner.stop(&self.leader).await
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[should_panic(expected = "the worker stopped esdb-3, which was the leader")]
async fn a_test_fails_if_its_worker_stops_the_leader() {
    let rig = cluster();
    let mut worker = rig.worker(0);
    for handle in Arc::make_mut(&mut worker.clusters).values_mut() {
        handle.fleet = Arc::new(StopsTheLeader { inner: handle.fleet.clone(), leader: instance(&rig, LEADER) });
    }

    rig.append(request("m6i.xlarge").into(), 1).await;
    let _worker = rig.spawn_worker(worker);
    rig.until("InstanceStopRequested", 2).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[should_panic(expected = "the worker rebooted esdb-2, while the voter esdb-1 was out of service")]
async fn a_test_that_reads_no_event_fails_if_its_worker_reboots_a_second_voter() {
    let rig = cluster();
    let fleet = workers_fleet(&rig);

    for follower in FOLLOWERS {
        fleet.reboot(&instance(&rig, follower)).await.unwrap();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_replica_an_operators_stop_and_accepted_downtime_fail_no_test() {
    let rig = cluster();
    let fleet = workers_fleet(&rig);

    fleet.stop(&instance(&rig, FOLLOWERS[0])).await.unwrap();
    fleet.stop(&instance(&rig, REPLICA)).await.unwrap();
    rig.fleet.stop(&instance(&rig, LEADER)).await.unwrap();

    rig.accept_downtime();
    fleet.stop(&instance(&rig, FOLLOWERS[1])).await.unwrap();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[should_panic(expected = "NodeUpdate is not an event type")]
async fn a_wait_for_a_misspelt_event_type_fails() {
    cluster().until("NodeUpdate", 1).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[should_panic(expected = "the update is rejected, not completed")]
async fn a_rejected_update_is_not_completed() {
    cluster().run_to_end(request("x9.huge"), LIMIT).await.assert_completed();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_timeout_shows_the_workers_error_and_the_timeline() {
    let rig = cluster();
    rig.append(request("m6i.xlarge").into(), 1).await;
    rig.tombstone(rig.worker(0).writer.worker.stream().as_str()).await;
    let _worker = rig.spawn(0);

    let waiting = tokio::spawn(async move { drop(rig.until_end(LIMIT).await) });
    let failure: Box<String> = waiting.await.unwrap_err().into_panic().downcast().unwrap();

    for part in ["did not end within", "a worker exited: this worker cannot write heartbeats", "UpdateRequested"] {
        assert!(failure.contains(part), "{failure}");
    }
}
