//! `apply` in virtual time: it is interrupted in every way while a voter is down, and started twice at once. The
//! results are judged against the simulated instances. `tests/program/apply.rs` sends real signals.

mod bookings;
mod countdowns;
mod exits;
mod jobs;
mod members_down;
mod next_steps;
mod restored_copy;
mod steps;
mod unfinished;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clap::Parser;
use esdb_rollout::admissions;
use esdb_rollout::cli::apply::{self, ApplyArgs, Foreground, Interrupt};
use esdb_rollout::cli::{Client, capture_output};
use esdb_rollout::config::Config;
use esdb_rollout::domain::auto_scaling::GroupAccess;
use esdb_rollout::domain::ids::{ClusterName, UpdateId};
use esdb_rollout::domain::instance::InstanceState;
use esdb_rollout::event::{CancelRequested, PauseRequested, Reason, ResumeRequested, Run};
use esdb_rollout::exit::Exit;
use esdb_rollout::lifecycle::state::State;
use esdb_rollout::sim::model::{Fault, WorldConfig};
use esdb_rollout::store::checkpoint::Checkpoint;
use esdb_rollout::worker::{AroundNode, Commands, Job, RunResult, StartPoint, Stop, Terms, WorkerError};
use esdb_rollout_core::event::{Operation, Spec};
use esdb_rollout_rig::{Rig, Truth, quick_world, request, with_group_access};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

const RESIZE: &str = "--target-type m6i.xlarge --yes";
const PATIENCE: Duration = Duration::from_secs(1800);

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: ApplyArgs,
}

fn arguments(options: &str) -> ApplyArgs {
    Line::parse_from(["apply", "--cluster", "prod"].into_iter().chain(options.split(' '))).args
}

/// Hooks that take five seconds, and count the nodes that are drained.
#[derive(Default)]
struct Drain {
    drained: Mutex<i32>,
    undrain_fails: AtomicBool,
}

impl Drain {
    fn drained_nodes(&self) -> i32 {
        *self.drained.lock().unwrap()
    }

    fn break_undrain(&self) {
        self.undrain_fails.store(true, Ordering::SeqCst);
    }

    fn repair_undrain(&self) {
        self.undrain_fails.store(false, Ordering::SeqCst);
    }
}

#[async_trait::async_trait]
impl Commands for Drain {
    fn terms(&self, _: &ClusterName, _: &Run) -> Result<Terms, Reason> {
        Ok(Terms::new(Duration::from_secs(20), false))
    }

    fn around(&self, _: &ClusterName, when: AroundNode) -> Option<Run> {
        match when {
            AroundNode::BeforeNode => Some(Run::of("drain")),
            AroundNode::AfterNode => Some(Run::of("undrain")),
            _ => None,
        }
    }

    async fn run(&self, job: Job) -> RunResult {
        sleep(Duration::from_secs(5)).await;
        if job.run.command == "undrain" && self.undrain_fails.load(Ordering::SeqCst) {
            return RunResult::new(Some("the proxy is down".into()), Vec::new());
        }

        *self.drained.lock().unwrap() += if job.run.command == "drain" { 1 } else { -1 };
        RunResult::default()
    }
}

/// A running `apply`. Dropping it is `kill -9`.
struct Process {
    task: JoinHandle<Result<Exit, (Exit, String)>>,
    signals: watch::Sender<Interrupt>,
}

