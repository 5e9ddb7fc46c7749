//! A worker configuration with only `auto_scaling_groups`.

use async_trait::async_trait;
use esdb_rollout_core::domain::auto_scaling::GroupAccess;
use esdb_rollout_core::domain::ids::ClusterName;
use esdb_rollout_core::update::event::Reason;
use esdb_rollout_core::update::task::Run;
use esdb_rollout_worker::{Commands, Job, RunResult, Terms, unknown_command};

#[derive(Debug)]
pub struct Access(pub GroupAccess);

#[async_trait]
impl Commands for Access {
    fn terms(&self, _: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        Err(unknown_command(run, &[]))
    }

    fn group_access(&self, _: &ClusterName) -> GroupAccess {
        self.0
    }

    async fn run(&self, _: Job) -> RunResult {
        unreachable!("no command is configured")
    }
}
