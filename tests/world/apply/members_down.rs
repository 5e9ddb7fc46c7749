//! `apply` beside a member that stays down.

use super::*;
use esdb_rollout::views::live::LiveFacts;
use esdb_rollout::views::steps::next_command;

impl Fixture {
    /// A resize whose `apply` was killed while a voter could start with neither its new nor its previous type.
    async fn without_capacity() -> (Self, usize) {
        let mut fixture = Self::new(vec![]).await;
        let _killed = fixture.apply(RESIZE);
        let down = fixture.voter_goes_down().await;
        fixture.rig.world.with(|w| ["m6i.large", "m6i.xlarge"].map(|t| w.sell_out(t, true)));
        fixture.rig.until("UpdateParked", 1).await;
        (fixture, down)
    }

    fn supersede(&self, target: &str) -> Process {
        self.apply(&format!("--target-type {target} --yes --supersede {}", self.rig.update))
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn supersede_tries_its_type_on_a_node_that_cannot_start() {
    // Whether the old update is cancelled first, and after how many seconds a first superseding `apply` is killed.
    for (is_cancelled, killed_after) in [(false, None), (true, None), (false, Some(5)), (false, Some(25))] {
        let (fixture, _) = Fixture::without_capacity().await;
        if is_cancelled {
            fixture.rig.append(CancelRequested::default().into(), 1).await;
        }
        if let Some(seconds) = killed_after {
            let _killed = fixture.supersede("m6i.2xlarge");
            sleep(Duration::from_secs(seconds)).await;
        }

        assert_eq!(fixture.supersede("m6i.2xlarge").result().await, Ok(Exit::Completed));
        assert!(fixture.rig.world.with(|w| (0..3).all(|n| w.live(n) && w.instance_type(n) == "m6i.2xlarge")));
        assert_eq!(fixture.drain.drained_nodes(), 0);
        assert_eq!(fixture.truth.check(), vec![1, 1, 1]);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_supersede_that_is_refused_or_withdrawn_keeps_starting_the_node() {
    for (target, exit) in [("m6i.nonesuch", Exit::Refused), ("m6i.2xlarge", Exit::Cancelled)] {
        let (fixture, down) = Fixture::without_capacity().await;
        fixture.rig.world.with(|w| w.sell_out("m6i.2xlarge", true));
        let process = fixture.supersede(target);
        sleep(Duration::from_secs(200)).await;

        // If the request has superseded the update, a further one is refused. Then withdraw it.
        if let Some(update) = fixture.state().await.cancelled.and_then(|cancel| cancel.superseded_by) {
            let (_, refusal) = fixture.supersede("m6i.4xlarge").result().await.unwrap_err();
            let advice = [format!("cancel {update}"), format!("--supersede {}", fixture.rig.update)];
            assert!(advice.iter().all(|command| refusal.contains(command)), "{refusal}");
            Rig { update, ..fixture.rig.share() }.append(CancelRequested::default().into(), 1).await;
        }

        sleep(Duration::from_secs(200)).await;
        assert_eq!(fixture.not_running(), vec![down]);
        assert!(!process.task.is_finished());

        fixture.rig.world.with(|w| w.sell_out("m6i.large", false));
        assert_eq!(process.result().await.unwrap_or_else(|(exit, _)| exit), exit);
        fixture.assert_all_running();
        assert_eq!(checked_stops(fixture.truth), 1);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_update_that_waits_for_an_operator_exits_with_5_if_a_voter_is_down() {
    // Node 0 is a voter, and node 3 is the replica.
    for (node, exit) in [(0, Exit::NodeNotRunning), (3, Exit::Waiting)] {
        let mut fixture = Fixture::in_world(quick_world(49)).await;
        assert_eq!(fixture.apply(&format!("{RESIZE} --gates afterFirst")).result().await, Ok(Exit::Waiting));

        fixture.rig.update = fixture.updates().await[0];
        fixture.rig.world.with(|w| w.stop_instances(&[w.instance_of(node).clone()])).unwrap();
        sleep(Duration::from_secs(30)).await;
        assert_eq!(fixture.apply_by_id().result().await, Ok(exit));

        fixture.rig.append(PauseRequested { by: Some("ann".into()), why: None }.into(), 1).await;
        assert_eq!(fixture.apply_by_id().result().await, Ok(exit), "with an operator's pause");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_parked_update_can_be_cancelled_although_a_stopped_member_keeps_its_group_suspended() {
    // A voter, and the replica.
    for node in [0, 3] {
        let fixture = Fixture::in_world(quick_world(49)).await;
        fixture.rig.world.with(|w| _ = w.add_to_group("db", 0..4));
        fixture.rig.append(request("m6i.xlarge").into(), 1).await;
        let process = fixture.apply_by_id();

        fixture.rig.until("NodeUpdated", 1).await;
        fixture.rig.world.with(|w| w.stop_instances(&[w.instance_of(node).clone()])).unwrap();
        assert!(process.result().await.is_ok());
        assert!(fixture.state().await.needs_a_person());

        fixture.rig.append(CancelRequested::default().into(), 2).await;
        let exit = fixture.apply_by_id().result().await;
        let has_ended = fixture.state().await.end.is_some();
        assert_eq!(exit, Ok(Exit::NodeNotRunning), "{}", fixture.rig.read().await);
        assert!(has_ended, "{}", fixture.rig.read().await);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn cancel_and_another_apply_finish_a_resize_whose_voter_was_replaced() {
    let mut fixture = Fixture::in_world(quick_world(49)).await;
    assert_eq!(fixture.apply(&format!("{RESIZE} --gates afterFirst")).result().await, Ok(Exit::Waiting));

    fixture.rig.update = fixture.updates().await[0];
    fixture.rig.world.with(|w| w.replace_instance((w.leader().unwrap() + 1) % 3));
    sleep(Duration::from_secs(400)).await;

    // After the approval, the update parks because of the replaced follower.
    let approval = serde_json::json!({ "answers": fixture.state().await.awaited.unwrap().revision });
    let approval: esdb_rollout::event::ApprovalGranted = serde_json::from_value(approval).unwrap();
    fixture.rig.append(approval.into(), 1).await;
    assert_eq!(fixture.apply_by_id().result().await, Ok(Exit::Waiting));
    assert!(fixture.state().await.parked.unwrap().remedy.starts_with("cancel this update"));

    fixture.rig.append(CancelRequested::default().into(), 2).await;
    assert_eq!(fixture.apply_by_id().result().await, Ok(Exit::Cancelled));
    assert_eq!(fixture.apply(RESIZE).result().await, Ok(Exit::Completed));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_advice_continues_a_rollback_that_a_stopped_voter_has_paused() {
    use esdb_rollout::event::{ResumeRequested, RollbackRequested};

    let mut fixture = Fixture::new(vec![]).await;
    assert_eq!(fixture.apply(&format!("{RESIZE} --gates beforeLeader")).result().await, Ok(Exit::Waiting));

    // A follower is stopped, and then a rollback is requested.
    fixture.rig.update = fixture.updates().await[0];
    let Rig { clock, update, world, .. } = &fixture.rig;
    let follower = world.with(|w| {
        let node = if w.leader() == Some(0) { 1 } else { 0 };
        [w.instance_of(node).clone()]
    });
    let stopped_at = clock.wall();
    world.with(|w| w.stop_instances(&follower)).unwrap();
    fixture.rig.append(RollbackRequested { by: None, why: None }.into(), 1).await;
    let pending = fixture.later_status().await;
    assert_eq!(next_command(&pending.status.steps), Some(&*format!("esdb-rollout apply --update {update}")));

    // The advised `apply` finds the stopped voter, and pauses.
    assert_eq!(fixture.apply_by_id().result().await, Ok(Exit::NodeNotRunning));
    let shown = fixture.later_status().await;
    let is_dated_after_the_stop = shown.problem().unwrap().since >= Some(stopped_at);
    let advises_resume = shown.to_string().contains(&format!("esdb-rollout resume {update}"));
    assert!(is_dated_after_the_stop, "{shown}");
    assert!(advises_resume, "{shown}");

    // The status and the live view each report the voter once.
    assert_eq!(shown.to_string().matches("is DOWN").count(), 1, "{shown}");
    let live = shown.live_screen(&LiveFacts::default()).to_string();
    assert_eq!(live.matches("is DOWN").count(), 1, "{live}");
    assert_eq!(live.matches("start-instances").count(), 1, "{live}");

    // After the advised resumption, the advice is to start the voter.
    fixture.rig.append(ResumeRequested { by: None, why: None }.into(), 2).await;
    let shown = fixture.later_status().await;
    assert!(next_command(&shown.status.steps).unwrap().starts_with("aws ec2 start-instances"), "{shown}");

    world.with(|w| w.start_instances(&follower)).unwrap();
    sleep(Duration::from_secs(400)).await;
    assert_eq!(fixture.apply_by_id().result().await, Ok(Exit::Cancelled));
    assert!(world.with(|w| (0..3).all(|n| w.live(n) && w.instance_type(n) == "m6i.large")));

    // Nothing watched the voter return, so the length of its outage is unknown.
    let shown = fixture.status().await.to_string();
    assert!(shown.contains("was down from"), "{shown}");
    assert!(!shown.contains("was down for"), "{shown}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_parked_cancellation_whose_apply_was_forced_to_exit_asks_to_recover_its_node() {
    let (fixture, _) = Fixture::without_capacity().await;
    fixture.rig.append(CancelRequested::default().into(), 1).await;
    let process = fixture.apply_by_id();
    sleep(Duration::from_secs(200)).await;

    process.signals.send_replace(Interrupt::Exit);
    assert_eq!(process.result().await, Ok(Exit::Interrupted));

    let shown = fixture.later_status().await;
    assert_eq!(next_command(&shown.status.steps), Some("esdb-rollout apply --recover --cluster prod"), "{shown}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_approval_or_pause_is_not_given_as_the_cause_of_an_outage() {
    let fixture = Fixture::new(vec![]).await;
    let _worker = fixture.standing_worker();
    let rig = &fixture.rig;
    let mut gated = request("m6i.xlarge");
    gated.gates = Some(vec![esdb_rollout::event::Gate::AfterFirst]);
    rig.append(gated.into(), 1).await;
    rig.until("ApprovalAwaited", 1).await;
    // A poll of EC2 that is under way would pause the update for the stop.
    sleep(Duration::from_secs(10)).await;

    rig.world.with(|w| w.stop_instances(&[w.instance_of(2).clone()])).unwrap();
    let awaiting = fixture.later_status().await;
    rig.append(PauseRequested { by: Some("ann".into()), why: None }.into(), 2).await;

    for shown in [awaiting, fixture.later_status().await] {
        let down = shown.status.alerts().filter(|alert| alert.title.as_deref() == Some("esdb-3 is DOWN"));
        assert_eq!(down.map(|alert| &alert.code).collect::<Vec<_>>(), ["voterDown"], "{shown}");
        assert_eq!(shown.own_problem().unwrap().since, None, "{shown}");
    }
}
