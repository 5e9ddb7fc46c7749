//! A worker with the wrong AWS account, a wrong clock or expiring credentials, and voters with another `ClusterSize`.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use esdb_rollout_core::domain::environment::{AwsAccount, CredentialsState, WRONG_ACCOUNT};
use esdb_rollout_core::domain::ids::{Address, InstanceId, ProcessId, Revision, UpdateId};
use esdb_rollout_core::domain::instance::Instance;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::event::{ApprovalGranted, CancelRequested, CheckOutcome, RetryRequested, RollbackRequested};
use esdb_rollout_core::ports::wrapper::{AdminWrapper, FleetWrapper};
use esdb_rollout_core::ports::{CallClass, Clock, ClusterAdmin, Expected, Fleet, FleetError, NodeError, Wanted};
use esdb_rollout_rig::{Rig, Snapshot, quick_world};
use esdb_rollout_sim::model::WorldConfig;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Configuration, LIMIT, Process, Shell, append, append_request, assert_contains, park_code, seconds};

const HOOKS: &[&str] = &["drain", "refill"];
const OLD: &str = "m6i.large";

#[derive(Clone, Default)]
struct Faults {
    is_in_wrong_account: bool,
    credentials: CredentialsState,
    /// Whether EC2 rejects the credentials.
    have_expired: bool,
    /// The error of the worker's wall clock.
    hours_ahead: i64,
    /// Whether the nodes' responses lack the date with which the worker compares its clock.
    has_no_date: bool,
    /// Once the files are edited, the processes that still have the old `ClusterSize`.
    unedited: Option<BTreeSet<ProcessId>>,
    /// Whether the nodes fail to report their `ClusterSize`.
    hides_options: bool,
}

/// The ports of a worker, with faults that a test can change.
struct Machine {
    /// The same world, without the faults.
    healthy: Rig,
    faults: Mutex<Faults>,
}

impl Machine {
    /// Returns a rig whose ports go through a new machine, and that machine.
    fn on(rig: &Rig) -> (Rig, Arc<Self>) {
        let machine = Arc::new(Self { healthy: rig.share(), faults: Mutex::default() });
        (Rig { fleet: machine.clone(), admin: machine.clone(), clock: machine.clone(), ..rig.share() }, machine)
    }

    fn new(seed: u64) -> (Rig, Arc<Self>) {
        Self::on(&Rig::new(quick_world(seed)))
    }

    fn set(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.faults.lock().unwrap());
    }

    fn repair(&self) {
        self.set(|faults| *faults = Faults::default());
    }

    fn faults(&self) -> Faults {
        self.faults.lock().unwrap().clone()
    }

    fn authenticate(&self) -> Result<(), FleetError> {
        let (code, message) = if let Some(mismatch) = Fleet::account(self).mismatch() {
            (WRONG_ACCOUNT, mismatch)
        } else if self.faults().have_expired {
            ("RequestExpired", "Request has expired.".to_owned())
        } else {
            return Ok(());
        };

        Err(FleetError {
            call: "DescribeInstances".into(),
            class: CallClass::Unauthenticated,
            code: code.into(),
            message,
            request_id: None,
        })
    }
}

impl Clock for Machine {
    fn now(&self) -> Moment {
        self.healthy.clock.now()
    }

    fn wall(&self) -> Timestamp {
        self.healthy.clock.wall() + SignedDuration::from_hours(self.faults().hours_ahead)
    }
}

impl FleetWrapper for Machine {
    fn inner(&self) -> &dyn Fleet {
        &*self.healthy.fleet
    }

    fn account(&self) -> AwsAccount {
        let found = if self.faults().is_in_wrong_account { "2" } else { "1" };
        AwsAccount { configured: Some("1".into()), found: Some(found.into()) }
    }

    fn credentials_state(&self) -> CredentialsState {
        self.faults().credentials
    }

    async fn describe(&self, ids: &[InstanceId]) -> Result<Vec<Instance>, FleetError> {
        self.authenticate().and(self.healthy.fleet.describe(ids).await)
    }

    async fn find(&self, wanted: &Wanted) -> Result<Vec<Instance>, FleetError> {
        self.authenticate().and(self.healthy.fleet.find(wanted).await)
    }
}

