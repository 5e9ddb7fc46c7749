//! Tests with separate processes: `sim`, workers that are killed repeatedly, and third-party clients that start updates
//! and read their history.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use stage::Stage;
use uuid::Uuid;

pub mod invariants;
pub mod stage;

#[expect(clippy::disallowed_methods, reason = "the example is a client, which generates random update ids")]
#[path = "../rust/update.rs"]
mod rust_example;

/// The events at which the worker gets SIGKILL, each with its occurrence number. Each kill costs 30 s, so crashes at
/// all other events are tested in virtual time.
const KILL_POINTS: &[(&str, usize)] = &[("InstanceStopRequested", 1), ("ResignationRequested", 1)];

fn python(script: &Path, line: &[&str]) -> Option<String> {
    let Some(python) = std::env::var_os("ESDB_ROLLOUT_PYTHON") else {
        eprintln!("skipped the Python client: set ESDB_ROLLOUT_PYTHON to an interpreter with esdbclient");
        return None;
    };
    let output = Command::new(python).arg(script).args(line).output().unwrap();
    assert!(output.status.success(), "{line:?}: {}", String::from_utf8_lossy(&output.stderr));
    Some(String::from_utf8(output.stdout).unwrap())
}

#[test]
fn an_update_survives_killed_workers_and_repeats_no_step() {
    let stage = Stage::new();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/python/start_update.py");
    let net = stage.first.trim_end_matches('1').to_owned();
    let uri = &format!("esdb://{net}1:2177,{net}2:2177,{net}3:2177?Tls=false");
    let update = match python(&script, &[uri, "start", "sim", "m6i.xlarge"]) {
        Some(id) => id.trim().to_owned(),
        None => stage.try_run(&["start", "--cluster", "sim", "--target-type", "m6i.xlarge"]).unwrap().trim().to_owned(),
    };

    for (n, (fact, times)) in KILL_POINTS.iter().enumerate() {
        let mut worker = stage.worker(n + 1);
        stage.until(&mut worker, n + 1, &update, fact, *times);
        drop(worker);
    }
    let mut last = stage.worker(KILL_POINTS.len() + 1);
    stage.until(&mut last, KILL_POINTS.len() + 1, &update, "UpdateCompleted", 1);

    let history = stage.history(&update);
    let shown: Vec<String> = history.iter().map(|e| format!("{} {}", e["type"], e["data"]["node"])).collect();
    let facts = |name: &str| history.iter().filter(|e| e["type"] == name).count();
    assert_eq!(facts("WorkerAssigned"), KILL_POINTS.len() + 1, "{shown:#?}");
    for fact in [
        "NodeSelected",
        "InstanceStopped",
        "TypeModified",
        "InstanceStarted",
        "NodeRejoined",
        "CaughtUp",
        "NodeUpdated",
    ] {
        assert_eq!(facts(fact), 4, "each node's {fact} is recorded once\n{shown:#?}");
    }
    for fact in ["UpdateAccepted", "UpdatePlanned", "LeadershipTransferred", "PriorityRestored", "UpdateCompleted"] {
        assert_eq!(facts(fact), 1, "{shown:#?}");
    }

    if let Some(read) = python(&script, &[uri, "history", &update]) {
        let read: Vec<Value> = read.lines().map(|l| serde_json::from_str(l).unwrap()).collect();
        let ours: Vec<(&Value, &Value)> = history.iter().map(|e| (&e["type"], &e["data"])).collect();
        let theirs: Vec<(&Value, &Value)> = read.iter().map(|e| (&e["type"], &e["data"])).collect();
        assert_eq!(theirs, ours, "the history as an official client reads it");
    }
}

