//! The live observations from which an update's problem is diagnosed.

use std::time::Duration;

use crate::domain::availability::{ClusterPoll, PolledNode};
use crate::domain::ids::{Address, NodeName, WorkerName};
use crate::event::{PlannedMember, Role};
use crate::lifecycle::limits::RECOVERY_START_AFTER;
use crate::lifecycle::state::State;
use crate::observed::later::LaterUpdates;
use crate::observed::members::lacks_the_planned_members;
use crate::recorded::current_node::under_way;
use crate::recorded::why::Why;
use crate::text::audience::Audience;

/// Live observations that supplement an update's history.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LiveObservations {
    /// The reason why no worker can pick up the update, if the streams of other updates show one.
    pub held_back: Option<Why>,
    /// Seconds since the lease holder's last heartbeat, if it is unresponsive.
    pub silent: Option<f64>,
    /// The cluster's standing workers. They are read only if the update may need a process.
    pub standing: Standing,
    /// What the cluster's later updates mean for one that has ended.
    pub later: LaterUpdates,
    /// Who reads the status.
    pub audience: Audience,
    /// The lease holder's recent restarts, if it is in a crash loop.
    pub restarts: Option<Restarts>,
    /// Seconds for which the event store has been unavailable for reads or writes.
    pub store_away: Option<f64>,
    /// The voters that are unresponsive during the event store's outage, although the update has not stopped them.
    pub mute: Vec<NodeName>,
    /// Whether the caller has just polled the current node and got no response.
    pub current_node_unresponsive: bool,
    /// The event store's error, if it responds during `store_away` and denies access.
    pub(crate) denial: Option<String>,
    /// Whether the last heartbeat is too old to show that the outage is only an election.
    pub(crate) may_outlast_an_election: bool,
    pub(crate) poll: Option<ClusterPoll>,
    /// The nodes that a poll found in service.
    pub(crate) serving: Vec<Address>,
    /// Whether the lease holder is an `apply`.
    pub is_foreground: bool,
    /// Whether that `apply` has exited and released the lease.
    pub has_exited: bool,
    /// Whether the lease holder has missed a heartbeat, so that it may be dead.
    pub is_overdue: bool,
}

/// What the heartbeats show of a cluster's standing workers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    #[default]
    Unknown,
    /// None that serves the cluster is sending heartbeats.
    Absent,
    Running(WorkerName),
}

impl LiveObservations {
    /// The observations when the event store has been unavailable for this long and nothing else is known.
    pub fn with_store_away(duration: Duration) -> Self {
        Self { store_away: Some(duration.as_secs_f64()), ..Self::default() }
    }

    /// The observations when the event store has denied access to the update for this long.
    pub fn with_denial(duration: Duration, error: String) -> Self {
        Self { denial: Some(error), ..Self::with_store_away(duration) }
    }

    /// Adds the age of the last heartbeat. It does not date the outage, because the worker may have ended earlier.
    pub fn with_heartbeat_age(self, age: Duration) -> Self {
        Self { may_outlast_an_election: age >= STORE_AWAY_AFTER, ..self }
    }

    /// The seconds for which the event store was seen to be unavailable, unless an election explains that.
    pub fn store_outage(&self) -> Option<f64> {
        self.store_away.filter(|seconds| *seconds >= STORE_AWAY_AFTER.as_secs_f64() || self.may_outlast_an_election)
    }

    /// The observations once the `apply` that runs the update has exited, and no other process is left.
    pub fn after_exit(self) -> Self {
        Self { is_foreground: true, has_exited: true, silent: self.silent.or(Some(0.0)), ..self }
    }

    /// Adds a poll of the cluster's nodes. Only the cluster's latest update may be given one.
    pub fn with_poll(mut self, state: &State, poll: Option<&ClusterPoll>) -> Self {
        if let Some(poll) = poll
            && let Some(current) = &state.current
            && let Some(member) = state.member(&current.node)
            && let Some(polled) = poll.node(&member.address)
            && polled.verdict().is_down()
        {
            self.current_node_unresponsive = true;
        }

        Self { poll: poll.cloned(), ..self.with_serving(poll) }
    }

    /// Adds a poll for any update. An ended one takes from it only which nodes serve, because a later update may have
    /// stopped others.
    pub fn with_later_poll(self, state: &State, poll: Option<&ClusterPoll>) -> Self {
        if state.plan.is_some() && state.end.is_none() { self.with_poll(state, poll) } else { self.with_serving(poll) }
    }

    /// Whether a poll has found that the update's nodes belong to another cluster.
    pub(crate) fn is_of_another_cluster(&self, state: &State) -> bool {
        self.poll.as_ref().is_some_and(|poll| lacks_the_planned_members(poll, state))
    }

    /// Whether a poll found this planned member in service.
    pub(crate) fn serves(&self, state: &State, node: &NodeName) -> bool {
        state.member(node).is_some_and(|member| self.serving.contains(&member.address))
    }

    /// What the poll found about this planned member.
    pub(crate) fn polled(&self, state: &State, node: &NodeName) -> Option<&PolledNode> {
        let poll = self.poll.as_ref()?;
        let member = state.member(node)?;
        poll.node(&member.address)
    }

    fn with_serving(self, poll: Option<&ClusterPoll>) -> Self {
        let serving = poll.iter().flat_map(|poll| &poll.nodes).filter(|node| node.serves());
        Self { serving: serving.map(|node| node.address.clone()).collect(), ..self }
    }

    /// Records which nodes of the event store respond. If none of them is a member of the updated cluster, the store
    /// runs on another cluster or is unreachable, so no node is marked as unresponsive.
    pub fn answered_by(mut self, state: &State, answering: &[Address]) -> Self {
        let members = || state.plan.iter().flat_map(|plan| &plan.members);
        let responds = |member: &PlannedMember| answering.contains(&member.address);
        if !members().any(responds) {
            return self;
        }

        let out_of_service = under_way(state);
        // Read-only replicas are ignored: they do not serve without a leader, and cannot restore the quorum.
        let voters = members().filter(|member| member.role != Role::ReadOnlyReplica);
        let unresponsive = voters.filter(|member| !responds(member) && Some(&member.node) != out_of_service);
        self.mute = unresponsive.map(|member| member.node.clone()).collect();
        self
    }
}

/// An outage of the event store that lasts this long is not just a leader election.
pub const STORE_AWAY_AFTER: Duration = RECOVERY_START_AFTER;

/// A worker's crash loop.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Restarts {
    /// The number of restarts.
    pub times: usize,
    /// The period in which they happened, in seconds.
    pub within: f64,
    /// The approximate uptime of the longest-running of those processes, in seconds.
    pub lived: f64,
}
