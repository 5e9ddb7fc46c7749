//! The stored JSON of every event type, compared with `tests/fixtures/events/*.json`. These fixtures are the storage
//! contract: they are edited manually, and names are only ever added. `Type.json` has every field, and
//! `Type.minimal.json` has only the required ones. `added/` has the types and fields that later releases added.
//! `suffixes/` has the requests of `added/` as earlier releases spelt them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::fs;
use std::path::{Path, PathBuf};

use esdb_rollout_core::codec::{
    Admissions, CHECKPOINT, CheckpointMoved, HEARTBEAT, WorkerHeartbeat, Writer, decode, decode_admission,
    encode_admission, encode_command, encode_facts, encode_record, event_data,
};
use esdb_rollout_core::domain::catch_up::DataKept;
use esdb_rollout_core::domain::ids::{ClusterName, Incarnation, Revision, StreamName, UpdateId, WorkerName};
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::event::{
    AssignedBecause, Event, Gate, GateName, Hook, Kind, NodeResult, OnFailure, OnRestartTimeout, OnSilentNode, Outcome,
    RestartKind, RestoredBy, Role, StopReason,
};
use esdb_rollout_core::lifecycle::state::{Body, fold};
use esdb_rollout_core::ports::{NewEvent, StoredEvent};
use esdb_rollout_rig::{feature_types, lifecycle_types};
use esdb_rollout_store::streams::REVIEW_STREAM;
use esdb_rollout_worker::{FailuresReviewed, REVIEWED};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use uuid::Uuid;

/// The event types of streams other than update streams.
const RECORDS: [&str; 5] = ["UpdateAdmitted", "UpdateReleased", HEARTBEAT, CHECKPOINT, REVIEWED];

/// Fields that are always written but optional when read, because operators write these events manually.
const DEFAULTED: [(&str, &str); 1] = [("UpdateRequested", "strategy")];

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/events")
}

/// Returns the text of each fixture, keyed by its file name without `.json`.
fn files() -> BTreeMap<String, String> {
    files_in(&folder())
}

fn files_in(folder: &Path) -> BTreeMap<String, String> {
    let mut texts = BTreeMap::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_file()) {
        let name = path.file_name().unwrap().to_str().unwrap().strip_suffix(".json").expect("a .json file").to_owned();
        texts.insert(name, fs::read_to_string(path).unwrap());
    }
    texts
}

fn type_of(file: &str) -> &str {
    file.split_once('.').map_or(file, |(type_name, _)| type_name)
}

fn is_of_an_update(file: &str) -> bool {
    !RECORDS.contains(&type_of(file))
}

/// Returns the name and data of each fixture of an update stream event.
fn update_files() -> Vec<(String, Value)> {
    let of_updates = files().into_iter().filter(|(file, _)| is_of_an_update(file));
    of_updates.map(|(file, text)| (file, serde_json::from_str(&text).unwrap())).collect()
}

/// Pretty-prints with sorted keys and one trailing newline.
fn canonical(value: &Value) -> String {
    fn sorted(value: &Value) -> Value {
        match value {
            Value::Object(map) => {
                let by_key: BTreeMap<&String, Value> = map.iter().map(|(k, v)| (k, sorted(v))).collect();
                by_key.into_iter().map(|(k, v)| (k.clone(), v)).collect()
            }
            Value::Array(items) => items.iter().map(sorted).collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value.clone(),
        }
    }
    serde_json::to_string_pretty(&sorted(value)).unwrap() + "\n"
}

/// Metadata as a worker writes it.
fn worker_metadata() -> Value {
    json!({
        "worker": "worker-a",
        "incarnation": "7d1c2b3a-4e5f-4a6b-8c7d-9e0f1a2b3c4d",
        "toolVersion": "0.1.0",
        "at": "2026-01-10T22:00:00.123Z",
    })
}

/// Metadata from any other writer.
fn other_metadata() -> Value {
    json!({ "at": "yesterday" })
}

fn stored(event_type: &str, data: Value, metadata: Value) -> StoredEvent {
    StoredEvent {
        stream: UpdateId(Uuid::from_u128(1)).stream(),
        revision: Revision(7),
        position: None,
        id: Uuid::from_u128(2),
        event_type: event_type.to_owned(),
        data,
        metadata,
        is_json: true,
        created: "2026-01-10T22:00:01Z".parse().unwrap(),
    }
}

