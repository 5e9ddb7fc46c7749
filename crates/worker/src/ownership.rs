//! Checks that an update belongs to this process's cluster, and not to the original of a restored copy. That precedes a
//! takeover, and a command of `apply` to an update that it does not run.
//!
//! A takeover may be needed to start a stopped node, so it waits five seconds at most. The check continues in the
//! background until it succeeds, and the aggregate decides what the lease holder may do meanwhile.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::domain::cluster::NodeState;
use crate::domain::ids::{Address, InstanceId, UpdateId};
use crate::domain::membership::Membership;
use crate::domain::owner::{OwnMembers, Owner};
use crate::lifecycle::state::State;
use crate::survey::{first_gossip, read_membership, survey_instances};
use crate::{ClusterHandle, WorkerError};

/// How long the caller waits for the first result.
const FIRST_RESULT_WAIT: Duration = Duration::from_secs(5);

/// A check that hangs is started again after this time, which exceeds the timeouts of its calls.
const CHECK_TIMEOUT: Duration = Duration::from_mins(2);

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Ownership {
    owner: Owner,
    /// `None` until the check has started.
    results: Option<watch::Receiver<Owner>>,
    /// At most one task. The set aborts it when it is dropped.
    checker: JoinSet<()>,
}

impl Default for Ownership {
    fn default() -> Self {
        let owner = Owner::Unknown("the nodes or EC2 have not responded yet".into());
        Self { owner, results: None, checker: JoinSet::new() }
    }
}

impl Ownership {
    /// The result, as of the last [`Self::check`].
    pub fn owner(&self) -> &Owner {
        &self.owner
    }

    /// Notes that this process plans the update, from its own cluster's instances.
    pub fn confirm(&mut self) {
        self.owner = Owner::ThisCluster;
    }

    /// The error, if the update belongs to another cluster, and cannot be ended here either.
    pub fn error(&self, update: UpdateId, state: &State) -> Option<WorkerError> {
        let Owner::AnotherCluster(other) = &self.owner else { return None };
        if other.is_stopped && state.cancelled.is_some() {
            return None;
        }

        let remedy = other.remedy(update, &state.request.as_ref()?.cluster);
        Some(WorkerError::OtherCluster(format!("{}; {remedy}", other.found(update))))
    }

    /// Takes the latest result of the check, and starts that if the update has a plan. Returns whether it has waited for
    /// the first result.
    pub async fn check(&mut self, state: &State, cluster: &ClusterHandle) -> bool {
        let Some(plan) = &state.plan else { return false };
        if self.owner == Owner::ThisCluster {
            return false;
        }
        if let Some(results) = &self.results {
            self.owner = results.borrow().clone();
            return false;
        }

        let planned = plan.members.iter().map(|member| member.instance.clone()).filter(InstanceId::is_known).collect();
        let (sender, mut results) = watch::channel(self.owner.clone());
        self.checker.spawn(check_until_confirmed(cluster.clone(), planned, sender));
        if timeout(FIRST_RESULT_WAIT, results.changed()).await.is_err() {
            tracing::info!("the check that the update belongs to this cluster has no result yet");
        }

        self.owner = results.borrow().clone();
        self.results = Some(results);
        true
    }
}

async fn check_until_confirmed(cluster: ClusterHandle, planned: Vec<InstanceId>, results: watch::Sender<Owner>) {
    loop {
        let checked = timeout(CHECK_TIMEOUT, Box::pin(owner(&cluster, &planned))).await;
        let owner = checked.unwrap_or_else(|_| Owner::Unknown("the nodes or EC2 do not respond".into()));
        if owner == Owner::ThisCluster {
            results.send_replace(owner);
            return;
        }

        // An error does not refute the earlier finding of another cluster.
        let is_another = matches!(*results.borrow(), Owner::AnotherCluster(_));
        if !is_another || matches!(owner, Owner::AnotherCluster(_)) {
            results.send_replace(owner);
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn owner(cluster: &ClusterHandle, planned: &[InstanceId]) -> Owner {
    // One member usually settles it, without the wait for a node that is down.
    let own = match first_seed(cluster).await {
        Ok(seed) if seed.shares_an_instance(planned) => return Owner::ThisCluster,
        Ok(_) => responding_members(cluster).await,
        Err(problem) => OwnMembers { problem: Some(problem), ..OwnMembers::default() },
    };
    if own.shares_an_instance(planned) {
        return Owner::ThisCluster;
    }

    match cluster.fleet.describe(planned).await {
        Ok(described) => Owner::without_a_shared_instance(own, &described),
        Err(error) => Owner::Unknown(error.to_string()),
    }
}

/// The first seed that responds.
async fn first_seed(cluster: &ClusterHandle) -> Result<OwnMembers, String> {
    let (seed, gossip) = first_gossip(&*cluster.admin, &cluster.seeds).await?;
    let Some(address) = gossip.view.own().map(|own| own.address.clone()) else { return Ok(OwnMembers::default()) };

    let mut membership = Membership::default();
    membership.add_seed(seed, gossip);
    Ok(find_instances(cluster, &membership, vec![&address]).await)
}

async fn responding_members(cluster: &ClusterHandle) -> OwnMembers {
    let (membership, unresponsive) = read_membership(&*cluster.admin, &cluster.seeds).await;
    let responding = Vec::from_iter(membership.members().filter(|member| !unresponsive.contains_key(&member.address)));
    let has_leader = responding.iter().any(|member| member.state == NodeState::Leader);
    let addresses = responding.iter().map(|member| &member.address).collect();
    OwnMembers { has_leader, ..find_instances(cluster, &membership, addresses).await }
}

async fn find_instances(cluster: &ClusterHandle, membership: &Membership, members: Vec<&Address>) -> OwnMembers {
    let survey = survey_instances(cluster, membership, members).await;
    OwnMembers {
        instances: survey.members.values().map(|member| member.instance.id.clone()).collect(),
        problem: survey.reasons.iter().map(|reason| &reason.found).chain(&survey.missing).next().cloned(),
        has_leader: false,
    }
}
