//! Table-driven tests of how an update reacts to EC2 failures, one row per failure. They run in process, with
//! realistic durations in virtual time. Named faults are those of `rehearse --fault`.

use std::time::Duration;

use esdb_rollout::domain::instance::{FENCE_TAG, Instance, InstanceState};
use esdb_rollout::exit::Exit;
use esdb_rollout::sim::model::{Fault, Reachability, WorldConfig};
use esdb_rollout::sim::world::World;
use esdb_rollout::update::event::{Event, ResumeRequested, UpdateRequested};
use esdb_rollout::update::state::{End, State};
use esdb_rollout::views::progress::Progress;
use esdb_rollout::views::timeline::Line;
use esdb_rollout::worker::Stop;
use serde_json::{Value, json};

use esdb_rollout_rig::{Rig, Snapshot, Truth, request, world};

const TARGET: &str = "m6i.xlarge";

/// What the operator does about an update that needs attention.
enum Intervention {
    Nothing,
    /// Fixes the cause of the failure. The update then continues automatically.
    FixCause,
    /// Reboots the unresponsive instance.
    Reboot,
    /// Resumes the update, which accepts the external change.
    Resume,
    /// Starts the instance that was stopped externally.
    Start,
    /// Starts that instance, then resumes the update.
    StartAndResume,
}

struct Row {
    name: &'static str,
    faults: Vec<Fault>,
    /// Request fields other than the cluster and the target type.
    fields: Value,
    /// `completed`, `failed CODE`, `parked CODE` or `paused`.
    verdict: &'static str,
    exit: u8,
    /// Text that the history or the status must contain when the verdict is reached.
    expected: &'static [&'static str],
    /// Text that they must not contain.
    forbidden: &'static [&'static str],
    intervention: Intervention,
    /// The verdict after the operator has acted.
    then: &'static str,
}

impl Row {
    fn new(name: &'static str, verdict: &'static str, exit: u8, expected: &'static [&'static str]) -> Row {
        let intervention = Intervention::Nothing;
        Row { name, faults: vec![], fields: json!({}), verdict, exit, expected, forbidden: &[], intervention, then: "" }
    }

    fn named(name: &'static str, verdict: &'static str, exit: u8, expected: &'static [&'static str]) -> Row {
        let faults = Fault::by_name(name, &config(), TARGET).into_iter().collect();
        Row { faults, ..Row::new(name, verdict, exit, expected) }
    }

    /// A row in which `action` fails `times` times with `code`.
    fn calls(
        action: &str,
        code: &'static str,
        times: u32,
        verdict: &'static str,
        exit: u8,
        expected: &'static [&'static str],
    ) -> Row {
        let faults = vec![Fault::CallFails { action: action.into(), code: code.into(), times }];
        Row { faults, ..Row::new(code, verdict, exit, expected) }
    }

    fn with_fields(self, fields: Value) -> Row {
        Row { fields, ..self }
    }

    fn without(self, forbidden: &'static [&'static str]) -> Row {
        Row { forbidden, ..self }
    }

    fn then(self, intervention: Intervention, then: &'static str) -> Row {
        Row { intervention, then, ..self }
    }
}

/// Realistic EC2 durations and a small database.
fn config() -> WorldConfig {
    WorldConfig { load_bytes_per_second: 50_000, initial_log_bytes: 10_000_000, ..world(31) }
}

fn verdict(state: &State) -> String {
    match &state.end {
        Some(End::Completed(_)) => "completed".into(),
        Some(End::Failed(e)) => format!("failed {}", e.code),
        Some(other) => format!("{other:?}"),
        None => match (&state.parked, &state.paused) {
            (Some(p), _) => format!("parked {}", p.code),
            (None, Some(_)) => "paused".into(),
            (None, None) => "running".into(),
        },
    }
}

fn not_running(state: &State) -> usize {
    match &state.end {
        Some(End::Completed(e)) => e.not_running.len(),
        Some(End::Failed(e)) => e.not_running.len(),
        Some(End::Cancelled(_) | End::Rejected(_) | End::Superseded(_)) | None => 0,
    }
}

fn down(rig: &Rig) -> Vec<usize> {
    rig.world.with(|w| (0..w.node_count()).filter(|n| w.instance_state(*n) != InstanceState::Running).collect())
}

