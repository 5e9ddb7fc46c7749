//! Malformed and forged streams. Any stream folds without a panic, and an illegal history is detected. The worker
//! rejects the bad event or parks the affected update, and other updates continue.

mod transitions;
pub mod unseen;

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use esdb_rollout_core::codec::{CHECKPOINT, decode};
use esdb_rollout_core::domain::ids::{CHECKPOINT_STREAM, ClusterName, Revision, StreamName, UpdateId};
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::event::{CancelRequested, Event, Kind};
use esdb_rollout_core::lifecycle::state::{Body, End, Recorded, State, UNANSWERED_HELD, fold};
use esdb_rollout_core::lifecycle::steps::answer_command;
use esdb_rollout_core::ports::StoredEvent;
use esdb_rollout_core::update::{Activity, History};
use esdb_rollout_rig::tap::{Kind as CallKind, Tap, tapped};
use esdb_rollout_rig::{Rig, lifecycle_types, quick_world, quick_world_in, request};
use esdb_rollout_sim::model::{ExpectedRevision, ProposedEvent, Write, WriteOutcome};
use esdb_rollout_store::checkpoint::Checkpoint;
use esdb_rollout_worker::{Limits, Stop, Worker, WorkerError};
use proptest::prelude::*;
use serde_json::{Value, json};
use unseen::look;
use uuid::Uuid;

/// Returns the type and data of every event fixture.
fn fixtures() -> Vec<(String, Value)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/events");
    let mut examples: Vec<(String, Value)> = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let stem = path.file_stem().unwrap().to_str().unwrap().to_owned();
        let name = stem.split(['.', '-']).next().unwrap().to_owned();
        if path.extension().is_some_and(|e| e == "json") && Event::kind_of(&name).is_some() {
            examples.push((name, serde_json::from_str(&std::fs::read_to_string(&path).unwrap()).unwrap()));
        }
    }

    examples.sort_by(|a, b| a.0.cmp(&b.0).then(a.1.to_string().cmp(&b.1.to_string())));
    assert!(examples.len() >= lifecycle_types().count(), "{} examples", examples.len());
    examples
}

/// Builds an event. Only one that is `by_a_worker` has a worker's metadata.
fn stored(revision: usize, event_type: &str, data: Value, by_a_worker: bool) -> StoredEvent {
    StoredEvent {
        stream: StreamName::from("clusterUpdate-x"),
        revision: Revision(revision as u64),
        position: None,
        id: Uuid::from_u128(revision as u128),
        event_type: event_type.to_owned(),
        data,
        metadata: if by_a_worker { json!({ "worker": "w", "incarnation": Uuid::nil() }) } else { Value::Null },
        is_json: true,
        created: jiff::Timestamp::UNIX_EPOCH,
    }
}

