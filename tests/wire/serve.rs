//! Tests the worker's HTTP server: conformance to the OpenAPI document, permissions, the load on the event store, and
//! the metrics that the alert rules and the dashboard use.
//!
//! Updates run in virtual time. Each test then resumes real time and sends requests over a socket.

mod attention;
mod deleted_streams;
mod document;
mod operations;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout::codec::{Writer, encode_admission, encode_command, encode_facts};
use esdb_rollout::config::Config;
use esdb_rollout::domain::ids::{ClusterName, Incarnation, Revision, UpdateId, WorkerName};
use esdb_rollout::event::{
    Admission, AdmissionEvent, Event, Gate, PauseRequested, Release, RollbackRequested, UpdateCompleted,
    UpdateRequested,
};
use esdb_rollout::ports::{Expected, NewEvent};
use esdb_rollout::serve::{Access, beside};
use esdb_rollout::sim::model::Fault;
use esdb_rollout::worker::{StartPoint, Stop, Worker};
use esdb_rollout_rig::tap::{Away, Kind, Tap, tapped};
use esdb_rollout_rig::{Rig, quick_world, request};
use reqwest::header::{CONTENT_TYPE, HOST, LOCATION};
use reqwest::{Client, Method, RequestBuilder, Response};
use serde_json::{Value, json};
use tokio::sync::watch;
use uuid::Uuid;

use self::document::DOCUMENT;
use crate::support::free_addresses;

const LIMIT: Duration = Duration::from_secs(2 * 3600);

/// A token file. Each line has a name, its permissions and its token.
const TOKENS: &str = "\
ada steer,start,waive,approve-others 0123456789abcdef
bob Approve_Others 00112233445566778899
alarms start 99887766554433221100
eve start,run 11223344556677889900
prometheus look fedcba9876543210
";
const ADA: &str = "0123456789abcdef";
const BOB: &str = "00112233445566778899";
const ALARMS: &str = "99887766554433221100";
const EVE: &str = "11223344556677889900";
const PROMETHEUS: &str = "fedcba9876543210";

/// A client for a worker's HTTP server.
struct Served {
    at: SocketAddr,
    client: Client,
    token: Option<&'static str>,
}

impl Served {
    /// Starts the server for `worker`, and returns the instrumented worker with a client.
    fn start(worker: Worker, tokens: Option<&'static str>) -> (Worker, Served) {
        let at: SocketAddr = free_addresses(1)[0].to_string().parse().unwrap();
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("tokens");
        std::fs::write(&file, tokens.unwrap_or_default()).unwrap();
        let token_file = if tokens.is_some() { Some(file.as_path()) } else { None };
        let access = Access::new(at, token_file).unwrap();

        let worker = beside(worker, &config(), Default::default(), at, access);
        let token = if tokens.is_some() { Some(ADA) } else { None };
        (worker, Served { at, client: Client::new(), token })
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.client.request(method, format!("http://{}{path}", self.at));
        match self.token {
            Some(token) => request.bearer_auth(token),
            None => request,
        }
    }

    async fn get(&self, path: &str) -> Response {
        // The server binds its socket shortly after the worker is created.
        loop {
            match self.request(Method::GET, path).send().await {
                Ok(response) => return response,
                Err(error) => assert!(error.is_connect(), "{path}: {error}"),
            }
        }
    }

    async fn json(&self, path: &str) -> Value {
        let response = self.get(path).await;
        assert_eq!(response.status(), 200, "{path}");
        let json = response.json().await.unwrap();
        DOCUMENT.assert_documents(&Method::GET, path, 200, &json);
        json
    }