/// Waits until the update ends, or until it has needed an operator for ten minutes. No transient fault lasts that long.
async fn settled(rig: &Rig) -> Snapshot {
    let mut stream = rig.read().await;
    let mut waits_since = None;
    for _ in 0..2 * 3600 / 5 {
        let state = stream.state();
        if state.end.is_some() {
            return stream;
        }

        // `Exit::Waiting` also applies during a retry, before the history has the reason, so require a park or a pause.
        let is_halted = state.parked.is_some() || state.paused.is_some();
        if is_halted && Exit::of(state) == Some(Exit::Waiting) {
            let now = rig.clock.now();
            if now.since(*waits_since.get_or_insert(now)) > Duration::from_secs(600) {
                return stream;
            }
        }

        tokio::time::sleep(Duration::from_secs(5)).await;
        rig.refresh(&mut stream).await;
    }
    panic!("the update did not settle\n{stream}");
}

async fn act(rig: &Rig, intervention: &Intervention) {
    let resume = || Event::ResumeRequested(ResumeRequested { by: Some("ann".into()), why: None });
    match intervention {
        Intervention::Nothing => {}
        Intervention::FixCause => rig.world.with(|w| w.cease_faults()),
        Intervention::Reboot => rig.world.with(|w| {
            let stuck = (0..w.node_count()).find(|n| w.is_stuck(*n)).expect("an unresponsive node");
            let id = w.instance_of(stuck).clone();
            w.reboot_instance(&id).unwrap();
        }),
        Intervention::Resume => rig.append(resume(), 7).await,
        Intervention::Start => start(rig),
        Intervention::StartAndResume => {
            start(rig);
            tokio::time::sleep(Duration::from_secs(120)).await;
            rig.append(resume(), 7).await;
        }
    }
}

fn start(rig: &Rig) {
    rig.world.with(|w| {
        let id = w.instance_of(stopped_node(w)).clone();
        w.start_instances(&[id]).unwrap();
    });
}

/// Everything that an operator can read: the raw events, their `history` rows, and the final `status`.
fn rendered(rig: &Rig, stream: &Snapshot) -> String {
    let events: String = stream.recorded().iter().map(|r| format!("{}\n", Line::of(r))).collect();
    let status = Progress::of(rig.update, stream.state(), stream.recorded(), rig.clock.wall());
    format!("{}{events}{status}", stream.lines())
}

