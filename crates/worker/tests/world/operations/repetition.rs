//! Whatever disrupts a node is tried a bounded number of times, and then an operator is alerted.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use esdb_rollout_core::domain::ec2::classify;
use esdb_rollout_core::domain::ids::InstanceId;
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::event::{CancelRequested, Event, OnSilentNode, RollbackRequested, UpdateRequested};
use esdb_rollout_core::ports::wrapper::FleetWrapper;
use esdb_rollout_core::ports::{Done, Fleet, FleetError};
use esdb_rollout_rig::tap::{Kind, tapped};
use esdb_rollout_rig::{quick_world, request};
use esdb_rollout_sim::model::Fault;
use esdb_rollout_sim::world::World;

use super::*;
use crate::update::Denies;
use crate::write_probe::retry;

const OLD: &str = "m6i.large";
const TARGET: &str = "m6i.xlarge";

/// Long enough for several more restarts of an unresponsive node.
const LATER: Duration = seconds(480);

/// A resize of one follower, which does not work with the new type.
struct FailedResize {
    rig: Rig,
    node: usize,
    _worker: Process,
}

impl FailedResize {
    /// Returns once the update has parked. `damage` is applied for as long as the node has the new type.
    async fn parked(rig: Rig, damage: fn(&mut World, usize), on_silent_node: Option<OnSilentNode>) -> Self {
        let node = (rig.world.with(|w| w.leader()).unwrap() + 1) % 3;
        let world = rig.world.clone();
        tokio::spawn(async move {
            loop {
                world.with(|w| {
                    if w.instance_type(node) == TARGET {
                        damage(w, node);
                    }
                });
                sleep(Duration::from_millis(200)).await;
            }
        });

        let nodes = Some(vec![format!("esdb-{}", node + 1).as_str().into()]);
        rig.append(UpdateRequested { nodes, on_silent_node, ..request(TARGET) }.into(), 1).await;

        // A shorter timeout makes the test faster.
        let mut worker = rig.worker(0);
        for cluster in Arc::make_mut(&mut worker.clusters).values_mut() {
            cluster.policy.first_answer_timeout = seconds(60);
        }
        let (task, stop) = rig.spawn_worker(worker);

        rig.until("UpdateParked", 1).await;
        Self { rig, node, _worker: Process { task, stop } }
    }

    async fn unresponsive(rig: Rig) -> Self {
        Self::parked(rig, World::shutdown, None).await
    }

    fn fail_calls(&self, action: &str, code: &str, times: u32) {
        self.rig.world.with(|w| w.add_fault(Fault::CallFails { action: action.into(), code: code.into(), times }));
    }

    fn refuse_type_changes(&self, times: u32) {
        self.fail_calls("ModifyInstanceAttribute", "UnauthorizedOperation", times);
    }

    async fn cancel(&self) {
        self.rig.append(CancelRequested::default().into(), 2).await;
    }

    fn stop_manually(&self) {
        self.rig.world.with(|w| w.stop_instances(&[w.instance_of(self.node).clone()])).unwrap();
    }

    #[track_caller]
    fn assert_runs_as(&self, instance_type: &str) {
        assert_eq!(self.rig.world.with(|w| w.instance_state(self.node)), InstanceState::Running);
        assert_eq!(self.rig.world.with(|w| w.instance_type(self.node).to_owned()), instance_type);
    }

    /// Checks that the node is left running, with an alert that names the cause and the way out.
    async fn assert_given_up(&self, code: &str, cause: &str) -> Snapshot {
        let stream = self.rig.read().await;
        let status = stream.status();
        let alert = status["notices"].as_array().unwrap().iter().find(|notice| notice["severity"] == "alert");
        let alert = alert.unwrap_or_else(|| panic!("there is no alert\n{stream}"));

        assert_eq!(alert["code"], code, "{stream}");
        let message = alert["message"].as_str().unwrap();
        assert!(message.contains(&format!("after 2 attempts to restore {OLD}{cause}")), "{alert}\n{stream}");

        let way_out = format!("starts it as {OLD}: `aws ec2 stop-instances --region eu-west-1 --instance-ids");
        assert!(alert["remedy"].as_str().unwrap().contains(&way_out), "{alert}");

        self.assert_runs_as(TARGET);
        stream
    }

