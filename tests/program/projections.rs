//! Projections over gRPC: the `projections` command, and the simulated service compared with a real server's recording.

use std::collections::BTreeMap;
use std::time::Duration;

use esdb_rollout::esdb::{AdminConfig, Credentials, HttpAdmin, Projections, StoreConfig};
use esdb_rollout::ports::ClusterAdmin;
use esdb_rollout::sim::model::{
    Direction, ExpectedRevision, ProposedEvent, ReadOutcome, Record, StreamStart, Write, WriteOutcome,
};
use esdb_rollout::sim::wire::proto::projections as wire;
use esdb_rollout::sim::wire::proto::projections::projections_client::ProjectionsClient;
use esdb_rollout::sim::world::World;
use prost_types::value::Kind;
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};
use uuid::Uuid;

use crate::fixture::{FILE, Fixture, exit};
use crate::support::{Cluster, PATIENCE, VERSION, config};

const LINKS: &str = "esdb-rollout-cluster-updates";
const STATES: &str = "esdb-rollout-update-state";

async fn start(version: &str) -> Cluster {
    let cluster = Cluster::start(config(version)).await;
    cluster.until("a leader", |w| w.leader().is_some()).await;
    cluster
}

/// A fixture whose configuration has no AWS settings.
fn configured(cluster: &Cluster) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.timeout_seconds = PATIENCE.as_secs();
    fixture.set_env([("RUST_LOG", "error,esdb_rollout=debug")]);
    let store = cluster.voters();
    let seeds = Vec::from_iter(cluster.addresses.iter().map(ToString::to_string));
    let text =
        format!("[store]\nconnection = '{store}'\n[clusters.prod]\nseeds = {seeds:?}\nvoters = 3\ntls = false\n");
    let text = text + "allow_writes = true\n";
    fixture.write(FILE, text);
    fixture
}

/// A row of the command's JSON output. A missing field is empty.
#[derive(Clone, Debug, PartialEq)]
struct Row {
    action: String,
    status: String,
}

/// Runs a command, and returns its exit code and its rows, by the projection's name.
fn run_for_rows(fixture: &Fixture, line: &[&str]) -> (i32, BTreeMap<String, Row>) {
    let (code, stdout, stderr) = fixture.run(line);
    let row = |line: &str| {
        let row: Value = serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {stdout}\n{stderr}"));
        let text = |key: &str| row[key].as_str().unwrap_or_default().to_owned();
        (text("name"), Row { action: text("action"), status: text("status") })
    };
    (code, stdout.lines().map(row).collect())
}

async fn connect(cluster: &Cluster, n: usize) -> ProjectionsClient<Channel> {
    ProjectionsClient::connect(cluster.http(n, "")).await.expect("a connection")
}

/// Appends events at the leader, each given as its type, data and metadata.
async fn append(cluster: &Cluster, stream: &str, events: &[(String, Value, Value)]) {
    let leader = cluster.leader();
    for (event_type, data, metadata) in events {
        let proposed = ProposedEvent {
            id: Uuid::new_v5(&Uuid::NAMESPACE_OID, format!("{stream} {event_type} {data} {metadata}").as_bytes()),
            event_type: event_type.clone(),
            is_json: true,
            data: data.to_string().into_bytes(),
            metadata: metadata.to_string().into_bytes(),
        };
        let write = Write::Append(vec![proposed]);
        let done = cluster.world.write(leader, true, stream, ExpectedRevision::Any, write).await;
        assert!(matches!(done, WriteOutcome::Done { .. }), "{done:?}");
    }
}

/// Waits until a stream has `count` records at the leader, and returns them all.
async fn wait_for_records(cluster: &Cluster, stream: &str, count: usize) -> Vec<Record> {
    let leader = cluster.leader();
    let requires_leader = true;
    let read = |w: &mut World| {
        let outcome = w.read_stream(leader, requires_leader, stream, StreamStart::Start, Direction::Forwards, 1000);
        match outcome {
            ReadOutcome::Found(page) => page.records,
            ReadOutcome::NoStream | ReadOutcome::StreamDeleted | ReadOutcome::NotHandled(_) => Vec::new(),
        }
    };

    cluster.until(stream, |w| read(w).len() >= count).await;
    cluster.world.with(read)
}