fn body(event_type: &str, data: Value, metadata: Value) -> Body {
    decode(&stored(event_type, data, metadata), Moment::default()).body
}

fn event(event_type: &str, data: Value, metadata: Value) -> Event {
    match body(event_type, data, metadata) {
        Body::Event(event) => *event,
        other @ (Body::Unreadable { .. } | Body::Newer { .. }) => panic!("{event_type}: {other:?}"),
    }
}

fn writer() -> Writer {
    Writer { worker: WorkerName::from("worker-a"), incarnation: Incarnation(Uuid::from_u128(3)) }
}

fn timestamp() -> jiff::Timestamp {
    "2026-01-10T22:00:00.123456Z".parse().unwrap()
}

/// Encodes the event with the encoder that the product uses for its kind.
fn encoded(event: &Event) -> NewEvent {
    match event.kind() {
        Kind::Command => encode_command(event, Uuid::from_u128(4), json!({})).unwrap(),
        Kind::Fact | Kind::Feature => {
            let facts = std::slice::from_ref(event);
            let last = Some((Revision(6), Uuid::from_u128(5)));
            encode_facts(UpdateId(Uuid::from_u128(1)), facts, last, &writer(), timestamp()).unwrap().remove(0)
        }
    }
}

#[test]
fn every_type_has_a_file_and_every_file_a_type() {
    let types: BTreeSet<&str> = lifecycle_types().chain(RECORDS).collect();
    let files = files();
    let full: BTreeSet<&str> = files.keys().map(String::as_str).filter(|f| !f.ends_with(".minimal")).collect();
    assert_eq!(full, types);
    for file in files.keys() {
        assert!(types.contains(type_of(file)), "{file}.json matches no event type");
    }
}

#[test]
fn files_decode_and_encode_back_to_the_byte() {
    for (file, text) in files().into_iter().filter(|(file, _)| is_of_an_update(file)) {
        let data: Value = serde_json::from_str(&text).unwrap();
        let event = event(type_of(&file), data, worker_metadata());
        assert_eq!(event.type_name(), type_of(&file));

        let reencoded = encoded(&event);
        assert_eq!(reencoded.event_type, type_of(&file));
        assert_eq!(canonical(&reencoded.data), text, "{file}");
    }
}

#[test]
fn added_types_and_fields_decode_and_encode_back_to_the_byte() {
    let files = files_in(&folder().join("added"));
    assert!(feature_types().all(|type_name| files.contains_key(type_name)), "{:?}", files.keys());

    for (file, text) in files.into_iter().filter(|(file, _)| is_of_an_update(file)) {
        let event = event(type_of(&file), serde_json::from_str(&text).unwrap(), worker_metadata());
        assert_eq!(event.type_name(), type_of(&file));
        assert_eq!(canonical(&encoded(&event).data), text);
    }
}

#[test]
fn a_suffix_for_each_option_means_the_same_as_its_field() {
    let earlier = files_in(&folder().join("suffixes"));
    let today = files_in(&folder().join("added"));
    assert_eq!(earlier.len(), 4);
    for (file, text) in earlier {
        let event = event("UpdateRequested", serde_json::from_str(&text).unwrap(), other_metadata());
        assert_eq!(canonical(&encoded(&event).data), today[&file]);
    }
}

#[test]
fn an_update_that_a_newer_worker_has_accepted_with_a_newer_option_is_not_continued() {
    let read = |revision, name: &str, data, metadata| {
        decode(&StoredEvent { revision: Revision(revision), ..stored(name, data, metadata) }, Moment::default())
    };
    let window = json!({ "cron": "0 2 * * *", "minutes": 60, "timeZone": "UTC", "except": "holidays" });
    for (field, value) in [("drainFirst", json!(true)), ("window", window)] {
        let request = json!({ "cluster": "prod", "strategy": "Ec2InstanceRestartWithOptions", field: value });
        let assigned = serde_json::from_str(&files()["WorkerAssigned"]).unwrap();
        let state = fold(&[
            read(0, "UpdateRequested", request.clone(), json!({})),
            read(1, "WorkerAssigned", assigned, worker_metadata()),
            read(2, "UpdateAccepted", json!({ "request": request, "clusterId": "" }), worker_metadata()),
        ]);
        assert!(
            state.broken.as_ref().is_some_and(|cause| cause.contains("newer worker")),
            "{field}: {:?}",
            state.broken
        );
    }
}

