//! Checks that an update belongs to this process's cluster, and not to the original of a restored copy. That precedes a
//! takeover, and a command of `apply` to an update that it does not run.
//!
//! A takeover may be needed to start a stopped node. So it waits five seconds at most, and proceeds if the owner is
//! unknown, unless an earlier check has found another cluster.

use std::time::Duration;

use tokio::time::timeout;

use crate::domain::cluster::NodeState;
use crate::domain::ids::{Address, ClusterName, InstanceId, UpdateId};
use crate::domain::membership::Membership;
use crate::domain::time::Moment;
use crate::event::UpdatePlanned;
use crate::lease::Owner;
use crate::lifecycle::state::State;
use crate::ports::Clock;
use crate::survey::{first_gossip, read_membership, survey_instances};
use crate::{ClusterHandle, WorkerError};

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the result of a check counts.
const VALID_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Ownership {
    checked_at: Option<Moment>,
    /// The message for an operator, if the update belongs to another cluster.
    other_cluster: Option<String>,
}

impl Ownership {
    /// The error, if the update is known to belong to another cluster.
    pub fn error(&self) -> Option<WorkerError> {
        self.other_cluster.clone().map(WorkerError::OtherCluster)
    }

    /// Checks whose update this is, unless that is known or it has no plan. Returns whether it has made a check, which
    /// takes time.
    pub async fn check(&mut self, update: UpdateId, state: &State, cluster: &ClusterHandle, clock: &dyn Clock) -> bool {
        let Some(request) = &state.request else { return false };
        let Some(plan) = &state.plan else { return false };
        if self.checked_at.is_some_and(|at| clock.now().since(at) < VALID_FOR) {
            return false;
        }

        let planned = planned_instances(plan);
        match timeout(CHECK_TIMEOUT, Box::pin(owner(cluster, &planned))).await {
            Ok(Ok(Owner::ThisCluster)) => self.other_cluster = None,
            Ok(Ok(Owner::AnotherCluster(own))) => {
                self.other_cluster = Some(describe(update, &request.cluster, &planned, &own));
            }
            Ok(Ok(Owner::Unknown)) => tracing::info!("too few members respond to tell whose update this is"),
            Ok(Err(error)) => tracing::info!(error, "cannot check that the update belongs to this cluster"),
            Err(_) => tracing::info!("the check that the update belongs to this cluster has timed out"),
        }
        self.checked_at = Some(clock.now());
        true
    }
}

fn planned_instances(plan: &UpdatePlanned) -> Vec<InstanceId> {
    plan.members.iter().map(|member| member.instance.clone()).filter(InstanceId::is_known).collect()
}

fn describe(update: UpdateId, cluster: &ClusterName, planned: &[InstanceId], own: &[InstanceId]) -> String {
    let list = |ids: &[InstanceId]| ids.iter().map(InstanceId::as_str).collect::<Vec<_>>().join(", ");
    format!(
        "update {update} belongs to another cluster: it changes {}, but the configured seeds lead to {}; if this is a \
         restored copy, rename the cluster {cluster} in its configuration; to keep the name, see \
         docs/how-to/back-up.md",
        list(planned),
        list(own)
    )
}

async fn owner(cluster: &ClusterHandle, planned: &[InstanceId]) -> Result<Owner, String> {
    // One member usually settles it, without the wait for a node that is down.
    let first = instance_of_first_seed(cluster).await?;
    if first.iter().any(|instance| planned.contains(instance)) {
        return Ok(Owner::ThisCluster);
    }

    let (membership, unresponsive) = read_membership(&*cluster.admin, &cluster.seeds).await;
    let responding = Vec::from_iter(membership.members().filter(|member| !unresponsive.contains_key(&member.address)));
    let has_leader = responding.iter().any(|member| member.state == NodeState::Leader);
    let addresses = responding.iter().map(|member| &member.address).collect();
    let own = instances_of(cluster, &membership, addresses).await?;

    let described = cluster.fleet.describe(planned).await.map_err(|error| error.to_string())?;
    Ok(Owner::of(own, has_leader, &described))
}

/// The instance of the first seed that responds.
async fn instance_of_first_seed(cluster: &ClusterHandle) -> Result<Vec<InstanceId>, String> {
    let (seed, gossip) = first_gossip(&*cluster.admin, &cluster.seeds).await?;
    let address = gossip.view.own().ok_or_else(|| format!("{seed} does not list itself"))?.address.clone();

    let mut membership = Membership::default();
    membership.add_seed(seed, gossip);
    instances_of(cluster, &membership, vec![&address]).await
}

/// The members' instances, if each has exactly one.
async fn instances_of(
    cluster: &ClusterHandle,
    membership: &Membership,
    members: Vec<&Address>,
) -> Result<Vec<InstanceId>, String> {
    let survey = survey_instances(cluster, membership, members).await;
    let problem = survey.reasons.iter().map(|reason| &reason.found).chain(&survey.missing).next();
    match problem {
        Some(problem) => Err(problem.clone()),
        None => Ok(survey.members.values().map(|member| member.instance.id.clone()).collect()),
    }
}