#[test]
fn a_stopping_worker_reports_the_node_that_a_dead_worker_left_down() {
    let stage = Stage::new();
    let line = ["start", "--cluster", "sim", "--target-type", "m6i.xlarge"];
    let update = stage.try_run(&line).unwrap().trim().to_owned();
    let mut first = stage.worker(1);
    stage.until(&mut first, 1, &update, "InstanceStopped", 1);
    drop(first);
    let log = std::fs::File::create(stage.dir.path().join("last.log")).unwrap();
    let mut last = stage.command();
    let mut last = stage::Process(last.args(["worker", "--name", "last"]).stderr(log).spawn().unwrap());
    // Wait far less than the 20 s after which the worker would take over the update.
    for _ in 0..100 {
        if stage.log("last.log").contains("worker started") {
            break;
        }
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
    assert!(Command::new("kill").args(["-TERM", &last.0.id().to_string()]).status().unwrap().success());
    let status = last.0.wait().unwrap();
    let stderr = stage.log("last.log");
    assert_eq!(status.code(), Some(0), "{stderr}");
    let node = stage.history(&update).into_iter().rev().find(|e| e["type"] == "InstanceStopped").unwrap();
    let node = node["data"]["node"].as_str().unwrap();
    assert!(
        stderr.lines().any(|l| l.contains("a node is down in another worker's update") && l.contains(node)),
        "{stderr}"
    );
}

/// Runs curl and returns its output: the headers of each response, and the last body.
fn curl(url: &str, headers: &[&str], data: Option<&str>) -> String {
    let mut command = Command::new("curl");
    command.args(["-sSi", "-L", "--max-time", "60", url]);
    command.args(headers.iter().flat_map(|h| ["-H", h]));
    command.args(data.into_iter().flat_map(|d| ["-d", d]));
    let output = command.output().expect("curl");
    assert!(output.status.success(), "{url}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns a stream's event types from revision `from`. Long-polls if there are none yet.
fn facts(stream: &str, from: usize) -> Vec<String> {
    let headers = ["Accept: application/vnd.eventstore.atom+json", "ES-LongPoll: 30"];
    let response = curl(&format!("{stream}/{from}/forward/100?embed=rich"), &headers, None);
    let (_, feed) = response.split_once("\r\n\r\n").expect("a body");
    let feed: Value = serde_json::from_str(feed).unwrap_or_else(|e| panic!("{e}: {response}"));
    let entries = feed["entries"].as_array().expect("entries").iter().rev();
    entries.map(|e| e["eventType"].as_str().expect("a type").to_owned()).collect()
}

#[test]
fn curl_starts_steers_and_audits() {
    if Command::new("curl").arg("--version").output().is_err() {
        assert!(std::env::var_os("CI").is_none(), "curl is not installed");
        eprintln!("skipped: curl is not installed");
        return;
    }
    let stage = Stage::new();
    let _worker = stage.worker(1);
    let update = "00000000-0000-4000-8000-0000000000c1";
    let stream = format!("http://{}:2177/streams/clusterUpdate-{update}", stage.first);
    let append = |event_type: &str, data: &str, more: &[&str]| {
        let event_type = format!("ES-EventType: {event_type}");
        let headers = [&["Content-Type: application/json", event_type.as_str()][..], more].concat();
        let response = curl(&stream, &headers, Some(data));
        assert!(response.contains("201 Created"), "{response}");
    };
    let until = |fact: &str| {
        let mut seen = facts(&stream, 0);
        while !seen.iter().any(|f| f == fact) {
            let more = facts(&stream, seen.len());
            assert!(!more.is_empty(), "{fact} was not recorded after {seen:?}\n{}", stage.log("worker-1.log"));
            seen.extend(more);
        }
        seen
    };
    let request = r#"{"cluster": "sim", "targetInstanceType": "m6i.xlarge", "by": "curl"}"#;
    append("UpdateRequested", request, &["ES-ExpectedVersion: -1"]);
    until("NodeSelected");
    append("PauseRequested", r#"{"by": "curl"}"#, &[]);
    until("UpdatePaused");
    append("CancelRequested", r#"{"by": "curl", "why": "enough"}"#, &[]);
    let seen = until("UpdateCancelled");
    let history: Vec<String> =
        stage.history(update).iter().map(|e| e["type"].as_str().expect("a type").to_owned()).collect();
    assert_eq!(seen, history, "the history as curl reads it");
    // A cancellation does not interrupt a node update that has started.
    assert!(seen.iter().any(|f| f == "NodeUpdated") || !seen.iter().any(|f| f == "InstanceStopped"), "{seen:?}");
}

/// The command line of an example in `docs/events.md`, without its `start`, `pause` or `history` subcommand.
fn example(program: &str, line: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(line).current_dir(env!("CARGO_MANIFEST_DIR"));
    command
}

/// Runs an example and returns its standard output.
fn stdout_of(mut command: Command, line: &[&str]) -> String {
    let output = command.args(line).output().unwrap();
    assert!(output.status.success(), "{line:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Starts an update with a client, pauses it, and compares the client's history with the output of `history`.
fn start_steer_and_audit(
    start: impl Fn(&Stage) -> String,
    pause: impl Fn(&Stage, &str),
    history: impl Fn(&Stage, &str) -> Vec<(String, Value)>,
) {
    let stage = Stage::new();
    let mut worker = stage.worker(1);
    let update = start(&stage);
    stage.until(&mut worker, 1, &update, "NodeSelected", 1);
    pause(&stage, &update);
    stage.until(&mut worker, 1, &update, "UpdatePaused", 1);
    drop(worker);
    let ours: Vec<(String, Value)> = stage.history(&update).into_iter().map(type_and_data).collect();
    assert_eq!(ours[0].0, "UpdateRequested");
    assert!(ours.iter().any(|(name, _)| name == "PauseRequested"));
    assert_eq!(history(&stage, &update), ours, "the history as the example reads it");
}

fn type_and_data(mut event: Value) -> (String, Value) {
    (event["type"].as_str().expect("a type").to_owned(), plain(event["data"].take()))
}

/// Converts all numbers to floats, because some languages write `1.0` back as `1`.
fn plain(value: Value) -> Value {
    match value {
        Value::Number(number) => number.as_f64().map_or(Value::Null, Value::from),
        Value::Array(items) => items.into_iter().map(plain).collect(),
        Value::Object(map) => map.into_iter().map(|(key, value)| (key, plain(value))).collect(),
        Value::Null | Value::Bool(_) | Value::String(_) => value,
    }
}

/// Tests an example that prints one event per line.
fn line_by_line(command: impl Fn(&Stage) -> Command) {
    start_steer_and_audit(
        |stage| stdout_of(command(stage), &["start", "sim", "m6i.xlarge"]).trim().to_owned(),
        |stage, update| _ = stdout_of(command(stage), &["pause", update]),
        |stage, update| {
            let lines = stdout_of(command(stage), &["history", update]);
            lines.lines().map(|l| type_and_data(serde_json::from_str(l).expect("JSON"))).collect()
        },
    );
}

/// Reads an environment variable. If it is unset, the test is skipped locally and fails in CI.
pub fn required_in_ci(variable: &str) -> Option<String> {
    let value = std::env::var(variable).ok();
    if value.is_none() {
        assert!(std::env::var_os("CI").is_none(), "{variable} is not set");
        eprintln!("skipped: {variable} is not set");
    }
    value
}

fn connection(stage: &Stage) -> String {
    let net = stage.first.trim_end_matches('1');
    format!("esdb://{net}1:2177,{net}2:2177,{net}3:2177?tls=false")
}

fn node_example(package: &str) {
    let Some(modules) = required_in_ci("ESDB_ROLLOUT_NODE_MODULES") else { return };
    line_by_line(|stage| {
        let mut command = example("node", &["tests/node/update.js", &connection(stage)]);
        command.env("NODE_PATH", &modules).env("CLIENT", package);
        command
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
    let Some(interpreter) = required_in_ci("ESDB_ROLLOUT_PYTHON") else { return };
    line_by_line(|stage| example(&interpreter, &["tests/python/start_update.py", &connection(stage)]));
}

#[test]
fn the_curl_example_works() {
    if Command::new("curl").arg("--version").output().is_err() {
        assert!(std::env::var_os("CI").is_none(), "curl is not installed");
        eprintln!("skipped: curl is not installed");
        return;
    }
    let command = |stage: &Stage| {
        let node = format!("http://{}:2177", stage.first);
        example("sh", &["tests/curl/update.sh", &node])
    };
    start_steer_and_audit(
        |stage| stdout_of(command(stage), &["start", "sim", "m6i.xlarge"]).trim().to_owned(),
        |stage, update| _ = stdout_of(command(stage), &["pause", update]),
        |stage, update| {
            let text = stdout_of(command(stage), &["history", update]);
            let pages = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
            let entries = pages.flat_map(|page| {
                let entries = page.expect("a page")["entries"].as_array().expect("entries").clone();
                entries.into_iter().rev()
            });
            let event = |entry: Value| {
                let data = entry["data"].as_str().expect("data");
                let name = entry["eventType"].as_str().expect("a type").to_owned();
                (name, plain(serde_json::from_str(data).expect("JSON")))
            };
            entries.map(event).collect()
        },
    );
}

#[test]
fn the_rust_example_works() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = |stage: &Stage| {
        let _inside = runtime.enter();
        eventstore::Client::new(connection(stage).parse().expect("a connection string")).expect("a client")
    };
    let id = |update: &str| update.parse::<Uuid>().expect("an id");
    start_steer_and_audit(
        |stage| {
            runtime.block_on(rust_example::start(&client(stage), "sim", "m6i.xlarge")).expect("a start").to_string()
        },
        |stage, update| runtime.block_on(rust_example::pause(&client(stage), id(update))).expect("a pause"),
        |stage, update| {
            let read = runtime.block_on(rust_example::history(&client(stage), id(update))).expect("a history");
            read.into_iter().map(|(name, data)| (name, plain(data))).collect()
        },
    );
}