    /// Polls until `condition` holds, because the first read can take longer than a request waits.
    async fn until(&self, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        loop {
            let response = self.json(path).await;
            if condition(&response) {
                return response;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn send(&self, method: Method, path: &str, body: &Value) -> (u16, Value) {
        let response = self.request(method.clone(), path).json(body).send().await.unwrap();
        let status = response.status().as_u16();
        let json = response.json().await.unwrap();
        DOCUMENT.assert_documents(&method, path, status, &json);
        (status, json)
    }

    async fn steer(&self, update: UpdateId, command: &str, body: Value) -> (u16, Value) {
        self.send(Method::POST, &format!("/api/updates/{update}/{command}"), &body).await
    }

    /// Requests an update with a chosen id, which makes the request idempotent.
    async fn start_once(&self, update: UpdateId, request: &Value) -> (u16, Value) {
        self.send(Method::PUT, &format!("/api/updates/{update}"), request).await
    }
}

fn config() -> Config {
    let text =
        "[store]\nconnection = \"esdb://10.0.1.1:2113\"\n[clusters.prod]\ntls = false\nseeds = [\"10.0.1.1:2113\"]\n";
    let commands = "
        hooks = { before_node = 'drain' }
        [commands]
        drain = { command = ['/bin/true'], restarts = 'nothing' }
        patch = { command = ['/bin/true'], restarts = 'nothing' }
        upgrade = { command = ['/bin/true'], restarts = 'nothing', arguments = { version = '.*' } }";
    Config::parse("x.toml".as_ref(), &format!("{text}{commands}")).unwrap()
}

/// Whether a response of `/api/updates` lists every update.
fn is_complete(list: &Value) -> bool {
    list["complete"] == true
}

/// Asserts that the text of a problem's `error` contains `expected`.
#[track_caller]
fn assert_error_contains(problem: &Value, expected: &str) {
    assert!(problem["error"].as_str().unwrap().contains(expected), "{problem}, expected {expected}");
}

/// One update that has completed, and one whose worker died with a node down.
async fn two_updates() -> (Rig, Rig, Served) {
    let rig = Rig::new(quick_world(71));
    rig.run_to_end(request("m6i.xlarge"), LIMIT).await;
    let second = Rig { update: UpdateId(Uuid::from_u128(2)), ..rig.share() };
    second.append(request("m6i.2xlarge").into(), 500).await;
    let (worker, served) = Served::start(second.worker(1), Some(TOKENS));
    let (_stop, stopped) = watch::channel(Stop::No);
    let worker = tokio::spawn(worker.run(StartPoint::Checkpoint, stopped));

    second.until("InstanceStopped", 1).await;
    worker.abort();
    assert!(worker.await.unwrap_err().is_cancelled());

    tokio::time::resume();
    (rig, second, served)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_api_conforms_to_its_openapi_document() {
    let (first, second, mut served) = two_updates().await;
    served.until("/api/updates", is_complete).await;
    let document = &*DOCUMENT;
    assert_eq!(served.json("/api/openapi.json").await, document.0);

    // The document lists exactly the routes in the source code.
    let routes = include_str!("../../src/serve/routes.rs").split(".route(").skip(1);
    let served_at: BTreeSet<String> = routes.filter_map(|rest| rest.split('"').nth(1)).map(str::to_owned).collect();
    let documented: BTreeSet<String> = document.0["paths"].as_object().unwrap().keys().cloned().collect();
    assert_eq!(documented, served_at);

    // Every read endpoint responds as documented, also to an unknown and to a malformed id.
    let schema_of = |response: &Value| response["content"]["application/json"]["schema"].clone();
    for (path, methods) in document.0["paths"].as_object().unwrap() {
        let Some(responses) = methods["get"]["responses"].as_object() else { continue };
        let schema = schema_of(&responses["200"]);
        if !schema.is_null() && path != "/api/openapi.json" {
            for update in [first.update, second.update] {
                served.json(&path.replace("{id}", &update.to_string()).replace("{name}", "prod")).await;
            }
        }

        if !path.contains("{id}") {
            continue;
        }
        for (unknown, status) in [(Uuid::nil().to_string(), 404), ("x".into(), 400)] {
            let response = served.get(&path.replace("{id}", &unknown)).await;
            assert_eq!(response.status(), status, "{path}");
            document.assert_documents(&Method::GET, path, status, &response.json().await.unwrap());
        }
    }

    // Every write endpoint refuses a read-only token, and an oversized body.
    served.token = Some(PROMETHEUS);
    for (path, methods) in document.0["paths"].as_object().unwrap() {
        let at = path.replace("{id}", &second.update.to_string()).replace("{command}", "pause");
        for method in methods.as_object().unwrap().keys().filter(|method| *method != "get") {
            let method: Method = method.to_uppercase().parse().unwrap();
            let (status, problem) = served.send(method.clone(), &at, &json!({ "why": "x" })).await;
            assert_eq!(status, 403, "{path}: {problem}");

            served.token = Some(ADA);
            let oversized = json!({ "why": "x".repeat(16 << 10) });
            let (status, problem) = served.send(method, &at.replace("{name}", "prod"), &oversized).await;
            assert_eq!(status, 413, "{path}: {problem}");
            assert!(problem["error"].to_string().contains("16 KiB"), "{path}: {problem}");
            served.token = Some(PROMETHEUS);
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_api_shows_a_stopped_node_and_accepts_commands() {
    let (first, second, served) = two_updates().await;
    let list = served.until("/api/updates", is_complete).await;
    let verdicts: Vec<(&Value, &Value)> =
        list["updates"].as_array().unwrap().iter().map(|u| (&u["update"], &u["verdict"])).collect();
    assert_eq!(verdicts, [(&json!(second.update), &json!("running")), (&json!(first.update), &json!("completed"))]);

    let clusters = served.json("/api/clusters").await;
    let cluster = &clusters["clusters"][0];
    let down = cluster["outOfService"][0]["node"].as_str().expect("a node is down");
    assert_eq!(cluster["update"]["inHand"], down);

    // `does` explains the effect of each command.
    let does = &cluster["update"]["does"];
    let pause_effect =
        format!("{down} will be finished first. No other node will be changed until the update is resumed.");
    assert_eq!(does["pause"], pause_effect);

    let cancel = does["cancel"].as_str().unwrap();
    assert!(cancel.starts_with(&format!("{down} will ")), "{does}");
    assert!(cancel.ends_with(" stay unchanged. Then the update will end."), "{does}");

    let earlier = served.json(&format!("/api/updates/{}", first.update)).await;
    assert_eq!(earlier["commands"], json!([]), "its rollback would be refused");

    // The cluster still lists the stopped node, without a state.
    let node = cluster["nodes"].as_array().unwrap().iter().find(|node| node["name"] == down).unwrap();
    assert_eq!(&node["state"], &Value::Null);
    assert_eq!(node["serves"], json!(false));
    let leaders = cluster["nodes"].as_array().unwrap().iter().filter(|node| node["state"] == "Leader").count();
    assert_eq!(leaders, 1, "{cluster}");
    assert_eq!(cluster["nodes"].as_array().unwrap().len(), 4, "{cluster}");

    // The event stream resumes after `Last-Event-ID`, and delivers the operator's command next.
    let last = second.read().await.recorded().last().unwrap().revision;
    let events = format!("/api/updates/{}/events", second.update);
    let mut stream = served.request(Method::GET, &events).header("last-event-id", last.0).send().await.unwrap();
    assert_eq!(stream.headers()["x-accel-buffering"], "no", "nginx would buffer the events");

    let why = "month-end run <b>&amp;</b>";
    let (status, written) = served.steer(second.update, "pause", json!({ "why": why })).await;
    assert_eq!(status, 202);
    assert_eq!(written["revision"], json!(last.next()));

    let event = String::from_utf8(stream.chunk().await.unwrap().unwrap().to_vec()).unwrap();
    assert!(event.contains(&format!("id: {}\n", last.next())), "{event}");
    assert!(event.contains("event: fact\n"), "{event}");
    let data = event.lines().find_map(|line| line.strip_prefix("data: ")).unwrap();
    let fact: Value = serde_json::from_str(data).unwrap();
    assert_eq!(fact["type"], json!("PauseRequested"));
    assert_eq!(fact["data"], json!({ "by": "ada", "why": why }));
    let stored = second.log.read(&second.update.stream(), last.next(), 1).await.unwrap();
    assert_eq!(stored[0].metadata["origin"], json!({ "tokenOwner": "ada" }));

    // Commands that do not apply are refused and write nothing.
    let refused = [
        ("approve", json!({ "why": "x", "answers": 3 }), 409),
        ("retry", json!({ "why": "x" }), 409),
        ("cancel", json!({ "why": "  " }), 422),
        ("cancel", json!({}), 422),
        ("pause", json!({ "why": "x", "by": "eve" }), 422),
        ("reboot", json!({ "why": "x" }), 404),
    ];
    for (command, body, expected_status) in refused {
        let (status, problem) = served.steer(second.update, command, body).await;
        assert_eq!(status, expected_status, "{command}: {problem}");
        assert!(problem["error"].is_string(), "{problem}");
        assert!(problem["remedy"].is_string(), "{problem}");
    }
    assert_eq!(served.steer(first.update, "cancel", json!({ "why": "x" })).await.0, 409, "it has ended");
    assert_eq!(served.steer(first.update, "retry", json!({ "why": "x" })).await.0, 409, "it has completed");

    // A rollback of an ended update starts a new update.
    let (status, started) = served.steer(first.update, "rollback", json!({ "why": "slower" })).await;
    assert_eq!(status, 201, "{started}");

    let follow_up = served.json(started["status"].as_str().unwrap()).await;
    assert_eq!(follow_up["targetInstanceType"], "m6i.large");
    assert_eq!(follow_up["by"], "ada");
    assert_eq!(follow_up["attribution"], Value::Null, "the origin confirms the name");
    assert_eq!(follow_up["why"], "slower");

    // A command must be sent as JSON. Of all these commands, only the first pause was written.
    let pause = format!("/api/updates/{}/pause", second.update);
    let form = served.request(Method::POST, &pause).header(CONTENT_TYPE, "text/plain").body(r#"{"why":"x"}"#);
    assert_eq!(form.send().await.unwrap().status(), 415, "a cross-site form can send this content type");
    assert_eq!(second.read().await.recorded().last().unwrap().revision, last.next());

    // The stream of an ended update delivers every event. A reconnect then gets 204.
    let events = format!("/api/updates/{}/events", first.update);
    let whole = served.get(&events).await.text().await.unwrap();
    let first_stream = first.read().await;
    assert_eq!(whole.matches("event: fact\n").count(), first_stream.recorded().len());
    let last = first_stream.recorded().last().unwrap().revision;
    let reconnected = served.request(Method::GET, &events).header("last-event-id", last.0).send().await.unwrap();
    assert_eq!(reconnected.status(), 204);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_report_is_a_download_in_the_requested_time_zone() {
    let (first, _second, served) = two_updates().await;
    let report = format!("/api/updates/{}/report", first.update);
    let response = served.get(&format!("{report}?timeZone=Europe%2FMadrid")).await;
    assert_eq!(response.status(), 200);
    let name = format!("attachment; filename=\"update-{}.html\"", first.update);
    assert_eq!(response.headers()["content-disposition"], name.as_str());

    let html = response.text().await.unwrap();
    assert!(html.contains("All 4 nodes of prod were running as m6i.xlarge"), "{html}");
    assert!(html.contains(" in Europe/Madrid"), "{html}");
    assert!(!served.get(&report).await.text().await.unwrap().contains("Madrid"));
    assert_eq!(served.get(&format!("{report}?timeZone=Nowhere")).await.status(), 400);

    // The page shows the same timeline, in the viewer's time zone.
    let path = format!("/api/updates/{}/timeline?timeZone=Europe%2FMadrid", first.update);
    let timeline = served.get(&path).await.text().await.unwrap();
    assert!(timeline.starts_with("<figure class=\"timeline\">"), "{timeline}");
    assert!(timeline.contains("<p>Europe/Madrid</p>"), "{timeline}");
    let rows = |html: &str| html.matches("<svg class=\"track\"").count();
    assert_eq!(rows(&timeline), 4);
    assert_eq!(rows(&html), 4);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_api_plans_updates_and_freezes_clusters() {
    let rig = Rig::new(quick_world(79));
    let (_worker, mut served) = Served::start(rig.worker(0), Some(TOKENS));
    tokio::time::sleep(Duration::from_secs(60)).await;
    tokio::time::resume();
    served.get("/").await;

    // A plan shows when the window opens, and the sizes before and after.
    let window = json!({ "cron": "0 2 * * SAT", "minutes": 180, "timeZone": "Europe/Madrid" });
    let wanted = json!({ "targetInstanceType": "m6i.xlarge", "window": window, "gates": ["beforeLeader"] });
    let (status, plan) = served.send(Method::POST, "/api/plan", &wanted).await;
    assert_eq!(status, 200, "{plan}");
    assert_ne!(plan["verdict"], "refused", "{plan}");

    let opens: Vec<&str> = plan["opens"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
    assert_eq!(opens.len(), 3, "{opens:?}");
    assert_eq!(opens[0], "Sat 3 Jan 02:00 (Europe/Madrid)", "{opens:?}");

    let booked = json!({ "targetInstanceType": "m6i.xlarge", "window": window, "notBefore": "2026-01-05T00:00:00Z" });
    let (_, later) = served.send(Method::POST, "/api/plan", &booked).await;
    assert_eq!(later["opens"][0], opens[1], "no window opens before the start time");

    let size = &plan["sizes"][0];
    assert_eq!(size["load"], json!(1.0), "{size}");
    assert_eq!(size["now"]["vcpus"], json!(2), "{size}");
    assert_eq!(size["then"]["vcpus"], json!(4), "{size}");
    assert_eq!(served.json("/api/updates").await["updates"], json!([]), "planning starts no update");

    // A request with the digest of another plan is refused.
    let other_digest = json!({ "targetInstanceType": "m6i.xlarge", "planDigest": "0" });
    let (_, refused) = served.send(Method::POST, "/api/plan", &other_digest).await;
    assert_eq!(refused["verdict"], "refused", "{refused}");

    // Only a mistyped type gets a hint.
    assert!(plan.get("hint").is_none(), "{plan}");
    assert!(refused.get("hint").is_none(), "{refused}");
    for request in [
        json!({ "targetInstanceType": "m6i.xlarg" }),
        json!({ "targetInstanceType": "m6i.2xlarge", "fallbackTypes": ["m6i.xl"] }),
    ] {
        let (_, mistyped) = served.send(Method::POST, "/api/plan", &request).await;
        assert_eq!(mistyped["hint"], "did you mean m6i.xlarge?", "{mistyped}");
        assert!(!mistyped["reasons"].to_string().contains("did you mean"), "{mistyped}");
    }

    // A freeze needs an end in the future, a known cluster and the permission.
    let freeze = |until: &str| json!({ "until": until, "why": "sales" });
    for (cluster, until, expected_status) in
        [("prod", "2020-01-01T00:00:00Z", 422), ("staging", "2040-01-01T00:00:00Z", 404)]
    {
        let path = format!("/api/clusters/{cluster}/freeze");
        let (status, problem) = served.send(Method::POST, &path, &freeze(until)).await;
        assert_eq!(status, expected_status, "{problem}");
        assert!(problem["remedy"].is_string(), "{problem}");
    }

    let at = "/api/clusters/prod/freeze";
    let until = "2040-01-01T00:00:00Z";
    served.token = Some(ALARMS);
    assert_eq!(served.send(Method::POST, at, &freeze(until)).await.0, 403);

    // A freeze replaces the previous one. The response says if that shortens it.
    served.token = Some(ADA);
    let longer = "2041-01-01T00:00:00Z";
    let stored = |until: &str| json!({ "until": until, "by": "ada", "why": "sales" });
    for (until, expected) in [
        (until, json!({ "frozen": stored(until) })),
        (longer, json!({ "frozen": stored(longer) })),
        (until, json!({ "frozen": stored(until), "shortened": stored(longer) })),
    ] {
        assert_eq!(served.send(Method::POST, at, &freeze(until)).await, (200, expected));
    }

    // The cluster, the metrics and a plan show the freeze.
    let frozen = |clusters: &Value| clusters["clusters"][0]["frozen"].clone();
    let clusters = served.until("/api/clusters", |clusters| frozen(clusters)["until"] == until).await;
    assert_eq!(frozen(&clusters), stored(until));
    let metrics = served.get("/metrics").await.text().await.unwrap();
    for series in ["frozen{cluster=\"prod\"} 1\n", "frozen_until_timestamp_seconds{cluster=\"prod\"} 2208988800"] {
        assert!(metrics.contains(&format!("esdb_rollout_{series}")), "{metrics}");
    }

    let (_, plan) = served.send(Method::POST, "/api/plan", &json!({ "strategy": "Scavenge" })).await;
    assert_eq!(plan["strategy"], "Scavenge");
    assert_eq!(plan["verdict"], "refused");
    assert_eq!(plan["reasons"][0]["code"], "frozen");
    assert_eq!(plan["freeze"]["until"], until);

    // With `seen`, a request may extend a freeze that its caller has not seen, but neither shorten nor end it.
    let thaw = "/api/clusters/prod/thaw";
    for (path, body, expected_status) in [
        (at, json!({ "until": "2039-01-01T00:00:00Z", "seen": [] }), 409),
        (thaw, json!({ "seen": [1] }), 409),
        (at, json!({ "until": longer, "seen": [] }), 200),
        (at, json!({ "until": until, "seen": [3] }), 200),
    ] {
        assert_eq!(served.send(Method::POST, path, &body).await.0, expected_status, "{body}");
    }

    // A thaw ends the freeze.
    assert_eq!(served.send(Method::POST, thaw, &json!({})).await.0, 200);
    served.until("/api/clusters", |clusters| frozen(clusters).is_null()).await;
    let metrics = served.get("/metrics").await.text().await.unwrap();
    assert!(metrics.contains("esdb_rollout_frozen{cluster=\"prod\"} 0\n"), "{metrics}");
    assert!(!metrics.contains("frozen_until_timestamp_seconds{"), "{metrics}");
}

#[tokio::test]
async fn tokens_and_host_names_control_access() {
    let rig = Rig::new(quick_world(72));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (_worker, mut served) = Served::start(rig.worker(0), Some(TOKENS));

    // The page loads only files from this server.
    let page = served.get("/").await;
    let policy = page.headers()["content-security-policy"].to_str().unwrap().to_owned();
    assert!(policy.starts_with("default-src 'none'; script-src 'self'; style-src 'self'"), "{policy}");

    let page = page.text().await.unwrap();
    let is_asset = |word: &&str| word.ends_with(".css") || word.ends_with(".js") || word.ends_with(".svg");
    for file in page.split(['"', '\'']).filter(is_asset) {
        assert_eq!(served.get(&format!("/{file}")).await.status(), 200, "{file}");
    }
    for forbidden in ["://", "style=", "onclick"] {
        assert!(!page.contains(forbidden), "the page loads no external or inline content: {forbidden}");
    }

    // A missing or wrong token permits nothing, and a read-only token permits no command.
    let almost_ada = "0123456789abcdeF";
    for (token, read_status, command_status) in
        [(None, 401, 401), (Some(almost_ada), 401, 401), (Some(PROMETHEUS), 200, 403)]
    {
        served.token = token;
        let read = served.get("/metrics").await.status().as_u16();
        let steered = served.steer(rig.update, "cancel", json!({ "why": "x" })).await.0;
        assert_eq!(read, read_status, "{token:?}");
        assert_eq!(steered, command_status, "{token:?}");
    }

    // Without tokens, nothing in the API is served, whatever the request has.
    let (_worker, mut open) = Served::start(rig.worker(0), None);
    let page = open.get("/").await.text().await.unwrap();
    assert!(page.contains("--tokens tokens") && !page.contains("<script"), "{page}");

    let document: Value = serde_json::from_str(include_str!("../../src/serve/openapi.json")).unwrap();
    let api_paths = document["paths"].as_object().unwrap().iter().filter(|(path, _)| path.starts_with("/api/"));
    for (template, item) in api_paths {
        let path = template.replace("{id}", &rig.update.to_string()).replace(['{', '}'], "");
        let methods = [Method::GET, Method::POST, Method::PUT];
        for method in methods.into_iter().filter(|method| item.get(method.as_str().to_lowercase()).is_some()) {
            for token in [None, Some(ADA)] {
                open.token = token;
                let response = open.request(method.clone(), &path).header("Via", "proxy").send().await.unwrap();
                assert_eq!(response.status(), 401, "{method} {path}");
                let response = open.request(method.clone(), &path).send().await.unwrap();
                assert_eq!(response.status(), 401, "{method} {path}");
                assert!(response.text().await.unwrap().contains("--tokens FILE"), "{method} {path}");
            }
        }
    }

    // The metrics are served, but not under another host name, which prevents DNS rebinding, nor through a proxy.
    open.token = None;
    assert_eq!(open.get("/metrics").await.status(), 200);
    for header in [HOST.as_str(), "Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Prefix"] {
        let response = open.request(Method::GET, "/metrics").header(header, "other.example").send().await.unwrap();
        assert_eq!(response.status(), 403, "{header}");
        assert!(response.text().await.unwrap().contains("--tokens"), "{header}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_repeated_request_starts_one_update() {
    let rig = Rig::new(quick_world(74));
    assert!(rig.read().await.recorded().is_empty(), "the event store is available");

    let (_worker, served) = Served::start(rig.worker(0), Some(TOKENS));
    tokio::time::resume();
    served.get("/").await;

    // Two concurrent requests with one id get the same response.
    let request =
        json!({ "targetInstanceType": "m6i.xlarge", "why": "busy", "by": "eve", "waive": ["stopProtection@esdb-2"] });
    let (first, second) =
        tokio::join!(served.start_once(rig.update, &request), served.start_once(rig.update, &request));
    assert_eq!(first.0, 201);
    assert_eq!(&first, &second);

    let (_worker, mut served) = Served::start(rig.worker(1), Some(TOKENS));
    served.get("/").await;
    assert_eq!(served.start_once(rig.update, &request).await, first, "the response is the same after a restart");

    let stored = rig.log.read(&rig.update.stream(), esdb_rollout::domain::ids::Revision(0), 1).await.unwrap();
    assert_eq!(stored[0].metadata["clusterMembers"].as_array().map(Vec::len), Some(4), "{stored:?}");
    assert_eq!(stored[0].metadata["origin"], json!({ "tokenOwner": "ada" }));

    // The request was written once, in the name of the token's owner and not of its `by`.
    let history = served.json(&format!("/api/updates/{}/history", rig.update)).await;
    let authors: Vec<(&Value, &Value)> =
        history.as_array().unwrap().iter().map(|e| (&e["type"], &e["data"]["by"])).collect();
    assert_eq!(authors, [(&json!("UpdateRequested"), &json!("ada")), (&json!("CheckWaived"), &json!("ada"))]);

    let resize_to = |target: &str| json!({ "targetInstanceType": target });
    let resize_with = |field: &str, value: Value| {
        let mut request = resize_to("m6i.xlarge");
        request[field] = value;
        request
    };

    // The id is refused for another request, and so is a request that exceeds the token's permissions.
    for (token, request, expected_status, expected_error) in [
        (ADA, resize_to("m6i.2xlarge"), 409, "another request"),
        (ALARMS, request, 403, "`waive`"),
        (ALARMS, resize_with("supersedes", json!(rig.update)), 403, "`steer`"),
        (BOB, resize_to("m6i.xlarge"), 403, "`start`"),
    ] {
        served.token = Some(token);
        let (status, problem) = served.start_once(rig.update, &request).await;
        assert_eq!(status, expected_status, "{problem}, expected {expected_error}");
        assert_error_contains(&problem, expected_error);
    }

    // A request that an earlier release stored in another spelling is recognised too.
    let earlier = UpdateId(Uuid::from_u128(0x5e11));
    let data = json!({
        "cluster": "prod", "strategy": "Ec2InstanceRestartWithConditions", "by": "ada",
        "notBefore": "2098-01-01T00:00:00Z", "startWithinSeconds": 60.0,
    });
    let id = Uuid::new_v5(&earlier.0, format!("0\n{}", json!([data])).as_bytes());
    let event = NewEvent { id, event_type: "UpdateRequested".into(), data, metadata: json!({}) };
    rig.log.append(&earlier.stream(), Expected::NoStream, vec![event]).await.unwrap();
    served.token = Some(ADA);
    for (limit, expected_status) in [(60, 201), (61, 409)] {
        let request = json!({ "strategy": "Ec2InstanceRestart", "notBefore": "2098-01-01T00:00:00Z", "startWithinSeconds": limit });
        let (status, response) = served.start_once(earlier, &request).await;
        assert_eq!(status, expected_status, "{response}");
    }

    // Running a command requires its own permission.
    let command = json!({ "strategy": "Command", "run": { "command": "upgrade" } });
    for (token, request, expected_status) in [
        (ADA, &command, 403),
        (EVE, &command, 201),
        (ADA, &json!({ "strategy": "Scavenge", "scavenge": { "throttlePercent": 50 } }), 201),
        (ADA, &json!({ "strategy": "Scavenge", "scavenge": { "throttlePercent": 101 } }), 422),
    ] {
        served.token = Some(token);
        let (status, response) = served.send(Method::POST, "/api/updates", request).await;
        assert_eq!(status, expected_status, "{response}");

        if let Some(update) = response["update"].as_str() {
            let history = served.json(&format!("/api/updates/{update}/history")).await;
            let stored = &history[0]["data"];
            let options = if token == EVE { "run" } else { "scavenge" };
            assert_eq!(stored["strategy"], request["strategy"], "{history}");
            assert_eq!(stored[options], request[options], "{history}");
        }
    }

    // An invalid request gets an error that names the mistake, and a remedy.
    served.token = Some(ADA);
    for (request, expected_status, expected_error) in [
        (json!({}), 409, "targetTypeMissing"),
        (resize_with("dwellSeconds", json!(-1)), 409, "badNumber"),
        (json!({ "targetInstanceType": "m6i.xlarge", "why": "x", "waive": ["votersDiffer"] }), 409, "notWaivable"),
        (resize_with("waive", json!(["stopProtection"])), 409, "whyMissing"),
        (resize_with("waive", json!(["stopProtection@"])), 422, "`waive`"),
        (resize_with("cluster", json!("test")), 422, "unknown cluster `test`"),
        (resize_with("targetType", json!("x")), 422, "unknown field `targetType`"),
        (resize_with("gates", json!(["never"])), 422, "never"),
        (json!([]), 422, "body: expected an object, found a list"),
        (resize_with("waive", json!(7)), 422, "waive: expected a list, found 7"),
        (json!({ "strategy": "Command" }), 422, "`run`: expected an object, found null"),
        (json!({ "strategy": "Scavenge", "scavenge": { "threads": "x" } }), 422, "a whole number, found \"x\""),
    ] {
        let (status, problem) = served.send(Method::POST, "/api/updates", &request).await;
        assert_eq!(status, expected_status, "{problem}, expected {expected_error}");
        assert_error_contains(&problem, expected_error);
        assert!(!problem["remedy"].as_str().unwrap().is_empty(), "{problem}");
    }

    let (status, problem) = served.send(Method::DELETE, "/api/updates", &json!({})).await;
    assert_eq!(status, 405, "{problem}");
    assert!(problem["remedy"].is_string(), "{problem}");

    // A semicolon in the name of a field does not start the remedy.
    let (_, problem) = served.send(Method::POST, "/api/updates", &resize_with("a; b", json!("x"))).await;
    assert_eq!(problem["error"], "invalid request document: unknown field `a; b`");
    let remedy = problem["remedy"].as_str().unwrap();
    assert!(remedy.starts_with("correct or remove it"), "{problem}");
    assert!(remedy.ends_with("waive, waiveUntil"), "{problem}");

    // `Location` names the new update.
    let response = served.request(Method::POST, "/api/updates").json(&resize_to("m6i.xlarge")).send().await.unwrap();
    let location = response.headers()[LOCATION].to_str().unwrap().to_owned();
    assert_eq!(response.status().as_u16(), 201);
    assert_eq!(served.json(&location).await["by"].as_str(), Some("ada"));

    // Links include the path prefix of a reverse proxy.
    let behind_proxy = |request: RequestBuilder| request.header("X-Forwarded-Prefix", "/rollout/");
    let response =
        behind_proxy(served.request(Method::POST, "/api/updates")).json(&resize_to("m6i.xlarge")).send().await.unwrap();
    let location = response.headers()[LOCATION].to_str().unwrap().to_owned();
    let started: Value = response.json().await.unwrap();
    assert_eq!(location, format!("/rollout/api/updates/{}", started["update"].as_str().unwrap()));
    assert_eq!(started["status"], location);
    assert_eq!(started["events"], format!("{location}/events"));

    let not_found: Value =
        behind_proxy(served.request(Method::GET, "/old")).send().await.unwrap().json().await.unwrap();
    assert_eq!(
        not_found["remedy"],
        "the web page is at /rollout/, and /rollout/api/openapi.json lists the API's paths"
    );
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_for_a_busy_cluster_is_rejected() {
    let rig = Rig::new(quick_world(77));

    // An update that waits for its window keeps the cluster busy.
    let window = serde_json::from_value(json!({ "cron": "0 0 1 6 *", "minutes": 60, "timeZone": "UTC" })).unwrap();
    rig.append(UpdateRequested { window, ..request("m6i.xlarge") }.into(), 1).await;
    let (worker, served) = Served::start(rig.worker(0), Some(TOKENS));
    let (_stop, stopped) = watch::channel(Stop::No);
    tokio::spawn(worker.run(StartPoint::CheckpointOrBeginning, stopped));

    rig.until("WorkerAssigned", 1).await;
    tokio::time::resume();
    served.get("/").await;

    let update = UpdateId(Uuid::from_u128(7));
    let wanted = json!({ "targetInstanceType": "m6i.2xlarge" });
    let refused = served.start_once(update, &wanted).await;
    let (status, problem) = &refused;
    assert_eq!(*status, 409, "{problem}");
    assert_error_contains(problem, "clusterBusy");
    assert!(problem["remedy"].as_str().unwrap().contains("another id"), "{problem}");
    assert_eq!(served.start_once(update, &wanted).await, refused, "a repeated request gets the same response");

    // Other clients see the rejection in the list and in the metrics.
    let listed = served.until("/api/updates", |list| list["updates"][0]["verdict"] == "rejected").await;
    let rejected = &listed["updates"][0];
    assert_eq!(rejected["update"], json!(update), "{listed}");
    assert_eq!(rejected["reasons"][0]["code"], "clusterBusy", "{listed}");

    let series = "esdb_rollout_request_refused_timestamp_seconds{cluster=\"prod\",code=\"clusterBusy\"} ";
    let metrics = served.get("/metrics").await.text().await.unwrap();
    assert!(metrics.contains(series), "{metrics}");

    // A later rejection arrives through the subscription.
    let another = UpdateId(Uuid::from_u128(8));
    assert_eq!(served.start_once(another, &wanted).await.0, 409);
    served.until("/api/updates", |list| list["updates"][0]["update"] == json!(another)).await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_list_labels_a_rolled_back_update() {
    let rig = Rig::new(quick_world(78));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (_worker, _stop) = rig.spawn(0);
    rig.until("NodeUpdated", 1).await;
    rig.append(RollbackRequested::default().into(), 2).await;
    rig.until_end(LIMIT).await;

    let next = Rig { update: UpdateId(Uuid::from_u128(2)), ..rig.share() };
    next.append(request("m6i.2xlarge").into(), 500).await;
    next.until("WorkerAssigned", 1).await;
    let (_worker, served) = Served::start(rig.worker(1), Some(TOKENS));
    tokio::time::resume();

    let list = served.until("/api/updates", is_complete).await;
    let first = &list["updates"][1];
    assert_eq!(first["verdict"], "cancelled", "{list}");
    assert_eq!(first["standing"], "rolled back", "{list}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_pause_by_apply_can_be_replaced_once() {
    let rig = Rig::new(quick_world(75));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let (worker, served) = Served::start(rig.worker(0), Some(TOKENS));
    let (_stop, stopped) = watch::channel(Stop::No);
    let worker = tokio::spawn(worker.run(StartPoint::CheckpointOrBeginning, stopped));

    rig.until("UpdatePlanned", 1).await;
    rig.append(PauseRequested { by: Some("apply".into()), why: Some("SIGTERM".into()) }.into(), 2).await;
    rig.until("UpdatePaused", 1).await;
    worker.abort();
    assert!(worker.await.unwrap_err().is_cancelled());
    tokio::time::resume();

    let path = format!("/api/updates/{}", rig.update);
    let offers =
        |update: &Value, command| update["commands"].as_array().is_some_and(|all| all.contains(&json!(command)));
    let update = served.until(&path, |update| offers(update, "resume")).await;
    assert!(offers(&update, "pause"), "{update}");
    assert!(update["does"]["pause"].as_str().unwrap().starts_with("This replaces the pause by `apply`"), "{update}");

    assert_eq!(served.steer(rig.update, "pause", json!({ "why": "incident" })).await.0, 202);
    let update = served.until(&path, |update| !offers(update, "pause")).await;
    assert!(offers(&update, "resume"), "{update}");
    assert_eq!(rig.read().await.state().expected_pause().unwrap().by.as_deref(), Some("ada"));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_requester_cannot_approve_with_approve_others() {
    let rig = Rig::new(quick_world(75));
    let gates = Some(vec![Gate::AfterFirst]);
    let requested = UpdateRequested { gates, by: Some("Ada".into()), ..request("m6i.xlarge") };
    rig.append(requested.into(), 1).await;
    let (worker, mut served) = Served::start(rig.worker(0), Some(TOKENS));
    let (_stop, stopped) = watch::channel(Stop::No);
    let worker = tokio::spawn(worker.run(StartPoint::CheckpointOrBeginning, stopped));

    rig.until("ApprovalAwaited", 1).await;
    worker.abort();
    assert!(worker.await.unwrap_err().is_cancelled());
    tokio::time::resume();

    let path = format!("/api/updates/{}", rig.update);
    let update = served.until(&path, |update| update["awaits"].is_u64()).await;
    let approval = json!({ "why": "it runs well", "answers": update["awaits"] });
    assert_eq!(update["awaitedGate"], "afterFirst");
    assert_eq!(update["commands"], json!(["pause", "rollback", "cancel"]));

    let (status, problem) = served.steer(rig.update, "approve", approval.clone()).await;
    assert_eq!(status, 403, "{problem}");
    assert_error_contains(&problem, "ada requested this update");

    served.token = Some(BOB);
    assert_eq!(served.json(&path).await["commands"], json!(["approve"]));
    assert_eq!(served.json("/api/clusters").await["may"], json!(["look", "approve-others"]));
    assert_eq!(served.steer(rig.update, "approve", approval).await.0, 202);
}

/// The example of `tests/python/alarm.md`, with an event as CloudWatch sends it to a function.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_alarm_that_is_delivered_twice_starts_one_update() {
    let python = std::env::var("ESDB_ROLLOUT_PYTHON").unwrap_or_else(|_| "python3".into());
    if Command::new(&python).arg("--version").output().is_err() {
        assert!(std::env::var_os("CI").is_none(), "there is no {python}");
        eprintln!("skipped: there is no {python}");
        return;
    }

    let rig = Rig::new(quick_world(76));
    assert!(rig.read().await.recorded().is_empty(), "the event store is available");

    let (_worker, served) = Served::start(rig.worker(0), Some(TOKENS));
    tokio::time::resume();
    served.get("/").await;
    let event = include_str!("../python/alarm_event.json");

    // Runs the function, which prints the path of the update's status.
    let deliver = |event: String| {
        let mut function = Command::new(&python);
        function.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/python/alarm.py"));
        // Nothing listens on the first address.
        let workers = format!("http://{} http://{}", free_addresses(1)[0], served.at);
        function.env("ESDB_ROLLOUT_WORKERS", workers).env("ESDB_ROLLOUT_TOKEN", ALARMS);
        function.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        tokio::task::spawn_blocking(move || {
            let mut running = function.spawn().unwrap();
            running.stdin.take().unwrap().write_all(event.as_bytes()).unwrap();
            let output = running.wait_with_output().unwrap();
            let printed = if output.status.success() { output.stdout } else { output.stderr };
            String::from_utf8(printed).unwrap().trim().to_owned()
        })
    };

    let status_path = deliver(event.to_owned()).await.unwrap();
    assert!(status_path.starts_with("/api/updates/"), "{status_path}");
    assert_eq!(deliver(event.to_owned()).await.unwrap(), status_path);
    assert_eq!(
        deliver(event.replace("\"ALARM\"", "\"OK\"")).await.unwrap(),
        "None",
        "a resolved alarm starts no update"
    );

    let history = served.json(&format!("{status_path}/history")).await;
    let [request] = history.as_array().unwrap().as_slice() else { panic!("{history}") };
    assert_eq!(request["type"], json!("UpdateRequested"));
    assert_eq!(request["data"]["by"], json!("alarms"));
    assert!(
        request["data"]["why"].as_str().unwrap().starts_with("alarm eventstore-cpu: Threshold Crossed"),
        "{request}"
    );
    assert_eq!(request["data"]["onlyFrom"], json!(["m6i.large"]));

    // Another alarm must not shrink a node that an operator has enlarged.
    tokio::time::pause();
    let emergency = UpdateRequested { nodes: Some(vec!["esdb-4".into()]), ..esdb_rollout_rig::request("m6i.2xlarge") };
    let update = UpdateId(status_path.rsplit('/').next().unwrap().parse().unwrap());
    Rig { update, ..rig.share() }.append(esdb_rollout::event::CancelRequested::default().into(), 900).await;
    rig.run_to_end_as(1, emergency, LIMIT).await.assert_completed();
    tokio::time::resume();
    let second = deliver(event.replace("eventstore-cpu", "eventstore-memory")).await.unwrap();
    let update = UpdateId(second.rsplit('/').next().unwrap().parse().unwrap());
    tokio::time::pause();
    let _worker = rig.spawn(2);
    let stream = Rig { update, ..rig.share() }.until_end(LIMIT).await;
    assert_eq!(stream.expect_rejected().reasons[0].found, "esdb-4 has the type m6i.2xlarge, not m6i.large");

    // The function's metric counts a rejection, whichever delivery or worker it comes from.
    tokio::time::resume();
    let failure = deliver(event.replace("eventstore-cpu", "eventstore-memory")).await.unwrap();
    assert!(failure.contains(": 409 "), "{failure}");
}

/// Counts reads from the event store.
#[derive(Default)]
struct Reads(AtomicUsize);

#[async_trait]
impl Tap for Reads {
    async fn before(&self, kind: Kind, _to: &str) -> usize {
        self.0.fetch_add(usize::from(kind == Kind::Read), Ordering::Relaxed)
    }
}

/// Writes `count` completed updates directly to the event store.
async fn write_completed_updates(rig: &Rig, count: u128) {
    let writer = Writer { worker: WorkerName::from("w1"), incarnation: Incarnation(Uuid::from_u128(1)) };
    let cluster = ClusterName::from("prod");
    let at = rig.clock.wall();
    let completed: Event = UpdateCompleted {
        seconds: 60.0,
        nodes: vec![],
        elections: 1,
        not_running: vec![],
        low_priority_leader: None,
        workloads: None,
    }
    .into();
    let mut last_admission = None;

    for n in 0..count {
        let update = UpdateId(Uuid::from_u128(0xa00_0000 + n));
        let requested =
            encode_command(&request("m6i.xlarge").into(), Uuid::from_u128(0xb00_0000 + n), json!({})).unwrap();
        let first = (Revision(0), requested.id);
        let mut events = vec![requested];
        events.extend(encode_facts(update, std::slice::from_ref(&completed), Some(first), &writer, at).unwrap());
        while rig.log.append(&update.stream(), Expected::NoStream, events.clone()).await.is_err() {}

        let release = Release { update, unreviewed: None, summary: None };
        for event in [AdmissionEvent::UpdateAdmitted(Admission { update }), AdmissionEvent::UpdateReleased(release)] {
            let event = encode_admission(&cluster, &event, last_admission, &writer, at).unwrap();
            let stream = cluster.admission_stream();
            last_admission = loop {
                if let Ok(appended) =
                    rig.log.append(&stream, Expected::after(last_admission), vec![event.clone()]).await
                {
                    break Some(appended.last);
                }
            };
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn ended_updates_are_read_once_and_only_on_demand() {
    const MANY: usize = 300;
    let rig = Rig::new(quick_world(73));
    write_completed_updates(&rig, MANY as u128).await;
    let reads = Arc::new(Reads::default());
    let (_worker, served) = Served::start(tapped(&rig, reads.clone()).worker(0), Some(TOKENS));
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(reads.0.load(Ordering::Relaxed), 0, "nothing is read without a client");

    tokio::time::resume();
    let list = served.until("/api/updates?limit=1000", is_complete).await;
    let updates = list["updates"].as_array().unwrap();
    assert_eq!(updates.len(), MANY, "{list}");
    for update in updates {
        assert_eq!(update["verdict"], "completed", "{list}");
        assert_eq!(update["by"], "test", "{list}");
    }

    let first_reads = reads.0.load(Ordering::Relaxed);
    assert!(first_reads < 2 * MANY, "{first_reads} reads");

    let metrics = served.get("/metrics").await.text().await.unwrap();
    assert!(metrics.contains("esdb_rollout_updates{cluster=\"prod\",state=\"completed\"} 300\n"), "{metrics}");

    // A refresh costs the same regardless of the number of updates: it reads the admissions and this worker's
    // heartbeat.
    let further_reads = reads.0.load(Ordering::Relaxed) - first_reads;
    assert!(further_reads <= 6, "{further_reads} reads");
}

/// Delays each read of an update by this many milliseconds.
struct SlowReads(u64);

#[async_trait]
impl Tap for SlowReads {
    async fn before(&self, kind: Kind, stream: &str) -> usize {
        // The last of the 32 updates is read first, together with the admissions.
        let is_earlier_update = stream.starts_with("clusterUpdate-") && !stream.ends_with("0a00001f");
        if kind == Kind::Read && is_earlier_update {
            tokio::time::sleep(Duration::from_millis(self.0)).await;
        }
        0
    }
}

/// Read one at a time, 31 updates at 100 ms each would take twice as long as the response waits.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_first_list_is_complete_or_reports_that_it_is_loading() {
    let rig = Rig::new(quick_world(80));
    write_completed_updates(&rig, 32).await;
    tokio::time::resume();

    for (delay_ms, listed, is_loading) in [(100, 32, false), (60_000, 1, true)] {
        let (_worker, served) = Served::start(tapped(&rig, Arc::new(SlowReads(delay_ms))).worker(0), Some(TOKENS));
        let list = served.json("/api/updates").await;
        assert_eq!(list["updates"].as_array().unwrap().len(), listed, "{list}");
        assert_eq!(list["loading"], is_loading);
        assert_eq!(list["complete"], !is_loading);
    }
}

/// An alert rule uses the last read time to detect an unreadable event store.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_failed_read_does_not_advance_the_last_read_time() {
    let outage = Arc::new(Away::default());
    let (_worker, served) = Served::start(tapped(&Rig::new(quick_world(79)), outage.clone()).worker(0), Some(TOKENS));
    tokio::time::resume();
    let last_read = async || {
        let metrics = served.get("/metrics").await.text().await.unwrap();
        let value = metrics.lines().find_map(|line| line.strip_prefix("esdb_rollout_last_read_timestamp_seconds "));
        value.map(|value| value.parse::<f64>().unwrap())
    };

    served.until("/api/updates", is_complete).await;
    outage.0.store(true, Ordering::SeqCst);
    assert_eq!(served.until("/api/updates", |list| list["complete"] == false).await["loading"], false);

    let before = last_read().await.expect("it was read once");
    tokio::time::sleep(Duration::from_millis(2500)).await;
    // The time is derived from two clocks, and so varies by a millisecond.
    assert!((last_read().await.unwrap() - before).abs() < 0.1);

    outage.0.store(false, Ordering::SeqCst);
    served.until("/api/updates", is_complete).await;
    assert!(last_read().await > Some(before));
}

/// Returns the metric names in `text`, without histogram suffixes.
fn metrics_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names = words.filter(|word| word.starts_with("esdb_rollout_"));
    names.map(|name| name.strip_suffix("_bucket").or(name.strip_suffix("_count")).unwrap_or(name)).collect()
}

/// Runs `promtool`, if it is installed.
fn promtool(arguments: &[&str], input: &str) {
    let Some(tool) = crate::support::tools::promtool() else { return };

    let mut command = Command::new(tool);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut running = command.spawn().expect("promtool runs");
    running.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = running.wait_with_output().unwrap();

    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}\n{stdout}\n{stderr}");
    assert!(stderr.is_empty(), "{arguments:?}\n{stdout}\n{stderr}");
}

#[test]
fn with_the_manuals_scrape_job_one_clusters_update_silences_no_alert_of_another() {
    let manual = std::fs::read_to_string("docs/how-to/monitor.md").unwrap();
    let config = manual.split("```").find_map(|block| block.strip_prefix("yaml\nscrape_configs:")).unwrap();
    promtool(&["check", "config", "--syntax-only", "/dev/stdin"], &format!("scrape_configs:{config}"));

    // How Prometheus stores our label if the target has the label `cluster="k8s"`.
    let honors_labels = config.lines().any(|line| line == "    honor_labels: true");
    let label = if honors_labels { "cluster" } else { r#"cluster="k8s", exported_cluster"# };
    let series = [
        format!(r#"esdb_rollout_nodes_out_of_service{{{label}="prod"}}"#),
        format!(r#"esdb_rollout_updates{{{label}="staging", state="paused"}}"#),
    ];
    let alerted_clusters = json!({
        "expr": r#"count by (cluster) (ALERTS{alertname="EsdbRolloutNodeLeftDown", alertstate="firing"})"#,
        "eval_time": "5m",
        "exp_samples": [{ "labels": r#"{cluster="prod"}"#, "value": 1 }],
    });
    let rule_test = json!({
        "rule_files": [concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/prometheus/esdb-rollout.rules.yml")],
        "tests": [{
            "interval": "1m",
            "input_series": series.map(|series| json!({ "series": series, "values": "1x10" })),
            "promql_expr_test": [alerted_clusters],
        }],
    });
    promtool(&["test", "rules", "/dev/stdin"], &rule_test.to_string());
    assert!(honors_labels, "{config}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn alerts_and_dashboard_use_only_exported_metrics() {
    let (_first, _second, served) = two_updates().await;
    served.until("/api/updates", is_complete).await;
    let text = served.get("/metrics").await.text().await.unwrap();

    let samples: BTreeMap<&str, &str> =
        text.lines().filter(|l| !l.starts_with('#')).filter_map(|l| l.rsplit_once(' ')).collect();
    for (series, value) in [
        ("esdb_rollout_updates{cluster=\"prod\",state=\"completed\"}", "1"),
        ("esdb_rollout_updates{cluster=\"prod\",state=\"running\"}", "1"),
        ("esdb_rollout_updates{cluster=\"prod\",state=\"parked\"}", "0"),
        ("esdb_rollout_nodes_out_of_service{cluster=\"prod\"}", "1"),
        ("esdb_rollout_elections_total{cluster=\"prod\"}", "1"),
    ] {
        assert_eq!(samples.get(series), Some(&value), "{series}\n{text}");
    }

    // `projections` has a default implementation, so the instrumented port must forward it explicitly.
    assert!(text.contains("{call=\"projections\",outcome=\"ok\"}"), "{text}");
    promtool(&["check", "metrics"], &text);

    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/prometheus/esdb-rollout");
    promtool(&["test", "rules", &format!("{rules}.test.yml")], "");

    let dashboard: Value = serde_json::from_str(include_str!("../../packaging/grafana/esdb-rollout.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let targets = panels.iter().flat_map(|panel| panel["targets"].as_array().unwrap());
    let queries: Vec<&str> = targets.map(|target| target["expr"].as_str().unwrap()).collect();
    assert!(queries.len() > 8, "{queries:?}");

    let exported = metrics_in(&text);
    let alert_rules = include_str!("../../packaging/prometheus/esdb-rollout.rules.yml");
    for expression in queries.iter().copied().chain([alert_rules]) {
        let unknown: Vec<&str> = metrics_in(expression).into_iter().filter(|name| !exported.contains(name)).collect();
        assert!(unknown.is_empty(), "{unknown:?} is not exported, but is used in: {expression}");
    }

    // `promtool` checks expressions only as rules, so each query is wrapped in one.
    let rule = |expression: &str| {
        let expression = expression.replace("$__rate_interval", "1m").replace("$cluster", ".*");
        let name = format!("x:{:x}", Uuid::new_v5(&Uuid::nil(), expression.as_bytes()).as_u128());
        json!({ "record": name, "expr": expression })
    };
    let group =
        json!({ "groups": [{ "name": "dashboard", "rules": queries.into_iter().map(rule).collect::<Vec<_>>() }] });
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("dashboard.yml");
    std::fs::write(&file, group.to_string()).unwrap();
    promtool(&["check", "rules", file.to_str().unwrap()], "");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_data_loss_is_exported_with_the_time_at_which_its_update_ended() {
    let mut config = quick_world(43);
    config.faults.push(Fault::ComesBackEmpty { node: 0 });
    let rig = Rig::new(config);
    rig.run_to_end(request("m6i.xlarge"), LIMIT).await;
    let ended_at = rig.clock.wall().as_second() as f64;

    // A later event must not raise the alert again.
    tokio::time::sleep(Duration::from_secs(600)).await;
    rig.append(RollbackRequested::default().into(), 9).await;
    tokio::time::resume();
    let (_worker, served) = Served::start(rig.worker(1), Some(TOKENS));

    served.until("/api/updates", is_complete).await;
    let text = served.get("/metrics").await.text().await.unwrap();
    let alert_time = |code: &str| {
        let series = format!("esdb_rollout_update_final_alert_timestamp_seconds{{cluster=\"prod\",code=\"{code}\"}} ");
        text.lines().find_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok()).expect(&text)
    };
    assert!((alert_time("dataLost") - ended_at).abs() < 60.0, "{ended_at}: {text}");
    assert_eq!(alert_time("leftDown"), 0.0, "{text}");
    assert_eq!(alert_time("groupAbandoned"), 0.0, "{text}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_repeated_rollback_gets_the_response_of_the_first() {
    let rig = Rig::new(quick_world(72));
    rig.run_to_end(UpdateRequested { nodes: Some(vec!["esdb-4".into()]), ..request("m6i.xlarge") }, LIMIT).await;
    tokio::time::resume();
    let (_worker, served) = Served::start(rig.worker(1), Some(TOKENS));
    served.get("/api/updates").await;

    let (status, problem) = served.steer(rig.update, "rollback", json!({ "why": "slower", "ended": false })).await;
    assert_eq!(status, 409, "{problem}");
    assert_error_contains(&problem, "has ended meanwhile");
    let (_, problem) = served.steer(rig.update, "rollback", json!({ "why": "slower", "newUpdate": rig.update })).await;
    assert_error_contains(&problem, "already exists");

    let undo = UpdateId(Uuid::from_u128(2));
    let body = json!({ "why": "slower", "ended": true, "newUpdate": undo });
    let first = served.steer(rig.update, "rollback", body.clone()).await;
    assert_eq!((first.0, &first.1["update"]), (201, &json!(undo)), "{first:?}");
    assert_eq!(served.steer(rig.update, "rollback", json!({ "why": "still slower" })).await, first);

    // Once that rollback has ended, only its ID keeps the command from starting another.
    assert_eq!(served.steer(undo, "cancel", json!({ "why": "not now" })).await.0, 202);
    assert_eq!(served.steer(rig.update, "rollback", body).await, first);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_that_would_overwrite_a_later_resize_is_a_conflict() {
    let first = Rig::new(quick_world(71));
    let later = Rig { update: UpdateId(Uuid::from_u128(2)), ..first.share() };
    for (rig, target, worker) in [(&first, "m6i.xlarge", 0), (&later, "m6i.2xlarge", 1)] {
        rig.run_to_end_as(worker, UpdateRequested { nodes: Some(vec!["esdb-4".into()]), ..request(target) }, LIMIT)
            .await;
    }

    tokio::time::resume();
    let (_worker, served) = Served::start(later.worker(2), Some(TOKENS));
    served.get("/api/updates").await;

    let (status, problem) = served.steer(first.update, "rollback", json!({ "why": "slower" })).await;
    assert_eq!(status, 409, "{problem}");
    assert!(problem["remedy"].to_string().contains("--target-type m6i.large"), "{problem}");
}