/// Waits until a stream has `count` links and returns them.
async fn wait_for_links(cluster: &Cluster, stream: &str, count: usize) -> Vec<String> {
    let records = wait_for_records(cluster, stream, count).await;
    assert!(records.iter().all(|r| r.event_type == "$>" && !r.is_json));
    records.into_iter().map(|r| String::from_utf8(r.data).unwrap()).collect()
}

fn history(name: &str) -> Vec<(String, Value, Value)> {
    let path = format!("{}/tests/fixtures/projections/{name}.jsonl", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).unwrap();
    let line = |line: &str| {
        let line: Value = serde_json::from_str(line).unwrap();
        (line["type"].as_str().unwrap().to_owned(), line["data"].clone(), line["metadata"].clone())
    };
    text.lines().map(line).collect()
}

fn update_stream(number: u128) -> String {
    format!("clusterUpdate-{}", Uuid::from_u128(0xfeed_0000 + number))
}

#[tokio::test(flavor = "multi_thread")]
async fn deploy_is_idempotent_and_repairs_changed_or_faulted_projections() {
    let cluster = start(VERSION).await;
    let fixture = configured(&cluster);
    let (code, missing) = run_for_rows(&fixture, &["projections", "status", "--output", "json"]);
    assert_eq!(code, exit::ERROR);
    assert_eq!(missing[STATES].status, "missing");
    assert_eq!(missing["$by_category"].status, "Running");

    // Append the events first, so that the emitting projection reaches them before it is allowed to emit.
    let stream = update_stream(1);
    append(&cluster, &stream, &history("completed")).await;

    let both_running = |action: &str| {
        let row = Row { action: action.to_owned(), status: "Running".to_owned() };
        (0, BTreeMap::from([(STATES.to_owned(), row.clone()), (LINKS.to_owned(), row)]))
    };
    let deploy = ["projections", "deploy", "--output", "json"];
    assert_eq!(run_for_rows(&fixture, &deploy), both_running("created"));

    let links = wait_for_links(&cluster, "clusterUpdates-prod", 3).await;
    assert_eq!(links, [format!("0@{stream}"), format!("2@{stream}"), format!("49@{stream}")]);
    assert_eq!(run_for_rows(&fixture, &deploy), both_running("unchanged"));

    // An update compares these statuses before and after a leader change.
    let admin = HttpAdmin::new(AdminConfig { tls: false, ca_file: None, credentials: None }).unwrap();
    let leader = &cluster.addresses[cluster.leader()];
    let all = admin.projections(leader).await.unwrap();
    assert_eq!([&all[STATES], &all[LINKS], &all["$by_category"]], ["Running"; 3]);

    // Disable emitting.
    let mut service = connect(&cluster, cluster.leader()).await;
    let text = include_str!("../../projections/cluster-updates.js");
    let change = |query: &str| wire::UpdateReq {
        options: Some(wire::update_req::Options {
            name: LINKS.to_owned(),
            query: query.to_owned(),
            emit_option: Some(wire::update_req::options::EmitOption::EmitEnabled(false)),
        }),
    };

    service.update(change(text)).await.unwrap();
    let other = update_stream(2);
    append(&cluster, &other, &history("rejected")).await;
    let (code, stdout, _) = fixture.run(&["projections", "status"]);
    assert_eq!(code, exit::ERROR, "{stdout}");
    assert!(stdout.contains("Faulted (Enabled)"), "{stdout}");

    let reason = format!("{LINKS}: 'emit' is not allowed by the projection/configuration/mode");
    assert!(stdout.contains(&reason), "{stdout}");

    // A deployment repairs it.
    let (code, rows) = run_for_rows(&fixture, &deploy);
    assert_eq!(code, 0);
    assert_eq!(rows[LINKS].action, "allowed to emit");
    assert_eq!(rows[STATES].action, "unchanged");
    assert_eq!(wait_for_links(&cluster, "clusterUpdates-prod", 4).await.len(), 4);

    // Deploying over different source code resets the projection, which emits every link again.
    service.update(change(&format!("// older\n{text}"))).await.unwrap();
    let (code, rows) = run_for_rows(&fixture, &deploy);
    assert_eq!(code, 0);
    assert_eq!(rows[LINKS].action, "changed");

    let links = wait_for_links(&cluster, "clusterUpdates-prod", 8).await;
    assert_eq!(links[..4], links[4..]);
    assert_eq!(run_for_rows(&fixture, &deploy), both_running("unchanged"));

    // One projection has source code that does not load, and the other is stopped.
    service.update(change("fromAll(")).await.unwrap();
    service.disable(wire::DisableReq { options: Some(disable(STATES)) }).await.unwrap();
    let (code, stdout, _) = fixture.run(&["projections", "status"]);
    assert_eq!(code, exit::ERROR, "{stdout}");
    assert!(stdout.contains(&format!("{LINKS}: its source cannot be loaded")), "{stdout}");
    let (code, rows) = run_for_rows(&fixture, &deploy);
    assert_eq!(code, 0);
    assert_eq!(rows[LINKS].action, "changed");
    assert_eq!(rows[STATES].action, "started");
    assert_eq!(run_for_rows(&fixture, &deploy), both_running("unchanged"));

    // Without `$by_category` the projections have no input. The command warns, but does not start it.
    service.disable(wire::DisableReq { options: Some(disable("$by_category")) }).await.unwrap();
    let (code, _, stderr) = fixture.run(&deploy);
    assert_eq!(code, 0);
    assert!(stderr.contains("$by_category is Stopped"), "{stderr}");
    cluster.wire.shutdown().await;
}

