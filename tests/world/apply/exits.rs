//! What the exit codes of `apply` and `watch` promise about the cluster.

use esdb_rollout::cli::watch::{self as watch_command, WatchArgs};
use esdb_rollout::cli::{Client, Output, capture_output};
use esdb_rollout::cli::{TypedId, UpdateArgs};
use esdb_rollout::domain::ids::StreamName;
use esdb_rollout::lifecycle::state::End;
use esdb_rollout::ports::{Expected, NewEvent};

use super::*;

impl Fixture {
    fn scavenge(&self, options: &str) -> Process {
        let request = self.files.path().join("scavenge.json");
        std::fs::write(&request, r#"{ "strategy": "Scavenge", "scavenge": { "throttlePercent": 20 } }"#).unwrap();
        self.apply(&format!("--from {} {options}", request.display()))
    }

    /// Three voters in the Auto Scaling group `db`, and an `apply` that was killed while it stopped one.
    async fn killed_in_a_group(faults: Vec<Fault>) -> Self {
        let mut fixture = Self::new(faults).await;
        fixture.rig.world.with(|w| _ = w.add_to_group("db", 0..3));
        fixture.rig.append(request("m6i.xlarge").into(), 9).await;
        let _killed = fixture.apply_by_id();
        fixture.voter_goes_down().await;
        fixture
    }

    /// Starts a scavenge, and returns once it runs on the second node.
    async fn scavenges(&mut self) -> Process {
        let process = self.scavenge("--yes");
        while self.updates().await.is_empty() {
            sleep(Duration::from_secs(1)).await;
        }
        self.rig.update = self.updates().await[0];
        self.rig.until("NodeUpdated", 1).await;
        self.rig.until("TaskStarted", 2).await;
        sleep(Duration::from_secs(10)).await;
        process
    }

    async fn assert_nothing_is_left(&self) {
        let ids: Vec<_> = self.rig.world.with(|w| (0..3).map(|n| w.instance_of(n).clone()).collect());
        let is_tagged = self.rig.fleet.describe(&ids).await.unwrap().iter().any(|instance| instance.fence().is_some());
        let is_suspended = self.rig.world.with(|w| w.groups().values().any(|group| !group.suspended.is_empty()));
        let not_running = self.not_running();
        let drained = self.drain.drained_nodes();

        assert!(not_running.is_empty(), "{not_running:?}\n{}", self.rig.read().await);
        assert!(!is_tagged, "{}", self.rig.read().await);
        assert!(!is_suspended, "{}", self.rig.read().await);
        assert_eq!(drained, 0, "{}", self.rig.read().await);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_following_command_starts_the_node_when_the_worker_and_the_store_are_lost() {
    let mut fixture = Fixture::new(vec![]).await;
    let (worker, _stop) = fixture.standing_worker();
    let following = fixture.apply(RESIZE);
    let down = fixture.voter_goes_down().await;

    // The worker dies, and the event store loses its quorum.
    worker.abort();
    let other = (down + 1) % 3;
    fixture.rig.world.with(|w| w.shutdown(other));
    sleep(Duration::from_secs(180)).await;
    fixture.assert_all_running();

    fixture.rig.world.with(|w| _ = w.reboot_instance(&w.instance_of(other).clone()));
    assert!(following.result().await.is_ok());
    assert!(fixture.state().await.end.is_some(), "it has taken over");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn recover_does_not_succeed_beside_a_terminated_voter() {
    let fixture = Fixture::killed_in_a_group(vec![]).await;

    // Somebody lifts the suspension, so the group terminates the stopped instance.
    fixture.rig.world.with(|w| w.group_mut("db").unwrap().suspended.clear());
    timeout(PATIENCE, fixture.rig.world.until(|w| w.terminated_by_groups().first().copied())).await.unwrap();

    assert_eq!(fixture.apply("--recover").result().await, Ok(Exit::NodeNotRunning));
    assert!(matches!(fixture.state().await.end, Some(End::Failed(_))));
    assert_eq!(fixture.apply("--recover").result().await, Ok(Exit::NodeNotRunning), "with nothing to recover");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn no_command_succeeds_while_a_member_is_down_that_the_update_did_not_stop() {
    let mut fixture = Fixture::new(vec![]).await;
    let process = fixture.apply(RESIZE);
    let down = fixture.voter_goes_down().await;
    process.signals.send_replace(Interrupt::Pause("Ctrl-C"));
    assert_eq!(process.result().await, Ok(Exit::Interrupted));
    assert_eq!(fixture.apply("--recover").result().await, Ok(Exit::Completed));

    fixture.rig.world.with(|w| w.freeze(down));
    assert_eq!(fixture.apply("--recover").result().await, Ok(Exit::NodeNotRunning));

    fixture.rig.world.with(|w| w.unfreeze(down));
    assert_eq!(fixture.apply(RESIZE).result().await, Ok(Exit::Completed));

    fixture.rig.world.with(|w| w.freeze(down));
    assert_eq!(fixture.apply_by_id().result().await, Ok(Exit::NodeNotRunning));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn recover_finishes_an_update_that_is_ending() {
    for is_cancelled in [false, true] {
        // The update ends either because it is cancelled, or because its node loses its data.
        let faults = if is_cancelled { vec![] } else { (0..3).map(|node| Fault::ComesBackEmpty { node }).collect() };
        let fixture = Fixture::killed_in_a_group(faults).await;
        if is_cancelled {
            fixture.rig.append(CancelRequested::default().into(), 1).await;
        }

        assert_eq!(fixture.apply("--recover").result().await, Ok(Exit::Completed));
        let end = if is_cancelled { Exit::Cancelled } else { Exit::Failed };
        assert_eq!(Exit::of(&fixture.state().await), Some(end), "{}", fixture.rig.read().await);
        fixture.assert_nothing_is_left().await;
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn recover_ends_a_paused_scavenge_that_was_cancelled_since() {
    let mut fixture = Fixture::new(vec![]).await;
    let process = fixture.scavenges().await;
    process.signals.send_replace(Interrupt::Pause("Ctrl-C"));
    assert_eq!(process.result().await, Ok(Exit::Interrupted));

    fixture.rig.append(CancelRequested::default().into(), 1).await;
    assert_eq!(fixture.apply("--recover").result().await, Ok(Exit::Completed));
    fixture.assert_nothing_is_left().await;
    assert_eq!(Exit::of(&fixture.state().await), Some(Exit::Cancelled));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_pause_from_elsewhere_ends_the_command_once_its_node_is_back() {
    // The second is the pause of another `apply --recover`.
    for by in ["ann", "apply"] {
        let mut fixture = Fixture::new(vec![]).await;
        let process = fixture.apply(RESIZE);
        fixture.voter_goes_down().await;
        fixture.rig.append(PauseRequested { by: Some(by.into()), why: None }.into(), 1).await;
        assert_eq!(process.result().await, Ok(Exit::Waiting));
        fixture.assert_paused_cleanly().await;
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_repeated_scavenge_erases_what_was_deleted_since_the_first() {
    let mut fixture = Fixture::new(vec![]).await;
    let process = fixture.scavenges().await;
    process.signals.send_replace(Interrupt::Pause("Ctrl-C"));
    assert_eq!(process.result().await, Ok(Exit::Interrupted));

    // A stream is written and deleted while the first scavenge is paused.
    let data = serde_json::json!("secret");
    let secret =
        NewEvent { id: Uuid::from_u128(1), event_type: "written".into(), data, metadata: serde_json::Value::Null };
    fixture.rig.log.append(&StreamName::from("customer-1"), Expected::NoStream, vec![secret]).await.unwrap();
    fixture.rig.tombstone("customer-1").await;
    sleep(Duration::from_secs(5)).await;

    let copies =
        || fixture.rig.world.with(|w| (0..3).filter(|n| w.is_on_disk(*n, "customer-1", b"\"secret\"")).count());
    assert_eq!(copies(), 3);

    // The command finishes the first scavenge, and runs a second one.
    assert_eq!(fixture.scavenge("--yes --why erasure").result().await, Ok(Exit::Completed));
    assert_eq!(copies(), 0);
    assert_eq!(Exit::of(&fixture.state().await), Some(Exit::Completed));

    fixture.rig.update = fixture.updates().await[1];
    assert_eq!(fixture.state().await.request.unwrap().why.as_deref(), Some("erasure"));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn watch_waits_for_the_cancellation_of_a_parked_update() {
    capture_output();
    let mut fixture = Fixture::new(vec![]).await;
    let process = fixture.apply(RESIZE);
    let down = fixture.voter_goes_down().await;

    // Somebody stops the updated node again, which parks the update.
    fixture.rig.until("NodeUpdated", 1).await;
    fixture.rig.world.with(|w| _ = w.stop_instances(&[w.instance_of(down).clone()]));
    assert_eq!(process.result().await, Ok(Exit::NodeNotRunning));

    let Rig { log, clock, update, .. } = &fixture.rig;
    let watch = async || {
        let update = UpdateArgs { id: Some(TypedId::Complete(*update)), cluster: None };
        let args = WatchArgs { update, timeout: None, stay: false, output: Output::Json };
        watch_command::execute(args, Client::new(&Config::default(), &**log, &**clock)).await.unwrap()
    };
    assert_eq!(watch().await, Exit::Waiting);

    // No process reads the cancellation for five minutes.
    fixture.rig.append(CancelRequested::default().into(), 1).await;
    let recovers_later = async {
        sleep(Duration::from_secs(300)).await;
        fixture.apply("--recover").result().await
    };
    let (watched, recovered) = tokio::join!(watch(), recovers_later);
    assert_eq!(watched, Exit::NodeNotRunning);
    assert_eq!(recovered, Ok(Exit::NodeNotRunning));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn recover_succeeds_only_once_a_failing_cleanup_has_run() {
    let mut fixture = Fixture::new(vec![]).await;
    fixture.drain.break_undrain();
    let process = fixture.apply(RESIZE);
    fixture.voter_goes_down().await;
    assert_eq!(process.result().await, Ok(Exit::Waiting));
    assert_eq!(fixture.apply("--recover").result().await, Ok(Exit::Waiting));

    // The resumption clears the park, which must not be recorded again without a new attempt.
    fixture.drain.repair_undrain();
    assert_eq!(fixture.apply(RESIZE).result().await, Ok(Exit::Completed));
    fixture.assert_nothing_is_left().await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn status_names_what_parks_a_rollback_after_its_apply_has_exited() {
    use esdb_rollout::event::RollbackRequested;

    let mut fixture = Fixture::new(vec![]).await;
    fixture.drain.break_undrain();
    assert_eq!(fixture.apply(RESIZE).result().await, Ok(Exit::Waiting));

    fixture.rig.update = fixture.updates().await[0];
    fixture.rig.append(RollbackRequested { by: None, why: None }.into(), 1).await;
    let pending = fixture.later_status().await;
    assert_eq!(pending.problem().unwrap().code, "noWorker");
    assert!(pending.to_string().contains("esdb-1 may still be drained"), "{pending}");

    let exit = fixture.apply_by_id().result().await;
    let shown = fixture.later_status().await;
    assert_eq!(exit, Ok(Exit::Waiting), "{shown}");
    assert_eq!(shown.problem().map(|problem| problem.code.as_str()), Some("hookFailed"), "{shown}");

    fixture.drain.repair_undrain();
    assert_eq!(fixture.apply_by_id().result().await, Ok(Exit::Cancelled));
    assert_eq!(fixture.drain.drained_nodes(), 0);
    fixture.assert_all_running();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn the_status_accounts_for_commands_that_no_process_has_read() {
    use esdb_rollout::event::{ApprovalGranted, PauseRequested, ResumeRequested, RollbackRequested};

    // The stored commands, the state, the advised commands, and the exit of the next `apply`.
    let cases = [
        ("pause", "paused", "resume approve apply", Exit::Completed),
        ("pause resume", "waiting", "approve apply", Exit::Completed),
        ("approve pause", "paused", "resume apply", Exit::Completed),
        ("pause approve resume", "waiting", "apply", Exit::Completed),
        ("pause rollback", "waiting", "apply", Exit::Cancelled),
        ("rollback pause", "paused", "resume apply", Exit::Cancelled),
    ];

    let mut actual = Vec::new();
    for (stored, _, advised, _) in cases {
        let mut fixture = Fixture::new(vec![]).await;
        assert_eq!(fixture.apply(&format!("{RESIZE} --gates afterFirst")).result().await, Ok(Exit::Waiting));

        fixture.rig.update = fixture.updates().await[0];
        let answers = fixture.state().await.awaited.unwrap().revision;
        let send = async |commands: &str, first_id| {
            for (command, id) in commands.split(' ').filter(|command| *command != "apply").zip(first_id..) {
                let event = match command {
                    "pause" => PauseRequested::default().into(),
                    "resume" => ResumeRequested { by: None, why: None }.into(),
                    "approve" => {
                        ApprovalGranted { answers, by: None, why: None, check: None, node: None, until: None }.into()
                    }
                    _ => RollbackRequested::default().into(),
                };
                fixture.rig.append(event, id).await;
            }
        };

        send(stored, 1).await;
        let account = fixture.later_status().await;
        assert!(!account.progress.paused, "the released field says what a worker has recorded");

        // The subcommand of each advised command line.
        let commands = account.status.notices.iter().filter_map(|notice| notice.command.as_ref()?.split(' ').nth(1));
        let commands = Vec::from_iter(commands).join(" ");

        send(advised, 10).await;
        let state = account.progress.state().word();
        let exit = fixture.apply_by_id().result().await.unwrap();
        actual.push((stored, state, commands, exit));
    }

    assert_eq!(actual, cases.map(|(stored, state, advised, exit)| (stored, state, advised.to_owned(), exit)));
}