fn json_value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        ".{0,12}".prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 32, 6, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
            prop::collection::btree_map("[a-zA-Z$]{1,8}", inner, 0..5)
                .prop_map(|m| Value::Object(m.into_iter().collect())),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_json_under_any_type_decodes_without_a_panic(
        which in 0..200_usize,
        data in json_value(),
        by_a_worker in any::<bool>(),
    ) {
        // The index after the last type stands for an unknown type.
        let types = Vec::from_iter(lifecycle_types());
        let event_type = types.get(which % (types.len() + 1)).copied().unwrap_or("SomethingElse");
        let recorded = decode(&stored(0, event_type, data, by_a_worker), Moment::default());
        if let Body::Event(event) = &recorded.body {
            prop_assert_eq!(event.type_name(), event_type);
        }

        let state = fold([&recorded]);
        prop_assert!(state.request.is_some() || state.bad_request.is_some() || state.broken.is_some());
    }

    #[test]
    #[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
    fn any_event_order_folds_and_an_incremental_fold_equals_a_full_fold(
        picks in prop::collection::vec(0..1000_usize, 1..40),
        cut in 0..40_usize,
    ) {
        let examples = fixtures();
        let request = examples.iter().position(|(name, _)| name == "UpdateRequested").unwrap();
        let order: Vec<usize> = [request].into_iter().chain(picks.into_iter().map(|p| p % examples.len())).collect();
        let history: Vec<Recorded> = order
            .iter()
            .enumerate()
            .map(|(revision, pick)| {
                let (event_type, data) = &examples[*pick];
                decode(&stored(revision, event_type, data.clone(), true), Moment::default())
            })
            .collect();

        let cut = cut.min(history.len());
        let mut incremental = fold(&history[..cut]);
        for recorded in &history[cut..] {
            incremental.evolve(recorded);
        }
        // Events that were already folded are ignored.
        for recorded in &history[..cut] {
            incremental.evolve(recorded);
        }

        let whole = fold(&history);
        prop_assert_eq!(&incremental, &whole);
        prop_assert_eq!(whole.last_revision(), Some(Revision(history.len() as u64 - 1)));

        // Only events in a legal order can mark a node as out of service or as updated.
        if let Some(current) = &whole.current {
            prop_assert!(whole.plan.as_ref().is_some_and(|p| p.members.iter().any(|m| m.node == current.node)));
            prop_assert!(!Activity::of(current).is_under_way() || !current.return_types.is_empty());
        }
        if let Some(answer) = answer_command(&whole, &"") {
            prop_assert_eq!(answer.kind(), Kind::Fact);
        }
    }
}

/// Returns the stream of a complete simulated update.
fn real_history() -> &'static [StoredEvent] {
    static HISTORY: OnceLock<Vec<StoredEvent>> = OnceLock::new();
    HISTORY.get_or_init(|| {
        let runtime = esdb_rollout_rig::seeded::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(async {
            let rig = Rig::new(quick_world(21));
            rig.run_to_end(request("m6i.xlarge"), Duration::from_secs(3600)).await.assert_completed();
            rig.log.read(&rig.update.stream(), Revision(0), 1000).await.unwrap()
        })
    })
}

/// One modification of a history. Each index is taken modulo the length of what it indexes.
#[derive(Clone, Debug)]
enum Forgery {
    Drop(usize),
    Repeat {
        from: usize,
        to: usize,
    },
    Swap(usize, usize),
    /// Drops every event after this one.
    Cut(usize),
    Insert {
        fixture: usize,
        to: usize,
    },
    /// Replaces one JSON leaf of an event's data or metadata.
    Leaf {
        event: usize,
        leaf: usize,
        value: Value,
    },
}

fn forgery() -> impl Strategy<Value = Forgery> {
    let at = 0..400_usize;
    let extreme_value = prop::sample::select(vec![
        json!(-1),
        json!(0),
        json!(i32::MIN),
        json!(i32::MAX),
        json!(u32::MAX),
        json!(i64::MIN),
        json!(u64::MAX),
        json!(1e308),
        json!(-1e308),
        json!(""),
        json!("9999-12-31T23:59:59Z"),
        json!("-009999-01-01T00:00:00Z"),
        json!("esdb-1"),
        json!(null),
        json!([]),
    ]);
    prop_oneof![
        1 => at.clone().prop_map(Forgery::Drop),
        1 => (at.clone(), at.clone()).prop_map(|(from, to)| Forgery::Repeat { from, to }),
        1 => (at.clone(), at.clone()).prop_map(|(a, b)| Forgery::Swap(a, b)),
        2 => at.clone().prop_map(Forgery::Cut),
        1 => (at.clone(), at.clone()).prop_map(|(fixture, to)| Forgery::Insert { fixture, to }),
        6 => (at.clone(), at, extreme_value).prop_map(|(event, leaf, value)| Forgery::Leaf { event, leaf, value }),
    ]
}

