//! Polls a configured cluster once, for the commands that show an update.

use std::time::Duration;

use tokio::time::timeout;

use crate::app::failure::Failure;
use crate::app::poll::{ClusterClients, poller};
use crate::app::tracked::Tracked;
use crate::cli::output::print::note;
use crate::config::Config;
use crate::domain::availability::ClusterPoll;
use crate::domain::ids::ClusterName;
use crate::ports::Clock;
use crate::update::event::PlannedMember;
use crate::worker::ClusterPoller;

/// The time limit for asking EC2.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct ClusterPolls<'a> {
    pub config: &'a Config,
    pub clients: Option<&'a dyn ClusterClients>,
    pub clock: &'a dyn Clock,
}

impl ClusterPolls<'_> {
    /// `None` if the cluster is not configured on this machine.
    pub fn poller(&self, name: &ClusterName) -> Option<Result<ClusterPoller, Failure>> {
        let cluster = self.config.clusters.get(name)?;
        Some(self.clients?.admin(name, cluster).map(|admin| poller(cluster, admin)))
    }

    /// Polls the cluster of an update that is under way. Its stream lacks whatever happened while no process ran it.
    pub async fn during(&self, tracked: &Tracked) -> Option<ClusterPoll> {
        let state = Some(tracked.state()).filter(|state| state.plan.is_some() && state.end.is_none())?;
        self.poll(&state.request.as_ref()?.cluster, tracked.members()).await
    }

    /// Asks the nodes, and EC2 about those that are silent or that neither a plan nor the configuration names.
    pub async fn poll(&self, name: &ClusterName, planned: &[PlannedMember]) -> Option<ClusterPoll> {
        let mut poller =
            self.poller(name)?.inspect_err(|error| note(&format!("cannot ask the nodes of {name}: {error}"))).ok()?;
        let poll = poller.poll(planned, self.clock).await;
        let lacks_names = planned.is_empty() && poll.nodes.iter().any(|node| node.name.is_none());
        if lacks_names || poll.unresponsive().next().is_some() {
            let describe = async {
                let fleet = self.clients?.fleet(self.config.clusters.get(name)?).await?;
                match poller.describe_silent(planned, &*fleet).await {
                    Ok(()) if lacks_names => poller.name_nodes(&*fleet).await.err(),
                    described => described.err(),
                }
            };
            if let result @ (Err(_) | Ok(Some(_))) = timeout(DESCRIBE_TIMEOUT, describe).await {
                tracing::debug!(?result, "cannot describe the instances of the nodes");
            }
        }
        Some(poller.latest().clone())
    }
}
