//! What an update does when EC2 fails, and where it ends: one row a failure, in process, at real durations and in virtual time. The names are
//! those of `rehearse --fault`, whose `list` says where each ends.

use std::time::Duration;

use esdb_rollout::domain::instance::{FENCE_TAG, Instance, InstanceState};
use esdb_rollout::exit::Exit;
use esdb_rollout::sim::model::{Fault, WorldConfig};
use esdb_rollout::sim::world::World;
use esdb_rollout::update::event::{Event, ResumeRequested, UpdateRequested};
use esdb_rollout::update::state::{End, Recorded, State, fold};
use esdb_rollout::views::progress::Progress;
use esdb_rollout::views::timeline::Line;
use esdb_rollout::worker::Stop;
use serde_json::{Value, json};

use esdb_rollout_rig::{Rig, Truth, lines, request, world};

const TARGET: &str = "m6i.xlarge";

/// What somebody does about an update that waits.
enum Person {
    /// Nobody needs to do anything.
    Nobody,
    /// What failed is mended, whatever it was; the update goes on by itself.
    Mends,
    /// The machine is rebooted by hand.
    Reboots,
    /// Says that it shall go on with what is there.
    Resumes,
    /// Starts what somebody stopped.
    Starts,
    /// The same, and says that it shall go on.
    StartsAndResumes,
}

struct Row {
    name: &'static str,
    faults: Vec<Fault>,
    /// What the request says beside cluster and type.
    asks: Value,
    /// `completed`, `failed CODE`, `parked CODE` or `paused`.
    verdict: &'static str,
    exit: u8,
    /// What stands in the history by then.
    told: &'static [&'static str],
    /// What must not.
    untold: &'static [&'static str],
    person: Person,
    /// The verdict after that.
    then: &'static str,
}

impl Row {
    fn new(name: &'static str, verdict: &'static str, exit: u8, told: &'static [&'static str]) -> Row {
        let person = Person::Nobody;
        Row { name, faults: vec![], asks: json!({}), verdict, exit, told, untold: &[], person, then: "" }
    }

    fn named(name: &'static str, verdict: &'static str, exit: u8, told: &'static [&'static str]) -> Row {
        let faults = Fault::by_name(name, &config(), TARGET).into_iter().collect();
        Row { faults, ..Row::new(name, verdict, exit, told) }
    }

    /// These calls are refused, so often, with this code.
    fn calls(
        action: &str,
        code: &'static str,
        times: u32,
        verdict: &'static str,
        exit: u8,
        told: &'static [&'static str],
    ) -> Row {
        let faults = vec![Fault::CallFails { action: action.into(), code: code.into(), times }];
        Row { faults, ..Row::new(code, verdict, exit, told) }
    }

    fn asking(self, asks: Value) -> Row {
        Row { asks, ..self }
    }

    fn without(self, untold: &'static [&'static str]) -> Row {
        Row { untold, ..self }
    }

    fn then(self, person: Person, then: &'static str) -> Row {
        Row { person, then, ..self }
    }
}

/// EC2 takes its real time; the database is small.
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