/// An earlier projection of the states. It has other fields, and faults at a rejection.
const OLD_STATES: &str = "fromCategory('clusterUpdate').foreachStream().when({
    $any: function (s, e) {
        if (e.eventType === 'UpdateRejected') { throw new Error('boom'); }
        return { status: 'odd', format: 5 };
    }
})";

#[tokio::test(flavor = "multi_thread")]
async fn deploy_discards_the_states_of_an_earlier_projection() {
    let cluster = start(VERSION).await;
    let fixture = configured(&cluster);
    let mut service = connect(&cluster, cluster.leader()).await;
    let deploy = ["projections", "deploy", "--output", "json"];
    let stream = update_stream(1);
    append(&cluster, &stream, &history("completed")).await;
    assert_eq!(run_for_rows(&fixture, &deploy).0, 0);
    let expected = update_state(&mut service, &stream).await;
    assert_eq!(expected["status"], "completed");

    for is_interrupted in [false, true] {
        replace_source(&mut service, OLD_STATES).await;
        let reset = wire::reset_req::Options { name: STATES.to_owned(), write_checkpoint: true };
        service.reset(wire::ResetReq { options: Some(reset) }).await.unwrap();
        assert_eq!(update_state(&mut service, &stream).await["status"], "odd");

        // A deployment has replaced the source of a faulted projection, but has not reset it.
        if is_interrupted {
            append(&cluster, &update_stream(2), &history("rejected")).await;
            assert_eq!(run_for_rows(&fixture, &["projections", "status", "--output", "json"]).0, exit::ERROR);
            replace_source(&mut service, include_str!("../../projections/update-state.js")).await;
        }

        assert_eq!(run_for_rows(&fixture, &deploy).0, 0);
        assert_eq!(update_state(&mut service, &stream).await, expected, "interrupted: {is_interrupted}");
    }
    cluster.wire.shutdown().await;
}

async fn replace_source(service: &mut ProjectionsClient<Channel>, source: &str) {
    let options = wire::update_req::Options { name: STATES.to_owned(), query: source.to_owned(), emit_option: None };
    service.update(wire::UpdateReq { options: Some(options) }).await.unwrap();
}

async fn update_state(service: &mut ProjectionsClient<Channel>, stream: &str) -> Value {
    let options = wire::state_req::Options { name: STATES.to_owned(), partition: stream.to_owned() };
    let response = service.state(wire::StateReq { options: Some(options) }).await.unwrap();
    to_json(response.into_inner().state.expect("a state"))
}

