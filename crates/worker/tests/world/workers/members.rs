//! The poll of the members, for the status and before a successful exit.

use std::sync::Arc;
use std::time::Duration;

use esdb_rollout_core::domain::cluster::{NodeState, View};
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::domain::instance::{Instance, InstanceState};
use esdb_rollout_core::domain::quorum::Voters;
use esdb_rollout_core::foreground::Ending;
use esdb_rollout_core::ports::wrapper::{AdminWrapper, FleetWrapper};
use esdb_rollout_core::ports::{ClusterAdmin, Fleet, FleetError, NodeError, Wanted};
use esdb_rollout_core::update::History;
use esdb_rollout_rig::{Rig, quick_world};
use esdb_rollout_views::status::Status;
use esdb_rollout_worker::ClusterPoller;
use esdb_rollout_worker::session::MemberCheck;
use tokio::time::sleep;

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_voter_that_neither_gossip_nor_a_plan_lists_is_down() {
    let rig = Rig::new(quick_world(78));

    // One voter is stopped. The other nodes then restart, so their gossip no longer lists it.
    let stopped = rig.world.with(|w| w.instance_of(2).clone());
    rig.world.with(|w| w.stop_instances(&[stopped])).unwrap();
    sleep(Duration::from_secs(30)).await;
    rig.world.with(|w| [0, 1, 3].map(|n| w.kill(n)));
    sleep(Duration::from_secs(60)).await;

    let mut handle = rig.worker(0).clusters[&"prod".into()].clone();
    handle.voters = None;
    let ending = MemberCheck::new("prod".into(), &handle).confirm(&History::default(), &*rig.clock).await;
    assert_eq!(ending, Ending::NodeNotRunning);
}

/// One voter is cut off from its peers, and responds sooner than they do.
struct Partitioned {
    nodes: Arc<dyn ClusterAdmin>,
    voter: Address,
    has_dropped_its_peers: bool,
}

impl AdminWrapper for Partitioned {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.nodes
    }
    async fn gossip(&self, node: &Address) -> Result<View, NodeError> {
        let mut view = self.nodes.gossip(node).await?;
        let is_cut_off = *node == self.voter;
        for member in &mut view.members {
            // Each side of the partition sees only its own members as alive.
            let is_member_cut_off = member.address == self.voter;
            member.is_alive = is_member_cut_off == is_cut_off;
            if is_cut_off {
                member.state = NodeState::Unknown;
            }
        }
        if is_cut_off && self.has_dropped_its_peers {
            view.members.retain(|member| member.is_alive);
        }

        sleep(Duration::from_millis(if is_cut_off { 300 } else { 400 })).await;
        Ok(view)
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_partitioned_voter_that_responds_first_does_not_hide_the_majority() {
    for has_dropped_its_peers in [false, true] {
        let rig = Rig::new(quick_world(79));
        let voter = rig.world.with(|w| w.address((w.leader().unwrap() + 1) % 3).clone());
        let mut handle = rig.worker(0).clusters[&"prod".into()].clone();
        handle.admin = Arc::new(Partitioned { nodes: rig.admin.clone(), voter, has_dropped_its_peers });
        handle.voters = None;

        let poll = ClusterPoller::of_handle(&handle).poll(&[], &*rig.clock).await.clone();
        let status = Status::of(&"prod".into(), Some(&poll), &History::default(), rig.clock.wall());
        let serving = status.members.iter().filter(|member| member.voter && member.serves).count();
        assert_eq!(serving, 2, "{status}");
        assert_eq!(status.alerts().count(), 0, "{status}");
    }
}

/// The `failing` nodes respond to `/info/options` with 503.
struct WithoutOptions {
    nodes: Arc<dyn ClusterAdmin>,
    failing: Vec<Address>,
}

impl AdminWrapper for WithoutOptions {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.nodes
    }
    async fn cluster_size(&self, node: &Address) -> Result<Option<u32>, NodeError> {
        if self.failing.contains(node) {
            return Err(NodeError::Status { node: node.clone(), what: "/info/options".into(), status: 503 });
        }
        self.nodes.cluster_size(node).await
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_number_of_voters_comes_from_any_node_or_else_from_the_configuration() {
    // The number of nodes that do not report it, the configured number, and the result.
    for (failing, voters, expected) in [
        (1, None, Ending::Completed),
        (4, Some(3), Ending::Completed),
        (4, Some(5), Ending::NodeNotRunning),
        (4, None, Ending::MembersUnknown),
    ] {
        let rig = Rig::new(quick_world(80));
        let addresses = rig.world.with(|w| (0..failing).map(|n| w.address(n).clone()).collect());
        let mut handle = rig.worker(0).clusters[&"prod".into()].clone();
        handle.admin = Arc::new(WithoutOptions { nodes: rig.admin.clone(), failing: addresses });
        handle.voters = voters.map(Voters);

        let ending = MemberCheck::new("prod".into(), &handle).confirm(&History::default(), &*rig.clock).await;
        assert_eq!(ending, expected, "{failing} nodes fail, {voters:?}");
    }
}

/// Finds every instance in this state, with the reason of a stop a month ago.
struct StoppedLastMonth {
    inner: Arc<dyn Fleet>,
    state: InstanceState,
}

impl FleetWrapper for StoppedLastMonth {
    fn inner(&self) -> &dyn Fleet {
        &*self.inner
    }

    async fn find(&self, wanted: &Wanted) -> Result<Vec<Instance>, FleetError> {
        let mut instances = self.inner.find(wanted).await?;
        for instance in &mut instances {
            instance.state = self.state;
            instance.transition_reason = Some("User initiated (2025-12-01 12:00:00 GMT)".into());
        }
        Ok(instances)
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unresponsive_node_is_down_since_its_last_stop_only_if_its_instance_is_still_stopped() {
    let stopped_at: jiff::Timestamp = "2025-12-01T12:00:00Z".parse().unwrap();

    for (state, expected) in [(InstanceState::Stopped, vec![stopped_at]), (InstanceState::Running, vec![])] {
        let rig = Rig::new(quick_world(81));
        rig.world.with(|w| w.freeze(3));

        let mut poller = ClusterPoller::of_handle(&rig.worker(0).clusters[&"prod".into()]);
        poller.poll(&[], &*rig.clock).await;
        poller.describe_silent(&[], &StoppedLastMonth { inner: rig.fleet.clone(), state }).await.unwrap();

        let down_since = Vec::from_iter(poller.latest().nodes.iter().filter_map(|node| node.silent_since));
        assert_eq!(down_since, expected, "{state}");
    }
}