impl AdminWrapper for Machine {
    fn inner(&self) -> &dyn ClusterAdmin {
        &*self.healthy.admin
    }

    fn node_time(&self) -> Option<Timestamp> {
        if self.faults().has_no_date { None } else { self.healthy.admin.node_time() }
    }

    async fn cluster_size(&self, node: &Address) -> Result<Option<u32>, NodeError> {
        if self.faults().hides_options {
            return Err(NodeError::Status { node: node.clone(), what: "GET /info/options".into(), status: 503 });
        }

        let process = self.healthy.world.with(|w| w.process_id((0..4).find(|n| w.address(*n) == node).unwrap()));
        let has_read_the_edit = self.faults().unedited.is_some_and(|unedited| !unedited.contains(&process));
        Ok(Some(if has_read_the_edit { 5 } else { 3 }))
    }
}

fn renewal_fails(faults: &mut Faults) {
    faults.credentials =
        CredentialsState::RenewalFails { cause: "the session has ended".into(), remedy: "run `aws login`".into() };
}

/// Requests a resize, or the strategy in `options`.
async fn request(rig: &Rig, mut options: Value) {
    options["cluster"] = json!("prod");
    if options.get("strategy").is_none() {
        options["targetInstanceType"] = json!("m6i.xlarge");
    }
    append_request(rig, options).await;
}

async fn start(rig: &Rig, options: Value) -> (Arc<Shell>, Process) {
    request(rig, options).await;
    let shell = Shell::new(rig);
    let worker = shell.worker(rig, 0, HOOKS);
    (shell, worker)
}

/// Starts a worker that has its own name, and therefore its own heartbeats.
fn another_worker(shell: &Arc<Shell>, rig: &Rig, number: u128) -> Process {
    let mut worker = rig.worker(number);
    worker.writer.worker = format!("w{number}").as_str().into();
    let commands = Arc::new(Configuration { shell: shell.clone(), hooks: HOOKS, refused: None });
    let (task, stop) = rig.spawn_with(worker, commands);
    Process { task, stop }
}

/// Checks that the update is parked with `code` after three minutes, and has requested `stops` stops.
async fn expect_park(rig: &Rig, code: &str, stops: usize) -> Snapshot {
    sleep(seconds(180)).await;
    let stream = rig.read().await;
    assert_eq!(park_code(&stream), Some(code), "{stream}");
    assert_eq!(stream.count("InstanceStopRequested"), stops, "{stream}");
    stream
}

async fn retry(rig: &Rig, stream: &Snapshot) {
    let retry: RetryRequested = serde_json::from_value(json!({ "answers": stream.state().parked_at })).unwrap();
    rig.append(retry.into(), 9).await;
}