/// Returns every leaf of a value, in order.
fn leaves(value: &mut Value) -> Vec<&mut Value> {
    let is_leaf = match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => true,
    };
    match value {
        leaf if is_leaf => vec![leaf],
        Value::Array(items) => items.iter_mut().flat_map(leaves).collect(),
        Value::Object(map) => map.values_mut().flat_map(leaves).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    }
}

/// Applies the forgeries to a real history, and renumbers its events.
fn forged(forgeries: &[Forgery]) -> Vec<StoredEvent> {
    let mut history = real_history().to_vec();
    for forgery in forgeries {
        let len = history.len();
        match forgery {
            Forgery::Drop(at) => {
                if len > 1 {
                    history.remove(at % len);
                }
            }
            Forgery::Repeat { from, to } => history.insert(to % len, history[from % len].clone()),
            Forgery::Swap(a, b) => history.swap(a % len, b % len),
            Forgery::Cut(at) => history.truncate(1 + at % len),
            Forgery::Insert { fixture, to } => {
                let examples = fixtures();
                let (name, data) = &examples[fixture % examples.len()];
                history.insert(to % len, stored(0, name, data.clone(), true));
            }
            Forgery::Leaf { event, leaf, value } => {
                let event = &mut history[event % len];
                let mut all = leaves(&mut event.data);
                all.extend(leaves(&mut event.metadata));
                let count = all.len();
                *all[leaf % count] = value.clone();
            }
        }
    }

    for (n, event) in history.iter_mut().enumerate() {
        event.revision = Revision(n as u64);
    }
    history
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1500, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
    fn a_tampered_history_is_folded_audited_and_displayed_without_a_panic(
        forgeries in prop::collection::vec(forgery(), 1..8),
        which in 0..4_usize,
        late in any::<bool>(),
    ) {
        let instance_state =
            [InstanceState::Running, InstanceState::Stopped, InstanceState::Stopping, InstanceState::Terminated][which];
        let now = Moment(Duration::from_secs(if late { 100_000_000 } else { 1 }));
        let events = forged(&forgeries);

        let mut history = History::default();
        for (n, stored) in events.iter().enumerate() {
            history.push(decode(stored, Moment::default()));

            // Check every seventh prefix, and the whole history.
            if n % 7 == 0 || n + 1 == events.len() {
                look(&history, Some(instance_state), now);
            }
        }
    }
}

#[test]
fn an_invalid_node_timeout_does_not_crash_the_worker() {
    let selected = real_history().iter().position(|e| e.event_type == "NodeSelected").unwrap();
    for number in [-1.0, 0.0, 1e18, 1e30, f64::MAX] {
        let mut history = real_history()[..=selected].to_vec();
        let node = history[selected].data["node"].clone();
        history[0].data["nodeTimeoutSeconds"] = json!(number);
        history[0].data["resumes"] = json!([{ "node": node, "spentSeconds": number }]);

        let history: History = history.iter().map(|e| decode(e, Moment::default())).collect();
        let state = history.state();
        assert!(state.current.is_some(), "{number}: {:?}", state.broken);
        assert!(state.broken.is_none(), "{number}: {:?}", state.broken);
        look(&history, Some(InstanceState::Running), Moment(Duration::from_secs(60)));
    }
}

