//! Tests with separate processes: `sim`, workers that are killed repeatedly, and third-party clients that start updates
//! and read their history.

use std::process::Stdio;

use serde_json::Value;
use uuid::Uuid;

use crate::fixture::process::Invocation;
use crate::fixture::{Fixture, REPOSITORY};
use crate::support::tools;

pub mod invariants;

#[expect(clippy::disallowed_methods, reason = "the example is a client, which generates random update ids")]
#[path = "../rust/update.rs"]
mod rust_example;

/// The events at whose first occurrence the worker gets SIGKILL. Each kill costs 30 s, so crashes at all other events
/// are tested in virtual time.
const KILL_POINTS: &[&str] = &["InstanceStopRequested", "ResignationRequested"];

/// Runs the Python example, or returns `None` if its client is not installed.
fn run_python_example(fixture: &Fixture, line: &[&str]) -> Option<String> {
    let python = tools::python()?;
    let uri = connection(fixture).replace("tls", "Tls");
    Some(example(fixture, &python, "python/start_update.py", &uri).args(line).run_ok())
}

#[test]
fn an_update_survives_killed_workers_and_repeats_no_step() {
    let fixture = Fixture::initialised();
    let update = match run_python_example(&fixture, &["start", "sim", "m6i.xlarge"]) {
        Some(id) => id.trim().to_owned(),
        None => fixture.run_ok(&["start", "--cluster", "sim", "--target-type", "m6i.xlarge"]).trim().to_owned(),
    };

    // Dropping a worker kills it.
    for event_type in KILL_POINTS {
        let mut worker = fixture.worker();
        fixture.wait_for_event(&mut worker, &update, event_type);
        drop(worker);
    }
    let mut last = fixture.worker();
    fixture.wait_for_event(&mut last, &update, "UpdateCompleted");

    // Each worker leased the update once, and no step was repeated.
    let history = fixture.history(&update);
    let shown: Vec<String> = history.iter().map(|e| format!("{} {}", e["type"], e["data"]["node"])).collect();
    let count = |name: &str| history.iter().filter(|e| e["type"] == name).count();
    assert_eq!(count("WorkerAssigned"), KILL_POINTS.len() + 1, "{shown:#?}");
    for event_type in [
        "NodeSelected",
        "InstanceStopped",
        "TypeModified",
        "InstanceStarted",
        "NodeRejoined",
        "CaughtUp",
        "NodeUpdated",
    ] {
        assert_eq!(count(event_type), 4, "each node's {event_type} is recorded once\n{shown:#?}");
    }
    for event_type in
        ["UpdateAccepted", "UpdatePlanned", "LeadershipTransferred", "PriorityRestored", "UpdateCompleted"]
    {
        assert_eq!(count(event_type), 1, "{shown:#?}");
    }

    if let Some(read) = run_python_example(&fixture, &["history", &update]) {
        let read: Vec<Value> = read.lines().map(|l| serde_json::from_str(l).unwrap()).collect();
        let ours: Vec<(&Value, &Value)> = history.iter().map(|e| (&e["type"], &e["data"])).collect();
        let theirs: Vec<(&Value, &Value)> = read.iter().map(|e| (&e["type"], &e["data"])).collect();
        assert_eq!(theirs, ours, "the history as an official client reads it");
    }
}

#[test]
fn a_stopping_worker_reports_the_node_that_a_dead_worker_left_down() {
    let fixture = Fixture::initialised();
    let line = ["start", "--cluster", "sim", "--target-type", "m6i.xlarge"];
    let update = fixture.run_ok(&line).trim().to_owned();
    let mut first = fixture.worker();
    fixture.wait_for_event(&mut first, &update, "InstanceStopped");
    drop(first);

    let mut last = fixture.command(&["worker", "--name", "last"]).stdout(Stdio::null()).spawn("last");
    // Wait far less than the 20 s after which the worker would take over the update.
    last.wait_for_log("worker started", 10);
    last.signal("TERM");
    assert_eq!(last.wait(180), Some(0));

    let stderr = last.log();
    let stop = fixture.history(&update).into_iter().rev().find(|e| e["type"] == "InstanceStopped").unwrap();
    let node = stop["data"]["node"].as_str().unwrap();
    assert!(
        stderr.lines().any(|l| l.contains("a node is down in another worker's update") && l.contains(node)),
        "{stderr}"
    );
}