/// Waits for the end; or, where none comes, for an update that began to wait for a person longer ago than anything lasts that is over by
/// itself, and does so still.
async fn settled(rig: &Rig) -> (Vec<Recorded>, State) {
    let (mut history, mut state, mut waits_since) = (Vec::new(), State::default(), None);
    for _ in 0..2 * 3600 / 5 {
        if rig.read_on(&mut history).await {
            state = fold(&history);
        }
        let now = rig.clock.now();
        // While it is tried again a person is needed as well, and the history says for what as soon as that has failed.
        let stands = state.parked.is_some() || state.paused.is_some();
        let waits = stands && Exit::of(&state) == Some(Exit::Waiting);
        if state.end.is_some() || waits && now.since(*waits_since.get_or_insert(now)) > Duration::from_secs(600) {
            return (history, state);
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
    panic!("it comes to nothing\n{}", lines(&rig.history().await));
}

async fn act(rig: &Rig, person: &Person) {
    let resume = || Event::ResumeRequested(ResumeRequested { by: Some("ann".into()), why: None });
    match person {
        Person::Nobody => {}
        Person::Mends => rig.world.with(|w| w.cease_faults()),
        Person::Reboots => rig.world.with(|w| {
            let stuck = (0..w.node_count()).find(|n| w.is_stuck(*n)).expect("a silent node");
            let id = w.instance_of(stuck).clone();
            w.reboot_instance(&id).unwrap();
        }),
        Person::Resumes => rig.append(resume(), 7).await,
        Person::Starts => start(rig),
        Person::StartsAndResumes => {
            start(rig);
            tokio::time::sleep(Duration::from_secs(120)).await;
            rig.append(resume(), 7).await;
        }
    }
}

fn start(rig: &Rig) {
    rig.world.with(|w| {
        let id = w.instance_of(down_of(w)).clone();
        w.start_instances(&[id]).unwrap();
    });
}

/// What a person can read: each event, what `history` says of it, and what `status` says in the end.
fn told(rig: &Rig, history: &[Recorded], state: &State) -> String {
    let events: String = history.iter().map(|r| format!("{}\n", Line::of(r))).collect();
    let status = Progress::of(rig.update, state, history, rig.clock.wall());
    format!("{}{events}{status}", lines(history))
}

async fn play(row: Row) {
    let rig = Rig::new(WorldConfig { faults: row.faults, ..config() });
    let truth: Truth = rig.watch_truth();
    let mut asked = serde_json::to_value(request(TARGET)).unwrap();
    asked.as_object_mut().unwrap().extend(row.asks.as_object().unwrap().clone());
    let asked: UpdateRequested = serde_json::from_value(asked).unwrap();
    rig.append(asked.into(), 1).await;
    let (worker, stop) = rig.spawn(0);
    let name = row.name;
    let (mut history, mut state) = settled(&rig).await;
    let mut shown = told(&rig, &history, &state);
    assert_eq!(verdict(&state), row.verdict, "{name}\n{shown}");
    assert_eq!(Exit::of(&state).map(Exit::code), Some(row.exit), "{name}\n{shown}");
    for told in row.told {
        assert!(shown.contains(told), "{name}: `{told}` is not told\n{shown}");
    }
    for untold in row.untold {
        assert!(!shown.contains(untold), "{name}: `{untold}` is told\n{shown}");
    }
    // Nothing is down but what the history names.
    for n in down(&rig) {
        let named = format!("esdb-{}", n + 1);
        let loud = |l: &str| ["UpdateParked", "ForeignChangeSeen", "InstanceStartFailed"].iter().any(|w| l.contains(w));
        assert!(state.end.is_none(), "{name}: it ends with {named} down\n{shown}");
        assert!(shown.lines().any(|l| loud(l) && l.contains(&named)), "{name}: {named} is down\n{shown}");
    }
    if !row.then.is_empty() {
        act(&rig, &row.person).await;
        (history, state) = settled(&rig).await;
        shown = told(&rig, &history, &state);
        assert_eq!(verdict(&state), row.then, "{name}, after a person came\n{shown}");
        assert_eq!(down(&rig), Vec::<usize>::new(), "{name}\n{shown}");
    }
    assert_eq!(not_running(&state), down(&rig).len(), "{name}\n{shown}");
    let tagged =
        rig.world.with(|w| w.facts().instances.iter().filter(|i| i.details.tags.contains_key(FENCE_TAG)).count());
    assert!(state.end.is_none() || tagged == 0, "{name}: {tagged} tags are left\n{shown}");
    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    truth.check();
}

/// Every name of `rehearse --fault`, with the request's defaults.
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
            &["NodeRolledBack", "failed: VcpuLimitExceeded: EC2 says \"You have requested more vCPU"],
        ),
        n("kms", "parked instanceWillNotStart", 7, &["Client.InternalError", "type=\"m6i.large\""])
            .then(Person::Mends, "failed Client.InternalError"),
        n("host-fault", "completed", 0, &["Server.InternalError"]),
        n("throttled", "completed", 0, &[]),
        n("credentials-expire", "completed", 0, &["RequestExpired", "instanceUnseen"]),
        n("stop-hangs", "completed", 0, &["instanceStopsNot"]),
        n("no-rejoin", "parked nodeSilent", 7, &["has not answered"]).then(Person::Reboots, "completed"),
        n("stays-silent", "completed", 0, &[]),
        n("exits-once", "completed", 0, &[]),
        n("data-lost", "failed dataLost", 4, &["CaughtUp", "NodeFailed"]),
        n("resign-ignored", "completed", 0, &["LeadershipTransferred"]),
        n("leader-reelected", "completed", 0, &["LeadershipTransferred"]),
        n("store-lost", "failed storeLost", 4, &["NodeRolledBack"]),
        n("store-hangs", "failed storeLost", 4, &["NodeRolledBack"]),
        // What was never called has no unknown outcome.
        n("store-slow", "failed storeLost", 4, &["storeSlow", "NodeRolledBack"])
            .without(&["EC2 has not said whether", "it is not known yet whether"]),
        n("store-stalls", "completed", 0, &[]),
        n("foreign-type", "paused", 7, &["ForeignChangeSeen", "m6i.2xlarge"]).then(Person::Resumes, "completed"),
        n("foreign-stop", "paused", 7, &["Client.UserInitiatedShutdown; User initiated (2026-01-01 00:"])
            .then(Person::Resumes, "completed"),
        n("scheduled-stop", "parked otherInstanceOff", 7, &["AWS stopped it for a scheduled event"])
            .then(Person::Starts, "completed"),
    ]
}