    async fn assert_restored(&self) -> Snapshot {
        let stream = self.rig.until_end(seconds(600)).await.assert_verdict("cancelled");
        self.assert_runs_as(OLD);
        stream
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn after_one_refusal_the_next_restart_restores_the_old_type() {
    let cases: [(Event, _); 2] = [
        (CancelRequested::default().into(), None),
        // The reboot is no attempt to restore the type.
        (RollbackRequested::default().into(), Some(OnSilentNode::Reboot)),
    ];
    for (command, on_silent_node) in cases {
        let resize = FailedResize::parked(Rig::new(quick_world(3)), World::shutdown, on_silent_node).await;
        resize.refuse_type_changes(1);
        resize.rig.append(command, 2).await;

        let stream = resize.assert_restored().await;
        assert_eq!(stream.count("InstanceStopped"), 3, "{stream}");
        assert_eq!(stream.count("InstanceStartFailed"), 1, "{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_park_of_a_stopped_node_names_the_permission_of_the_call_that_was_denied() {
    let actions = ["ModifyInstanceAttribute", "StartInstances"];
    for denied in actions {
        let resize = FailedResize::unresponsive(Rig::new(quick_world(3))).await;
        // After a denied change, this keeps the node stopped until the next attempt.
        resize.fail_calls("StartInstances", "Unsupported", 1);
        resize.fail_calls(denied, "UnauthorizedOperation", u32::MAX);
        resize.cancel().await;
        sleep(seconds(25)).await;

        let stream = resize.rig.read().await;
        let parked = stream.state().parked.as_ref().expect("the update is parked");
        assert_eq!(parked.code, "instanceWillNotStart", "{stream}");
        for action in actions {
            assert_eq!(parked.remedy.contains(&format!("ec2:{action}")), action == denied, "{parked:?}");
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_type_change_in_a_blocked_account_is_not_blamed_on_a_permission() {
    let resize = FailedResize::unresponsive(Rig::new(quick_world(3))).await;
    resize.fail_calls("StartInstances", "Unsupported", 1);
    resize.fail_calls("ModifyInstanceAttribute", "Blocked", u32::MAX);
    resize.cancel().await;
    sleep(seconds(25)).await;

    let stream = resize.rig.read().await;
    let parked = stream.state().parked.as_ref().expect("the update is parked");
    assert_contains(&parked.remedy, &["open a case with AWS Support"]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn after_lasting_refusals_and_a_failed_start_the_node_is_still_left_running() {
    let resize = FailedResize::unresponsive(Rig::new(quick_world(3))).await;
    resize.fail_calls("StartInstances", "Unsupported", 1);
    resize.refuse_type_changes(u32::MAX);
    resize.cancel().await;

    sleep(LATER).await;
    resize.assert_given_up("nodeSilent", " (UnauthorizedOperation)").await;
}

/// A channel gets one message for each key, for as long as the node stays down.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_park_after_the_last_restart_is_a_new_alert() {
    let resize = FailedResize::unresponsive(Rig::new(quick_world(3))).await;
    let rig = &resize.rig;
    let key_in = |stream: &Snapshot| {
        let account = UpdateStatus::in_history(rig.update, stream, &LiveObservations::default(), rig.clock.wall());
        account.problem().expect("there is an alert").key.clone()
    };
    let first_key = key_in(&rig.read().await);

    resize.refuse_type_changes(u32::MAX);
    resize.cancel().await;
    assert_eq!(key_in(&rig.read_after("InstanceStartFailed").await), first_key);

    rig.until("UpdateParked", 2).await;
    assert_ne!(key_in(&rig.read().await), first_key);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn after_lasting_refusals_the_node_is_left_running_and_each_manual_stop_tries_again() {
    let resize = FailedResize::unresponsive(Rig::new(quick_world(3))).await;
    // The node is stopped once for the resize, and twice to restore its type.
    resize.refuse_type_changes(3);
    resize.cancel().await;
    sleep(LATER).await;
    let stream = resize.assert_given_up("nodeSilent", " (UnauthorizedOperation)").await;
    assert_eq!(stream.count("InstanceStopped"), 3, "{stream}");
    assert_eq!(stream.count("UpdateParked"), 2, "{stream}");

    // The attempt after a manual stop meets the last refusal.
    resize.stop_manually();
    sleep(seconds(180)).await;
    let stream = resize.assert_given_up("nodeSilent", " (UnauthorizedOperation)").await;
    assert_eq!(stream.count("InstanceStopped"), 3, "{stream}");
    assert_eq!(stream.count("InstanceStartFailed"), 3, "{stream}");

    // The next attempt succeeds.
    resize.stop_manually();
    resize.assert_restored().await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_retry_of_a_rollback_permits_more_restarts() {
    let resize = FailedResize::unresponsive(Rig::new(quick_world(3))).await;
    resize.refuse_type_changes(3);
    resize.rig.append(RollbackRequested::default().into(), 2).await;
    sleep(LATER).await;
    resize.assert_given_up("nodeSilent", " (UnauthorizedOperation)").await;

    retry(&resize.rig, 3).await;
    let stream = resize.assert_restored().await;
    assert_eq!(stream.count("InstanceStopped"), 5, "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_node_that_does_not_catch_up_is_restarted_only_twice() {
    let resize = FailedResize::parked(Rig::new(quick_world(3)), World::hang_volume, None).await;
    resize.refuse_type_changes(u32::MAX);
    resize.cancel().await;
    sleep(seconds(35 * 60)).await;

    let stream = resize.assert_given_up("catchUpStalled", " (UnauthorizedOperation)").await;
    assert_eq!(stream.count("InstanceStopped"), 3, "{stream}");
}

/// Each stop costs the worker its event store, so the node is started unchanged, and EC2 refuses nothing.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn recovery_starts_count_as_restarts() {
    let rig = Rig::new(quick_world(3));
    let calls = &[(Kind::Append, "clusterUpdate-")];
    let denies = Arc::new(Denies { on: AtomicBool::new(false), calls, clock: rig.clock.clone(), until: Duration::MAX });
    let resize = FailedResize::unresponsive(tapped(&rig, denies.clone())).await;

    resize.cancel().await;
    // Five times a second, deny the appends if the instance is not running.
    for _ in 0..5 * LATER.as_secs() {
        let is_running = rig.world.with(|w| w.instance_state(resize.node)) == InstanceState::Running;
        denies.on.store(!is_running, Ordering::SeqCst);
        sleep(Duration::from_millis(200)).await;
    }

    let stream = resize.assert_given_up("nodeSilent", "").await;
    assert_eq!(stream.count("InstanceStopped"), 3, "{stream}");
    assert_eq!(stream.count("InstanceStartFailed"), 0, "{stream}");
}

/// The worker cannot tell these stops from those that something else undoes between two polls.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn stops_with_an_unknown_outcome_count_as_restarts() {
    let resize = FailedResize::unresponsive(Rig::new(quick_world(3))).await;
    resize.fail_calls("StopInstances", "InternalError", u32::MAX);
    resize.cancel().await;
    sleep(seconds(45 * 60)).await;

    let stream = resize.assert_given_up("nodeSilent", "").await;
    // One stop for the resize, and ten calls (`CALL_TRIES_MAX`) for each of the two restarts.
    assert_eq!(stream.count("InstanceStopRequested"), 1 + 2 * 10, "{stream}");
}

/// Carries out each reboot, and loses the response.
struct LosesReboots {
    inner: Arc<dyn Fleet>,
    reboots: AtomicU32,
}

impl FleetWrapper for LosesReboots {
    fn inner(&self) -> &dyn Fleet {
        &*self.inner
    }

    async fn reboot(&self, id: &InstanceId) -> Result<Done, FleetError> {
        self.inner.reboot(id).await?;
        self.reboots.fetch_add(1, Ordering::SeqCst);
        let code = "InternalError";
        Err(FleetError {
            call: "RebootInstances".into(),
            class: classify(code),
            code: code.into(),
            message: "injected by the test".into(),
            request_id: None,
        })
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_reboot_with_an_unknown_outcome_is_made_three_times_at_most() {
    // Each reboot interrupts the slow start after the previous one.
    let mut rig = Rig::new(esdb_rollout_sim::model::WorldConfig { boot: seconds(660), ..quick_world(3) });
    let ec2 = Arc::new(LosesReboots { inner: rig.fleet.clone(), reboots: AtomicU32::new(0) });
    rig.fleet = ec2.clone();
    start(&rig, &Spec::new(Operation::Reboot)).await;
    let _worker = Shell::new(&rig).worker(&rig, 0, &[]);

    let stream = rig.until_end(seconds(45 * 60)).await.assert_verdict("failed");
    assert_eq!(ec2.reboots.load(Ordering::SeqCst), 3, "{stream}");
    assert_eq!(stream.status()["code"], "taskFailed", "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_command_that_ends_its_worker_restarts_its_node_three_times_at_most() {
    let rig = Rig::new(quick_world(3));
    let shell = Shell::with(&rig, with_restart(TIMEOUT), |world, n| {
        world.with(|w| w.restart_from_inside(n, seconds(3)));
        RunResult::default()
    });
    start(&rig, &patch()).await;

    // Each worker is killed, by being dropped, as soon as it has started the command.
    for run in 1..=3 {
        let _worker = shell.worker(&rig, run as u128, &[]);
        shell.until("patch", run).await;
    }

    let _worker = shell.worker(&rig, 4, &[]);
    let stream = rig.until_end(LIMIT).await.assert_verdict("failed");
    assert_eq!(shell.runs("patch").len(), 3, "{stream}");
    assert_contains(&stream.status()["remedy"], &["the outcome of patch on esdb-4 is unknown", "retry"]);
}