fn has_curl() -> bool {
    let is_installed = Fixture::new().program("sh", &["-c", "command -v curl"]).run().0 == 0;
    if !is_installed {
        assert!(std::env::var_os("CI").is_none(), "curl is not installed");
        eprintln!("skipped: curl is not installed");
    }
    is_installed
}

/// Runs curl and returns its output: the headers of each response, and the last body.
fn curl(fixture: &Fixture, url: &str, headers: &[&str], data: Option<&str>) -> String {
    let mut line = vec!["-sSi", "-L", "--max-time", "60", url];
    line.extend(headers.iter().flat_map(|h| ["-H", h]));
    line.extend(data.into_iter().flat_map(|d| ["-d", d]));
    fixture.program("curl", &line).run_ok()
}

/// Returns a stream's event types from revision `from`. Long-polls if there are none yet.
fn event_types(fixture: &Fixture, stream: &str, from: usize) -> Vec<String> {
    let headers = ["Accept: application/vnd.eventstore.atom+json", "ES-LongPoll: 30"];
    let response = curl(fixture, &format!("{stream}/{from}/forward/100?embed=rich"), &headers, None);
    let (_, feed) = response.split_once("\r\n\r\n").expect("a body");
    let feed: Value = serde_json::from_str(feed).unwrap_or_else(|e| panic!("{e}: {response}"));
    let entries = feed["entries"].as_array().expect("entries").iter().rev();
    entries.map(|e| e["eventType"].as_str().expect("a type").to_owned()).collect()
}

#[test]
fn curl_starts_steers_and_audits() {
    if !has_curl() {
        return;
    }
    let fixture = Fixture::initialised();
    let _worker = fixture.worker();

    let update = "00000000-0000-4000-8000-0000000000c1";
    let stream = format!("http://{}/streams/clusterUpdate-{update}", fixture.node(1));

    let append = |event_type: &str, data: &str, more_headers: &[&str]| {
        let event_type = format!("ES-EventType: {event_type}");
        let headers = [&["Content-Type: application/json", event_type.as_str()][..], more_headers].concat();
        let response = curl(&fixture, &stream, &headers, Some(data));
        assert!(response.contains("201 Created"), "{response}");
    };

    // Long-polls until the stream has an event of this type, and returns the types of all its events.
    let until = |event_type: &str| {
        let mut seen = event_types(&fixture, &stream, 0);
        while !seen.iter().any(|f| f == event_type) {
            let more = event_types(&fixture, &stream, seen.len());
            assert!(!more.is_empty(), "{event_type} was not recorded after {seen:?}");
            seen.extend(more);
        }
        seen
    };

    // Start, pause and cancel an update.
    let request = r#"{"cluster": "sim", "targetInstanceType": "m6i.xlarge", "by": "curl"}"#;
    append("UpdateRequested", request, &["ES-ExpectedVersion: -1"]);
    until("NodeSelected");
    append("PauseRequested", r#"{"by": "curl"}"#, &[]);
    until("UpdatePaused");
    append("CancelRequested", r#"{"by": "curl", "why": "enough"}"#, &[]);
    let seen = until("UpdateCancelled");

    let history: Vec<String> =
        fixture.history(update).iter().map(|e| e["type"].as_str().expect("a type").to_owned()).collect();
    assert_eq!(seen, history, "the history as curl reads it");

    // A cancellation does not interrupt a node update that has started.
    let was_seen = |event_type: &str| seen.iter().any(|name| name == event_type);
    if was_seen("InstanceStopped") {
        assert!(was_seen("NodeUpdated"), "{seen:?}");
    }
}

/// The command line of an example in `docs/reference/events.md`, without its `start`, `pause` or `history` subcommand.
fn example<'a>(fixture: &'a Fixture, interpreter: &str, script: &str, address: &str) -> Invocation<'a> {
    fixture.program(interpreter, &[&format!("{REPOSITORY}/tests/{script}"), address])
}

/// Starts an update with a client, pauses it, and compares the client's history with the output of `history`.
fn start_steer_and_audit(
    start: impl Fn(&Fixture) -> String,
    pause: impl Fn(&Fixture, &str),
    history: impl Fn(&Fixture, &str) -> Vec<(String, Value)>,
) {
    let fixture = Fixture::initialised();
    let mut worker = fixture.worker();

    let update = start(&fixture);
    fixture.wait_for_event(&mut worker, &update, "NodeSelected");
    pause(&fixture, &update);
    fixture.wait_for_event(&mut worker, &update, "UpdatePaused");
    drop(worker);

    let ours: Vec<(String, Value)> = fixture.history(&update).into_iter().map(type_and_data).collect();
    assert_eq!(ours[0].0, "UpdateRequested");
    assert!(ours.iter().any(|(name, _)| name == "PauseRequested"));
    assert_eq!(history(&fixture, &update), ours, "the history as the example reads it");
}

