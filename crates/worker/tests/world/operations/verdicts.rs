//! Members that only look down: the worker has no route to them, their instance was replaced, or they hold an election.

use std::sync::{Arc, Mutex};

use esdb_rollout_core::domain::availability::{ClusterPoll, PolledNode};
use esdb_rollout_core::domain::cluster::{NodeState, View};
use esdb_rollout_core::domain::ids::{Address, InstanceId, UpdateId};
use esdb_rollout_core::domain::instance::{Instance, InstanceState};
use esdb_rollout_core::domain::membership::Gossip;
use esdb_rollout_core::event::{
    CancelRequested, PauseRequested, ResumeRequested, RetryRequested, RollbackRequested, UpdateRequested,
};
use esdb_rollout_core::ports::wrapper::{AdminWrapper, FleetWrapper};
use esdb_rollout_core::ports::{ClusterAdmin, Expected, Fleet, FleetError, NodeError};
use esdb_rollout_rig::{Rig, Snapshot, quick_world, request};
use esdb_rollout_sim::world::Shape;
use esdb_rollout_views::final_incident::{FinalIncident, Findings};
use esdb_rollout_views::status::Status;
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};
use serde_json::json;
use tokio::time::sleep;
use uuid::Uuid;

use super::lasting_faults::{NEW, OLD, ended_within_minutes, last_follower, sized, start, terminate, types};
use super::{REPLICA, RUN_TIME, Shell, assert_contains, seconds};

/// The worker's network, which has no route to one node, and EC2, which may still describe a replaced instance.
struct Outside {
    rig: Rig,
    unreachable: Mutex<Option<Address>>,
    replaced: Mutex<Option<Instance>>,
}

/// What EC2 reports about an instance that was replaced.
#[derive(Clone, Copy)]
enum OldInstance {
    StillListed,
    Forgotten,
}

impl Outside {
    fn around(rig: Rig) -> (Rig, Arc<Self>) {
        let outside = Arc::new(Self { rig: rig.share(), unreachable: Mutex::default(), replaced: Mutex::default() });
        (Rig { admin: outside.clone(), fleet: outside.clone(), ..rig }, outside)
    }

    fn cut_route_to(&self, n: usize) {
        *self.unreachable.lock().unwrap() = Some(self.rig.world.with(|w| w.address(n).clone()));
    }

    fn restore_route(&self) {
        *self.unreachable.lock().unwrap() = None;
    }

    fn replace(&self, n: usize, old_instance: OldInstance) {
        let replaced = self.rig.world.with(|w| w.replace_instance(n));
        *self.replaced.lock().unwrap() = match old_instance {
            OldInstance::StillListed => Some(replaced),
            OldInstance::Forgotten => None,
        };
    }
}

impl AdminWrapper for Outside {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.rig.admin
    }

    async fn gossip(&self, node: &Address) -> Result<View, NodeError> {
        Ok(AdminWrapper::gossip_with_placeholders(self, node).await?.view)
    }

    async fn gossip_with_placeholders(&self, node: &Address) -> Result<Gossip, NodeError> {
        if self.unreachable.lock().unwrap().as_ref() == Some(node) {
            sleep(seconds(3)).await;
            return Err(NodeError::TimedOut { node: node.clone(), after_ms: 3000 });
        }
        self.rig.admin.gossip_with_placeholders(node).await
    }
}

impl FleetWrapper for Outside {
    fn inner(&self) -> &dyn Fleet {
        &*self.rig.fleet
    }

    async fn describe(&self, ids: &[InstanceId]) -> Result<Vec<Instance>, FleetError> {
        let mut instances = self.rig.fleet.describe(ids).await?;
        instances.extend(self.replaced.lock().unwrap().clone().filter(|old| ids.contains(&old.id)));
        Ok(instances)
    }
}