impl Process {
    /// Waits for the command's exit. An error is its exit code and message.
    async fn result(mut self) -> Result<Exit, (Exit, String)> {
        timeout(PATIENCE, &mut self.task).await.expect("apply exits").unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Three voters that are their own event store, which is not initialised.
struct Fixture {
    rig: Rig,
    truth: Truth,
    drain: Arc<Drain>,
    files: tempfile::TempDir,
}

impl Fixture {
    async fn new(faults: Vec<Fault>) -> Self {
        let mut world = WorldConfig { replicas: 0, faults, ec2_stop: Duration::from_secs(20), ..quick_world(49) };
        world.addresses.truncate(3);
        world.names.truncate(3);
        Self::in_world(world).await
    }

    async fn in_world(world: WorldConfig) -> Self {
        let rig = Rig::new(world);
        rig.world.with(|w| w.has_run_for(Duration::from_secs(24 * 3600)));
        rig.world.until(|w| w.leader()).await;
        sleep(Duration::from_secs(5)).await;
        Self { truth: rig.watch_truth(), rig, drain: Arc::default(), files: tempfile::tempdir().unwrap() }
    }

    fn apply(&self, options: &str) -> Process {
        self.spawn(arguments(options))
    }

    /// Runs `apply` for the update that the rig refers to.
    fn apply_by_id(&self) -> Process {
        self.spawn(Line::parse_from(["apply", "--yes", "--update", &self.rig.update.to_string()]).args)
    }

    fn spawn(&self, args: ApplyArgs) -> Process {
        self.spawn_on(&self.rig, args)
    }

    fn spawn_on(&self, rig: &Rig, args: ApplyArgs) -> Process {
        capture_output();
        let (signals, interrupts) = watch::channel(Interrupt::None);
        let foreground =
            Foreground::new(with_group_access(rig.worker(0), GroupAccess::Suspend), self.drain.clone(), interrupts);
        let task = tokio::spawn(async move {
            let result = apply::run(&args, &Config::default(), &foreground).await;
            result.map_err(|failure| (failure.exit(), failure.to_string()))
        });
        Process { task, signals }
    }

    /// Starts the standing worker `w1`, with the same hooks as `apply`.
    fn standing_worker(&self) -> (JoinHandle<Result<(), WorkerError>>, watch::Sender<Stop>) {
        let (stop, stopped) = watch::channel(Stop::No);
        let worker = with_group_access(self.rig.worker(1), GroupAccess::Suspend).run_with(
            self.drain.clone(),
            StartPoint::CheckpointOrBeginning,
            stopped,
        );
        (tokio::spawn(worker), stop)
    }

    /// The voters whose instances are not running.
    fn not_running(&self) -> Vec<usize> {
        self.rig.world.with(|w| (0..3).filter(|n| w.instance_state(*n) != InstanceState::Running).collect())
    }

    #[track_caller]
    fn assert_all_running(&self) {
        assert_eq!(self.not_running(), Vec::<usize>::new());
    }

    /// Waits until a voter's instance is stopping, and returns that voter. The rig then refers to the update.
    async fn voter_goes_down(&mut self) -> usize {
        let down = self.rig.world.until(|w| (0..3).find(|n| w.instance_state(*n) != InstanceState::Running));
        let down = timeout(PATIENCE, down).await.expect("a voter is stopped");
        self.rig.update = *self.updates().await.last().unwrap();
        down
    }

    /// Every update that has been admitted, oldest first.
    async fn updates(&self) -> Vec<UpdateId> {
        admissions(&*self.rig.log, &"prod".into()).await.unwrap().ever
    }

    async fn state(&self) -> State {
        self.rig.read().await.state().clone()
    }

    /// What `status` shows a minute from now.
    async fn later_status(&self) -> esdb_rollout::views::trouble::UpdateStatus {
        sleep(Duration::from_secs(60)).await;
        self.status().await
    }

    async fn status(&self) -> esdb_rollout::views::trouble::UpdateStatus {
        let Rig { log, clock, update, .. } = &self.rig;
        esdb_rollout::cli::heard::observe(*update, Client::new(&Config::default(), &**log, &**clock))
            .await
            .unwrap()
            .status(&**clock)
    }

    /// Asserts that the update is paused after one node, with nothing left behind.
    async fn assert_paused_cleanly(&self) {
        let state = self.state().await;
        assert!(state.paused.is_some(), "{}", self.rig.read().await);
        assert!(state.current.is_none(), "{}", self.rig.read().await);
        self.assert_all_running();
        assert_eq!(self.truth.stops().iter().sum::<u32>(), 1);
        assert_eq!(self.drain.drained_nodes(), 0, "no node stays drained");
    }

    /// Asserts that one update resized every node, and stopped each once.
    async fn assert_completed(self) {
        let admitted = admissions(&*self.rig.log, &"prod".into()).await.unwrap();
        assert_eq!(admitted.ever.len(), 1);
        assert_eq!(admitted.active, None);
        self.assert_all_running();

        let ids: Vec<_> = self.rig.world.with(|w| (0..3).map(|n| w.instance_of(n).clone()).collect());
        let instances = self.rig.fleet.describe(&ids).await.unwrap();
        assert!(instances.iter().all(|instance| instance.instance_type.as_str() == "m6i.xlarge"));
        assert!(instances.iter().all(|instance| instance.fence().is_none()));
        assert_eq!(self.truth.check(), [1, 1, 1]);
    }
}

/// Checks the safety invariants, and returns the total number of stops.
fn checked_stops(truth: Truth) -> u32 {
    truth.check().iter().sum()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_signal_brings_the_node_back_and_pauses_and_the_same_command_continues() {
    let mut fixture = Fixture::new(vec![]).await;
    let process = fixture.apply(RESIZE);
    fixture.voter_goes_down().await;
    process.signals.send_replace(Interrupt::Pause("Ctrl-C"));
    assert_eq!(process.result().await, Ok(Exit::Interrupted));
    fixture.assert_paused_cleanly().await;

    // A different request is refused.
    let (exit, refusal) = fixture.apply("--target-type m6i.2xlarge --yes").result().await.unwrap_err();
    assert_eq!(exit, Exit::Refused, "{refusal}");
    assert!(refusal.contains(&fixture.rig.update.to_string()), "{refusal}");

    // The same request continues the update, even with another reason.
    assert_eq!(fixture.apply(&format!("{RESIZE} --why again")).result().await, Ok(Exit::Completed));
    assert_eq!(fixture.apply(RESIZE).result().await, Ok(Exit::Completed), "nothing is left to do");
    fixture.assert_completed().await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_timeout_waits_for_the_node_and_an_operators_pause_is_not_lifted() {
    let mut fixture = Fixture::new(vec![]).await;
    let process = fixture.apply(&format!("{RESIZE} --timeout 30 --by bob"));
    fixture.voter_goes_down().await;
    assert_eq!(process.result().await, Ok(Exit::TimedOut));
    fixture.assert_paused_cleanly().await;
    assert_eq!(fixture.state().await.paused.unwrap().why.unwrap(), "--timeout expired (operator bob)");

    // An operator replaces that pause with their own.
    fixture.rig.append(ResumeRequested::default().into(), 1).await;
    fixture.rig.append(PauseRequested { by: Some("ann".into()), why: None }.into(), 2).await;
    assert_eq!(fixture.apply(RESIZE).result().await, Ok(Exit::Waiting));

    fixture.rig.append(CancelRequested::default().into(), 3).await;
    assert_eq!(fixture.apply_by_id().result().await, Ok(Exit::Cancelled));
    assert_eq!(checked_stops(fixture.truth), 1);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn after_a_kill_the_same_command_finishes_the_update_even_if_it_is_interrupted_before_the_takeover() {
    let mut fixture = Fixture::new(vec![]).await;
    let killed = fixture.apply(RESIZE);
    let down = fixture.voter_goes_down().await;
    drop(killed);

    // The second command is interrupted before it has taken over.
    let impatient = fixture.apply(RESIZE);
    impatient.signals.send_replace(Interrupt::Pause("SIGTERM"));
    assert_eq!(fixture.not_running(), vec![down]);
    assert_eq!(impatient.result().await, Ok(Exit::Interrupted));
    fixture.assert_paused_cleanly().await;

    // This time the command is repeated only after five minutes.
    let killed = fixture.apply(RESIZE);
    let down = fixture.voter_goes_down().await;
    drop(killed);
    sleep(Duration::from_secs(300)).await;
    assert_eq!(fixture.not_running(), [down], "no process is left to start the node");
    assert_eq!(fixture.apply(RESIZE).result().await, Ok(Exit::Completed));
    fixture.assert_completed().await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn recover_brings_the_node_back_and_touches_no_other() {
    let mut fixture = Fixture::new(vec![]).await;
    assert_eq!(fixture.apply("--recover").result().await, Ok(Exit::Completed));
    assert_eq!(Checkpoint::read(&*fixture.rig.log).await.unwrap(), Checkpoint::default(), "nothing is written");

    let killed = fixture.apply(RESIZE);
    fixture.voter_goes_down().await;
    drop(killed);

    assert_eq!(fixture.apply("--recover --by ann --why crashed").result().await, Ok(Exit::Completed));
    fixture.assert_paused_cleanly().await;
    assert!(fixture.state().await.paused.unwrap().why.unwrap().ends_with("(ann: crashed)"));

    // Superseding ends the paused update, although that update is not this command's own.
    let superseding = format!("--target-type m6i.2xlarge --yes --supersede {}", fixture.rig.update);
    assert_eq!(fixture.apply(&superseding).result().await, Ok(Exit::Completed));
    fixture.assert_all_running();
    assert_eq!(checked_stops(fixture.truth), 4, "one stop for the first update, and three for the second");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_park_ends_the_command_only_when_no_node_is_down() {
    let silent = Some(Duration::from_secs(1500));
    let mut fixture = Fixture::new((0..3).map(|node| Fault::StaysSilent { node, for_: silent }).collect()).await;
    let process = fixture.apply(&format!("{RESIZE} --gates afterFirst"));
    fixture.voter_goes_down().await;

    // The update has parked, but its node is still unresponsive.
    sleep(Duration::from_secs(1400)).await;
    assert!(fixture.state().await.parked.is_some());
    assert!(!process.task.is_finished());
    assert_eq!(process.result().await, Ok(Exit::Waiting));

    let state = fixture.state().await;
    assert!(state.awaited.is_some(), "{}", fixture.rig.read().await);
    assert_eq!(state.results.len(), 1, "{}", fixture.rig.read().await);
    fixture.assert_all_running();
    assert_eq!(checked_stops(fixture.truth), 1);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_cancelled_update_is_ended_although_its_group_cannot_be_resumed() {
    let mut fixture = Fixture::new(vec![]).await;
    fixture.rig.world.with(|w| {
        w.add_to_group("db", 0..3);
        w.facts_mut().denied.insert("ResumeProcesses".into());
    });

    fixture.rig.append(request("m6i.xlarge").into(), 1).await;
    let process = fixture.apply_by_id();
    fixture.voter_goes_down().await;

    fixture.rig.append(CancelRequested::default().into(), 2).await;
    assert_eq!(process.result().await, Ok(Exit::Cancelled), "{}", fixture.rig.read().await);
}

#[test]
fn an_existing_update_takes_no_option_of_a_new_request() {
    let update = Uuid::nil().to_string();
    for option in ["--throttle=5", "--threads=2", "--threshold=1", "--hold-capacity", "--probe", "--max-write-gap=2s"] {
        for existing in [&["--update", &update][..], &["--recover"]] {
            let error = Line::try_parse_from([&["apply", option], existing].concat()).err().map(|error| error.kind());
            assert_eq!(error, Some(clap::error::ErrorKind::ArgumentConflict), "{option} {existing:?}");
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_lost_store_does_not_end_the_command_before_its_node_runs() {
    for is_killed in [false, true] {
        let mut fixture = Fixture::new(vec![]).await;
        let mut process = fixture.apply(RESIZE);
        let down = fixture.voter_goes_down().await;

        // With one voter left that can read, the event store has no leader until the stopped voter is back.
        let others: Vec<usize> = (0..3).filter(|n| *n != down).take(if is_killed { 1 } else { 2 }).collect();
        fixture.rig.world.with(|w| others.iter().for_each(|n| w.freeze(*n)));

        if is_killed {
            drop(process);
            sleep(Duration::from_secs(60)).await;
            process = fixture.apply("--recover");
            sleep(Duration::from_secs(180)).await;
            fixture.assert_all_running();
            // The node has returned with a majority, and the other voter still hangs.
            assert_eq!(process.result().await, Ok(Exit::NodeNotRunning));
        } else {
            assert_eq!(process.result().await.unwrap_err().0, Exit::Unreachable);
        }

        fixture.assert_all_running();
        assert_eq!(checked_stops(fixture.truth), 1);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn two_commands_at_once_run_one_update() {
    let mut fixture = Fixture::new(vec![]).await;
    let first = fixture.apply(RESIZE);
    let second = fixture.apply(RESIZE);
    fixture.voter_goes_down().await;
    let late = fixture.apply(RESIZE);

    let mut exits = [first.result().await.unwrap(), second.result().await.unwrap()];
    exits.sort();

    // The loser of the race either joins the winner's update or is rejected.
    assert!(matches!(exits, [Exit::Completed, Exit::Completed | Exit::Refused]), "{exits:?}");
    assert_eq!(late.result().await, Ok(Exit::Completed));
    assert_eq!(fixture.rig.read().await.count("WorkerAssigned"), 1);
    fixture.assert_completed().await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn recover_pauses_an_update_that_a_standing_worker_runs() {
    let mut fixture = Fixture::new(vec![]).await;
    let (_worker, _stop) = fixture.standing_worker();
    let killed = fixture.apply(RESIZE);
    fixture.voter_goes_down().await;
    drop(killed);

    assert_eq!(fixture.apply("--recover").result().await, Ok(Exit::Completed));
    fixture.assert_paused_cleanly().await;

    // The standing worker does not continue by itself.
    sleep(Duration::from_secs(300)).await;
    fixture.assert_paused_cleanly().await;

    assert_eq!(fixture.apply(RESIZE).result().await, Ok(Exit::Completed));
    assert_eq!(fixture.state().await.holder.unwrap().worker.as_str(), "w1");
    fixture.assert_completed().await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_following_command_takes_over_from_a_dead_standing_worker() {
    for is_interrupted in [false, true] {
        let mut fixture = Fixture::new(vec![]).await;
        let (worker, _stop) = fixture.standing_worker();
        let following = fixture.apply(RESIZE);
        fixture.voter_goes_down().await;
        assert_eq!(fixture.state().await.holder.unwrap().worker.as_str(), "w1");

        worker.abort();
        if is_interrupted {
            // The signal arrives before the command can know that the worker is dead.
            following.signals.send_replace(Interrupt::Pause("SIGTERM"));
            assert_eq!(following.result().await, Ok(Exit::Interrupted));
            fixture.assert_paused_cleanly().await;
        } else {
            assert_eq!(following.result().await, Ok(Exit::Completed));
            fixture.assert_completed().await;
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn supersede_brings_the_node_back_even_if_its_own_request_is_refused() {
    let mut fixture = Fixture::new(vec![]).await;
    let killed = fixture.apply(RESIZE);
    fixture.voter_goes_down().await;
    drop(killed);

    let refused = format!("--target-type m6i.nonesuch --yes --supersede {}", fixture.rig.update);
    assert_eq!(fixture.apply(&refused).result().await.unwrap_or_else(|(exit, _)| exit), Exit::Refused);
    fixture.assert_paused_cleanly().await;

    let killed = fixture.apply(RESIZE);
    fixture.voter_goes_down().await;
    drop(killed);

    let superseding = format!("--target-type m6i.2xlarge --yes --supersede {}", fixture.rig.update);
    assert_eq!(fixture.apply(&superseding).result().await, Ok(Exit::Completed));
    fixture.assert_all_running();
    assert_eq!(checked_stops(fixture.truth), 5, "two stops for the first update, and three for the second");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_retry_that_waits_for_a_worker_is_run_instead_of_a_second_update() {
    let fixture = Fixture::new(vec![]).await;
    let done = serde_json::json!([{ "node": "esdb-1", "done": true }]);
    let mut retry = request("m6i.xlarge");
    retry.resumes = serde_json::from_value(done).unwrap();
    retry.target_instance_type = None;
    retry.spec = Spec::new(Operation::Restart);
    esdb_rollout::store::checkpoint::initialise(&*fixture.rig.log, uuid::Uuid::max()).await.unwrap();
    fixture.rig.append(retry.into(), 1).await;

    assert_eq!(fixture.apply("--strategy Ec2InstanceRestart --yes").result().await, Ok(Exit::Completed));
    assert_eq!(fixture.updates().await, vec![fixture.rig.update]);
    assert_eq!(fixture.truth.check(), vec![0, 1, 1]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn other_requests_are_left_to_a_standing_worker() {
    let mut fixture = Fixture::new(vec![]).await;
    let process = fixture.apply(RESIZE);
    fixture.voter_goes_down().await;

    // A request for another update arrives, which `apply` does not handle.
    let other = Rig { update: UpdateId(Uuid::from_u128(7)), ..fixture.rig.share() };
    other.append(request("m6i.2xlarge").into(), 1).await;
    assert_eq!(process.result().await, Ok(Exit::Completed));
    assert_eq!(other.read().await.outline(), "UpdateRequested\n");

    // The checkpoint passes the command's own request, and holds the other one.
    let checkpoint = Checkpoint::read(&*fixture.rig.log).await.unwrap().record.unwrap();
    assert_eq!(checkpoint.waiting, [other.update]);
    assert_eq!(checkpoint.first_unprocessed().0, 3, "the mark and two entries");

    // A standing worker runs that request.
    let (_worker, _stop) = fixture.rig.spawn(1);
    other.until_end(PATIENCE).await;
    sleep(Duration::from_secs(10)).await;

    // It also runs the next update, which continues after `apply` has been interrupted.
    let following = fixture.apply(RESIZE);
    fixture.voter_goes_down().await;
    following.signals.send_replace(Interrupt::Pause("SIGTERM"));
    assert_eq!(following.result().await, Ok(Exit::Interrupted));

    let stream = fixture.rig.until_end(PATIENCE).await;
    assert_eq!(Exit::of(stream.state()), Some(Exit::Completed));
    assert_eq!(stream.state().holder.as_ref().unwrap().worker.as_str(), "w1");
    assert_eq!(stream.count("WorkerAssigned"), 1);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn after_a_kill_with_a_node_down_the_one_next_command_is_recover() {
    let mut fixture = Fixture::new(vec![]).await;
    let process = fixture.apply(RESIZE);
    fixture.voter_goes_down().await;
    drop(process);

    sleep(Duration::from_secs(10)).await;
    assert_eq!(fixture.status().await.progress.seconds_left, None);

    sleep(Duration::from_secs(30)).await;
    let status = fixture.status().await;
    assert_eq!(
        esdb_rollout::views::steps::next_command(&status.status.steps),
        Some("esdb-rollout apply --recover --cluster prod"),
        "{status}"
    );
}