fn disable(name: &str) -> wire::disable_req::Options {
    wire::disable_req::Options { name: name.to_owned(), write_checkpoint: true }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_permission_error_names_the_required_groups() {
    let (cluster, ca) = Cluster::start_secure(config(VERSION), |_| vec!["127.0.0.1".to_owned()]).await;
    cluster.until("a leader", |w| w.leader().is_some()).await;
    let dir = tempfile::tempdir().unwrap();
    let ca_file = dir.path().join("ca.pem");
    std::fs::write(&ca_file, ca).unwrap();

    let hosts: Vec<String> = cluster.addresses[..3].iter().map(ToString::to_string).collect();
    for (user, password, is_allowed) in [("worker", "W0rker-secret", false), ("operator", "Op3rator-secret", true)] {
        let projections = Projections::new(&StoreConfig {
            connection: format!("esdb://{}?tls=true", hosts.join(",")),
            ca_file: Some(ca_file.clone()),
            credentials: Some(Credentials::new(user, password)),
            connection_name: String::new(),
        });

        let leader = projections.unwrap().leader().await.unwrap();
        let created = leader.create("a", UP_STATE).await.map_err(|e| e.to_string());
        if is_allowed {
            assert_eq!(created, Ok(()));
            let text = leader.text("a").await.unwrap().expect("the source code");
            assert_eq!(text.text.as_str(), UP_STATE);
            assert!(!text.emit);
        } else {
            let error = created.unwrap_err();
            assert!(
                error.contains("the event store rejected Create a") && error.contains("$admins or $ops"),
                "{error}"
            );
            assert!(!error.contains(password), "{error}");
        }
        assert_eq!(leader.status("nobody").await.unwrap(), None);
    }
    cluster.wire.shutdown().await;
}

// The recording lacks the original projections' source code. These projections produce the same responses.
const UP_STATE: &str = "fromCategory('clusterUpdate').foreachStream().when({
    $init: function () { return { n: 0, types: [] }; },
    UpdateRequested: function (s, e) {
        s.n += 1; s.status = 'requested'; s.cluster = e.body.cluster; linkTo('clusterUpdates-' + e.body.cluster, e); return s;
    },
    NodeSelected: function (s, e) {
        s.n += 1; s.types.push(e.eventType); s.meta = null; s.seq = e.sequenceNumber; s.stream = e.streamId;
        return s;
    },
    UpdateCompleted: function (s, e) {
        s.n += 1; s.status = 'completed'; emit('fleet', 'UpdateSummarised', { id: e.streamId }, { $correlationId: 'x' }); return s;
    }
}).outputState()";
const THROWER: &str = "fromCategory('clusterUpdate').when({ NodeSelected: function () { throw new Error('boom'); } })";
const SUMMARY: &str = "options({ resultStreamName: 'my-result' });
fromCategory('clusterUpdate').when({
    $init: function () { return { count: 0, by: {} }; },
    $any: function (s, e) { s.count += 1; s.by[e.eventType] = (s.by[e.eventType] || 0) + 1; return s; }
}).transformBy(function (s) { return { Total: s.count, By: s.by }; }).outputState()";

/// Recorded lines that are not replayed, each with its reason.
const NOT_REPLAYED: &[(&str, &str)] = &[
    ("read clusterUpdates-prod", "its data is compared separately"),
    ("read fleet", "its data is compared separately"),
    ("read my-result", "its data is compared separately"),
    (
        "read $projections-up-state-clusterUpdate-7eaf0baa-a637-4e2b-b7d6-08d1ca90393d-result",
        "its keys were added by the recording script",
    ),
    ("read $projections-up-state-result", "links to partitions' results are not simulated"),
    ("read $projections-summary-result", "the same as my-result"),
];

/// Converts a `google.protobuf.Value` of a response to plain JSON.
fn to_json(value: prost_types::Value) -> Value {
    match value.kind {
        None | Some(Kind::NullValue(_)) => Value::Null,
        Some(Kind::BoolValue(b)) => b.into(),
        Some(Kind::NumberValue(n)) => n.into(),
        Some(Kind::StringValue(s)) => s.into(),
        Some(Kind::ListValue(list)) => list.values.into_iter().map(to_json).collect(),
        Some(Kind::StructValue(s)) => Value::Object(s.fields.into_iter().map(|(k, v)| (k, to_json(v))).collect()),
    }
}

/// Converts a recorded `google.protobuf.Value` to plain JSON. Numbers become floats, as in the service's responses.
/// The `keys` field, which the recorder added, is dropped.
fn recorded_to_json(value: &Value) -> Value {
    match value["kind"].as_str().or_else(|| value.as_object().and_then(|m| m.keys().next().map(String::as_str))) {
        Some("structValue") => {
            let fields = value["structValue"]["fields"].as_object().cloned().unwrap_or_default();
            Value::Object(
                fields.iter().filter(|(k, _)| *k != "keys").map(|(k, v)| (k.clone(), recorded_to_json(v))).collect(),
            )
        }
        Some("listValue") => {
            value["listValue"]["values"].as_array().into_iter().flatten().map(recorded_to_json).collect()
        }
        Some("numberValue") => value["numberValue"].as_f64().into(),
        Some("stringValue") => value["stringValue"].clone(),
        Some("nullValue") => Value::Null,
        other => panic!("{other:?} in {value}"),
    }
}