/// Asserts that the result names the replica with this cause, and calls no node down.
#[track_caller]
fn assert_left_out(stream: &Snapshot, cause: &str) {
    let status = stream.status();
    assert_contains(&status["warnings"], &["replicaLeftOut", "esdb-4", cause]);
    let result = format!("{} {}", status["nodes"], status["warnings"]);
    assert!(status["notRunning"][0].is_null(), "{status}");
    assert!(!result.contains("down"), "{status}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_unreachable_replica_is_not_stopped_and_retry_leaves_it_out() {
    for is_selected in [false, true] {
        let (rig, outside) = Outside::around(Rig::new(quick_world(770)));
        let truth = rig.watch_truth();
        let _running = start(&rig, json!({})).await;

        // The route is lost either before the plan, or during a pause after the replica's selection.
        if is_selected {
            rig.until("NodeSelected", 1).await;
            rig.append(PauseRequested::default().into(), 2).await;
        }

        outside.cut_route_to(REPLICA);
        if is_selected {
            sleep(seconds(15)).await;
            rig.append(ResumeRequested::default().into(), 3).await;
        }

        let stream = rig.read_after("UpdateParked").await;
        assert_eq!(truth.stops(), if is_selected { [0; 4] } else { [1, 1, 1, 0] }, "{stream}");
        let state = stream.state();
        let alert = &stream.status()["notices"][0];
        assert_contains(&alert["message"], &["cannot reach 10.0.1.4:2113"]);
        assert_eq!(alert["command"], format!("esdb-rollout retry {}", rig.update));

        if !is_selected {
            let parts = ["cannot reach 10.0.1.4:2113", "route", "--nodes esdb-1,esdb-2,esdb-3", r#""esdb-4"]"#];
            assert_contains(json!(state.plan), &parts);
        }

        let retry: RetryRequested = serde_json::from_value(json!({ "answers": state.parked_at })).unwrap();
        rig.append(retry.into(), 4).await;
        let stream = ended_within_minutes(&rig, 10).await;
        assert_eq!(stream.verdict(), "completed", "{stream}");
        assert_eq!(truth.check(), vec![1, 1, 1, 0], "{stream}");
        assert_left_out(&stream, "unreachable");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_rollback_leaves_an_unreachable_or_replaced_replica_running() {
    for replacement in [None, Some(OldInstance::StillListed), Some(OldInstance::Forgotten)] {
        let (rig, outside) = Outside::around(Rig::new(quick_world(771)));
        let truth = rig.watch_truth();
        let _running = start(&rig, json!({ "gates": ["beforeLeader"] })).await;

        rig.until("ApprovalAwaited", 1).await;
        match replacement {
            Some(old_instance) => outside.replace(REPLICA, old_instance),
            None => outside.cut_route_to(REPLICA),
        }

        sleep(seconds(20)).await;
        rig.append(RollbackRequested::default().into(), 2).await;
        let stream = ended_within_minutes(&rig, 15).await;
        assert_eq!(types(&rig), [OLD, OLD, OLD, NEW], "{stream}");
        assert_eq!(stream.verdict(), "cancelled", "{stream}");
        assert_eq!(truth.check()[REPLICA], 1, "{stream}");
        assert_left_out(&stream, if replacement.is_some() { "replaced" } else { "unreachable" });
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_without_capacity_abandons_no_node_beside_an_unreachable_replica() {
    let (rig, outside) = Outside::around(Rig::new(quick_world(772)));
    outside.cut_route_to(REPLICA);
    rig.world.with(|w| [OLD, NEW].map(|sold_out| w.sell_out(sold_out, true)));
    let _running = start(&rig, json!({})).await;

    // Neither type can be started until five minutes into the rollback.
    rig.until("UpdateParked", 1).await;
    rig.append(RollbackRequested::default().into(), 2).await;
    sleep(seconds(300)).await;
    rig.world.with(|w| w.sell_out(OLD, false));

    let stream = ended_within_minutes(&rig, 10).await;
    assert!(rig.world.with(|w| (0..4).all(|n| w.live(n))), "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_voter_is_stopped_while_one_is_unreachable() {
    for is_planned in [false, true] {
        let (rig, outside) = Outside::around(Rig::new(quick_world(773)));
        let truth = rig.watch_truth();
        let _running = start(&rig, json!({})).await;
        if is_planned {
            rig.until("InstanceStopped", 1).await;
        }
        outside.cut_route_to(last_follower(&rig));

        sleep(seconds(200)).await;
        let stream = rig.read().await;
        assert_eq!(truth.stops()[..3], [0; 3], "{stream}");
        assert_contains(stream.status(), &["cannot reach 10.0.1."]);

        outside.restore_route();
        assert_eq!(ended_within_minutes(&rig, 10).await.verdict(), if is_planned { "completed" } else { "rejected" });
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_unreachable_leader_raises_an_alert_while_a_node_returns() {
    let (rig, outside) = Outside::around(Rig::new(quick_world(777)));
    let _running = start(&rig, json!({})).await;

    rig.until("InstanceStopped", 1).await;
    outside.cut_route_to(rig.world.with(|w| w.leader()).unwrap());
    sleep(seconds(11 * 60)).await;
    assert_contains(&rig.read().await.status()["notices"][0], &["alert", "cannot reach 10.0.1."]);

    outside.restore_route();
    assert_eq!(ended_within_minutes(&rig, 10).await.verdict(), "completed");
}

/// Replaces a voter's instance while no worker runs, and follows the advice.
async fn replace_a_voter(after: &str, old_instance: OldInstance) {
    let (rig, outside) = Outside::around(sized(3, 0, quick_world(774)));
    let (shell, worker) = start(&rig, json!({ "dwellSeconds": 20 })).await;

    // The replaced voter is the one that the update has stopped, or else a follower.
    rig.until(after, 1).await;
    drop(worker);
    let stopped = rig.world.with(|w| (0..3).find(|n| w.instance_state(*n) != InstanceState::Running));
    outside.replace(stopped.unwrap_or_else(|| last_follower(&rig)), old_instance);
    sleep(seconds(400)).await;
    let _worker = shell.worker(&rig, 1, &["drain", "refill"]);
    sleep(seconds(240)).await;

    let status = rig.read().await.status();
    assert_contains(&status, &["serves on another instance", "`esdb-rollout apply`"]);

    if stopped.is_none() {
        assert_contains(&status["notices"][0]["remedy"], &[&format!("`esdb-rollout cancel {}`", rig.update)]);
        rig.append(CancelRequested::default().into(), 2).await;
    }

    let status = ended_within_minutes(&rig, 1).await.status();
    assert!(status["notRunning"][0].is_null(), "{status}");
    assert!(!status.to_string().contains("replace th"), "{status}");

    // A new update finishes the resize.
    let next = Rig { update: esdb_rollout_core::domain::ids::UpdateId(uuid::Uuid::max()), ..rig };
    next.append(esdb_rollout_rig::request(NEW).into(), 3).await;
    assert_eq!(ended_within_minutes(&next, 10).await.verdict(), "completed");
    assert_eq!(types(&next), [NEW; 3]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_replaced_voter_is_not_called_down() {
    replace_a_voter("NodeUpdated", OldInstance::StillListed).await;
    replace_a_voter("InstanceStopped", OldInstance::StillListed).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_does_not_wait_for_an_instance_that_ec2_has_forgotten() {
    replace_a_voter("NodeUpdated", OldInstance::Forgotten).await;
    replace_a_voter("InstanceStopped", OldInstance::Forgotten).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_instance_that_is_terminated_during_a_command_leaves_a_doubt_about_its_data() {
    const VOTER: usize = 0;

    for (is_replaced, crashes) in [(true, false), (true, true), (false, true)] {
        let (rig, outside) = Outside::around(Rig::new(quick_world(775)));
        super::start(&rig, &super::patch()).await;
        let shell = Shell::with(&rig, super::with_restart(super::TIMEOUT), |world, n| {
            world.with(|w| w.kill(n));
            Default::default()
        });
        let mut worker = shell.worker(&rig, 0, &[]);

        shell.until("patch", 2).await;
        assert_eq!(shell.runs("patch")[1].node.as_str(), "esdb-1");
        if is_replaced {
            outside.replace(VOTER, OldInstance::StillListed);
        } else {
            rig.world.with(|w| terminate(w, VOTER));
        }
        if crashes {
            drop(worker);
            worker = shell.worker(&rig, 1, &[]);
        }

        let stream = ended_within_minutes(&rig, 5).await;
        let failure = stream.expect_failed();
        let advice = if is_replaced { "a new instance serves" } else { "replace this node" };
        assert_eq!(failure.code, "instanceTerminated");
        assert_contains(&failure.remedy, &["terminated during patch", advice, "volume"]);
        assert_eq!(shell.runs("patch").len(), 2, "{stream}");
        assert!(!stream.lines().contains("run again"), "{stream}");

        if !is_replaced {
            outside.replace(VOTER, OldInstance::StillListed);
        }
        sleep(seconds(400)).await;
        let next = Rig { update: UpdateId(Uuid::from_u128(2)), ..rig.share() };
        next.append(UpdateRequested { nodes: Some(vec!["esdb-3".into()]), ..request(NEW) }.into(), 7).await;
        sleep(seconds(600)).await;

        let stream = next.read().await;
        assert_eq!(super::park_code(&stream), Some("earlierDataUnknown"), "{stream}");
        let answers = stream.state().parked_at.unwrap();
        super::append(
            &next,
            next.update.stream().as_str(),
            Expected::after(stream.state().last_revision()),
            "RetryRequested",
            json!({ "answers": answers }),
        )
        .await;
        ended_within_minutes(&next, 10).await.assert_completed();
        drop(worker);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn after_node_waits_for_the_command_of_a_terminated_instance() {
    let rig = Rig::new(quick_world(775));
    super::start(&rig, &super::patch()).await;
    let shell = Shell::new(&rig);
    let _worker = shell.worker(&rig, 0, &["drain", "refill"]);

    shell.until("patch", 1).await;
    rig.world.with(|w| terminate(w, REPLICA));
    sleep(RUN_TIME - seconds(1)).await;
    let stream = rig.read().await;
    assert!(shell.runs("refill").is_empty(), "{stream}");
    assert_eq!(stream.status()["notices"][0]["code"], "instanceTerminated", "{stream}");

    let stream = ended_within_minutes(&rig, 2).await;
    assert_eq!(stream.verdict(), "failed", "{stream}");
    assert!(shell.drained().is_empty(), "{stream}");
}

/// The status of an update that has tagged its first node, given the state that each node reports. The last one's
/// instance is stopping, unless it responds.
async fn status_with(states: [Option<NodeState>; 4]) -> Status {
    let rig = Rig::new(quick_world(776));
    let (_, worker) = start(&rig, json!({})).await;
    rig.until("TagRequested", 1).await;
    drop(worker);

    let mut poll = ClusterPoll::default();
    for (n, state) in states.into_iter().enumerate() {
        let mut node = PolledNode::silent(rig.world.with(|w| w.address(n).clone()));
        node.state = state;
        node.instance_state = (n == REPLICA).then_some(InstanceState::Stopping);
        poll.nodes.push(node);
    }

    let stream = rig.read().await;
    Status::of(&"prod".into(), Some(&poll), &stream, rig.clock.wall())
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_election_is_not_shown_as_an_outage() {
    use NodeState::*;
    let status = status_with([Unknown, PreLeader, PreReplica, ReadOnlyLeaderless].map(Some)).await;
    assert_eq!(status.headline.unwrap(), "prod: 4 of 4 nodes up, electing a leader");

    let status = status_with([Some(Unknown), None, None, Some(ReadOnlyLeaderless)]).await;
    assert_eq!(status.headline.unwrap(), "prod: 0 of 4 nodes in service, NO LEADER");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_stream_that_may_be_outdated_does_not_show_who_stopped_a_node() {
    use NodeState::*;
    for states in [[None; 4], [Some(Leader), Some(Follower), Some(Follower), None]] {
        assert_contains(json!(status_with(states).await), &["it is unknown whether this update stopped it"]);
    }
}

/// A dead voter is taken for a former member only if the worker sees a complete cluster without it.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_dead_voter_is_a_member_while_another_voter_is_unreachable() {
    let shape = Shape::default().with(|shape| shape.replaced_voter = true);
    let (rig, outside) = Outside::around(Rig::shaped(quick_world(62), shape));
    let truth = rig.watch_truth();
    let follower = rig.world.with(|w| (w.leader().unwrap() + 1) % 3);
    outside.cut_route_to(follower);

    let stream = rig.run_to_end(request(NEW), seconds(300)).await;
    let reasons = json!(stream.expect_rejected().reasons);
    assert_contains(reasons, &["dead voter at 10.0.1.98:2113, which is a member"]);
    assert_eq!(truth.stops(), [0; 4], "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_cancel_ends_the_park_of_a_catch_up_that_an_unreachable_leader_cannot_confirm() {
    for replicas in [1, 0] {
        let (rig, outside) = Outside::around(sized(3, replicas, quick_world(779)));
        let (shell, _worker) = start(&rig, json!({})).await;
        rig.until("InstanceStopped", 1).await;
        outside.cut_route_to(rig.world.with(|w| w.leader()).unwrap());
        let node = rig.read_after("UpdateParked").await.state().current.clone().unwrap().node;

        rig.append(CancelRequested::default().into(), 2).await;
        let stream = ended_within_minutes(&rig, 2).await;
        assert_contains(&stream.expect_failed().remedy, &[node.as_str(), "catch-up is unconfirmed"]);
        assert_eq!(stream.update().unreviewed_data_losses(rig.update).doubts[0].node, node);
        assert_eq!(shell.runs("refill").len(), 1, "{stream}");
        assert!(rig.world.with(|w| (0..w.node_count()).all(|n| w.described(n).fence().is_none())), "{stream}");
        rig.world.stop();
    }
}

#[test]
fn a_former_voter_is_not_called_down_while_a_member_catches_up() {
    use NodeState::*;
    for (third, is_former) in [(Follower, true), (CatchingUp, true), (Unknown, false)] {
        let mut poll = ClusterPoll { voters: Some(3), ..ClusterPoll::default() };
        for (n, state) in [Some(Leader), Some(Follower), Some(third), None].into_iter().enumerate() {
            let silent = PolledNode::silent(Address::new(format!("10.0.1.{n}"), 2113));
            poll.nodes.push(PolledNode { state, is_voter: Some(true), by_peers: Some(state.is_some()), ..silent });
        }

        let status = Status::of(&"prod".into(), Some(&poll), &Default::default(), jiff::Timestamp::UNIX_EPOCH);
        assert_eq!(status.alerts().all(|alert| alert.code != "voterDown"), is_former, "{third}: {status:?}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_incident_of_a_node_without_a_name_is_resolved_by_its_replacement() {
    let findings = |rig: &Rig, stream: &Snapshot| {
        let status = UpdateStatus::in_history(rig.update, stream, &LiveObservations::default(), rig.clock.wall());
        Findings::of(stream, &status)
    };
    let first_node = |target| UpdateRequested { nodes: Some(vec!["esdb-1".into()]), ..request(target) };

    let rig = Rig::new(quick_world(778));
    rig.world.with(|w| terminate(w, REPLICA));
    rig.append(first_node(NEW).into(), 1).await;
    let (_worker, _stop) = rig.spawn(0);
    let stream = ended_within_minutes(&rig, 10).await;
    let incident = FinalIncident::of(&findings(&rig, &stream), |_| rig.update.0).unwrap_or_else(|| panic!("{stream}"));
    assert_eq!(Vec::from_iter(incident.subjects()), ["10.0.1.4:2113"]);
    assert_eq!(incident.after(&findings(&rig, &stream)).as_ref(), Some(&incident));

    rig.world.with(|w| w.replace_instance(REPLICA));
    sleep(seconds(60)).await;
    let next = Rig { update: UpdateId(Uuid::from_u128(7)), ..rig.share() };
    next.append(first_node(OLD).into(), 7).await;
    let stream = ended_within_minutes(&next, 10).await.assert_completed();
    assert_eq!(incident.after(&findings(&next, &stream)), None);
}