/// Returns malformed events, as type, data and metadata.
fn malformed(incarnation: Uuid) -> Vec<(&'static str, Vec<u8>, Vec<u8>)> {
    let worker_metadata = serde_json::to_vec(&json!({ "worker": "w1", "incarnation": incarnation })).unwrap();
    let deep = [vec![b'['; 100_000], vec![b']'; 100_000]].concat();
    let nested = format!("{}1{}", "{\"a\":".repeat(120), "}".repeat(120)).into_bytes();
    let huge = format!("{{\"by\":\"{}\"}}", "x".repeat(900_000)).into_bytes();
    let long = format!("\"{}\"", "y".repeat(900_000)).into_bytes();
    vec![
        ("PauseRequested", vec![0xff, 0xfe, 0x00, 0x80], vec![]),
        ("PauseRequested", deep.clone(), deep),
        ("ResumeRequested", nested.clone(), nested),
        ("CheckWaived", huge, vec![]),
        ("ApprovalGranted", long, worker_metadata.clone()),
        ("ApprovalGranted", b"{\"answers\":18446744073709551615}".to_vec(), vec![]),
        ("ApprovalGranted", b"{\"answers\":1e400}".to_vec(), vec![]),
        ("UpdateRequested", b"{\"cluster\":\"prod\"}".to_vec(), vec![]),
        ("$>", b"0@clusterUpdate-x".to_vec(), vec![]),
        ("", b"".to_vec(), b"null".to_vec()),
        ("SomethingElse", b"{}".to_vec(), b"[]".to_vec()),
    ]
}

/// Creates two clusters that share the first one's event store, and a worker for both.
fn two_clusters(seed: u64) -> (Rig, Rig, Worker) {
    let one = Rig::new(quick_world(seed));
    let other = Rig::new(quick_world_in(2, seed + 1000));
    let other = Rig { log: one.log.clone(), clock: one.clock.clone(), ..other };

    let mut worker = one.worker(0);
    let handle = |rig: &Rig| rig.worker(0).clusters.values().next().unwrap().clone();
    let clusters = [(ClusterName::from("prod"), handle(&one)), (ClusterName::from("other"), handle(&other))];
    worker.clusters = Arc::new(clusters.into());
    worker.limits = Limits { own: 5, fleet: 5, failures: None };
    (one, other, worker)
}

fn request_for_the_other_cluster() -> Event {
    let request = json!({ "cluster": "other", "targetInstanceType": "m6i.xlarge" });
    Event::UpdateRequested(serde_json::from_value(request).unwrap())
}