async fn play_all(rows: impl IntoIterator<Item = Row>) {
    for row in rows {
        play(row).await;
    }
}

#[test]
fn every_name_is_played_and_the_list_says_where_it_ends() {
    let names: Vec<&str> = Fault::NAMES.iter().map(|(name, _)| *name).collect();
    let rows = named();
    assert_eq!(rows.iter().map(|r| r.name).collect::<Vec<_>>(), names);
    for row in rows {
        assert_eq!(Fault::ends(row.name), row.verdict, "{}", row.name);
    }
}

#[tokio::test(start_paused = true)]
async fn names_that_keep_a_start_from_succeeding() {
    play_all(named().into_iter().take(8)).await;
}

#[tokio::test(start_paused = true)]
async fn names_of_calls_stops_and_processes() {
    play_all(named().into_iter().skip(8).take(7)).await;
}

#[tokio::test(start_paused = true)]
async fn names_of_leaders_stores_and_other_people() {
    play_all(named().into_iter().skip(15)).await;
}

#[tokio::test(start_paused = true)]
async fn what_a_request_says_decides() {
    let (n, c) = (Row::named, Row::calls);
    play_all([
        n("capacity", "completed", 0, &["InsufficientInstanceCapacity"])
            .asking(json!({ "fallbackTypes": ["m6i.2xlarge"] }))
            .without(&["capacityAwaited"]),
        // Where the type is given up, the end says which node has another.
        c("StartInstances", "InvalidParameterValue", 3, "completed", 0, &["running as m6i.2xlarge"])
            .asking(json!({ "fallbackTypes": ["m6i.2xlarge"] })),
        n("capacity", "parked heldAfterFailure", 7, &["NodeRolledBack"]).asking(json!({ "onFailure": "hold" })),
        n("no-rejoin", "completed", 0, &["InstanceRebooted"]).asking(json!({ "onSilentNode": "reboot" })),
        // What somebody stops while nothing is in hand stays stopped, and is named.
        Row {
            faults: vec![Fault::SomebodyStops {
                node: 3,
                reason: "Server.ScheduledStop".into(),
                after: Duration::from_secs(30),
            }],
            ..Row::new("stopped between two nodes", "paused", 7, &["ForeignChangeSeen", "AWS stopped it"])
        }
        .asking(json!({ "dwellSeconds": 120 }))
        .then(Person::StartsAndResumes, "completed"),
        n("quota", "failed VcpuLimitExceeded", 4, &[])
            .asking(json!({ "fallbackTypes": ["m6i.xlarge"], "onFailure": "rollBackAll" })),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn what_passes_costs_time_and_nothing_else() {
    let c = Row::calls;
    play_all([
        c("StopInstances", "IncorrectInstanceState", 2, "completed", 0, &[]),
        c("ModifyInstanceAttribute", "IncorrectInstanceState", 2, "completed", 0, &[]),
        c("StartInstances", "IncorrectInstanceState", 2, "completed", 0, &["IncorrectInstanceState"]),
        c("DescribeInstances", "InvalidInstanceID.NotFound", 4, "completed", 0, &[]),
        c("StartInstances", "InvalidInstanceID.NotFound", 2, "completed", 0, &["InvalidInstanceID.NotFound"]),
        c("StartInstances", "RequestLimitExceeded", 6, "completed", 0, &["RequestLimitExceeded"]),
        c("StopInstances", "RequestLimitExceeded", 4, "completed", 0, &["ec2Refused"]),
        // EC2 judges by what was true before the change of type, which it has not seen everywhere yet: no type is given up for that.
        c("StartInstances", "InvalidParameterValue", 1, "completed", 0, &["InvalidParameterValue"])
            .asking(json!({ "fallbackTypes": ["m6i.2xlarge"] }))
            .without(&["running as"]),
        c("StartInstances", "VcpuLimitExceeded", 2, "completed", 0, &["VcpuLimitExceeded"]),
        // Credentials that are renewed: nothing has failed, and the type is as good as before.
        c("StopInstances", "RequestExpired", 3, "completed", 0, &["credentialsRefused"]),
        c("ModifyInstanceAttribute", "AuthFailure", 3, "completed", 0, &["credentialsRefused"]),
        c("StartInstances", "ExpiredToken", 3, "completed", 0, &["credentialsRefused"]),
        // Somebody else writes tags of the same instance.
        c("CreateTags", "ConcurrentTagAccess", 2, "completed", 0, &["ec2Refused"]),
        c("DeleteTags", "ConcurrentTagAccess", 2, "completed", 0, &["ec2Refused"]),
    ])
    .await;
}

/// A call is made ten times in a step, and what then becomes of the node depends on what it is for.
#[tokio::test(start_paused = true)]
async fn ten_tries_of_a_call_and_no_more() {
    let silent = |code: &'static str, times, verdict, exit, told| {
        let mut row = Row::named("no-rejoin", verdict, exit, told).asking(json!({ "onSilentNode": "reboot" }));
        row.faults.push(Fault::CallFails { action: "RebootInstances".into(), code: code.into(), times });
        row
    };
    let c = Row::calls;
    for (code, failed) in
        [("RequestLimitExceeded", "failed RequestLimitExceeded"), ("RequestExpired", "failed RequestExpired")]
    {
        play_all([
            c("CreateTags", code, 9, "completed", 0, &[]),
            c("CreateTags", code, 10, "failed fenceNotWritten", 4, &["ForeignChangeSeen"]),
            c("StopInstances", code, 9, "completed", 0, &[]),
            c("StopInstances", code, 10, "failed stopRefused", 4, &["ForeignChangeSeen"]),
            c("ModifyInstanceAttribute", code, 9, "completed", 0, &[]),
            c("ModifyInstanceAttribute", code, 10, failed, 4, &["NodeRolledBack"]),
            c("StartInstances", code, 9, "completed", 0, &[]),
            c("StartInstances", code, 10, failed, 4, &["NodeRolledBack"]),
            silent(code, 9, "completed", 0, &["InstanceRebooted"]),
            silent(code, 10, "parked nodeSilent", 7, &["InstanceRebooted"]).then(Person::Reboots, "completed"),
        ])
        .await;
    }
}

const MARKETPLACE: &str = "waiting: instanceWillNotStart: i-0000000000000000d does not start as m6i.large: the account has to accept the terms of the image's product (OptInRequired); EC2 says \"In order to use this AWS Marketplace";

#[tokio::test(start_paused = true)]
async fn what_does_not_pass_goes_back_or_calls_a_person() {
    let c = Row::calls;
    let falls = |reason: &'static str, times, verdict, exit, told| Row {
        faults: vec![Fault::FallsBackToStopped { node: Some(0), reason: reason.into(), times }],
        ..Row::new(reason, verdict, exit, told)
    };
    let starts = |code: &'static str, verdict, told| Row {
        faults: vec![Fault::StartFails { instance_type: TARGET.into(), code: code.into(), times: u32::MAX }],
        ..Row::new(code, verdict, 4, told)
    };
    let every = |code: &'static str, minutes: u64, verdict, told| Row {
        faults: vec![Fault::EveryStartFails { code: code.into(), for_: Duration::from_secs(60 * minutes) }],
        ..Row::new(code, verdict, 4, told)
    };
    play_all([
        // The stop is refused for good: the node goes on serving.
        c("StopInstances", "UnauthorizedOperation", 1, "failed stopRefused", 4, &["ForeignChangeSeen", "stopRefused"]),
        c("StopInstances", "OperationNotPermitted", 1, "failed stopRefused", 4, &["ForeignChangeSeen", "stopRefused"]),
        // The tag is not to be had, and nothing was done yet.
        c("CreateTags", "TagLimitExceeded", 1, "failed fenceNotWritten", 4, &["ForeignChangeSeen"]),
        c("CreateTags", "TagPolicyViolation", 1, "failed fenceNotWritten", 4, &["ForeignChangeSeen"]),
        // The right to change types is gone: the old type needs no change.
        c("ModifyInstanceAttribute", "UnauthorizedOperation", u32::MAX, "failed UnauthorizedOperation", 4, &[]),
        // The right to start is gone: no type helps, a person is called at once, and the node comes back with the right.
        c("StartInstances", "UnauthorizedOperation", 4, "failed UnauthorizedOperation", 4, &["instanceWillNotStart"]),
        // EC2's own sentence says what there is to mend.
        Row { exit: 7, ..every("OptInRequired", 600, "parked instanceWillNotStart", &[MARKETPLACE]) }
            .then(Person::Mends, "failed OptInRequired"),
        every("PendingVerification", 1, "failed PendingVerification", &["instanceWillNotStart"]),
        starts("ReservationCapacityExceeded", "failed ReservationCapacityExceeded", &[]),
        starts("InsufficientHostCapacity", "failed InsufficientHostCapacity", &[]),
        starts("InvalidParameterCombination", "failed InvalidParameterCombination", &[]),
        falls("Client.VolumeLimitExceeded", 1, "failed Client.VolumeLimitExceeded", 4, &["NodeRolledBack"]),
        falls("Client.InvalidSnapshot.NotFound", u32::MAX, "parked instanceWillNotStart", 7, &[])
            .then(Person::Mends, "failed Client.InvalidSnapshot.NotFound"),
    ])
    .await;
}