async fn check_row(row: Row) {
    let rig = Rig::new(WorldConfig { faults: row.faults, ..config() });
    let truth: Truth = rig.watch_truth();
    let mut spec = serde_json::to_value(request(TARGET)).unwrap();
    spec.as_object_mut().unwrap().extend(row.fields.as_object().unwrap().clone());
    let spec: UpdateRequested = serde_json::from_value(spec).unwrap();
    rig.append(spec.into(), 1).await;
    let (worker, stop) = rig.spawn(0);
    let name = row.name;
    let mut stream = settled(&rig).await;
    let mut shown = rendered(&rig, &stream);
    assert_eq!(verdict(stream.state()), row.verdict, "{name}\n{shown}");
    assert_eq!(Exit::of(stream.state()).map(Exit::code), Some(row.exit), "{name}\n{shown}");
    for expected in row.expected {
        assert!(shown.contains(expected), "{name}: `{expected}` is missing\n{shown}");
    }

    for forbidden in row.forbidden {
        assert!(!shown.contains(forbidden), "{name}: `{forbidden}` is present\n{shown}");
    }

    // The history must name every node that is down.
    for n in down(&rig) {
        let named = format!("esdb-{}", n + 1);
        let is_alert =
            |l: &str| ["UpdateParked", "ForeignChangeSeen", "InstanceStartFailed"].iter().any(|w| l.contains(w));
        assert!(stream.state().end.is_none(), "{name}: the update ended with {named} down\n{shown}");
        assert!(shown.lines().any(|l| is_alert(l) && l.contains(&named)), "{name}: {named} is down\n{shown}");
    }

    if !row.then.is_empty() {
        act(&rig, &row.intervention).await;
        stream = settled(&rig).await;
        shown = rendered(&rig, &stream);
        assert_eq!(verdict(stream.state()), row.then, "{name}, after the intervention\n{shown}");
        assert_eq!(down(&rig), Vec::<usize>::new(), "{name}\n{shown}");
    }

    let silent =
        rig.world.with(|w| (0..w.node_count()).filter(|n| w.reachability(*n) != Reachability::Answers).count());
    assert_eq!(not_running(stream.state()), silent, "{name}\n{shown}");
    let tagged =
        rig.world.with(|w| w.facts().instances.iter().filter(|i| i.details.tags.contains_key(FENCE_TAG)).count());
    assert!(stream.state().end.is_none() || tagged == 0, "{name}: {tagged} tags are left\n{shown}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

/// One row for each fault of `rehearse --fault`, with a default request.
fn named() -> Vec<Row> {
    let n = Row::named;
    vec![
        n("capacity", "failed InsufficientInstanceCapacity", 4, &["InstanceStartFailed", "NodeRolledBack"]),
        n("start-capacity", "completed", 0, &["InsufficientInstanceCapacity"]),
        n("falls-back-to-stopped", "completed", 0, &["Server.InsufficientInstanceCapacity"]),
        n("capacity-both-ways", "failed InsufficientInstanceCapacity", 4, &["instanceWillNotStart", "NodeRolledBack"]),
        n("start-unsupported", "failed Unsupported", 4, &["NodeRolledBack"]),
        n(
            "quota",
            "failed VcpuLimitExceeded",
            4,
            &["NodeRolledBack", "failed: VcpuLimitExceeded: EC2 error: \"You have requested more vCPU"],
        ),
        n("kms", "parked instanceWillNotStart", 7, &["Client.InternalError", "type=\"m6i.large\""])
            .then(Intervention::FixCause, "failed Client.InternalError"),
        n("host-fault", "completed", 0, &["Server.InternalError"]),
        n("throttled", "completed", 0, &[]),
        n("credentials-expire", "completed", 0, &["RequestExpired", "instanceUnseen"]),
        n("stop-hangs", "completed", 0, &["instanceStopsNot"]),
        n("no-rejoin", "parked nodeSilent", 7, &["did not respond within"]).then(Intervention::Reboot, "completed"),
        n("stays-silent", "completed", 0, &[]),
        n("exits-once", "completed", 0, &[]),
        n("data-lost", "failed dataLost", 4, &["CaughtUp", "NodeFailed"]),
        n("resign-ignored", "completed", 0, &["LeadershipTransferred"]),
        n("leader-reelected", "completed", 0, &["LeadershipTransferred"]),
        // The second voter is still frozen at the end.
        n("store-lost", "failed storeLost", 5, &["NodeRolledBack"]),
        n("store-hangs", "failed storeLost", 4, &["NodeRolledBack"]),
        // A call that was never made must not be reported as having an unknown outcome.
        n("store-slow", "failed storeLost", 4, &["storeSlow", "NodeRolledBack"])
            .without(&["EC2 has not confirmed", "it is not known yet whether"]),
        n("store-stalls", "completed", 0, &[]),
        n("foreign-type", "paused", 7, &["ForeignChangeSeen", "m6i.2xlarge"]).then(Intervention::Resume, "completed"),
        n("foreign-stop", "paused", 7, &["Client.UserInitiatedShutdown; User initiated (2026-01-01 00:"])
            .then(Intervention::Resume, "completed"),
        n("scheduled-stop", "parked replicaFailed", 7, &["AWS stopped it for a scheduled event"])
            .then(Intervention::Start, "completed"),
    ]
}

async fn check_rows(rows: impl IntoIterator<Item = Row>) {
    for row in rows {
        check_row(row).await;
    }
}

#[test]
fn every_named_fault_has_a_row_with_its_listed_outcome() {
    let names: Vec<&str> = Fault::NAMES.iter().map(|(name, _)| *name).collect();
    let rows = named();
    assert_eq!(rows.iter().map(|r| r.name).collect::<Vec<_>>(), names);
    for row in rows {
        assert_eq!(Fault::ends(row.name), row.verdict, "{}", row.name);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn named_start_faults() {
    check_rows(named().into_iter().take(8)).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn named_api_stop_and_process_faults() {
    check_rows(named().into_iter().skip(8).take(7)).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn named_leader_store_and_external_faults() {
    check_rows(named().into_iter().skip(15)).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn request_options_change_the_outcome() {
    let n = Row::named;
    let c = Row::calls;
    check_rows([
        n("capacity", "completed", 0, &["InsufficientInstanceCapacity"])
            .with_fields(json!({ "fallbackTypes": ["m6i.2xlarge"] }))
            .without(&["capacityAwaited"]),
        // When the target type is abandoned, the result names the fallback type.
        c("StartInstances", "InvalidParameterValue", 3, "completed", 0, &["running as m6i.2xlarge"])
            .with_fields(json!({ "fallbackTypes": ["m6i.2xlarge"] })),
        n("capacity", "parked heldAfterFailure", 7, &["NodeRolledBack"]).with_fields(json!({ "onFailure": "hold" })),
        n("no-rejoin", "completed", 0, &["InstanceRebooted"]).with_fields(json!({ "onSilentNode": "reboot" })),
        // A voter that is stopped externally between two node updates is reported and stays stopped.
        Row {
            faults: vec![Fault::SomebodyStops {
                node: 0,
                reason: "Server.ScheduledStop".into(),
                after: Duration::from_secs(30),
            }],
            ..Row::new("stopped between two nodes", "paused", 7, &["ForeignChangeSeen", "AWS stopped it"])
        }
        .with_fields(json!({ "dwellSeconds": 120 }))
        .then(Intervention::StartAndResume, "completed"),
        n("quota", "failed VcpuLimitExceeded", 4, &[])
            .with_fields(json!({ "fallbackTypes": ["m6i.xlarge"], "onFailure": "rollBackAll" })),
    ])
    .await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn transient_errors_only_delay_the_update() {
    let c = Row::calls;
    check_rows([
        c("StopInstances", "IncorrectInstanceState", 2, "completed", 0, &[]),
        c("ModifyInstanceAttribute", "IncorrectInstanceState", 2, "completed", 0, &[]),
        c("StartInstances", "IncorrectInstanceState", 2, "completed", 0, &["IncorrectInstanceState"]),
        c("DescribeInstances", "InvalidInstanceID.NotFound", 4, "completed", 0, &[]),
        c("StartInstances", "InvalidInstanceID.NotFound", 2, "completed", 0, &["InvalidInstanceID.NotFound"]),
        c("StartInstances", "RequestLimitExceeded", 6, "completed", 0, &["RequestLimitExceeded"]),
        c("StopInstances", "RequestLimitExceeded", 4, "completed", 0, &["ec2Refused"]),
        // EC2 is eventually consistent and may validate a start against the old type, so one error causes no fallback.
        c("StartInstances", "InvalidParameterValue", 1, "completed", 0, &["InvalidParameterValue"])
            .with_fields(json!({ "fallbackTypes": ["m6i.2xlarge"] }))
            .without(&["running as"]),
        c("StartInstances", "VcpuLimitExceeded", 2, "completed", 0, &["VcpuLimitExceeded"]),
        // Credentials that are renewed in time cause neither a failure nor a fallback.
        c("StopInstances", "RequestExpired", 3, "completed", 0, &["credentialsRefused"]),
        c("ModifyInstanceAttribute", "AuthFailure", 3, "completed", 0, &["credentialsRefused"]),
        c("StartInstances", "ExpiredToken", 3, "completed", 0, &["credentialsRefused"]),
        // Another client is tagging the same instance.
        c("CreateTags", "ConcurrentTagAccess", 2, "completed", 0, &["ec2Refused"]),
        c("DeleteTags", "ConcurrentTagAccess", 2, "completed", 0, &["ec2Refused"]),
    ])
    .await;
}

/// A call fails ten times. What then happens to the node depends on which call it is.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_call_is_attempted_at_most_ten_times() {
    let silent = |code: &'static str, times, verdict, exit, expected| {
        let mut row = Row::named("no-rejoin", verdict, exit, expected).with_fields(json!({ "onSilentNode": "reboot" }));
        row.faults.push(Fault::CallFails { action: "RebootInstances".into(), code: code.into(), times });
        row
    };
    let c = Row::calls;
    for (code, failed) in
        [("RequestLimitExceeded", "failed RequestLimitExceeded"), ("RequestExpired", "failed RequestExpired")]
    {
        check_rows([
            c("CreateTags", code, 9, "completed", 0, &[]),
            c("CreateTags", code, 10, "failed fenceNotWritten", 4, &["ForeignChangeSeen"]),
            c("StopInstances", code, 9, "completed", 0, &[]),
            c("StopInstances", code, 10, "failed stopRefused", 4, &["ForeignChangeSeen"]),
            c("ModifyInstanceAttribute", code, 9, "completed", 0, &[]),
            c("ModifyInstanceAttribute", code, 10, failed, 4, &["NodeRolledBack"]),
            c("StartInstances", code, 9, "completed", 0, &[]),
            c("StartInstances", code, 10, failed, 4, &["NodeRolledBack"]),
            silent(code, 9, "completed", 0, &["InstanceRebooted"]),
            silent(code, 10, "parked nodeSilent", 7, &["InstanceRebooted"]).then(Intervention::Reboot, "completed"),
        ])
        .await;
    }
}

const MARKETPLACE: &str = "waiting: instanceWillNotStart: i-0000000000000000d cannot start as m6i.large: the account must accept the terms of the image's product (OptInRequired); EC2 error: \"In order to use this AWS Marketplace";

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn permanent_errors_roll_back_or_alert() {
    let c = Row::calls;
    let falls = |reason: &'static str, times, verdict, exit, expected| Row {
        faults: vec![Fault::FallsBackToStopped { node: Some(0), reason: reason.into(), times }],
        ..Row::new(reason, verdict, exit, expected)
    };

    let starts = |code: &'static str, verdict, expected| Row {
        faults: vec![Fault::StartFails { instance_type: TARGET.into(), code: code.into(), times: u32::MAX }],
        ..Row::new(code, verdict, 4, expected)
    };
    let every = |code: &'static str, minutes: u64, verdict, expected| Row {
        faults: vec![Fault::EveryStartFails { code: code.into(), for_: Duration::from_secs(60 * minutes) }],
        ..Row::new(code, verdict, 4, expected)
    };

    check_rows([
        // The stop is denied permanently, so the node stays in service.
        c("StopInstances", "UnauthorizedOperation", 1, "failed stopRefused", 4, &["ForeignChangeSeen", "stopRefused"]),
        c("StopInstances", "OperationNotPermitted", 1, "failed stopRefused", 4, &["ForeignChangeSeen", "stopRefused"]),
        // Tagging fails before anything has changed.
        c("CreateTags", "TagLimitExceeded", 1, "failed fenceNotWritten", 4, &["ForeignChangeSeen"]),
        c("CreateTags", "TagPolicyViolation", 1, "failed fenceNotWritten", 4, &["ForeignChangeSeen"]),
        // The permission to change the type is revoked. The node can still start with its original type.
        c("ModifyInstanceAttribute", "UnauthorizedOperation", u32::MAX, "failed UnauthorizedOperation", 4, &[]),
        // Without permission to start, no other type helps: the update alerts at once, and retries until it is allowed.
        c("StartInstances", "UnauthorizedOperation", 4, "failed UnauthorizedOperation", 4, &["instanceWillNotStart"]),
        // EC2's error message tells the operator what to fix.
        Row { exit: 7, ..every("OptInRequired", 600, "parked instanceWillNotStart", &[MARKETPLACE]) }
            .then(Intervention::FixCause, "failed OptInRequired"),
        every("PendingVerification", 1, "failed PendingVerification", &["instanceWillNotStart"]),
        starts("ReservationCapacityExceeded", "failed ReservationCapacityExceeded", &[]),
        starts("InsufficientHostCapacity", "failed InsufficientHostCapacity", &[]),
        starts("InvalidParameterCombination", "failed InvalidParameterCombination", &[]),
        falls("Client.VolumeLimitExceeded", 1, "failed Client.VolumeLimitExceeded", 4, &["NodeRolledBack"]),
        falls("Client.InvalidSnapshot.NotFound", u32::MAX, "parked instanceWillNotStart", 7, &[])
            .then(Intervention::FixCause, "failed Client.InvalidSnapshot.NotFound"),
    ])
    .await;
}

/// After a zone runs out of a type, its next node skips that type. If a retry succeeds, all nodes get the target type.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_type_that_a_zone_lacks_is_not_tried_first_by_the_next_node_there() {
    // There are three zones, and the first has two nodes.
    for (times, failed, spare) in [(u32::MAX, 3 * 3, 4), (2, 2, 0)] {
        let code = "InsufficientInstanceCapacity".to_owned();
        let faults = vec![Fault::StartFails { instance_type: TARGET.into(), code, times }];
        let rig = Rig::new(WorldConfig { faults, ..config() });
        let spec = json!({ "cluster": "prod", "targetInstanceType": TARGET, "fallbackTypes": ["m6i.2xlarge"] });

        let stream = rig.run_to_end(serde_json::from_value(spec).unwrap(), Duration::from_secs(3600)).await;
        let shown = rendered(&rig, &stream);
        let fails = stream.lines().matches("InstanceStartFailed").count();
        let spares = rig.world.with(|w| (0..w.node_count()).filter(|n| w.instance_type(*n) == "m6i.2xlarge").count());
        assert_eq!(verdict(stream.state()), "completed", "{shown}");
        assert_eq!(fails, failed, "{shown}");
        assert_eq!(spares, spare, "{shown}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_slow_start_alerts_and_then_continues() {
    let rig = Rig::new(WorldConfig { ec2_start: Duration::from_secs(11 * 60), ..config() });
    let spec = json!({ "cluster": "prod", "targetInstanceType": TARGET, "nodes": ["esdb-4"] });
    let stream = rig.run_to_end(serde_json::from_value(spec).unwrap(), Duration::from_secs(3600)).await;
    let shown = stream.lines();
    assert_eq!(verdict(stream.state()), "completed", "{shown}");
    assert!(shown.contains("instanceStartsNot"), "{shown}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_terminated_instance_is_named_and_nothing_else_is_touched() {
    let rig = Rig::new(config());
    let truth = rig.watch_truth();
    rig.append(request(TARGET).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    // The instance is in `stopped` for only 100 ms.
    let n = loop {
        match rig.world.with(|w| (0..w.node_count()).find(|n| w.instance_state(*n) == InstanceState::Stopped)) {
            Some(n) => break n,
            None => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    };

    rig.world.with(|w| {
        let id = w.instance_of(n).clone();
        let is = w.describe_instances(&[id]).unwrap().remove(0);
        w.follow_instance(n, &Instance { state: InstanceState::Terminated, ..is });
    });

    let stream = rig.until_end(Duration::from_secs(3600)).await;
    assert_eq!(verdict(stream.state()), "failed instanceTerminated", "{stream}");
    assert_eq!(not_running(stream.state()), 1, "{stream}");
    assert_eq!(Exit::of(stream.state()), Some(Exit::NodeNotRunning), "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    assert_eq!(truth.check(), [0, 0, 0, 1], "{stream}");
}

/// A voter in another region does not block an update of the other nodes.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_member_unknown_to_ec2_can_be_excluded_but_counts_for_the_quorum() {
    let others = json!({ "nodes": ["esdb-1", "esdb-2", "esdb-4"] });
    let rows = [
        (json!({}), false, Err("noInstance")),
        (json!({ "nodes": ["10.0.1.3:2113"] }), false, Err("noInstance")),
        (others.clone(), true, Err("quorumMargin")),
        (others, false, Ok([1, 1, 0, 1])),
    ];

    for (fields, silent, ends) in rows {
        let rig = Rig::new(config());
        let truth = rig.watch_truth();

        rig.world.with(|w| {
            w.move_abroad(2);
            if silent {
                w.freeze(2);
            }
        });
        let mut spec = serde_json::to_value(request(TARGET)).unwrap();
        spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());

        let spec: UpdateRequested = serde_json::from_value(spec).unwrap();
        let stream = rig.run_to_end(spec, Duration::from_secs(3600)).await;
        let shown = rendered(&rig, &stream);
        match ends {
            Ok(stops) => {
                assert_eq!(verdict(stream.state()), "completed", "{shown}");
                assert_eq!(not_running(stream.state()), 0, "{shown}");
                assert_eq!(truth.check(), stops, "{shown}");
            }
            Err(code) => {
                let refused =
                    matches!(&stream.state().end, Some(End::Rejected(e)) if e.reasons.iter().any(|r| r.code == code));
                assert!(refused, "{code}: {shown}");
                assert_eq!(truth.check(), [0; 4], "{shown}");
            }
        }
    }
}

/// While a zone is impaired, EC2 cannot describe all instances in one call. No further node may be stopped.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_stopped_node_is_restarted_while_another_zone_is_impaired() {
    let zone = "eu-west-1b";
    for step in [InstanceState::Stopping, InstanceState::Stopped] {
        let rig = Rig::new(config());
        let truth = rig.watch_truth();
        rig.append(request(TARGET).into(), 1).await;
        let (worker, stop) = rig.spawn(0);
        while rig.world.with(|w| w.instance_state(3) != step) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }

        rig.world.with(|w| w.impair_zone(zone, true));
        rig.until("CaughtUp", 1).await;
        tokio::time::sleep(Duration::from_secs(600)).await;
        let stream = rig.read().await;
        let shown = rendered(&rig, &stream);
        assert_eq!(rig.world.with(|w| w.instance_type(3).to_owned()), TARGET, "{shown}");
        assert!(!shown.contains("instanceUnseen") && shown.contains("describingInstances"), "{shown}");
        assert_eq!(truth.stops(), [0, 0, 0, 1], "{shown}");

        rig.world.with(|w| w.impair_zone(zone, false));
        let stream = settled(&rig).await;
        assert_eq!(verdict(stream.state()), "completed", "{}", rendered(&rig, &stream));

        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
        truth.check();
    }
}

/// Other automation starts the stopped instance before its type is changed. The update pauses until it is resumed.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_external_start_is_reported_as_an_external_change() {
    for (fields, then) in [(json!({}), "completed"), (json!({ "nodes": ["esdb-4"] }), "completed")] {
        let rig = Rig::new(config());
        let truth = rig.watch_truth();
        let mut spec = serde_json::to_value(request(TARGET)).unwrap();
        spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        rig.append(serde_json::from_value::<UpdateRequested>(spec).unwrap().into(), 1).await;
        let (worker, stop) = rig.spawn(0);
        while rig.world.with(|w| (0..w.node_count()).all(|n| w.instance_state(n) != InstanceState::Stopped)) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }

        start(&rig);
        let stream = settled(&rig).await;
        let shown = rendered(&rig, &stream);
        assert_eq!(verdict(stream.state()), "paused", "{shown}");
        assert!(
            shown.contains("instanceStarted: the instance was started outside this update")
                && !shown.contains("storeLost"),
            "{shown}"
        );

        act(&rig, &Intervention::Resume).await;
        let stream = settled(&rig).await;
        assert_eq!(verdict(stream.state()), then, "{}", rendered(&rig, &stream));
        let types = rig.world.with(|w| stream.state().order.len() == w.node_count() || w.instance_type(3) == TARGET);
        assert!(types, "the type is changed after the resume");

        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
        truth.check();
    }
}

/// EC2 can return an instance to `stopped` between two polls, so that only its state reason shows why.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_start_that_is_never_seen_pending_quotes_the_state_reason() {
    let texts = async |reason: &str| {
        let faults = vec![Fault::FallsBackToStopped { node: None, reason: reason.into(), times: u32::MAX }];
        let rig = Rig::new(WorldConfig { faults, ec2_start: Duration::ZERO, ..world(31) });
        rig.append(request(TARGET).into(), 1).await;
        let _worker = rig.spawn(0);

        let stream = rig.read_after("UpdateParked").await;
        let state = stream.state();
        let failures = &state.in_hand.as_ref().unwrap().failed_starts;
        assert!(failures.iter().all(|failed| failed.code == "startDidNotHappen" && failed.again), "{failures:?}");

        let lines = stream.lines();
        let delay = lines.lines().find(|line| line.contains("StepDelayed") && line.contains("startFailed")).unwrap();
        let parked = state.parked.as_ref().unwrap();
        (failures.len(), [delay.to_owned(), format!("{}; {}", parked.found, parked.remedy)])
    };

    let (starts, with_cause) = texts("Client.InternalError").await;
    for text in with_cause {
        assert!(text.contains("KMS key of the instance's volumes (Client.InternalError)"), "{text}");
        assert!(text.contains("allow the worker's role") && !text.contains("modify-instance-attribute"), "{text}");
    }

    let (starts_after_a_stop, [delay, alert]) = texts("Client.UserInitiatedShutdown").await;
    assert!(!delay.contains("UserInitiatedShutdown"), "{delay}");
    assert!(!alert.contains("UserInitiatedShutdown") && alert.contains("modify-instance-attribute"), "{alert}");
    assert_eq!(starts, starts_after_a_stop);
}

fn stopped_node(w: &World) -> usize {
    (0..w.node_count()).find(|n| w.instance_state(*n) == InstanceState::Stopped).expect("a stopped instance")
}