#[test]
fn a_fact_of_a_feature_needs_a_worker_and_is_legal_in_any_state() {
    let files = files_in(&folder().join("added"));
    let data = |name: &str| serde_json::from_str::<Value>(&files[name]).unwrap();
    let read = |revision, name: &str, data, metadata| {
        decode(&StoredEvent { revision: Revision(revision), ..stored(name, data, metadata) }, Moment::default())
    };
    let request = read(0, "UpdateRequested", json!({ "cluster": "prod" }), json!({}));
    let parked = read(1, "UpdateParked", json!({ "code": "x", "found": "", "remedy": "" }), worker_metadata());

    for name in feature_types() {
        assert!(matches!(read(2, name, data(name), json!({})).body, Body::Unreadable { .. }), "{name}");

        let state = fold(&[request.clone(), parked.clone(), read(2, name, data(name), worker_metadata())]);
        assert_eq!(state.broken, None, "{name}");
        let is_progress = name.starts_with("Canary")
            || ["LeaderMeasured", "ElectionRequested", "ElectionPriorityRestored"].contains(&name);
        assert_eq!(state.parked.is_none(), is_progress, "{name}");
    }

    // An invalid optional field is not read as an absent one.
    for (name, field) in [("UpdateParked", "gate"), ("TaskEnded.command", "outcome"), ("WritesProbed", "measuredUntil")]
    {
        let mut data = data(name);
        data[field] = "unknown to this release".into();
        assert!(matches!(read(2, type_of(name), data, worker_metadata()).body, Body::Newer { .. }), "{name}");
    }
}

#[test]
fn full_fixtures_have_every_field_and_minimal_ones_only_required_fields() {
    let files: BTreeMap<String, Value> = update_files().into_iter().collect();

    for (file, data) in &files {
        let fields = data.as_object().unwrap();
        let type_name = type_of(file);
        let is_full_fixture = type_name == file;
        if is_full_fixture {
            assert!(fields.values().all(|value| !value.is_null()), "{file} has a null field");
        } else {
            let full = files[type_name].as_object().unwrap();
            assert!(fields.keys().all(|key| full.contains_key(key)), "{file} has a field that {type_name} lacks");
        }
    }

    // A field is optional exactly if the type has a minimal fixture that omits it.
    for (type_name, full) in files.iter().filter(|(file, _)| !file.ends_with(".minimal")) {
        let minimal = files.get(&format!("{type_name}.minimal")).unwrap_or(full);
        for field in full.as_object().unwrap().keys() {
            let is_in_minimal = minimal.get(field).is_some_and(|value| !value.is_null());
            let is_required = is_in_minimal && !DEFAULTED.contains(&(type_name, field));

            let mut without = full.clone();
            without.as_object_mut().unwrap().remove(field);

            match body(type_name, without, other_metadata()) {
                Body::Event(_) => assert!(!is_required, "{type_name} decodes without {field}"),
                Body::Unreadable { type_name: named, problem } => {
                    assert!(is_required, "{type_name} does not decode without {field}: {problem}");
                    assert_eq!(&named, type_name);
                    assert!(problem.contains(&format!("missing field `{field}`")), "{type_name}, {field}: {problem}");
                }
                other @ Body::Newer { .. } => panic!("{type_name} without {field}: {other:?}"),
            }
        }
    }
}

