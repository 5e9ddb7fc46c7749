//! The `while_out` hook: a health check that is polled while a node is out of service.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::domain::ids::ClusterName;
use esdb_rollout_core::event::{Reason, Run};
use esdb_rollout_rig::{Rig, request, world};
use esdb_rollout_worker::{AroundNode, Commands, Job, RunResult, Terms, unknown_command};
use tokio::time::sleep;

use crate::write_probe::retry;

/// A `while_out` hook that fails while the alarm is firing.
#[derive(Default)]
struct Alarm(AtomicBool);

impl Alarm {
    fn set_firing(&self, firing: bool) {
        self.0.store(firing, Ordering::SeqCst);
    }
}

#[async_trait]
impl Commands for Alarm {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        Err(unknown_command(run, &[]))
    }

    fn around(&self, _: &ClusterName, when: AroundNode) -> Option<Run> {
        if when == AroundNode::WhileOut { Some(Run::of("alarm")) } else { None }
    }

    async fn run(&self, _: Job) -> RunResult {
        let is_firing = self.0.load(Ordering::SeqCst);
        let failure = if is_firing { Some("exit code 1".to_owned()) } else { None };
        RunResult::new(failure, vec!["the alarm is firing".into()])
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn three_failed_health_checks_block_the_next_node_until_a_success_or_a_retry() {
    for operator_retries in [false, true] {
        let rig = Rig::new(world(411));
        let alarm = Arc::new(Alarm::default());
        rig.append(request("m6i.xlarge").into(), 1).await;
        let (worker, _stop) = rig.spawn_with(rig.worker(0), alarm.clone());

        // Two failures during one node update are tolerated.
        rig.until("InstanceStopRequested", 1).await;
        alarm.set_firing(true);
        sleep(Duration::from_secs(30)).await;
        alarm.set_firing(false);

        // A lasting failure lets the current node finish, and blocks the next.
        rig.until("InstanceStopRequested", 2).await;
        alarm.set_firing(true);
        rig.until("UpdateParked", 1).await;

        let stream = rig.read().await;
        let shown = stream.lines();
        let outline = stream.outline();
        assert_eq!(outline.matches("NodeSelected").count(), 2, "{shown}");
        assert_eq!(outline.matches("NodeUpdated").count(), 2, "{shown}");
        assert!(shown.contains("while_out `alarm` is failing and blocks esdb-"), "{shown}");

        if operator_retries {
            retry(&rig, 2).await;
            rig.until("NodeSelected", 3).await;
        }
        alarm.set_firing(false);

        rig.until_end(Duration::from_secs(3600)).await.assert_completed();
        worker.abort();
    }
}