/// What one node found exhausted costs the next one in its zone nothing; where there was room after all, each has the wanted type.
#[tokio::test(start_paused = true)]
async fn a_type_that_a_zone_lacks_is_not_tried_first_by_the_next_node_there() {
    // Three zones, the first with two nodes.
    for (times, failed, spare) in [(u32::MAX, 3 * 3, 4), (2, 2, 0)] {
        let code = "InsufficientInstanceCapacity".to_owned();
        let faults = vec![Fault::StartFails { instance_type: TARGET.into(), code, times }];
        let rig = Rig::new(WorldConfig { faults, ..config() });
        let asked = json!({ "cluster": "prod", "targetInstanceType": TARGET, "fallbackTypes": ["m6i.2xlarge"] });
        let (history, state) = rig.run(serde_json::from_value(asked).unwrap(), Duration::from_secs(3600)).await;
        let shown = told(&rig, &history, &state);
        let fails = lines(&history).matches("InstanceStartFailed").count();
        let spares = rig.world.with(|w| (0..w.node_count()).filter(|n| w.instance_type(*n) == "m6i.2xlarge").count());
        assert_eq!((verdict(&state).as_str(), fails, spares), ("completed", failed, spare), "{shown}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_that_hangs_calls_a_person_and_goes_on() {
    let rig = Rig::new(WorldConfig { ec2_start: Duration::from_secs(11 * 60), ..config() });
    let asked = json!({ "cluster": "prod", "targetInstanceType": TARGET, "nodes": ["esdb-4"] });
    let (history, state) = rig.run(serde_json::from_value(asked).unwrap(), Duration::from_secs(3600)).await;
    let shown = lines(&history);
    assert_eq!(verdict(&state), "completed", "{shown}");
    assert!(shown.contains("instanceStartsNot"), "{shown}");
}

#[tokio::test(start_paused = true)]
async fn a_terminated_instance_is_named_and_nothing_else_is_touched() {
    let rig = Rig::new(config());
    let truth = rig.watch_truth();
    rig.append(request(TARGET).into(), 1).await;
    let (worker, stop) = rig.spawn(0);
    // It is stopped for a tenth of a second only.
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
    let (history, state) = rig.ended(Duration::from_secs(3600)).await;
    let shown = lines(&history);
    assert_eq!((verdict(&state).as_str(), not_running(&state)), ("failed instanceTerminated", 1), "{shown}");
    assert_eq!(Exit::of(&state), Some(Exit::NodeNotRunning), "{shown}");
    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
    assert_eq!(truth.check(), [0, 0, 0, 1], "{shown}");
}

/// A voter of another region keeps nobody from changing the others, and counts as they do.
#[tokio::test(start_paused = true)]
async fn a_member_that_ec2_does_not_know_is_left_out_and_counts_for_the_quorum() {
    let others = json!({ "nodes": ["esdb-1", "esdb-2", "esdb-4"] });
    let rows = [
        (json!({}), false, Err("noInstance")),
        (json!({ "nodes": ["10.0.1.3:2113"] }), false, Err("noInstance")),
        (others.clone(), true, Err("quorumMargin")),
        (others, false, Ok([1, 1, 0, 1])),
    ];
    for (asks, silent, ends) in rows {
        let rig = Rig::new(config());
        let truth = rig.watch_truth();
        rig.world.with(|w| {
            w.move_abroad(2);
            if silent {
                w.freeze(2);
            }
        });
        let mut asked = serde_json::to_value(request(TARGET)).unwrap();
        asked.as_object_mut().unwrap().extend(asks.as_object().unwrap().clone());
        let asked: UpdateRequested = serde_json::from_value(asked).unwrap();
        let (history, state) = rig.run(asked, Duration::from_secs(3600)).await;
        let shown = told(&rig, &history, &state);
        match ends {
            Ok(stops) => {
                assert_eq!((verdict(&state).as_str(), not_running(&state)), ("completed", 0), "{shown}");
                assert_eq!(truth.check(), stops, "{shown}");
            }
            Err(code) => {
                let refused = matches!(&state.end, Some(End::Rejected(e)) if e.reasons.iter().any(|r| r.code == code));
                assert!(refused, "{code}: {shown}");
                assert_eq!(truth.check(), [0; 4], "{shown}");
            }
        }
    }
}

/// While a zone is impaired EC2 fails to describe all instances at once: the one that is down is brought back all the same, and no other is touched.
#[tokio::test(start_paused = true)]
async fn a_node_that_is_down_is_brought_back_while_another_zone_is_impaired() {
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
        let history = rig.history().await;
        let shown = told(&rig, &history, &fold(&history));
        assert_eq!(rig.world.with(|w| w.instance_type(3).to_owned()), TARGET, "{shown}");
        assert!(!shown.contains("instanceUnseen") && shown.contains("describingInstances"), "{shown}");
        assert_eq!(truth.stops(), [0, 0, 0, 1], "{shown}");
        rig.world.with(|w| w.impair_zone(zone, false));
        let (history, state) = settled(&rig).await;
        assert_eq!(verdict(&state), "completed", "{}", told(&rig, &history, &state));
        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
        truth.check();
    }
}

/// Another automation starts what it finds stopped, before its type is changed; kept off it, the update goes on.
#[tokio::test(start_paused = true)]
async fn a_start_by_somebody_else_is_named_as_that() {
    for (asks, then) in [(json!({}), "completed"), (json!({ "nodes": ["esdb-4"] }), "completed")] {
        let rig = Rig::new(config());
        let truth = rig.watch_truth();
        let mut asked = serde_json::to_value(request(TARGET)).unwrap();
        asked.as_object_mut().unwrap().extend(asks.as_object().unwrap().clone());
        rig.append(serde_json::from_value::<UpdateRequested>(asked).unwrap().into(), 1).await;
        let (worker, stop) = rig.spawn(0);
        while rig.world.with(|w| (0..w.node_count()).all(|n| w.instance_state(n) != InstanceState::Stopped)) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        start(&rig);
        let (history, state) = settled(&rig).await;
        let shown = told(&rig, &history, &state);
        assert_eq!(verdict(&state), "paused", "{shown}");
        assert!(
            shown.contains("instanceStarted: somebody else started the instance") && !shown.contains("storeLost"),
            "{shown}"
        );
        act(&rig, &Person::Resumes).await;
        let (history, state) = settled(&rig).await;
        assert_eq!(verdict(&state), then, "{}", told(&rig, &history, &state));
        let types = rig.world.with(|w| state.order.len() == w.node_count() || w.instance_type(3) == TARGET);
        assert!(types, "it is changed after all");
        stop.send(Stop::AtSafePoint).unwrap();
        worker.await.unwrap().unwrap();
        truth.check();
    }
}

fn down_of(w: &World) -> usize {
    (0..w.node_count()).find(|n| w.instance_state(*n) == InstanceState::Stopped).expect("a stopped one")
}
