//! Groups with a member that stays down: a superseding update, a cancellation, and a lift without a quorum.

use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::update::event::UpdateRequested;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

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
    async fn then(&self, number: u128, target: &str, supersedes: Option<UpdateId>) -> Self {
        let rig = Rig { update: UpdateId(uuid::Uuid::from_u128(number)), ..self.rig.share() };
        let dead = self.rig.world.with(|w| (0..3).find(|n| !w.live(*n))).unwrap();
        let nodes = Some(vec![format!("esdb-{}", dead + 1).as_str().into()]);
        rig.append(UpdateRequested { supersedes, nodes, ..esdb_rollout_rig::request(target) }.into(), number).await;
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
        let new = old.then(7, "m6i.xlarge", Some(old.rig.update)).await;
        old.rig.ended(15 * SECOND).await;
        let history = old.history().await;
        let [warning] = history.update().warnings() else { panic!("{}", lines(history.recorded())) };
        let has_advice = [&new.rig.update.to_string(), "resume-processes"].map(|text| warning.message.contains(text));
        assert_eq!((history.update().abandoned_a_group(), has_advice), (true, [true; 2]), "{warning:?}");
        new.expect(5 * MINUTE, "completed", 2, &["AZRebalance"]).await;
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_update_but_the_successor_resumes_a_group_that_was_left_suspended() {
    let old = Resize::with_a_dead_follower().await;
    old.then(7, "m6i.nonesuch", Some(old.rig.update)).await.expect(2 * MINUTE, "rejected", 1, &OURS).await;
    old.then(8, "m6i.xlarge", Some(old.rig.update)).await.expect(5 * MINUTE, "completed", 2, &OURS).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_lift_is_undone_without_a_quorum_and_recorded_afterwards() {
    for (access, lifted_after) in
        [0, 1, 3, 6].map(|s| (GroupAccess::Suspend, s)).into_iter().chain([(GroupAccess::ReadOnly, 3)])
    {
        let may_suspend = access == GroupAccess::Suspend;
        let resize = Resize::start(access, |w| suspend(w, if may_suspend { &[] } else { &BY_OWNER })).await;
        let world = &resize.rig.world;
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
        let found = world.with(|w| (w.terminated_by_groups().to_vec(), w.live(stopped), group(w).suspended.len()));
        assert_eq!(found, (vec![], true, OURS.len()), "lifted after {lifted_after} s");
        let story = lines(resize.history().await.recorded());
        let recorded = ["GroupSuspensionLifted", "GroupSuspensionRestored"].map(|event| story.matches(event).count());
        assert!(recorded == [1, 1] && story.contains("groupSuspensionLifted"), "{story}");

        world.with(|w| {
            w.reboot_instance(&w.instance_of(killed).clone()).unwrap();
            (0..4).for_each(|n| w.set_member_health(n, true));
        });
        resize.rig.append(CancelRequested::default().into(), 2).await;
        resize.rig.ended(10 * MINUTE).await;
        assert_eq!(world.with(|w| group(w).suspended.clone()), BTreeSet::new());
    }
}