#[test]
fn an_undecodable_fact_from_a_worker_is_newer_and_an_undecodable_command_is_unreadable() {
    for type_name in &Vec::from_iter(lifecycle_types()) {
        let full: Value = serde_json::from_str(&files()[*type_name]).unwrap();
        let mut broken = full.as_object().unwrap().clone();
        // No field of any event type has this shape.
        broken.values_mut().for_each(|v| *v = json!({ "another": "shape" }));

        match (Event::kind_of(type_name).unwrap(), body(type_name, Value::Object(broken), worker_metadata())) {
            (Kind::Fact, Body::Newer { type_name: named }) => assert_eq!(&named, type_name),
            (Kind::Command, Body::Unreadable { type_name: named, .. }) => assert_eq!(&named, type_name),
            (_, other) => panic!("{type_name}: {other:?}"),
        }
    }
}

#[test]
fn unknown_fields_are_ignored() {
    for (file, data) in update_files() {
        let known = event(type_of(&file), data.clone(), worker_metadata());
        let mut extended = data;
        add_unknown(&mut extended);
        assert_eq!(event(type_of(&file), extended, worker_metadata()), known, "{file}");
    }
}

/// Adds an unknown field to every object, recursively.
fn add_unknown(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.values_mut().for_each(add_unknown);
            map.insert("addedLater".into(), json!({ "by": ["a newer worker"] }));
        }
        Value::Array(items) => items.iter_mut().for_each(add_unknown),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[test]
fn unknown_types_are_newer_if_a_worker_wrote_them_and_unreadable_otherwise() {
    for type_name in ["NodeTerminated", "updateRequested", "", HEARTBEAT, "UpdateAdmitted"] {
        assert_eq!(body(type_name, json!({}), worker_metadata()), Body::Newer { type_name: type_name.into() });

        match body(type_name, json!({}), other_metadata()) {
            Body::Unreadable { type_name: named, problem } => {
                assert_eq!(named, type_name);
                let hint = if type_name == "updateRequested" { ", which resembles `UpdateRequested`" } else { "" };
                assert_eq!(problem, format!("unknown event type{hint}"));
            }
            other @ (Body::Event(_) | Body::Newer { .. }) => panic!("{type_name}: {other:?}"),
        }
    }
}

#[test]
fn data_that_is_not_json_is_unreadable() {
    let mut raw = stored("PauseRequested", Value::Null, Value::Null);
    raw.is_json = false;
    let problem =
        "the content type is not `application/json`, or the data is invalid or has too many elements".to_owned();
    assert_eq!(decode(&raw, Moment::default()).body, Body::Unreadable { type_name: "PauseRequested".into(), problem });
}

/// A request has a higher size limit than later commands. `by` and `why` do not count towards the limit.
#[test]
fn a_command_is_read_up_to_its_limit() {
    for (revision, limit) in [(0, 64 * 1024), (7, 4 * 1024)] {
        for (bytes, is_read) in [(limit, true), (limit + 1, false)] {
            // The key and the quotes account for four bytes.
            let data = json!({ "no": "x".repeat(bytes - 4), "why": "x".repeat(limit) });
            let command =
                StoredEvent { revision: Revision(revision), ..stored("PauseRequested", data, other_metadata()) };

            let read = decode(&command, Moment::default()).body;
            assert_eq!(matches!(read, Body::Event(_)), is_read, "{bytes} bytes at revision {revision}");
        }
    }
}

#[test]
fn by_and_why_of_a_command_may_be_in_its_metadata() {
    let metadata = json!({ "by": "otto", "why": "by metadata" });
    for type_name in Event::TYPES.iter().filter(|t| Event::kind_of(t) == Some(Kind::Command)) {
        let minimal: Value = serde_json::from_str(&files()[&format!("{type_name}.minimal")]).unwrap();
        let data = event_data(&event(type_name, minimal, metadata.clone())).unwrap();
        assert_eq!(data["by"], json!("otto"), "{type_name}");
        assert_eq!(data["why"], json!("by metadata"), "{type_name}");

        let full: Value = serde_json::from_str(&files()[*type_name]).unwrap();
        let data = event_data(&event(type_name, full.clone(), metadata.clone())).unwrap();
        assert_eq!(data, full, "{type_name}: data takes precedence over metadata");
    }
}

#[test]
fn the_timestamp_comes_from_worker_metadata_or_else_from_the_event_store() {
    let timestamp_with =
        |metadata| decode(&stored("PauseRequested", json!({}), metadata), Moment::default()).at.to_string();
    assert_eq!(timestamp_with(worker_metadata()), "2026-01-10T22:00:00.123Z");
    assert_eq!(timestamp_with(other_metadata()), "2026-01-10T22:00:01Z");
    assert_eq!(timestamp_with(Value::Null), "2026-01-10T22:00:01Z");
}

