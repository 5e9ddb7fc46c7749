//! The responses that the adapter parses, and that no other test replays. The adapter must read each recording, and the
//! simulator must serve no field that the recording lacks.

use axum::Router;
use axum::routing::any;
use esdb_rollout::domain::ids::Address;
use esdb_rollout::domain::license::License;
use esdb_rollout::domain::scavenge::{AutoScavenge, LastScavenge, Scavenge, Scavenged};
use esdb_rollout::esdb::{AdminConfig, HttpAdmin, Projections, ProjectionsLeader, StoreConfig};
use esdb_rollout::ports::ClusterAdmin;

use super::*;
use crate::support::recorded::HTTP_26_1;
use crate::support::{PATIENCE, config};

const QUERIES: &str = include_str!("../../fixtures/recorded/26.0.3/projection-query.json");
const AUTO_SCAVENGE: &str = include_str!("../../fixtures/recorded/26.2.0-prerelease/auto-scavenge.jsonl");
const SCAVENGES: &str = include_str!("../../fixtures/recorded/24.10.14/scavenge.jsonl");
const UNLICENSED: &str = include_str!("../../fixtures/recorded/hyphenated-mount-26.0.3.json");

fn parse(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

/// The recorded bodies of one request.
fn bodies(lines: &str, request: &str) -> Vec<String> {
    let recorded = lines.lines().map(parse).filter(|line| line["request"] == request);
    recorded.map(|line| line["body"].as_str().expect("a body").to_owned()).collect()
}

/// Serves each body at its path, as a node that leads.
async fn node_with(bodies: &[(&str, &str)]) -> Address {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let own_entry = json!({
        "instanceId": Uuid::from_u128(1), "timeStamp": "now", "state": "Leader", "isAlive": true,
        "httpEndPointIp": "127.0.0.1", "httpEndPointPort": port, "nodePriority": 0, "isReadOnlyReplica": false
    });

    let gossip = json!({ "members": [own_entry], "serverIp": "127.0.0.1", "serverPort": port }).to_string();
    let mut routes = Router::new();
    for (path, body) in bodies.iter().chain([&("/gossip", gossip.as_str())]) {
        let body = (*body).to_owned();
        routes = routes.route(path, any(move || std::future::ready(body.clone())));
    }

    tokio::spawn(async move { axum::serve(listener, routes).await });
    Address::new("127.0.0.1", port)
}

fn admin() -> HttpAdmin {
    HttpAdmin::new(AdminConfig { tls: false, ca_file: None, credentials: None }).unwrap()
}

async fn projections_of(node: &Address) -> ProjectionsLeader {
    let config = StoreConfig { connection: format!("esdb://{node}?tls=false"), ..StoreConfig::default() };
    Projections::new(&config).unwrap().leader().await.unwrap()
}

async fn simulated(cluster: &Cluster, path: &str) -> Value {
    let request = reqwest::Client::new().get(cluster.http(cluster.leader(), path));
    request.header("accept", "application/json").send().await.unwrap().json().await.unwrap()
}

/// Asserts that each simulated field is recorded, with the same type.
#[track_caller]
fn assert_not_invented(simulated: &Value, recorded: &Value) {
    for (name, value) in simulated.as_object().expect("an object") {
        let kind = recorded.get(name).map(std::mem::discriminant);
        assert_eq!(Some(std::mem::discriminant(value)), kind, "{name} in {simulated}, but recorded is {recorded}");
    }
}

#[tokio::test]
async fn a_recorded_projection_without_emit_enabled_does_not_emit() {
    for (recorded, emit) in parse(QUERIES).as_array().unwrap().iter().zip([false, true]) {
        let node = node_with(&[("/projection/p/query", &recorded.to_string())]).await;
        let query = projections_of(&node).await.text("p").await.unwrap().unwrap();
        assert_eq!(query.text.as_str(), "…");
        assert_eq!(query.emit, emit);
    }
}

#[tokio::test]
async fn a_simulated_projection_has_emit_enabled_only_if_it_is_true() {
    let cluster = Cluster::start(config("26.0.3")).await;
    let leader = projections_of(&cluster.addresses[cluster.leader()]).await;
    let text = "fromAll().when({ $any: function () {} })";
    leader.create("p", text).await.unwrap();

    for (recorded, emit) in parse(QUERIES).as_array().unwrap().iter().zip([false, true]) {
        leader.update("p", text, emit).await.unwrap();
        let query = simulated(&cluster, "/projection/p/query?config=yes").await;
        assert_not_invented(&query, recorded);
        assert_eq!(query.get("emitEnabled"), recorded.get("emitEnabled"));
    }
    cluster.wire.shutdown().await;
}

#[tokio::test]
async fn auto_scavenge_and_the_license_are_read_and_simulated_as_recorded() {
    let cluster = Cluster::start(config("26.0.3")).await;

    // Without a license, the feature is disabled.
    let unlicensed = parse(UNLICENSED);
    let disabled = unlicensed.as_array().unwrap().iter().find(|line| line["request"] == "GET /auto-scavenge/status");
    assert_eq!(simulated(&cluster, "/auto-scavenge/status").await, disabled.unwrap()["body"]);

    // The adapter reads each recorded status, and the simulator serves it again.
    let enabled = bodies(AUTO_SCAVENGE, "GET /auto-scavenge/enabled").remove(0);
    let mut states = Vec::new();
    for recorded in bodies(AUTO_SCAVENGE, "GET /auto-scavenge/status") {
        let node = node_with(&[("/auto-scavenge/enabled", &enabled), ("/auto-scavenge/status", &recorded)]).await;
        let status = admin().auto_scavenge(&node).await.unwrap().unwrap();
        cluster.world.with(|w| w.set_auto_scavenge(&status));
        assert_not_invented(&simulated(&cluster, "/auto-scavenge/status").await, &parse(&recorded));
        states.push(status);
    }

    let scheduled = |state, cron: &str| AutoScavenge::new(state, Some(cron.to_owned()));
    let expected = [
        AutoScavenge::new("NotConfigured", None),
        scheduled("Waiting", "0 3 * * *"),
        scheduled("Paused", "0 3 * * *"),
        scheduled("Waiting", "* * * * *"),
        scheduled("InProgress", "* * * * *"),
    ];
    assert_eq!(states, expected);
    assert_eq!(simulated(&cluster, "/auto-scavenge/enabled").await, parse(&enabled));

    let license = bodies(AUTO_SCAVENGE, "GET /license").remove(0);
    let temporary = license.replace(r#""isValid":"true""#, r#""isValid":"false""#);
    for (body, expected) in [(&license, License::Validated), (&temporary, License::Temporary)] {
        assert_eq!(admin().license(&node_with(&[("/license", body)]).await).await, Ok(expected));
    }
    cluster.world.with(|w| {
        w.install_license(64);
        w.has_run_for(Duration::from_secs(60));
    });
    assert_not_invented(&simulated(&cluster, "/license").await, &parse(&license));
    cluster.wire.shutdown().await;
}

#[tokio::test]
async fn a_scavenge_is_read_and_simulated_as_recorded() {
    let lines = HTTP_26_1.lines();
    let admin = admin();
    let body = |case: &str| lines.iter().find(|line| line["case"] == case).unwrap()["body"].as_str().unwrap();

    // The adapter reads the recorded responses.
    let node = node_with(&[
        ("/admin/scavenge/current", body("scavenge current")),
        ("/admin/scavenge", body("scavenge start")),
        ("/admin/scavenge/last", body("scavenge last")),
    ])
    .await;
    assert_eq!(admin.scavenge(&node).await, Ok(None));

    let id = admin.start_scavenge(&node, &Scavenge::default(), false).await.unwrap();
    assert_eq!(admin.last_scavenge(&node).await, Ok(Some(LastScavenge::new(id, "InProgress"))));

    // It also reads the events that ended the recorded scavenges.
    let events = SCAVENGES.lines().map(parse).filter_map(|line| line["detail"].as_array().cloned()).flatten();
    let ends = Vec::from_iter(events.filter(|event| event["type"] == Scavenged::EVENT));
    let results = ends.iter().map(|end| Scavenged::read(end["data"].to_string().as_bytes()).unwrap().result);
    assert_eq!(Vec::from_iter(results), ["Success", "Success", "Stopped", "Success", "Interrupted", "Success"]);

    // The simulator's event has no field that the recorded one lacks.
    let cluster = Cluster::start(config("24.10.14")).await;
    admin.start_scavenge(&cluster.addresses[cluster.leader()], &Scavenge::default(), true).await.unwrap();
    let end = cluster.world.until(|w| w.committed().into_iter().find(|record| record.event_type == Scavenged::EVENT));
    let end = tokio::time::timeout(PATIENCE, end).await.unwrap();
    assert_not_invented(&serde_json::from_slice(&end.data).unwrap(), &ends[0]["data"]);
    cluster.wire.shutdown().await;
}
