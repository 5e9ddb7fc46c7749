//! Plans the new update of `retry` or `rollback` as `apply` would, but never prompts for credentials or waits long.

use std::sync::Arc;
use std::time::Duration;

use super::{Control, or_no_offer};
use crate::aggregate::follow_up::FollowUp;
use crate::app::failure::Failure;
use crate::app::plan::{PlanTarget, plan_follow_up};
use crate::app::tracked::Tracked;
use crate::app::unfinished::unfinished_update;
use crate::app::validation::KnownCommands;
use crate::cli::args::worker::own_instance_from_environment;
use crate::cli::wire::{OwnInstance, fleet_without_prompt, handle, neighbours};
use crate::domain::ids::ClusterName;
use crate::ports::{Clock, SystemClock};
use crate::views::plan::OperationPlan;
use crate::worker::ClusterHandle;

/// A rollback may be urgent, and the worker runs the same checks.
const TIMEOUT: Duration = Duration::from_secs(10);

impl Control<'_> {
    /// Returns the plan, and the cluster's unfinished update. The error says why this machine has no plan.
    pub(super) async fn plan(&self, follow_up: &FollowUp) -> Result<(OperationPlan, Option<Tracked>), Failure> {
        let planning = async {
            let name = &follow_up.request.cluster;
            let handle = self.connect(name).await?;
            let target = PlanTarget { cluster: &handle, neighbours: &neighbours(&self.settings.config, name) };
            let commands = KnownCommands::of_client(self.settings);
            let clock: Arc<dyn Clock> = Arc::new(SystemClock::start());

            let (plan, unfinished) = tokio::join!(
                plan_follow_up(follow_up, &commands, target, self.log, &clock),
                unfinished_update(self.log, self.clock, name)
            );
            Ok((plan, or_no_offer(unfinished).flatten()))
        };

        match tokio::time::timeout(TIMEOUT, Box::pin(planning)).await {
            Ok(planned) => planned,
            Err(_) => Err(Failure::unreachable(format!("the checks took over {} s", TIMEOUT.as_secs()))),
        }
    }

    async fn connect(&self, name: &ClusterName) -> Result<ClusterHandle, Failure> {
        let (cluster, fleet) = fleet_without_prompt(name, self.settings).await?;
        let own_instance = OwnInstance { configured: own_instance_from_environment()?, ..OwnInstance::default() };
        let own_instance = own_instance.identify(&fleet).await;
        handle(cluster, self.settings.cluster_dns(name), fleet.running_on(own_instance))
    }
}