/// Appends raw bytes (type, data and metadata) through the leader, as any other client could.
async fn write(rig: &Rig, stream: &str, id: u128, event: (&str, Vec<u8>, Vec<u8>)) {
    let (event_type, data, metadata) = event;
    let event = ProposedEvent { id: Uuid::from_u128(id), event_type: event_type.into(), is_json: true, data, metadata };
    for _ in 0..200 {
        if let Some(leader) = rig.world.with(|w| w.leader()) {
            let write = Write::Append(vec![event.clone()]);
            if let WriteOutcome::Done { .. } = rig.world.write(leader, true, stream, ExpectedRevision::Any, write).await
            {
                return;
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("{event_type} could not be written to {stream}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn malformed_events_are_refused_and_all_updates_continue() {
    let (one, other, worker) = two_clusters(31);
    let truth = one.watch_truth();
    let malformed = malformed(Uuid::from_u128(0xbad));
    let (running, stop) = one.spawn_worker(worker);
    one.append(request("m6i.xlarge").into(), 1).await;
    other.append(request_for_the_other_cluster(), 2).await;

    let update = one.update.stream();
    let mut id = 1000;
    for fact in ["UpdatePlanned", "InstanceStopRequested", "InstanceStarted", "NodeUpdated"] {
        one.until(fact, 1).await;
        for event in malformed.clone() {
            id += 1;
            write(&one, update.as_str(), id, event.clone()).await;

            // Also write it to a new update stream, an invalidly named stream, and worker and cluster streams.
            for stream in ["clusterUpdate-7f1c2a34-0000-4000-8000-000000000001", "clusterUpdate-x", "updateWorker-w9"] {
                id += 1;
                write(&one, stream, id, event.clone()).await;
            }
            for stream in ["updatedCluster-prod", "updatedCluster-other", "updateFailures"] {
                id += 1;
                write(&one, stream, id, event.clone()).await;
            }
        }
    }

    let stream = one.until_end(Duration::from_secs(7200)).await.assert_completed();
    assert_eq!(truth.check(), [1, 1, 1, 1]);

    let refused = stream.count("CommandRefused");
    assert!(refused >= malformed.len() * 3, "{refused} refusals");

    other.until_end(Duration::from_secs(7200)).await.assert_completed();
    stop.send(Stop::AtSafePoint).unwrap();
    running.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn forged_facts_park_their_update_with_all_nodes_running_and_other_updates_continue() {
    // The event after which a fact is forged, its type, and the step in which the current node is left.
    let forgeries: [(&str, &str, &[&str]); 3] = [
        ("UpdatePlanned", "UpdateCompleted", &["selected"]),
        ("InstanceStopRequested", "NodeUpdated", &["caught up"]),
        ("TagRequested", "NoSuchFact", &["tagging"]),
    ];

    for (number, (after, fact, left_in)) in forgeries.into_iter().enumerate() {
        let (one, other, worker) = two_clusters(41 + number as u64);
        let truth = one.watch_truth();
        let incarnation = worker.writer.incarnation;
        let (running, stop) = one.spawn_worker(worker);
        one.append(request("m6i.xlarge").into(), 1).await;

        one.until(after, 1).await;
        let metadata = serde_json::to_vec(&json!({ "worker": "w1", "incarnation": incarnation })).unwrap();
        write(&one, one.update.stream().as_str(), 900, (fact, b"{\"node\":\"esdb-1\"}".to_vec(), metadata)).await;
        one.until("UpdateParked", 1).await;

        let one_stream = one.read().await;
        let state = one_stream.state();
        let parked = state.parked.as_ref().map(|p| p.code.as_str());
        assert_eq!(parked, Some("historyIllegal"), "{fact}: {one_stream}");
        assert!(state.current.as_ref().is_none_or(|h| !Activity::of(h).is_under_way()), "{fact}: {one_stream}");

        // The other cluster is not affected.
        other.append(request_for_the_other_cluster(), 2).await;
        let other_stream = other.until_end(Duration::from_secs(7200)).await;
        assert_eq!(other_stream.verdict(), "completed", "{fact}: {other_stream}");

        // The next node may have been selected before the forged event was appended.
        assert!(truth.check().iter().all(|stops| *stops <= 1), "{fact}");

        let parked = one.read().await;
        assert!(parked.recorded().len() < 60, "{fact}: no event is repeated endlessly\n{parked}");

        // An operator cancels. The result lists the stopped nodes, because events that were not folded may have stopped
        // them.
        let instance = one.world.with(|w| w.instance_of(1).clone());
        one.world.with(|w| w.stop_instances(std::slice::from_ref(&instance))).unwrap();
        tokio::time::sleep(Duration::from_secs(60)).await;
        one.append(CancelRequested { superseded_by: None, by: None, why: None }.into(), 901).await;

        let one_stream = one.until_end(Duration::from_secs(900)).await;
        let cancelled = one_stream.expect_cancelled();
        assert_eq!(cancelled.not_running, ["esdb-2".into()], "{fact}");

        // The first node may not have been selected yet when the forged event was appended.
        let reported_steps: Vec<_> = cancelled.nodes.iter().filter_map(|n| n.left_in.as_deref()).collect();
        let had_no_node_yet = reported_steps.is_empty() && fact == "UpdateCompleted";
        assert!(reported_steps == left_in || had_no_node_yet, "{fact}: {reported_steps:?}");

        one.world.with(|w| w.start_instances(std::slice::from_ref(&instance))).unwrap();
        tokio::time::sleep(Duration::from_secs(300)).await;

        // The cluster is released. The next update's preflight checks find any tag left on the current node.
        let next = Rig { update: UpdateId(Uuid::from_u128(902)), ..one.share() };
        next.append(request("m6i.xlarge").into(), 903).await;

        let next_stream = next.until_end(Duration::from_secs(7200)).await;
        match &next_stream.state().end {
            Some(End::Completed(_)) => assert_eq!(left_in, ["selected"], "{fact}"),
            Some(End::Rejected(rejected)) => {
                assert_ne!(left_in, ["selected"], "{fact}: {rejected:?}");
                assert_eq!(rejected.reasons[0].code, "fence", "{fact}: {rejected:?}");
            }
            end => panic!("{fact}: {end:?}"),
        }

        stop.send(Stop::AtSafePoint).unwrap();
        running.await.unwrap().unwrap();
    }
}

/// The response repeats `by` and `why` and adds metadata, but must still fit the event store's size limit.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_command_of_the_maximum_event_size_gets_a_response() {
    let (one, _, worker) = two_clusters(61);
    let truth = one.watch_truth();
    let (running, stop) = one.spawn_worker(worker);
    one.append(request("m6i.xlarge").into(), 1).await;

    let update = one.update.stream();

    // The data is exactly 1 MiB. The braces, quotes and colon account for seven bytes.
    let largest_data = |key: &str| format!("{{\"{key}\":\"{}\"}}", "x".repeat((1 << 20) - key.len() - 7)).into_bytes();

    // The event to wait for, the command that follows it, and the command's oversized field.
    let commands = [
        ("InstanceStopped", "PauseRequested", "why"),
        ("UpdatePaused", "ResumeRequested", "by"),
        ("NodeUpdated", "PauseRequested", "other"),
        ("CommandRefused", "CancelRequested", "why"),
    ];
    for (n, (after, command, key)) in commands.into_iter().enumerate() {
        one.until(after, 1).await;
        write(&one, update.as_str(), 100 + n as u128, (command, largest_data(key), vec![])).await;
    }

    let stream = one.until_end(Duration::from_secs(900)).await;
    stream.expect_cancelled();
    let outline = stream.outline();
    for fact in ["UpdatePaused", "UpdateResumed", "CommandRefused"] {
        assert_eq!(outline.matches(fact).count(), 1, "{outline}");
    }

    stop.send(Stop::AtSafePoint).unwrap();
    running.await.unwrap().unwrap();
    truth.check();
}

/// Beyond the limit, the history counts as illegal and is no longer folded, but the update can still be cancelled.
#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn the_number_and_size_of_pending_commands_are_bounded() {
    let request = stored(0, "UpdateRequested", json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge" }), false);
    let mut state = State::default();
    state.evolve(&decode(&request, Moment::default()));

    let long = "x".repeat(60_000);
    let names = vec!["a"; 990];
    let commands = [
        ("PauseRequested", json!({})),
        ("ResumeRequested", json!(7)),
        ("UpdateRequested", json!({ "cluster": "prod", "nodes": names, "fallbackTypes": ["a"], "why": long })),
        ("UpdateRequested", json!({ "cluster": "prod", "nodes": vec!["a"; 9_000] })),
        ("UpdateRequested", json!({ "cluster": "prod", "fallbackTypes": names })),
        ("UpdateRequested", json!({ "cluster": "prod", "resumes": vec![json!({ "node": "a" }); 300] })),
        ("CheckWaived", json!({ "answers": 0, "check": long, "why": long })),
    ];

    for n in 1..=UNANSWERED_HELD + 500 {
        let (event_type, data) = commands[n % commands.len()].clone();
        state.evolve(&decode(&stored(n, event_type, data, false), Moment::default()));
    }
    assert_eq!(state.unanswered.len(), UNANSWERED_HELD);

    let largest = state.unanswered.iter().take(commands.len()).map(|u| format!("{u:?}").len()).max();
    assert!(largest.is_some_and(|bytes| bytes < 5_000), "{largest:?}");

    assert!(state.broken.as_ref().is_some_and(|why| why.contains("pending commands")), "{:?}", state.broken);

    let cancel = stored(UNANSWERED_HELD + 501, "CancelRequested", json!({}), false);
    state.evolve(&decode(&cancel, Moment::default()));
    assert!(state.cancelled.is_some());
}

/// Facts that look legal cannot exhaust memory, however large or numerous they are.
#[test]
fn the_state_kept_for_forged_facts_is_bounded() {
    let real = real_history();
    let mut state = State::default();
    let mut next = 0;
    let mut append = |state: &mut State, event: &StoredEvent, data: Value| {
        state.evolve(&decode(&StoredEvent { revision: Revision(next), data, ..event.clone() }, Moment::default()));
        next += 1;
    };

    // Fold a real history up to its first intent to start an instance.
    let intent_at = real.iter().position(|e| e.event_type == "InstanceStartRequested").unwrap();
    let intent = &real[intent_at];
    for event in &real[..=intent_at] {
        append(&mut state, event, event.data.clone());
    }

    // Each start fails with a very long code, and is requested again.
    let (_, failure) = fixtures().into_iter().find(|(event_type, _)| event_type == "InstanceStartFailed").unwrap();
    for attempt in 1..=2_000 {
        let mut data = failure.clone();
        for key in ["node", "instance", "type"] {
            data[key] = intent.data[key].clone();
        }
        data["attempt"] = json!(attempt);
        data["code"] = json!("x".repeat(10_000));
        let event = StoredEvent { event_type: "InstanceStartFailed".into(), ..intent.clone() };
        append(&mut state, &event, data);

        let mut again = intent.data.clone();
        again["attempt"] = json!(attempt + 1);
        append(&mut state, intent, again);
        assert_eq!(state.broken, None, "attempt {attempt}");
    }

    let failed_starts = &state.current.as_ref().unwrap().failed_starts;
    assert_eq!(failed_starts.len(), 1_000);
    assert_eq!(failed_starts.iter().map(|f| f.code.len()).max(), Some(200));

    // A very long node name is not kept either.
    let awaited = StoredEvent { event_type: "ApprovalAwaited".into(), ..intent.clone() };
    append(&mut state, &awaited, json!({ "gate": "eachNode", "node": "y".repeat(10_000), "detail": "" }));
    assert_eq!(state.awaited.as_ref().map(|a| a.node.clone()), Some(None));
    assert_eq!(state.broken, None);
}

/// A request starts nothing if it is too large to be repeated in its response.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_that_is_too_large_is_rejected() {
    let (one, _, worker) = two_clusters(62);
    let nodes: Vec<String> = (0..20_000).map(|n| format!("esdb-{n}")).collect();
    let request = json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge", "nodes": nodes });
    let data = serde_json::to_vec(&request).unwrap();
    write(&one, one.update.stream().as_str(), 1, ("UpdateRequested", data, vec![])).await;
    let (running, _stop) = one.spawn_worker(worker);

    let stream = one.until_end(Duration::from_secs(900)).await;
    let rejected = stream.expect_rejected();
    assert!(rejected.reasons[0].found.contains("the limit is 65536"), "{:?}", rejected.reasons);
    running.abort();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_flood_of_commands_does_not_keep_a_node_from_coming_back() {
    let (one, other, worker) = two_clusters(51);
    let truth = one.watch_truth();
    let (running, _stop) = one.spawn_worker(worker);
    one.append(request("m6i.xlarge").into(), 1).await;

    one.until("InstanceStopped", 1).await;
    let unreadable_commands = |from: u128| -> Vec<ProposedEvent> {
        (0..2_000)
            .map(|n| ProposedEvent {
                id: Uuid::from_u128(from + n),
                event_type: "PauseRequested".into(),
                is_json: true,
                data: b"7".to_vec(),
                metadata: vec![],
            })
            .collect()
    };
    for batch in 0..3 {
        let leader = one.world.with(|w| w.leader()).unwrap();
        let write = Write::Append(unreadable_commands(1_000_000 + batch * 10_000));
        let stream = one.update.stream();
        let done = one.world.write(leader, true, stream.as_str(), ExpectedRevision::Any, write).await;
        assert!(matches!(done, WriteOutcome::Done { .. }), "{done:?}");
    }

    other.append(request_for_the_other_cluster(), 2).await;
    let flooded_at = one.clock.now();
    one.until("InstanceStarted", 1).await;
    let waited = one.clock.now().since(flooded_at);
    assert!(waited < Duration::from_secs(60), "the node was down for {waited:?}");
    other.until_end(Duration::from_secs(7200)).await.assert_completed();

    // Once the node has rejoined, the worker responds to every command and the update continues.
    one.until_end(Duration::from_secs(7200)).await.assert_completed();
    assert_eq!(truth.check(), [1, 1, 1, 1]);
    running.abort();
}

/// A worker skips every request before its checkpoint.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_event_of_another_type_is_no_checkpoint_even_if_it_has_a_position() {
    for (event_type, expected) in [(CHECKPOINT, Some(7)), ("SomethingElse", None)] {
        let rig = Rig::new(quick_world(65));
        let data = br#"{"commit":7,"prepare":7}"#.to_vec();
        write(&rig, CHECKPOINT_STREAM, 1, (event_type, data, vec![])).await;

        let record = Checkpoint::read(&*rig.log).await.unwrap().record;
        assert_eq!(record.map(|record| record.commit), expected, "{event_type}");
    }
}

/// An event store in which one stream is unavailable (as with large events over a slow link), or the checkpoint is denied.
struct Withheld {
    stream: String,
    withheld: AtomicBool,
}

impl Withheld {
    fn new(stream: &str) -> Arc<Withheld> {
        Arc::new(Withheld { stream: stream.into(), withheld: AtomicBool::new(true) })
    }

    fn allow(&self) {
        self.withheld.store(false, Ordering::Relaxed);
    }

    fn withholds(&self, stream: &str) -> bool {
        stream == self.stream && self.withheld.load(Ordering::Relaxed)
    }
}

#[async_trait::async_trait]
impl Tap for Withheld {
    async fn before(&self, _: CallKind, _: &str) -> usize {
        0
    }

    fn is_away(&self, stream: &str) -> bool {
        stream != CHECKPOINT_STREAM && self.withholds(stream)
    }

    fn denies(&self, _: CallKind, stream: &str) -> bool {
        stream == CHECKPOINT_STREAM && self.withholds(stream)
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unreadable_stream_does_not_block_other_updates() {
    let (one, other, worker) = two_clusters(63);
    let withheld = Withheld::new(one.update.stream().as_str());
    let worker = Worker { log: tapped(&one, withheld.clone()).log.clone(), ..worker };

    let (running, _stop) = one.spawn_worker(worker);
    one.append(request("m6i.xlarge").into(), 1).await;
    other.append(request_for_the_other_cluster(), 2).await;

    other.until_end(Duration::from_secs(900)).await.assert_completed();
    assert_eq!(one.read().await.recorded().len(), 1, "the request has not been read");

    withheld.allow();
    one.until_end(Duration::from_secs(900)).await.assert_completed();
    running.abort();
}

/// The worker waits because a starting node denies reads until it can look up permissions.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_without_permission_to_read_the_checkpoint_fails_after_a_minute() {
    let rig = Rig::new(quick_world(64));
    let withheld = Withheld::new(CHECKPOINT_STREAM);
    let (denied, _stop) = tapped(&rig, withheld.clone()).spawn(0);
    let ended = denied.await.unwrap();
    assert!(matches!(ended, Err(WorkerError::Store(_))), "{ended:?}");

    // A worker that gets the permission within that minute continues.
    let (permitted, stop) = tapped(&rig, withheld.clone()).spawn(1);
    tokio::time::sleep(Duration::from_secs(30)).await;
    withheld.allow();
    rig.append(request("m6i.xlarge").into(), 1).await;
    rig.until_end(Duration::from_secs(900)).await.assert_completed();

    stop.send(Stop::AtSafePoint).unwrap();
    permitted.await.unwrap().unwrap();
}