#[test]
fn admission_events_decode_and_encode_back_to_the_byte() {
    let added = files_in(&folder().join("added"));
    for (type_name, files) in [("UpdateAdmitted", files()), ("UpdateReleased", files()), ("UpdateReleased", added)] {
        let text = &files[type_name];
        let data: Value = serde_json::from_str(text).unwrap();
        let event = decode_admission(&stored(type_name, data.clone(), worker_metadata())).expect("an admission event");

        let reencoded =
            encode_admission(&ClusterName::from("prod"), &event, Some(Revision(6)), &writer(), timestamp()).unwrap();
        assert_eq!(reencoded.event_type, type_name);
        assert_eq!(&canonical(&reencoded.data), text);

        let mut extended = data;
        add_unknown(&mut extended);
        assert_eq!(decode_admission(&stored(type_name, extended, worker_metadata())), Some(event));

        // Unlike an unknown field, a missing update id makes the event unreadable.
        assert_eq!(decode_admission(&stored(type_name, json!({}), worker_metadata())), None);
    }
}

#[test]
fn an_update_is_active_until_it_is_released_itself() {
    let [one, other] = [1, 2].map(|n| UpdateId(Uuid::from_u128(n)));
    let facts =
        [("UpdateAdmitted", one), ("UpdateReleased", other), ("UpdateReleased", one), ("UpdateAdmitted", other)];
    let history = facts.map(|(event_type, update)| stored(event_type, json!({ "update": update }), worker_metadata()));

    let active_after = |events: usize| Admissions::fold(&history[..events]).active;
    assert_eq!(active_after(1), Some(one));
    assert_eq!(active_after(2), Some(one));
    assert_eq!(active_after(3), None);
    assert_eq!(active_after(4), Some(other));
}

#[test]
fn the_workers_own_records_decode_and_encode_back_to_the_byte() {
    fn assert_round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(stream: &StreamName, file: &str) {
        let text = &files()[file];
        let type_name = type_of(file);
        let record: T = serde_json::from_str(text).unwrap();

        let reencoded = encode_record(stream, type_name, &record, None, &writer(), timestamp()).unwrap();
        assert_eq!(reencoded.event_type, type_name);
        assert_eq!(&canonical(&reencoded.data), text);

        let mut extended = reencoded.data;
        add_unknown(&mut extended);
        assert_eq!(serde_json::from_value::<T>(extended).unwrap(), record);
    }

    assert_round_trip::<WorkerHeartbeat>(&WorkerName::from("worker-a").stream(), "WorkerHeartbeat");
    assert_round_trip::<WorkerHeartbeat>(&WorkerName::from("worker-a").stream(), "WorkerHeartbeat.minimal");
    assert_round_trip::<FailuresReviewed>(&StreamName::from(REVIEW_STREAM), REVIEWED);

    // A checkpoint of format version 1 has only the position.
    let mut data: Value = serde_json::from_str(&files()["CheckpointMoved"]).unwrap();
    let first = serde_json::from_value::<CheckpointMoved>(data.clone()).unwrap();
    assert_eq!(first, CheckpointMoved { commit: 1 << 33, prepare: 1 << 33, ..CheckpointMoved::default() });

    data["nextEntry"] = json!(7);
    data["waiting"] = json!([Uuid::from_u128(1)]);
    data["workers"] = json!(["worker-a"]);
    assert_eq!(json!(serde_json::from_value::<CheckpointMoved>(data.clone()).unwrap()), data);
}

#[test]
fn metadata_and_ids_of_facts_are_frozen_too() {
    let fact = event("UpdateParked", serde_json::from_str(&files()["UpdateParked"]).unwrap(), worker_metadata());
    let encoded_fact = encoded(&fact);

    let expected = json!({
        "$correlationId": "00000000-0000-0000-0000-000000000001",
        "$causationId": "00000000-0000-0000-0000-000000000005",
        "worker": "worker-a",
        "incarnation": "00000000-0000-0000-0000-000000000003",
        "toolVersion": env!("CARGO_PKG_VERSION"),
        "at": "2026-01-10T22:00:00.123Z",
    });
    assert_eq!(encoded_fact.metadata, expected);

    // Computed independently, from the contract's definition.
    assert_eq!(encoded_fact.id.to_string(), "55452c7b-bbbb-5ca8-841e-53c7ec30bee7");
}

