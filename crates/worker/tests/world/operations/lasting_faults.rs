//! Members that fail during an update and are never repaired.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use esdb_rollout_core::domain::cluster::{MemberEntry, View};
use esdb_rollout_core::domain::ids::{Address, InstanceId};
use esdb_rollout_core::domain::instance::{Instance, InstanceState};
use esdb_rollout_core::event::{CancelRequested, ResumeRequested, RetryRequested, RollbackRequested};
use esdb_rollout_core::ports::wrapper::{AdminWrapper, FleetWrapper};
use esdb_rollout_core::ports::{ClusterAdmin, Fleet, FleetError, NodeError};
use esdb_rollout_rig::{Rig, Snapshot, quick_world, world};
use esdb_rollout_sim::model::{Fault, WorldConfig};
use esdb_rollout_sim::world::World;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Process, REPLICA, Shell, append_request, assert_contains, park_code, seconds};

pub(super) const OLD: &str = "m6i.large";
pub(super) const NEW: &str = "m6i.xlarge";

/// A lasting fault of the node with this index.
type Damage = fn(&mut World, usize);

fn stop(w: &mut World, n: usize) {
    w.stop_instances(&[w.instance_of(n).clone()]).unwrap();
}

pub(super) fn terminate(w: &mut World, n: usize) {
    let mut instance = w.describe_instances(&[w.instance_of(n).clone()]).unwrap().remove(0);
    instance.state = InstanceState::Terminated;
    w.follow_instance(n, &instance);
}

/// Stops the instance, and makes every start of it fail.
fn break_volume(w: &mut World, n: usize) {
    stop(w, n);
    let reason = "Client.InvalidSnapshot.NotFound".to_owned();
    w.add_fault(Fault::FallsBackToStopped { node: Some(n), reason, times: u32::MAX });
}

/// Starts a resize, or the strategy in `options`, with drain hooks.
pub(super) async fn start(rig: &Rig, mut options: Value) -> (Arc<Shell>, Process) {
    options["cluster"] = json!("prod");
    if options.get("strategy").is_none() {
        options["targetInstanceType"] = json!(NEW);
    }
    append_request(rig, options).await;
    let shell = Shell::new(rig);
    let worker = shell.worker(rig, 0, &["drain", "refill"]);
    (shell, worker)
}

/// A cluster with these numbers of voters and read-only replicas.
pub(super) fn sized(voters: usize, replicas: usize, config: WorldConfig) -> Rig {
    let addresses = (1..=voters + replicas).map(|n| Address::new(format!("10.0.1.{n}"), 2113)).collect();
    let names = (1..=voters + replicas).map(|n| format!("esdb-{n}")).collect();
    Rig::new(WorldConfig { voters, replicas, addresses, names, ..config })
}

/// The instance type of each node.
pub(super) fn types(rig: &Rig) -> Vec<String> {
    rig.world.with(|w| (0..w.node_count()).map(|n| w.instance_type(n).to_owned()).collect())
}

pub(super) fn last_follower(rig: &Rig) -> usize {
    rig.world.with(|w| (0..w.config().voters).rfind(|n| w.leader() != Some(*n)).unwrap())
}

pub(super) async fn ended_within_minutes(rig: &Rig, minutes: u64) -> Snapshot {
    rig.until_end(seconds(60 * minutes)).await
}

