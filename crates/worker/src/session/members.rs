//! Polls the nodes before an exit.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;

use super::POLL_INTERVAL;
use crate::domain::availability::{Availability, ClusterPoll};
use crate::domain::ids::ClusterName;
use crate::domain::reason::VOTER_DOWN;
use crate::foreground::{Decision, Ending, Members, Signals};
use crate::lifecycle::limits::NODE_CALL_TIMEOUT;
use crate::ports::{Clock, NodeError};
use crate::update::History;
use crate::views::status::Status;
use crate::{ClusterHandle, ClusterPoller};

/// The time limit for asking EC2 about silent nodes.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

pub struct MemberCheck<'a> {
    cluster: ClusterName,
    handle: &'a ClusterHandle,
    poller: ClusterPoller,
    has_asked_for_size: bool,
}

impl<'a> MemberCheck<'a> {
    pub fn new(cluster: ClusterName, handle: &'a ClusterHandle) -> Self {
        Self { cluster, handle, poller: ClusterPoller::of_handle(handle), has_asked_for_size: false }
    }

    /// The latest poll, if there has been one.
    pub fn poll(&self) -> Option<&ClusterPoll> {
        let poll = self.poller.latest();
        (!poll.nodes.is_empty()).then_some(poll)
    }

    /// Decides the exit of a command that has no update to attend to. `latest` is the cluster's latest planned update.
    pub async fn confirm(&mut self, latest: &History, clock: &dyn Clock) -> Ending {
        let since = clock.now();
        self.poll_until(|signals| signals.members.decide(since, clock.now()), latest, clock).await
    }

    pub(super) async fn poll_until(
        &mut self,
        decide: impl Fn(&Signals) -> Decision,
        latest: &History,
        clock: &dyn Clock,
    ) -> Ending {
        let mut signals = Signals::default();
        loop {
            match decide(&signals) {
                Decision::Exit(ending) => return ending,
                Decision::CheckMembers => self.check(&mut signals, latest, clock).await,
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Asks the nodes, and EC2 about those that are silent.
    pub(super) async fn check(&mut self, signals: &mut Signals, history: &History, clock: &dyn Clock) {
        let asked = clock.now();
        let planned = history.state().plan.as_ref().map_or(&[][..], |plan| &plan.members);
        self.poller.poll(planned, clock).await;
        let described = self.poller.describe_silent(planned, &*self.handle.fleet);
        if let result @ (Err(_) | Ok(Err(_))) = timeout(DESCRIBE_TIMEOUT, described).await {
            tracing::debug!(?result, "cannot describe the instances of silent nodes");
        }
        let at_best = self.count_voters(!planned.is_empty()).await;

        let poll = self.poller.latest();
        let status = Status::of(&self.cluster, Some(poll), history, clock.wall());
        for (checks, with_replicas) in [(&mut signals.members, true), (&mut signals.voters, false)] {
            let members = match classify(&status, poll, with_replicas) {
                Members::Up | Members::Unreachable if at_best != Members::Up => at_best,
                members => members,
            };
            checks.note(members, asked);
        }
    }

    /// Asks for the cluster's size, which the configuration may lack or have wrong. It decides whether a silent node is a
    /// former member and, without a plan, whether gossip omits a voter. Returns the best result that a poll can have.
    async fn count_voters(&mut self, has_plan: bool) -> Members {
        let (responding, silent): (Vec<_>, Vec<_>) =
            self.poller.latest().nodes.iter().partition(|node| node.state.is_some());
        if self.has_asked_for_size || (silent.is_empty() && has_plan) {
            return Members::Up;
        }

        let sizes =
            responding.iter().map(|node| timeout(NODE_CALL_TIMEOUT, self.handle.admin.cluster_size(&node.address)));
        let responses: Vec<_> = join_all(sizes).await.into_iter().flatten().collect();
        let mut reported_sizes = responses.iter().flatten().flatten();
        if let Some(size) = reported_sizes.next() {
            self.poller.set_voters(*size);
        }

        self.has_asked_for_size =
            responses.iter().any(|size| matches!(size, Ok(_) | Err(NodeError::Status { status: 401 | 403 | 404, .. })));
        if self.has_asked_for_size {
            return Members::Up;
        }

        // The known number counts once the error has lasted as long as a silent member is polled.
        let has_failed = responses.iter().any(|size| matches!(size, Err(NodeError::Status { .. })));
        let is_number_known = has_plan || self.poller.latest().voters.is_some();
        if has_failed && is_number_known { Members::Unreachable } else { Members::Unknown }
    }
}

fn classify(status: &Status, poll: &ClusterPoll, with_replicas: bool) -> Members {
    // Gossip keeps listing a retired replica for a while. It has no instance.
    let members =
        || status.members.iter().filter(|member| member.voter || (with_replicas && member.instance.is_some()));
    let lacks_voters = status.alerts().any(|alert| alert.code == VOTER_DOWN && alert.node.is_none());

    if lacks_voters || members().any(|member| member.is_down()) {
        Members::Down
    } else if !poll.has_a_response() {
        Members::Unknown
    } else if members().all(|member| member.availability == Availability::Up) {
        Members::Up
    } else {
        Members::Unreachable
    }
}