fn refused(status: &Status) -> Value {
    json!({ "code": i32::from(status.code()), "details": status.message() })
}

/// The response of a recorded line, in the form that [`replay`] returns.
fn recorded_response(line: &Value) -> Value {
    let Some(ok) = line.get("ok") else {
        // The text of an expired deadline comes from the client.
        if line["code"] == i32::from(Code::DeadlineExceeded) {
            return json!({ "code": line["code"] });
        }
        return json!({ "code": line["code"], "details": line["details"] });
    };

    if let Some(value) = ok.get("state").or(ok.get("result")) {
        return json!({ "ok": recorded_to_json(value) });
    }

    if let Value::Array(statistics) = ok {
        let mut details = statistics[0]["details"].clone();
        // Timings, cache sizes and ids are specific to one server run.
        for key in ["coreProcessingTime", "partitionsCached", "epoch", "version", "lastCheckpoint", "effectiveName"] {
            details.as_object_mut().unwrap().remove(key);
        }
        details["progress"] = details["progress"].as_f64().into();
        return json!({ "ok": details });
    }
    json!({ "ok": ok })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_responds_as_recorded() {
    let cluster = start("23.10.5.0").await;
    let recording = include_str!("../fixtures/recorded/projections-23.10.5.jsonl");
    let recording: Vec<Value> = recording.lines().map(|l| serde_json::from_str(l).unwrap()).collect();

    // The events that the recorded server had.
    let streams = ["7eaf0baa-a637-4e2b-b7d6-08d1ca90393d", "079a7397-c0c6-4a0e-b032-c9981c419f17"]
        .map(|id| format!("clusterUpdate-{id}"));
    for stream in &streams {
        let event = |event_type: &str, data| (event_type.to_owned(), data, Value::Null);
        let events = [
            event("UpdateRequested", json!({ "cluster": "prod" })),
            event("NodeSelected", json!({})),
            event("UpdateCompleted", json!({})),
        ];
        append(&cluster, stream, &events).await;
    }

    let mut leader = connect(&cluster, cluster.leader()).await;
    let mut follower = connect(&cluster, cluster.follower()).await;
    let mut replayed = 0;

    for line in &recording {
        let case = line["case"].as_str().unwrap();
        if NOT_REPLAYED.iter().any(|(c, _)| *c == case) {
            continue;
        }

        let response = replay(&mut leader, &mut follower, case, &streams[0]).await;
        let mut response = response.unwrap_or_else(|status| refused(&status));
        let mut expected = recorded_response(line);

        if case == "statistics of the thrower" {
            // The server reports its position and progress relative to a page of events. The simulator has no pages.
            for shown in [&mut response, &mut expected] {
                let details = shown["ok"].as_object_mut().expect("details");
                details
                    .retain(|key, _| !["position", "progress", "eventsProcessedAfterRestart"].contains(&key.as_str()));
            }
        }
        assert_eq!(response, expected, "{case}");
        replayed += 1;
    }
    assert_eq!(replayed + NOT_REPLAYED.len(), recording.len());

    // The streams that the projections wrote have the recorded data.
    for (stream, case) in
        [("clusterUpdates-prod", "read clusterUpdates-prod"), ("fleet", "read fleet"), ("my-result", "read my-result")]
    {
        let line = recording.iter().find(|l| l["case"] == case).unwrap();
        let data = |e: &Value| e["event"].get("link").unwrap_or(&e["event"]["event"])["data"].clone();
        let expected: Vec<Value> = line["out"].as_array().unwrap().iter().map(data).collect();

        let records = wait_for_records(&cluster, stream, expected.len()).await;
        let written: Vec<Value> = records.into_iter().map(|r| String::from_utf8(r.data).unwrap().into()).collect();
        assert_eq!(written, expected, "{stream}");
    }
    cluster.wire.shutdown().await;
}

/// The projection that a recorded case is about.
fn projection_of(case: &str) -> &'static str {
    if case.contains("thrower") || case == "create one that throws" {
        "thrower"
    } else if case.contains("bad one") || case == "create with syntax error" {
        "bad"
    } else if case.contains("q2") {
        "summary"
    } else if case.contains("missing") {
        "missing"
    } else {
        "up-state"
    }
}