/// Waits for the park after a replica's failure, and runs the `retry` that the status advises.
async fn retry_without_the_replica(rig: &Rig) -> Snapshot {
    let stream = rig.read_after("UpdateParked").await;
    let alert = &stream.status()["notices"][0];
    assert_eq!(alert["code"], "replicaFailed", "{stream}");
    assert_eq!(alert["command"], format!("esdb-rollout retry {}", rig.update));

    let retry: RetryRequested = serde_json::from_value(json!({ "answers": stream.state().parked_at })).unwrap();
    rig.append(retry.into(), 7).await;
    stream
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_voter_is_finished_beside_a_dead_replica_and_retry_continues_without_it() {
    for damage in [World::shutdown, stop, terminate] {
        let rig = Rig::new(quick_world(750));
        let (shell, _worker) = start(&rig, json!({})).await;

        // The replica is updated, and fails while the first voter is stopped.
        rig.until("InstanceStopped", 2).await;
        rig.world.with(|w| damage(w, REPLICA));
        sleep(seconds(120)).await;
        let stream = rig.read().await;
        for event in ["NodeSelected", "NodeUpdated", "Untagged"] {
            assert_eq!(stream.count(event), 2, "{event}\n{stream}");
        }
        assert!(shell.drained().is_empty(), "{stream}");

        retry_without_the_replica(&rig).await;
        let stream = ended_within_minutes(&rig, 10).await;
        assert_eq!(stream.verdict(), "completed", "{stream}");
        assert_eq!(stream.warnings(), vec!["replicaLeftOut"], "{stream}");
        assert_eq!(types(&rig), [NEW; 4]);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_node_returns_with_a_majority_but_the_next_one_needs_every_voter() {
    let rig = sized(5, 0, quick_world(751));
    let (shell, _worker) = start(&rig, json!({ "nodes": ["esdb-2", "esdb-3"] })).await;

    rig.until("InstanceStarted", 1).await;
    let follower = last_follower(&rig);
    rig.world.with(|w| w.shutdown(follower));
    sleep(seconds(300)).await;

    let stream = rig.read().await;
    assert_eq!(stream.count("NodeSelected"), 1, "{stream}");
    assert_eq!(stream.count("NodeUpdated"), 1, "{stream}");
    assert!(shell.drained().is_empty(), "{stream}");

    rig.append(CancelRequested::default().into(), 2).await;
    assert_eq!(ended_within_minutes(&rig, 1).await.verdict(), "cancelled");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_failed_canary_resigns_beside_a_dead_replica() {
    let rig = Rig::new(WorldConfig { instance_type: "m6i.2xlarge".into(), ..quick_world(752) });
    rig.world.with(|w| w.set_leader_load(8.0));
    let _running = start(&rig, json!({ "canary": { "seconds": 20 } })).await;

    rig.until("CanaryStarted", 1).await;
    rig.world.with(|w| w.shutdown(REPLICA));
    rig.until("CanaryFailed", 1).await;
    sleep(seconds(40)).await;
    let leader = rig.world.with(|w| w.leader()).unwrap();
    assert_eq!(types(&rig)[leader], "m6i.2xlarge", "{}", rig.read().await);

    ended_within_minutes(&rig, 5).await;
    assert_eq!(types(&rig)[..3], ["m6i.2xlarge"; 3]);
}

/// EC2 an hour after a termination.
pub(super) struct ForgetsTerminated(pub Arc<dyn Fleet>);

impl FleetWrapper for ForgetsTerminated {
    fn inner(&self) -> &dyn Fleet {
        &*self.0
    }

    async fn describe(&self, ids: &[InstanceId]) -> Result<Vec<Instance>, FleetError> {
        let mut instances = self.0.describe(ids).await?;
        instances.retain(|instance| instance.state != InstanceState::Terminated);
        Ok(instances)
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_rollback_restores_every_voter_and_names_a_replica_that_it_cannot_start() {
    let cases: [(Damage, bool); 4] = [(World::shutdown, true), (stop, true), (terminate, false), (break_volume, false)];
    for (damage, is_repaired) in cases {
        let rig = Rig::new(quick_world(753));
        let rig = Rig { fleet: Arc::new(ForgetsTerminated(rig.fleet.clone())), ..rig };
        let (shell, worker) = start(&rig, json!({ "gates": ["beforeLeader"] })).await;

        // The replica fails between two workers, after every node but the leader is resized.
        rig.until("ApprovalAwaited", 1).await;
        sleep(seconds(30)).await;
        drop(worker);
        rig.world.with(|w| damage(w, REPLICA));
        let _worker = shell.worker(&rig, 1, &["drain", "refill"]);
        sleep(seconds(90)).await;

        rig.append(RollbackRequested::default().into(), 2).await;
        let stream = ended_within_minutes(&rig, 15).await;
        assert_eq!(stream.verdict(), "cancelled", "{stream}");
        assert_eq!(stream.count("UpdateParked"), 0, "{stream}");
        assert_eq!(types(&rig), [OLD, OLD, OLD, if is_repaired { OLD } else { NEW }], "{stream}");

        let warnings = stream.update().warnings();
        let is_named = warnings.iter().any(|warning| warning.code == "replicaLeftOut" && warning.node.0 == "esdb-4");
        assert_eq!(is_named, !is_repaired, "{stream}");
        assert_eq!(stream.count("Tagged"), stream.count("Untagged"), "{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_scavenge_that_leaves_a_replica_out_does_not_complete() {
    let rig = sized(3, 2, quick_world(754));
    let _running = start(&rig, json!({ "strategy": "Scavenge" })).await;

    // The second replica, esdb-5, fails while the first is scavenged.
    rig.until("TaskStarted", 1).await;
    rig.world.with(|w| w.shutdown(4));
    let parked = retry_without_the_replica(&rig).await;
    assert!(parked.state().parked.as_ref().unwrap().remedy.contains("deleted data stays"), "{parked}");

    let stream = ended_within_minutes(&rig, 15).await;
    let status = stream.status();
    assert_eq!(stream.verdict(), "failed", "{stream}");
    assert_eq!(stream.count("NodeUpdated"), 4, "{stream}");
    assert!(status["remedy"].as_str().unwrap().contains("esdb-5"), "{status}");
    assert!(!status.to_string().contains("erased"), "{status}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn cancel_gives_up_only_a_replica_that_was_down_before_its_stop() {
    for was_down in [true, false] {
        let rig = Rig::new(quick_world(755));
        if was_down {
            rig.world.with(|w| w.shutdown(REPLICA));
            sleep(seconds(30)).await;
        }
        let _running = start(&rig, json!({})).await;

        rig.until("InstanceStopped", 1).await;
        rig.append(CancelRequested::default().into(), 2).await;

        // For 45 minutes, every new process of the replica is shut down.
        for _ in 0..2 * 45 * 60 {
            rig.world.with(|w| w.shutdown(REPLICA));
            sleep(seconds(1) / 2).await;
        }

        let stream = rig.read().await;
        assert_eq!(stream.verdict(), if was_down { "cancelled" } else { "parked" }, "{stream}");
        assert_eq!(rig.world.with(|w| w.instance_state(REPLICA)), InstanceState::Running);
        assert_eq!(&*types(&rig)[REPLICA], OLD);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_voter_that_an_operator_has_started_gets_five_minutes() {
    for boots in [true, false] {
        let rig = Rig::new(WorldConfig { boot: seconds(60), ..world(756) });
        let _running = start(&rig, json!({})).await;

        rig.until("CaughtUp", 1).await;
        let follower = last_follower(&rig);
        rig.world.with(|w| stop(w, follower));
        rig.until("UpdatePaused", 1).await;
        sleep(seconds(30)).await;

        // An operator starts the voter, and resumes the update.
        rig.world.with(|w| {
            if !boots {
                w.add_fault(Fault::StaysSilent { node: follower, for_: None });
            }
            w.start_instances(&[w.instance_of(follower).clone()]).unwrap()
        });
        let started = rig.clock.now();
        rig.append(ResumeRequested::default().into(), 2).await;

        rig.until("NodeSelected", 2).await;
        let waited = rig.clock.now().since(started).as_secs();
        let expected_seconds = if boots { 85..130 } else { 300..340 };
        assert!(expected_seconds.contains(&waited), "{waited} s\n{}", rig.read().await);

        if boots {
            assert_eq!(ended_within_minutes(&rig, 20).await.count("ApprovalAwaited"), 0);
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_wait_for_two_crashing_voters_says_why_nothing_overrides_it() {
    let rig = Rig::new(quick_world(757));
    let _running = start(&rig, json!({})).await;
    rig.until("InstanceStopped", 1).await;

    for n in [1, 2, 1, 2, 1, 2] {
        rig.world.with(|w| w.kill(n));
        sleep(seconds(15)).await;
    }

    sleep(seconds(65)).await;
    let waiting = rig.read().await.status()["waiting"].to_string();
    assert_contains(waiting, &["voterRestarted", "lose the quorum", "esdb-rollout cancel"]);
}

/// Gossip that lists one more live voter, once it has joined.
struct FourthVoter {
    inner: Arc<dyn ClusterAdmin>,
    has_joined: AtomicBool,
}

impl AdminWrapper for FourthVoter {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.inner
    }

    async fn gossip(&self, node: &Address) -> Result<View, NodeError> {
        let mut view = self.inner.gossip(node).await?;
        if !self.has_joined.load(Ordering::SeqCst) {
            return Ok(view);
        }

        // Each voter lists a copy of its own entry under the new address.
        if let Some(voter) = view.own().filter(|own| !own.is_read_only_replica).cloned() {
            view.members.push(MemberEntry { address: Address::new("10.0.1.9", 2113), ..voter });
        }
        Ok(view)
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_remedy_names_a_voter_that_has_taken_the_place_of_the_current_node() {
    let rig = sized(3, 0, quick_world(758));
    let admin = Arc::new(FourthVoter { inner: rig.admin.clone(), has_joined: AtomicBool::new(false) });
    let follower = last_follower(&rig);
    let rig = Rig { admin: admin.clone(), ..rig };
    let _running = start(&rig, json!({ "nodes": [format!("esdb-{}", follower + 1)] })).await;

    rig.until("NodeRejoined", 1).await;
    admin.has_joined.store(true, Ordering::SeqCst);
    for _ in 0..10 {
        rig.world.with(|w| w.kill(follower));
        sleep(seconds(3)).await;
    }

    let stream = rig.read().await;
    let remedy = &stream.state().parked.as_ref().unwrap_or_else(|| panic!("{stream}")).remedy;
    assert!(remedy.contains("10.0.1.9:2113"), "{remedy}");
    assert!(!remedy.contains("esdb-rollout rollback"), "{remedy}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_result_names_a_voter_whose_server_is_dead() {
    for (is_cancelled, is_taken_over) in [(false, false), (true, false), (true, true)] {
        let rig = sized(5, 0, quick_world(751));
        // With a second node, the update waits at the gate, where it is cancelled.
        let nodes = if is_cancelled { vec!["esdb-2", "esdb-3"] } else { vec!["esdb-2"] };
        let (shell, mut _worker) = start(&rig, json!({ "nodes": nodes, "gates": ["afterFirst"] })).await;

        rig.until(if is_cancelled { "ApprovalAwaited" } else { "InstanceStarted" }, 1).await;
        sleep(seconds(if is_cancelled { 60 } else { 0 })).await;

        let follower = last_follower(&rig);
        rig.world.with(|w| w.shutdown(follower));
        sleep(seconds(3)).await;
        if is_taken_over {
            _worker = shell.worker(&rig, 1, &["drain", "refill"]);
        }

        if is_cancelled {
            rig.append(CancelRequested::default().into(), 2).await;
        }

        let stream = ended_within_minutes(&rig, 2).await;
        assert_eq!(stream.status()["notRunning"], json!([format!("esdb-{}", follower + 1)]), "{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_rollback_of_a_finished_update_plans_and_takes_a_dead_replica_last() {
    let rig = Rig::new(quick_world(759));
    rig.world.with(|w| w.shutdown(REPLICA));
    sleep(seconds(30)).await;
    let _running = start(&rig, json!({ "rollbackOf": uuid::Uuid::max() })).await;

    let stream = ended_within_minutes(&rig, 15).await;
    assert_eq!(stream.state().plan.as_ref().unwrap().order[3].0, "esdb-4", "{stream}");
    assert!(stream.lines().contains("so it goes last"), "{stream}");
}

async fn assert_parks_within_minutes(rig: &Rig, minutes: u64, code: &str) {
    sleep(seconds(60 * minutes)).await;
    let stream = rig.read().await;
    assert_eq!(park_code(&stream), Some(code), "{stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_command_that_no_worker_has_any_more_raises_an_alert() {
    let rig = sized(3, 0, quick_world(760));
    super::start(&rig, &super::patch()).await;
    let shell = Shell::new(&rig);
    let worker = shell.worker(&rig, 0, &[]);

    rig.until("CaughtUp", 1).await;
    drop(worker);
    let (without_commands, _stop) = rig.spawn(1);
    assert_parks_within_minutes(&rig, 65, "commandUnknown").await;

    // A worker that has the command continues.
    without_commands.abort();
    let _worker = shell.worker(&rig, 2, &[]);
    assert_eq!(ended_within_minutes(&rig, 10).await.verdict(), "completed");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_short_window_does_not_hide_a_lasting_delay() {
    let rig = sized(5, 0, quick_world(751));
    let window = json!({ "cron": "*/15 * * * *", "minutes": 8, "timeZone": "UTC" });
    let _running = start(&rig, json!({ "nodes": ["esdb-2", "esdb-3"], "window": window })).await;

    rig.until("InstanceStarted", 1).await;
    let follower = last_follower(&rig);
    rig.world.with(|w| w.shutdown(follower));
    assert_parks_within_minutes(&rig, 20, "agreementAwaited").await;
}