async fn ends_as(rig: &Rig, verdict: &str) -> Snapshot {
    rig.until_end(seconds(1200)).await.assert_verdict(verdict)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_in_the_wrong_account_is_offered_before_it_is_rejected() {
    for (has_right_worker, verdict) in [(true, "completed"), (false, "rejected")] {
        let (wrong, machine) = Machine::new(760);
        machine.set(|f| f.is_in_wrong_account = true);
        let (shell, _worker) = start(&wrong, json!({ "nodes": ["esdb-4"] })).await;

        wrong.until("WorkerAssigned", 1).await;
        let _right = has_right_worker.then(|| another_worker(&shell, &machine.healthy, 2));
        let stream = ends_as(&wrong, verdict).await;
        assert_eq!(stream.lines().contains("awsAccountDiffers"), !has_right_worker, "{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn workers_in_the_wrong_account_run_no_hook_and_leave_the_update_to_another() {
    let (wrong, machine) = Machine::new(761);
    machine.set(|f| f.is_in_wrong_account = true);
    let (shell, worker) = start(&machine.healthy, json!({})).await;

    shell.until("refill", 1).await;
    drop(worker);
    let _wrong = [2, 3].map(|number| another_worker(&shell, &wrong, number));
    let stream = expect_park(&wrong, "awsAccountDiffers", 1).await;
    assert_eq!(shell.runs("refill").len(), 1, "{stream}");
    assert_eq!(stream.count("WorkerAssigned"), 2, "{stream}");

    let _right = another_worker(&shell, &machine.healthy, 4);
    ends_as(&wrong, "completed").await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_instance_whose_node_still_responds_keeps_its_type() {
    for crashes in [false, true] {
        // Another account has instances with the same addresses, and the configuration names no account.
        let other = Rig::new(quick_world(763));
        let rig = Rig { fleet: other.fleet.clone(), ..Rig::new(quick_world(762)) };
        let (shell, mut _worker) = start(&rig, json!({})).await;
        if crashes {
            rig.until("InstanceStopRequested", 1).await;
            sleep(seconds(1)).await;
            _worker = shell.worker(&rig, 1, HOOKS);
        }

        let stream = ends_as(&rig, "failed").await;
        assert!(stream.lines().contains("instanceNotTheNodes"), "{stream}");
        other.world.with(|w| assert_eq!([0, 1, 2, 3].map(|n| w.instance_type(n)), [OLD; 4], "{stream}"));
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_wrong_clock_delays_only_a_scheduled_update() {
    // A start time makes the update a scheduled one, even if it has passed.
    let past = json!("2025-12-31T23:55:00Z");
    for (not_before, is_waived, has_no_date, waits) in [
        (&past, false, false, true),
        (&past, true, false, false),
        (&past, false, true, false),
        (&Value::Null, false, false, false),
    ] {
        let (rig, machine) = Machine::new(764);
        machine.set(|f| {
            f.hours_ahead = 2;
            f.has_no_date = has_no_date;
        });
        request(&rig, json!({ "notBefore": not_before, "nodes": ["esdb-4"] })).await;
        if is_waived {
            let waiver = json!({ "answers": 0, "check": "clockDiffers", "why": "a proxy sets the date" });
            append(&rig, rig.update.stream().as_str(), Expected::after(Some(Revision(0))), "CheckWaived", waiver).await;
        }

        let _worker = Shell::new(&rig).worker(&rig, 0, &[]);
        if waits {
            sleep(seconds(600)).await;
            assert_eq!(rig.read().await.recorded().len(), 1);
            machine.repair();
        }
        let stream = ends_as(&rig, "completed").await;
        let check = stream.state().plan.as_ref().unwrap().checks.iter().find(|check| check.code == "clockDiffers");
        assert_eq!(check.unwrap().outcome == Some(CheckOutcome::Passed), waits, "{stream}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_clock_that_jumps_between_two_nodes_blocks_the_next_but_no_rollback() {
    for rolls_back in [false, true] {
        let (rig, machine) = Machine::new(765);
        let window = json!({ "cron": "0 * * * *", "minutes": 10, "timeZone": "UTC" });
        let _running = start(&rig, json!({ "window": window })).await;

        rig.until("InstanceStarted", 1).await;
        machine.set(|f| f.hours_ahead = -2);
        let stream = expect_park(&rig, "clockDiffers", 1).await;
        assert!(stream.lines().contains("clock is 2 h behind"), "{stream}");

        if rolls_back {
            rig.append(RollbackRequested::default().into(), 2).await;
            assert_eq!(ends_as(&rig, "cancelled").await.count("InstanceStopRequested"), 2);
        } else {
            machine.set(|f| f.hours_ahead = 0);
            rig.until_end(LIMIT).await.assert_completed();
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_failing_renewal_lets_the_stopped_node_start_and_a_retry_covers_one_node() {
    let (rig, machine) = Machine::new(766);
    let _running = start(&rig, json!({})).await;

    rig.until("InstanceStopRequested", 1).await;
    machine.set(renewal_fails);
    let stream = expect_park(&rig, "credentialsExpiring", 1).await;
    assert_contains(stream.status(), &["the session has ended", "aws login"]);
    assert_eq!(stream.count("NodeSelected"), 1, "{stream}");
    assert_eq!(stream.count("NodeUpdated"), 1, "{stream}");

    // A retry permits one more stop.
    retry(&rig, &stream).await;
    expect_park(&rig, "credentialsExpiring", 2).await;

    machine.repair();
    assert_eq!(ends_as(&rig, "completed").await.count("UpdateParked"), 2);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_renewal_that_fails_after_the_selection_leaves_the_node_serving_and_undrained() {
    let (rig, machine) = Machine::new(767);
    let (shell, _worker) = start(&rig, json!({ "strategy": "Ec2InstanceRestartWithCapacity" })).await;

    rig.until("TagRequested", 1).await;
    machine.set(renewal_fails);
    let stream = expect_park(&rig, "credentialsExpiring", 0).await;
    assert!(shell.drained().is_empty(), "{stream}");
    assert_eq!(rig.world.with(|w| w.reservations().len()), 0, "{stream}");

    machine.repair();
    rig.until("InstanceStopRequested", 1).await;
    assert_eq!(shell.drained(), ["esdb-4"]);
    ends_as(&rig, "completed").await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn cached_credentials_park_only_if_they_are_not_replaced_within_a_minute_of_their_expiry() {
    let rejected: fn(&mut Faults) = |f| f.have_expired = true;
    let session_ends: fn(&mut Faults) = |f| {
        f.have_expired = true;
        renewal_fails(f);
    };
    let still_accepted: fn(&mut Faults) = |_| {};

    // What happens at the expiry, the seconds until the credentials are replaced, and the number of parks.
    let cases = [(rejected, 50, 0), (rejected, 80, 1), (session_ends, 80, 1), (still_accepted, 80, 1)];

    for from in ["UpdateRequested", "TagRequested"] {
        for (at_expiry, replaced_after, parks) in cases {
            let (rig, machine) = Machine::new(772);
            let (shell, _worker) = start(&rig, json!({ "nodes": ["esdb-4"] })).await;

            rig.until(from, 1).await;
            let at = machine.healthy.clock.wall() + seconds(200);
            machine.set(|f| f.credentials = CredentialsState::Cached { at, remedy: "run `aws login`".into() });
            sleep(seconds(200)).await;
            machine.set(at_expiry);
            sleep(seconds(replaced_after)).await;

            let stream = rig.read().await;
            assert_eq!(stream.count("InstanceStopRequested"), 0, "{stream}");
            assert_eq!(stream.count("UpdateParked"), parks, "{stream}");

            if let Some(parked) = &stream.state().parked {
                assert!(parked.remedy.contains("aws login"), "{stream}");
                assert!(shell.drained().is_empty(), "{stream}");
            }

            machine.repair();
            let stream = ends_as(&rig, "completed").await;
            assert_eq!(stream.count("UpdateParked"), parks, "{stream}");
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn credentials_that_expire_unannounced_park_after_two_minutes_while_no_node_is_out() {
    for (from, times) in [("ApprovalAwaited", 1), ("NodeSelected", 2)] {
        let (rig, machine) = Machine::new(773);
        let (shell, _worker) = start(&rig, json!({ "nodes": ["esdb-4", "esdb-1"], "gates": ["eachNode"] })).await;

        // The credentials expire either before the approval, or after the selection of the second node.
        rig.until("ApprovalAwaited", 1).await;
        machine.set(|f| f.have_expired = from == "ApprovalAwaited");
        let awaited = rig.read().await.state().awaited.as_ref().unwrap().revision;
        let approval: ApprovalGranted = serde_json::from_value(json!({ "answers": awaited, "by": "ann" })).unwrap();
        rig.append(approval.into(), 9).await;
        rig.until(from, times).await;
        machine.set(|f| f.have_expired = true);

        sleep(seconds(110)).await;
        assert_eq!(rig.read().await.count("UpdateParked"), 0);

        sleep(seconds(50)).await;
        let stream = rig.read().await;
        let parked = stream.state().parked.as_ref().unwrap_or_else(|| panic!("not parked\n{stream}"));
        assert_eq!(parked.code, "credentialsRefused", "{stream}");
        assert!(parked.found.contains("RequestExpired"), "{stream}");
        assert!(shell.drained().is_empty(), "{stream}");

        machine.repair();
        assert_eq!(ends_as(&rig, "completed").await.count("UpdateParked"), 1);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_fixed_expiry_is_compared_with_the_time_that_the_node_took_before() {
    let (rig, machine) = Machine::new(768);
    let expires_in = |time| {
        let at = machine.healthy.clock.wall() + seconds(time);
        machine.set(|f| {
            f.credentials = CredentialsState::Expiring { at, remedy: "log in".into() };
            f.hours_ahead = -2;
        });
    };

    // It is unknown how long the node takes, so ten minutes may not be enough.
    let restart = json!({ "strategy": "Ec2InstanceRestart", "nodes": ["esdb-4"] });
    expires_in(600);
    let _running = start(&rig, restart.clone()).await;
    let stream = expect_park(&rig, "credentialsExpiring", 0).await;
    retry(&rig, &stream).await;
    ends_as(&rig, "completed").await;
    sleep(seconds(5)).await;

    // After the first update it is known that ten minutes are enough.
    expires_in(600);
    let next = Rig { update: UpdateId(uuid::Uuid::from_u128(2)), ..rig.share() };
    request(&next, json!({ "why": "again", "strategy": restart["strategy"], "nodes": restart["nodes"] })).await;
    assert_eq!(ends_as(&next, "completed").await.count("UpdateParked"), 0);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_scavenge_and_the_resignation_of_a_failed_canary_are_exempt() {
    // A scavenge completes although the renewal fails.
    let (rig, machine) = Machine::new(769);
    machine.set(renewal_fails);
    let running = start(&rig, json!({ "strategy": "Scavenge" })).await;
    ends_as(&rig, "completed").await;
    drop(running);

    // A failed canary gives up the leadership, and only the stop of its rollback is blocked.
    let (rig, machine) =
        Machine::on(&Rig::new(WorldConfig { instance_type: "m6i.2xlarge".into(), ..quick_world(752) }));
    rig.world.with(|w| w.set_leader_load(8.0));
    let _running = start(&rig, json!({ "canary": { "seconds": 20 } })).await;

    rig.until("CanaryStarted", 1).await;
    machine.set(renewal_fails);
    machine.set(|f| f.unedited = Some(BTreeSet::new()));
    assert_eq!(expect_park(&rig, "credentialsExpiring", 2).await.count("CanaryReplaced"), 1);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_pending_edit_of_cluster_size_blocks_the_second_voter_until_the_first_is_restarted() {
    let (rig, machine) = Machine::new(770);
    // Every process that starts from now on has the new `ClusterSize`.
    machine.set(|f| f.unedited = Some(rig.world.with(|w| (0..4).map(|n| w.process_id(n)).collect())));
    let _running = start(&rig, json!({ "strategy": "Ec2InstanceRestart" })).await;

    // The replica and one voter are restarted. Neither a retry nor unreadable options permit another stop.
    let stream = expect_park(&rig, "clusterSizeDiffers", 2).await;
    retry(&rig, &stream).await;
    machine.set(|f| f.hides_options = true);
    let stream = expect_park(&rig, "clusterSizeDiffers", 2).await;
    let voter = stream.state().order[1].to_string();
    assert!(stream.lines().contains(&format!("restart {voter} by hand")), "{stream}");

    // The new process cannot be queried, which blocks nothing.
    rig.world.with(|w| w.kill(w.config().names.iter().position(|name| *name == voter).unwrap()));
    sleep(seconds(120)).await;
    assert_eq!(rig.read().await.verdict(), "running", "the wait for the restarted voter needs no operator");
    ends_as(&rig, "completed").await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn these_parks_also_block_a_rollback_but_never_a_cancellation() {
    type Inject = fn(&mut Faults);

    // The fault, the code of its park, and the number of stops until then.
    let faults: [(Inject, &str, usize); 3] = [
        (renewal_fails, "credentialsExpiring", 2),
        (|f| f.unedited = Some(BTreeSet::new()), "clusterSizeDiffers", 3),
        (|f| f.is_in_wrong_account = true, "awsAccountDiffers", 2),
    ];

    for (fault, code, stops) in faults {
        let (rig, machine) = Machine::new(771);
        let _running = start(&rig, json!({ "dwellSeconds": 60 })).await;
        rig.until("NodeUpdated", 2).await;
        sleep(seconds(30)).await;

        machine.set(fault);
        rig.append(RollbackRequested::default().into(), 2).await;
        expect_park(&rig, code, stops).await;

        rig.append(CancelRequested::default().into(), 3).await;
        ends_as(&rig, "cancelled").await;
    }
}