/// A projection's statistics, in the form of the recording. That omits an empty reason and a count of zero.
async fn statistics(client: &mut ProjectionsClient<Channel>, name: String) -> Result<Value, Status> {
    let mode = Some(wire::statistics_req::options::Mode::Name(name));
    let request = wire::StatisticsReq { options: Some(wire::statistics_req::Options { mode }) };
    let mut stream = client.statistics(request).await?.into_inner();
    let details = stream.message().await?.expect("a response").details.expect("details");

    let mut shown = json!({
        "status": details.status,
        "name": details.name,
        "mode": details.mode,
        "position": details.position,
        "progress": details.progress,
    });
    if !details.state_reason.is_empty() {
        shown["stateReason"] = details.state_reason.into();
    }
    if details.events_processed_after_restart > 0 {
        shown["eventsProcessedAfterRestart"] = details.events_processed_after_restart.to_string().into();
    }
    Ok(json!({ "ok": shown }))
}

/// Sends the request of a recorded case.
async fn replay(
    leader: &mut ProjectionsClient<Channel>,
    follower: &mut ProjectionsClient<Channel>,
    case: &str,
    partition: &str,
) -> Result<Value, Status> {
    let name = projection_of(case).to_owned();

    let create = |text: &str| wire::CreateReq {
        options: Some(wire::create_req::Options {
            query: text.to_owned(),
            mode: Some(wire::create_req::options::Mode::Continuous(wire::create_req::options::Continuous {
                name: name.clone(),
                ..Default::default()
            })),
        }),
    };

    let state = |partition: &str| wire::StateReq {
        options: Some(wire::state_req::Options { name: name.clone(), partition: partition.to_owned() }),
    };
    let result = |partition: &str| wire::ResultReq {
        options: Some(wire::result_req::Options { name: name.clone(), partition: partition.to_owned() }),
    };

    match case {
        "create continuous" | "create again, same name" => drop(leader.create(create(UP_STATE)).await?),
        "create with syntax error" => drop(leader.create(create("fromAll(")).await?),
        "create one that throws" => drop(leader.create(create(THROWER)).await?),
        "create q2" => drop(leader.create(create(SUMMARY)).await?),
        "update with emit" => {
            let emit_option = Some(wire::update_req::options::EmitOption::EmitEnabled(true));
            let options = wire::update_req::Options { name, query: UP_STATE.to_owned(), emit_option };
            leader.update(wire::UpdateReq { options: Some(options) }).await?;
        }
        "enable" => {
            leader.enable(wire::EnableReq { options: Some(wire::enable_req::Options { name }) }).await?;
        }
        "disable" => drop(leader.disable(wire::DisableReq { options: Some(disable(&name)) }).await?),
        "reset" => {
            let options = wire::reset_req::Options { name, write_checkpoint: true };
            leader.reset(wire::ResetReq { options: Some(options) }).await?;
        }
        "delete" | "delete while enabled" => {
            let options = wire::delete_req::Options { name, ..Default::default() };
            leader.delete(wire::DeleteReq { options: Some(options) }).await?;
        }
        "state of partition" => return leader.state(state(partition)).await.map(|a| ok_response(a.into_inner().state)),
        "state without partition" | "q2 state" | "state of missing projection" => {
            return leader.state(state("")).await.map(|a| ok_response(a.into_inner().state));
        }
        "state of unknown partition" => {
            return leader.state(state("nobody")).await.map(|a| ok_response(a.into_inner().state));
        }
        "result of partition" => {
            return leader.result(result(partition)).await.map(|a| ok_response(a.into_inner().result));
        }
        "q2 result" => return leader.result(result("")).await.map(|a| ok_response(a.into_inner().result)),
        "create on follower with requires-leader" | "create on follower without" | "state on follower" => {
            // A follower never responds, so the client's deadline ends the call.
            let short = Duration::from_millis(500);
            let ended = if case == "state on follower" {
                timeout(short, follower.state(state(""))).await.map(|_| ())
            } else {
                timeout(short, follower.create(create(UP_STATE))).await.map(|_| ())
            };
            assert!(ended.is_err(), "{case}");
            return Ok(json!({ "code": i32::from(Code::DeadlineExceeded) }));
        }
        _ if case.contains("statistics") => return statistics(leader, name).await,
        other => panic!("neither replayed nor listed in NOT_REPLAYED: {other}"),
    }
    Ok(json!({ "ok": {} }))
}

fn ok_response(value: Option<prost_types::Value>) -> Value {
    json!({ "ok": to_json(value.expect("a value")) })
}