fn type_and_data(mut event: Value) -> (String, Value) {
    (event["type"].as_str().expect("a type").to_owned(), with_floats(event["data"].take()))
}

/// Converts all numbers to floats, because some languages write `1.0` back as `1`.
fn with_floats(value: Value) -> Value {
    match value {
        Value::Number(number) => number.as_f64().map_or(Value::Null, Value::from),
        Value::Array(items) => items.into_iter().map(with_floats).collect(),
        Value::Object(map) => map.into_iter().map(|(key, value)| (key, with_floats(value))).collect(),
        Value::Null | Value::Bool(_) | Value::String(_) => value,
    }
}

/// Tests an example that prints one event per line.
fn check_line_based_example(command: impl Fn(&Fixture) -> Invocation<'_>) {
    start_steer_and_audit(
        |fixture| command(fixture).args(&["start", "sim", "m6i.xlarge"]).run_ok().trim().to_owned(),
        |fixture, update| _ = command(fixture).args(&["pause", update]).run_ok(),
        |fixture, update| {
            let lines = command(fixture).args(&["history", update]).run_ok();
            lines.lines().map(|l| type_and_data(serde_json::from_str(l).expect("JSON"))).collect()
        },
    );
}

fn connection(fixture: &Fixture) -> String {
    format!("esdb://{}?tls=false", [1, 2, 3].map(|number| fixture.node(number)).join(","))
}

fn node_example(package: &str) {
    let Some(modules) = tools::node_modules() else { return };
    check_line_based_example(|fixture| {
        let command = example(fixture, "node", "node/update.js", &connection(fixture));
        command.env("NODE_PATH", &modules).env("CLIENT", package)
    });
}

#[test]
fn the_node_example_works() {
    node_example("@kurrent/kurrentdb-client");
}

#[test]
fn the_node_example_works_with_the_older_package() {
    node_example("@eventstore/db-client");
}

#[test]
fn the_python_example_works() {
    let Some(interpreter) = tools::python() else { return };
    check_line_based_example(|fixture| example(fixture, &interpreter, "python/start_update.py", &connection(fixture)));
}

#[test]
fn the_curl_example_works() {
    if !has_curl() {
        return;
    }

    fn command(fixture: &Fixture) -> Invocation<'_> {
        example(fixture, "sh", "curl/update.sh", &format!("http://{}", fixture.node(1)))
    }

    start_steer_and_audit(
        |fixture| command(fixture).args(&["start", "sim", "m6i.xlarge"]).run_ok().trim().to_owned(),
        |fixture, update| _ = command(fixture).args(&["pause", update]).run_ok(),
        |fixture, update| {
            let text = command(fixture).args(&["history", update]).run_ok();
            // The example prints one Atom page after another, each with its newest entry first.
            let pages = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
            let entries = pages.flat_map(|page| {
                let entries = page.expect("a page")["entries"].as_array().expect("entries").clone();
                entries.into_iter().rev()
            });
            let event = |entry: Value| {
                let data = entry["data"].as_str().expect("data");
                let name = entry["eventType"].as_str().expect("a type").to_owned();
                (name, with_floats(serde_json::from_str(data).expect("JSON")))
            };
            entries.map(event).collect()
        },
    );
}

#[test]
fn the_rust_example_works() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = |fixture: &Fixture| {
        let _inside = runtime.enter();
        eventstore::Client::new(connection(fixture).parse().expect("a connection string")).expect("a client")
    };
    let id = |update: &str| update.parse::<Uuid>().expect("an id");

    start_steer_and_audit(
        |fixture| {
            runtime.block_on(rust_example::start(&client(fixture), "sim", "m6i.xlarge")).expect("a start").to_string()
        },
        |fixture, update| runtime.block_on(rust_example::pause(&client(fixture), id(update))).expect("a pause"),
        |fixture, update| {
            let read = runtime.block_on(rust_example::history(&client(fixture), id(update))).expect("a history");
            read.into_iter().map(|(name, data)| (name, with_floats(data))).collect()
        },
    );
}
