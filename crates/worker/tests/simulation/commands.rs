//! The command that a request may name: `upgrade` restarts the process of a node. It lives on when its worker dies.

use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout_core::domain::ids::ClusterName;
use esdb_rollout_core::update::action::Call;
use esdb_rollout_core::update::event::Reason;
use esdb_rollout_core::update::task::Run;
use esdb_rollout_worker::{Commands, Job, RunResult, Terms, unknown_command};
use tokio::time::sleep;

use super::ports::Wired;

const UPGRADE: &str = "upgrade";
const LIMIT: Duration = Duration::from_secs(60);

#[async_trait]
impl Commands for Wired {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        if run.command == UPGRADE { Ok(Terms::new(LIMIT, true)) } else { Err(unknown_command(run, &[UPGRADE])) }
    }

    async fn run(&self, job: Job) -> RunResult {
        self.may_die("before a command").await;
        let (me, call) = (self.life.incarnation, Call::RebootInstance { instance: job.instance.clone() });
        // It may take the node out of service, so the rules are those of a stop.
        self.stage.look(|judge, world| judge.call(world, me, &call));
        let takes = self.draw(|r| r.millis(0, LIMIT.as_millis() as u64));
        let stage = self.stage.clone();
        let runs = tokio::spawn(async move {
            let now = stage.cluster.with(|w| w.now());
            stage.judge(|judge| judge.command_begins(now, &job.node));
            sleep(takes).await;
            stage.cluster.with(|w| {
                let node = (0..w.node_count()).find(|n| *w.instance_of(*n) == job.instance);
                w.kill(node.expect("a node of the cluster"));
            });
            stage.judge(|judge| judge.command_ends(&job.node));
        });
        self.may_die("while a command runs").await;
        runs.await.expect("it does not panic");
        self.back(RunResult::default()).await
    }
}
