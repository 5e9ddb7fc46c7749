//! Groups with a member that stays down: a superseding update, a cancellation, and a lift without a quorum.

use std::sync::atomic::Ordering;

use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::event::{UpdateRequested, Window};
use esdb_rollout_rig::tap::{Away, tapped};
use esdb_rollout_rig::with_group_access;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn dead_voter(w: &World) -> usize {
    (0..3).find(|n| !w.live(*n)).unwrap()
}

impl Resize {
    /// A resize that waits for an approval after the replica, while a follower's process is gone.
    async fn with_a_dead_follower() -> Self {
        let mut request = request();
        request["gates"] = json!(["afterFirst"]);
        let resize = Self::of(request, GroupAccess::Suspend, |w| suspend(w, &["AZRebalance"])).await;
        resize.rig.until("ApprovalAwaited", 1).await;
        resize.rig.world.with(|w| w.shutdown((w.leader().unwrap() + 1) % 3));
        sleep(MINUTE).await;
        resize
    }

    /// Requests a resize of the dead follower.
    async fn submit_resize(&self, number: u128, target: &str, supersedes: Option<UpdateId>) -> Self {
        self.submit_next(number, UpdateRequested { supersedes, ..esdb_rollout_rig::request(target) }).await
    }

    /// A request that supersedes this update.
    fn successor(&self) -> UpdateRequested {
        UpdateRequested { supersedes: Some(self.rig.update), ..esdb_rollout_rig::request("m6i.xlarge") }
    }

    /// Such a request that is admitted, and that its plan then rejects.
    fn rejected_successor(&self) -> UpdateRequested {
        UpdateRequested { plan_digest: Some("0".repeat(16)), ..self.successor() }
    }