/// Covers every stored enumeration, in every spelling that was ever written.
#[test]
fn enumerated_values_are_frozen() {
    fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(words: &[(&str, T)]) {
        for (word, value) in words {
            assert_eq!(serde_json::to_value(value).unwrap(), json!(word));
            assert_eq!(&serde_json::from_value::<T>(json!(word)).unwrap(), value);
        }
    }

    check(&[
        ("rollBackNode", OnFailure::RollBackNode),
        ("rollBackAll", OnFailure::RollBackAll),
        ("hold", OnFailure::Hold),
    ]);
    check(&[("hold", OnSilentNode::Hold), ("reboot", OnSilentNode::Reboot)]);

    check(&[
        ("beforeLeader", Gate::BeforeLeader),
        ("afterFirst", Gate::AfterFirst),
        ("eachNode", Gate::EachNode),
        ("dataUnknown", Gate::DataUnknown),
    ]);
    check(&[
        ("admitted", AssignedBecause::Admitted),
        ("silent", AssignedBecause::Silent),
        ("handedOver", AssignedBecause::HandedOver),
    ]);
    check(&[("Leader", Role::Leader), ("Follower", Role::Follower), ("ReadOnlyReplica", Role::ReadOnlyReplica)]);

    check(&[
        ("succeeded", Outcome::Succeeded),
        ("failed", Outcome::Failed),
        ("suspended", Outcome::Suspended),
        ("notStarted", Outcome::NotStarted),
        ("unknown", Outcome::Unknown),
    ]);
    check(&[("beforeNode", Hook::BeforeNode), ("afterNode", Hook::AfterNode), ("whileOut", Hook::WhileOut)]);

    check(&[
        ("freeze", GateName::Freeze),
        ("checks", GateName::Checks),
        ("hooksMissing", GateName::HooksMissing),
        ("writeGap", GateName::WriteGap),
        ("whileOut", GateName::WhileOut),
        ("capacity", GateName::Capacity),
        ("beforeNode", GateName::BeforeNode),
        ("afterNode", GateName::AfterNode),
        ("restart", GateName::Restart),
        ("groupSuspension", GateName::GroupSuspension),
        ("groupLifted", GateName::GroupLifted),
        ("groupResume", GateName::GroupResume),
        ("dataLoss", GateName::DataLoss),
        ("replicaFailed", GateName::ReplicaFailed),
        ("clock", GateName::Clock),
        ("credentials", GateName::Credentials),
        ("clusterSize", GateName::ClusterSize),
        ("peerCalls", GateName::PeerCalls),
    ]);
    check(&[("process", RestartKind::Process), ("machine", RestartKind::Machine)]);
    check(&[
        ("continue", OnRestartTimeout::Continue),
        ("park", OnRestartTimeout::Park),
        ("parkIfNoRestart", OnRestartTimeout::ParkIfNoRestart),
    ]);
    check(&[("suspended", StopReason::Suspended), ("timeLimit", StopReason::TimeLimit)]);
    check(&[("call", RestoredBy::Call), ("restart", RestoredBy::Restart)]);

    check(&[
        ("pending", NodeResult::Pending),
        ("skipped", NodeResult::Skipped),
        ("updated", NodeResult::Updated),
        ("rolledBack", NodeResult::RolledBack),
        ("failed", NodeResult::Failed),
    ]);
    check(&[("yes", DataKept::Yes), ("no", DataKept::No), ("unknown", DataKept::Unknown)]);

    check(&[
        ("pending", InstanceState::Pending),
        ("running", InstanceState::Running),
        ("shutting-down", InstanceState::ShuttingDown),
        ("terminated", InstanceState::Terminated),
        ("stopping", InstanceState::Stopping),
        ("stopped", InstanceState::Stopped),
    ]);
}