    /// Appends `request` as another update, limited to the dead follower. The same worker runs it.
    async fn submit_next(&self, number: u128, request: UpdateRequested) -> Self {
        let rig = Rig { update: UpdateId(uuid::Uuid::from_u128(number)), ..self.rig.share() };
        let dead = self.rig.world.with(|w| dead_voter(w));
        let nodes = Some(vec![format!("esdb-{}", dead + 1).as_str().into()]);
        rig.append(UpdateRequested { nodes, ..request }.into(), number).await;
        Self { rig, _stop: self._stop.clone() }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_superseded_update_ends_at_once_and_its_successor_resumes_the_group() {
    for is_cancelled_first in [false, true] {
        let old = Resize::with_a_dead_follower().await;
        if is_cancelled_first {
            old.rig.append(CancelRequested::default().into(), 2).await;
            sleep(MINUTE).await;
        }
        let new = old.submit_resize(7, "m6i.xlarge", Some(old.rig.update)).await;

        old.rig.until_end(15 * SECOND).await;
        let stream = old.rig.read().await;
        let [warning] = stream.update().warnings() else { panic!("{stream}") };
        assert!(stream.update().abandoned_a_group(), "{warning:?}");
        assert!(warning.message.contains(&new.rig.update.to_string()), "{warning:?}");
        assert!(warning.message.contains("resume-processes"), "{warning:?}");

        new.expect(5 * MINUTE, "completed", 2, &["AZRebalance"]).await;
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_update_but_the_successor_resumes_a_group_that_was_left_suspended() {
    let old = Resize::with_a_dead_follower().await;

    // The successor is rejected, so it resumes nothing.
    let successor = old.submit_next(7, old.rejected_successor()).await;
    successor.expect(2 * MINUTE, "rejected", 1, &OURS).await;

    // The old update has ended, so this one is not its successor.
    let later = old.submit_resize(8, "m6i.xlarge", Some(old.rig.update)).await;
    later.expect(5 * MINUTE, "completed", 2, &OURS).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_lift_is_undone_without_a_quorum_and_recorded_afterwards() {
    // The worker's access to the group, and the seconds from the loss of the quorum to the lift.
    let cases = [
        (GroupAccess::Suspend, 0),
        (GroupAccess::Suspend, 1),
        (GroupAccess::Suspend, 3),
        (GroupAccess::Suspend, 6),
        (GroupAccess::ReadOnly, 3),
    ];

    for (access, lifted_after) in cases {
        let may_suspend = access == GroupAccess::Suspend;
        let resize = Resize::start(access, |w| suspend(w, if may_suspend { &[] } else { &BY_OWNER })).await;
        let world = &resize.rig.world;

        // The other follower dies while the first is stopped. The voters' indices add up to 3.
        let stopped = world.until(|w| (0..3).find(|n| w.instance_state(*n) != InstanceState::Running)).await;
        let killed = world.with(|w| 3 - stopped - w.leader().unwrap());
        world.with(|w| w.shutdown(killed));
        sleep(lifted_after * SECOND).await;
        world.with(|w| suspend(w, &[]));
        sleep(3 * MINUTE).await;

        if !may_suspend {
            assert!(world.with(|w| group(w).suspended.is_empty()));
            continue;
        }

        let context = format!("lifted after {lifted_after} s");
        let terminated = world.with(|w| w.terminated_by_groups().to_vec());
        assert!(terminated.is_empty(), "{context}: {terminated:?}");
        assert!(world.with(|w| w.live(stopped)), "{context}");
        assert_eq!(world.with(|w| group(w).suspended.len()), OURS.len(), "{context}");

        let stream = resize.rig.read().await;
        assert_eq!(stream.count("GroupSuspensionLifted"), 1, "{stream}");
        assert_eq!(stream.count("GroupSuspensionRestored"), 1, "{stream}");
        assert!(stream.lines().contains("groupSuspensionLifted"), "{stream}");

        // Once every member is healthy, the end of the update resumes the group.
        world.with(|w| {
            w.reboot_instance(&w.instance_of(killed).clone()).unwrap();
            (0..4).for_each(|n| w.set_member_health(n, true));
        });
        resize.rig.append(CancelRequested::default().into(), 2).await;
        resize.rig.until_end(10 * MINUTE).await;
        assert_eq!(world.with(|w| group(w).suspended.clone()), BTreeSet::new());
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_successor_guards_the_suspension_while_it_waits_for_its_window() {
    let old = Resize::with_a_dead_follower().await;
    let world = &old.rig.world;
    world.with(|w| w.stop_instances(&[w.instance_of(dead_voter(w)).clone()]).unwrap());

    let window = Some(Window { cron: "0 2 * * SAT".into(), minutes: 60, time_zone: "UTC".into() });
    let new = old.submit_next(7, UpdateRequested { window, ..old.successor() }).await;
    new.rig.until("UpdatePlanned", 1).await;
    sleep(MINUTE).await;

    // The update is parked after the first lift.
    for _ in 0..3 {
        world.with(|w| (0..4).for_each(|n| w.set_member_health(n, true)));
        world.with(|w| suspend(w, &[]));
        sleep(23 * SECOND).await;

        let stream = new.rig.read().await;
        let parked = stream.state().parked.as_ref().map(|parked| parked.code.as_str());
        assert_eq!(parked, Some("groupSuspensionLifted"), "{stream}");
        assert_eq!(world.with(|w| w.terminated_by_groups().len()), 0, "{stream}");
        assert_eq!(world.with(|w| group(w).suspended.len()), OURS.len(), "{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn what_is_still_suspended_is_adopted_through_unplanned_updates() {
    let mut last = Resize::with_a_dead_follower().await;
    for number in [7, 8] {
        last = last.submit_next(number, last.rejected_successor()).await;
        sleep(MINUTE / 2).await;
    }

    // The owner resumes one process before the plan, and has a reason of their own to suspend it afterwards.
    last.rig.world.with(|w| group(w).suspended.remove("InstanceRefresh"));
    let last = last.submit_next(9, last.successor()).await;
    last.rig.until("UpdatePlanned", 1).await;
    last.rig.world.with(|w| group(w).suspended.insert("InstanceRefresh".into()));
    last.expect(5 * MINUTE, "completed", 2, &["AZRebalance", "InstanceRefresh"]).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_end_waits_for_no_replica_that_was_left_out_unless_it_is_back() {
    for (end, is_back) in [("cancelled", false), ("completed", false), ("cancelled", true)] {
        let resize = Resize::start(GroupAccess::Suspend, |_| ()).await;
        let rig = &resize.rig;

        // The replica dies after its update, and a retry continues without it.
        rig.until("InstanceStopRequested", 2).await;
        rig.world.with(|w| w.shutdown(3));
        rig.until("UpdateParked", 1).await;
        resize.retry().await;
        rig.until("InstanceStopRequested", 3).await;

        if is_back {
            rig.world.with(|w| w.reboot_instance(&w.instance_of(3).clone()).unwrap());
        }
        if end == "cancelled" {
            rig.append(CancelRequested::default().into(), 2).await;
        }

        let stream = rig.until_end(6 * MINUTE).await.assert_verdict(end);
        assert_eq!(stream.warnings().contains(&"groupNotResumed"), !is_back, "{stream}");
        assert_eq!(rig.world.with(|w| group(w).suspended.is_empty()), is_back, "{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_cancelled_update_without_a_node_says_that_it_waits_for_its_group() {
    let Resize { rig, _stop } = Resize::with_a_dead_follower().await;
    rig.append(CancelRequested::default().into(), 2).await;

    let mut details = String::new();
    for _ in 0..30 {
        let stream = rig.read().await;
        details += &esdb_rollout_views::why::why(rig.update, stream.state(), &stream, rig.clock.wall()).unwrap().detail;
        sleep(SECOND).await;
    }
    assert!(details.contains(GROUP), "{details}");
    assert!(!details.contains("current node"), "{details}");
}

/// A scavenge's preflight checks do not need the group.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_group_that_stays_unreadable_is_adopted_as_it_was_left() {
    let old = Resize::start(GroupAccess::Suspend, |_| ()).await;
    old.rig.until("InstanceStopped", 1).await;
    old.rig.world.with(|w| deny(w, "DescribeAutoScalingGroups"));

    let id = uuid::Uuid::from_u128(7);
    let data = json!({ "cluster": "prod", "strategy": "Scavenge", "supersedes": old.rig.update });
    let new = Resize { rig: Rig { update: UpdateId(id), ..old.rig }, ..old };
    let event = NewEvent { id, event_type: "UpdateRequested".into(), data, metadata: json!({}) };
    new.rig.log.append(&new.rig.update.stream(), Expected::NoStream, vec![event]).await.unwrap();
    new.rig.until("UpdatePlanned", 1).await;
    new.rig.world.with(|w| w.facts_mut().denied.clear());

    new.rig.until_end(10 * MINUTE).await;
    new.expect(Duration::ZERO, "completed", 1, &[]).await;
}

/// To the isolated worker, the other worker's resume looks like a lift while its node is out of service.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_without_the_event_store_does_not_suspend_a_group_after_another_has_ended_the_update() {
    let rig = cluster(|_| ());
    let store_away = Arc::new(Away::default());
    let isolated = tapped(&rig, store_away.clone());
    let access = GroupAccess::Suspend;

    let nodes = Some(vec!["esdb-4".into()]);
    rig.append(UpdateRequested { nodes, ..esdb_rollout_rig::request("m6i.xlarge") }.into(), 1).await;
    let _first = isolated.spawn_worker(with_group_access(isolated.worker(0), access));
    rig.until("InstanceStarted", 1).await;
    store_away.0.store(true, Ordering::SeqCst);

    let mut other = rig.worker(1);
    other.writer.worker = "w2".into();
    let _second = rig.spawn_worker(with_group_access(other, access));
    let stream = rig.until_end(10 * MINUTE).await.assert_completed();
    sleep(MINUTE).await;

    let suspended = rig.world.with(|w| group(w).suspended.clone());
    assert!(suspended.is_empty(), "{suspended:?} stay suspended after the update\n{stream}");
}
