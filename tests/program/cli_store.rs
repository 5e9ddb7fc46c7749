//! The client commands and the worker end to end, against a simulated cluster on loopback ports.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::process::Stdio;
use std::time::Duration;

use esdb_rollout::sim::model::{ProposedEvent, WorldConfig, Write};
use serde_json::Value;
use uuid::Uuid;

use crate::fixture::process::Process;
use crate::fixture::{FILE, Fixture, exit, wait_for, wait_until};
use crate::support::{VERSION, config, free_addresses};

/// The timeout for one command. An update of three nodes takes about half a minute, because gossip runs in real time.
const TIMEOUT_SECONDS: u64 = 180;

fn three_voters() -> Fixture {
    three_voters_with(|_| {})
}

fn three_voters_with(change: impl FnOnce(&mut WorldConfig)) -> Fixture {
    let mut world = config(VERSION);
    world.replicas = 0;
    world.addresses.truncate(3);
    world.names.truncate(3);
    change(&mut world);
    let mut fixture = Fixture::with_cluster(world);
    fixture.timeout_seconds = TIMEOUT_SECONDS;
    fixture
}

fn start_worker(fixture: &Fixture, name: &str) -> Process {
    fixture.command(&["worker", "--name", name, "--log-format", "json"]).spawn(name)
}

/// Polls `status` until it meets the condition.
fn wait_for_status(fixture: &Fixture, id: &str, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
    wait_for(what, TIMEOUT_SECONDS, || {
        let status = json(&fixture.run_ok(&["status", id, "--output", "json"]));
        condition(&status).then_some(status)
    })
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|e| panic!("{e}: {text}"))
}

#[test]
fn an_update_runs_end_to_end_from_the_command_line() {
    let fixture = three_voters();

    // A worker refuses to start before `init` has set the checkpoint.
    let (code, _, stderr) = fixture.run(&["worker", "--name", "w1"]);
    assert_eq!(code, exit::USAGE, "{stderr}");
    assert!(stderr.contains("esdb-rollout init"), "{stderr}");

    // `init` lists a request that was stored before it, and can be repeated.
    let dry = fixture.run_ok(&["init", "--dry-run"]);
    assert!(dry.contains("Would initialise the event store."), "{dry}");
    let old = fixture.run_ok(&["start", "--cluster", "prod", "--target-type", "m6i.xlarge"]);
    let (code, report, stderr) = fixture.run(&["init"]);
    assert_eq!(code, 0, "{stderr}");
    assert!(report.starts_with("The event store is ready, and keeps its data"), "{report}");
    assert!(!report.contains("$maxCount"), "{report}");
    assert!(report.contains(old.trim()), "the earlier request is listed: {report}{stderr}");
    assert!(stderr.contains("Found 1 "), "the earlier request is listed: {report}{stderr}");
    let again = fixture.run_ok(&["init"]);
    assert_eq!(again.trim(), "The event store is already initialised.", "the first run has limited the stream");

    // A first update runs to its end.
    let mut worker = start_worker(&fixture, "w1");
    let line = [
        "start",
        "--target-type",
        "m6i.xlarge",
        "--why",
        "more memory",
        "--wait",
        "--timeout",
        "170",
        "--output",
        "json",
    ];

    let (code, stdout, stderr) = fixture.run(&line);
    assert_eq!(code, 0, "{stdout}\n{stderr}");

    let done = json(&stdout);
    assert_eq!(done["verdict"].as_str(), Some("completed"));
    assert_eq!(done["by"].as_str(), Some("ada"));
    assert_eq!(done["notRunning"], Value::Array(vec![]));
    let nodes = done["nodes"].as_array().expect("nodes");
    assert_eq!(nodes.len(), 3);
    for node in nodes {
        assert_eq!(node["type"], "m6i.xlarge");
        assert_eq!(node["result"], "updated");
    }
    assert_eq!(done["nodes"][2]["roleAtSelection"], "Leader", "the leader last");
    assert!(
        stderr.contains("UpdatePlanned") && stderr.contains("UpdateCompleted"),
        "events are printed while waiting: {stderr}"
    );
    let id = done["update"].as_str().expect("an id").to_owned();

    // Its history has one line for each event, and the table also has a heading.
    let history = fixture.run_ok(&["history", &id, "--output", "json"]);
    let events: Vec<Value> = history.lines().map(json).collect();
    for (n, event) in events.iter().enumerate() {
        assert_eq!(event["revision"], n);
        let keys: Vec<&str> = event.as_object().expect("an object").keys().map(String::as_str).collect();
        assert_eq!(keys, ["at", "data", "metadata", "revision", "type"]);
    }
    assert_eq!(events[0]["type"], "UpdateRequested");
    assert_eq!(events[0]["data"]["why"], "more memory");
    let table = fixture.run_ok(&["history", &id]);
    assert_eq!(table.lines().count(), events.len() + 1);

    // With no update in progress, these commands default to the latest one, also among several clusters.
    for more_clusters in ["[clusters.idle]\nseeds = [\"127.0.0.1:9\"]\n", ""] {
        fixture.write(FILE, fixture.configuration() + more_clusters);
        assert!(fixture.run_ok(&["history", "--output", "json"]).starts_with(&history));
        for command in ["status", "report", "watch"] {
            assert!(fixture.run_ok(&[command]).contains(&id), "{command}");
        }
        let (code, _, stderr) = fixture.run(&["rollback"]);
        assert_eq!(code, exit::NOT_RECORDED, "{stderr}");
        assert!(stderr.contains("no update is in progress"), "{stderr}");
    }

    // Every form of `status` reports its success.
    let status = fixture.run_ok(&["status", "--cluster", "prod"]);
    assert!(status.contains("Completed: ") && status.contains(&id), "{status}");
    let (code, _, _) = fixture.run(&["status", &id, "--exit-code"]);
    assert_eq!(code, 0);
    let article = json(&fixture.run_ok(&["status", &id, "--output", "article"]));
    assert_eq!(article["ClusterUpdateStatus"], "Success");
    assert_eq!(article["EventStoreNodeUpdates"][0]["NodeUpdateStatusDetail"], "Success");

    // Commands to an update that has ended are refused without being written.
    let (code, _, stderr) = fixture.run(&["pause", &id]);
    assert_eq!(code, exit::REFUSED, "{stderr}");
    assert!(stderr.contains("has already ended (completed)"), "{stderr}");

    // A second update stops at an approval gate after its first node.
    let line = ["start", "--strategy", "Ec2InstanceRestart", "--gates", "afterFirst", "--wait", "--output", "json"];
    let (code, stdout, stderr) = fixture.run(&line);
    assert_eq!(code, exit::NEEDS_OPERATOR, "{stdout}\n{stderr}");

    let waiting = json(&stdout);
    assert_eq!(waiting["verdict"].as_str(), Some("parked"));
    assert_eq!(waiting["waiting"]["code"].as_str(), Some("approvalAwaited"));
    let second = waiting["update"].as_str().expect("an id").to_owned();

    // A third is rejected, which both `start` and `list` report.
    let (code, stdout, stderr) = fixture.run(&["start", "--target-type", "M6I.large"]);
    let third = stdout.trim().to_owned();
    assert_eq!(code, exit::REFUSED, "{stdout}\n{stderr}");
    assert!(stderr.contains("clusterBusy"), "{stdout}\n{stderr}");
    assert!(stderr.contains(&second), "{stdout}\n{stderr}");
    let list = fixture.run_ok(&["list"]);
    assert!(list.lines().nth(1).is_some_and(|line| line.starts_with(&third) && line.contains("rejected")), "{list}");

    // The id of the only running update may be omitted, and any id may be abbreviated.
    let (_, _, stderr) = fixture.run(&["pause", "--why", "lunch"]);
    assert!(stderr.contains(&format!("update {second} of prod")), "{stderr}");
    assert!(fixture.run_ok(&["status", &id[..13]]).contains(&id));

    // A second pause is refused.
    let (code, _, stderr) = fixture.run(&["pause", &second]);
    assert_eq!(code, exit::REFUSED, "{stderr}");
    assert!(stderr.contains("alreadyPaused"), "{stderr}");

    // An approval needs the gate's revision. The update is then cancelled.
    let (code, _, stderr) = fixture.run(&["approve", &second]);
    assert_eq!(code, exit::NOT_RECORDED, "{stderr}");
    let answers = stderr.rsplit_once("--answers ").expect("the suggested command").1.trim().to_owned();
    fixture.run_ok(&["approve", &second, "--answers", &answers]);
    fixture.run_ok(&["cancel", &second]);
    let (code, stdout, stderr) = fixture.run(&["watch", &second, "--timeout", "60"]);
    assert_eq!(code, exit::CANCELLED, "{stdout}\n{stderr}");
    assert!(stdout.contains("UpdateCancelled") && stdout.contains("Cancelled: "), "{stdout}");

    let list = fixture.run_ok(&["list", "--output", "json"]);
    let ids: Vec<String> = list.lines().map(|l| json(l)["update"].as_str().expect("an id").to_owned()).collect();
    assert_eq!(ids, [third.as_str(), &second, &id, old.trim()], "newest first");

    // Two updates were admitted, and the rejected request is counted separately.
    let (code, stdout, stderr) = fixture.run(&["list", "--limit", "1"]);
    assert_eq!(code, 0, "{stderr}");
    assert!(!stdout.contains(&id), "{stderr}");
    assert!(stderr.contains("cut at --limit 1"), "{stderr}");
    let (_, stdout, stderr) = fixture.run(&["list", "--limit", "2"]);
    assert!(stdout.contains(&id), "{stdout}\n{stderr}");
    assert!(!stderr.contains("--limit"), "{stdout}\n{stderr}");

    // An ended update that was deleted is left out.
    fixture.write_stream(&format!("clusterUpdate-{id}"), Write::Tombstone);

    let (code, stdout, stderr) = fixture.run(&["list"]);
    assert_eq!(code, 0, "{stdout}\n{stderr}");
    assert!(stdout.contains(&second), "{stdout}\n{stderr}");
    assert!(!stdout.contains(&id), "{stdout}\n{stderr}");

    let log = worker.log();
    assert!(!log.contains("tlsCAFile"), "a warning about a setting that was never set: {log}");

    // With no current node, the worker exits immediately and successfully on SIGTERM.
    worker.signal("TERM");
    assert_eq!(worker.wait(20), Some(0));
}

#[test]
fn history_list_and_watch_name_a_command_with_its_argument_and_probe() {
    let fixture = three_voters();
    let commands = "[commands.tune]\ncommand = [\"true\"]\nrestarts = \"nothing\"\narguments = { s = '\\d+' }\n";
    fixture.write(FILE, fixture.configuration() + commands);
    fixture.run_ok(&["init"]);
    let _worker = start_worker(&fixture, "w1");

    let line = ["start", "--run", "tune", "--argument", "s=66", "--max-write-gap", "60s", "--nodes", "esdb-2"];
    let id = fixture.run_ok(&line);
    let watch = fixture.run_ok(&["watch", id.trim()]);
    let history = fixture.run_ok(&["history", id.trim()]);
    let list = fixture.run_ok(&["list"]);

    for (output, row) in [(&watch, "UpdateRequested"), (&history, "UpdateRequested"), (&list, id.trim())] {
        let row = output.lines().find(|line| line.contains(row)).unwrap_or_else(|| panic!("{output}"));
        assert!(row.contains("command `tune s=66`"), "{output}");
        if output != &list {
            assert!(row.contains("probe"), "{output}");
        }
        assert!(!output.contains("WithOptions"), "{output}");
        assert!(!output.to_lowercase().contains("restart"), "{output}");
    }
}

#[test]
fn the_report_draws_unresponsive_nodes_from_the_field_and_not_from_the_text() {
    let fixture = three_voters();
    // This history records unresponsive nodes in a typed field, so the report never parses an event's `detail`.
    let recorded = include_str!("../fixtures/projections/command-with-hooks.jsonl").lines().map(json);
    let prefix: Vec<Value> = recorded.take_while(|event| event["type"] != "HealthChanged").collect();

    // Each row has the update's number, a delay's text and its unresponsive nodes, and the bars that the report draws.
    for (number, detail, unresponsive, bars) in [
        (1, "any text", &["esdb-1"][..], 1),
        (2, "esdb-1 does not answer", &["esdb-1", "esdb-4"], 2),
        (3, "voter esdb-1 does not answer", &[], 0),
    ] {
        let mut delay = prefix.last().expect("a plan").clone();
        delay["type"] = "StepDelayed".into();
        delay["data"] = serde_json::json!({
            "step": "between nodes", "reason": "voterNotReady", "detail": detail, "unresponsive": unresponsive,
        });

        let events = prefix.iter().chain([&delay]).zip(0..).map(|(event, revision)| ProposedEvent {
            id: Uuid::from_u64_pair(number, revision),
            event_type: event["type"].as_str().expect("a type").to_owned(),
            is_json: true,
            data: event["data"].to_string().into_bytes(),
            metadata: event["metadata"].to_string().into_bytes(),
        });

        let id = Uuid::from_u64_pair(number, 0).to_string();
        fixture.write_stream(&format!("clusterUpdate-{id}"), Write::Append(events.collect()));

        let html = fixture.run_ok(&["report", &id]);
        assert_eq!(html.matches("<rect class=\"silent\"").count(), bars, "{detail}");
    }
}

#[test]
fn init_lists_an_earlier_request_with_its_operation() {
    let fixture = three_voters();
    let (_, id, _) = fixture.run(&["start", "--strategy", "scavenge", "--throttle", "50"]);
    let listed = fixture.run_ok(&["init"]);
    let row = listed.lines().find(|row| row.starts_with(id.trim()));
    assert!(row.is_some_and(|row| row.contains("prod     scavenge (throttle 50%)")), "{id}: {listed}");
}

#[test]
fn a_missing_worker_is_reported() {
    let fixture = three_voters();

    // A request that precedes `init`.
    let (_, early, stderr) = fixture.run(&["start", "--target-type", "m6i.large"]);
    assert!(stderr.contains("the event store is not initialized"), "{stderr}");
    let early = early.trim();
    assert!(fixture.run_ok(&["status", early]).contains("storeNotInitialised"));
    fixture.run_ok(&["init"]);
    let output = fixture.run_ok(&["status", early]);
    assert!(output.contains("askedTooEarly") && output.contains("ejected"), "{output}");

    // A request for a cluster that is not configured here.
    let (code, stdout, stderr) = fixture.run(&["start", "--cluster", "prdo", "--target-type", "m6i.xlarge"]);
    assert_eq!(code, 0, "{stderr}");
    assert!(stderr.contains("cluster prdo is not in this configuration (configured: prod)"), "{stderr}");
    let elsewhere = stdout.trim().to_owned();

    // A valid request, which no worker picks up.
    let (code, stdout, stderr) = fixture.run(&["start", "--target-type", "m6i.xlarge", "--wait", "--timeout", "12"]);
    assert_eq!(code, exit::TIMED_OUT, "{stdout}\n{stderr}");
    assert!(!stderr.contains("not initialized"), "{stderr}");
    assert!(stderr.contains("no worker has picked up the update after 10 s"), "{stderr}");
    let id = stdout.lines().next().expect("the id").to_owned();
    let (code, stdout, _) = fixture.run(&["status", &id, "--exit-code"]);
    assert_eq!(code, exit::STILL_RUNNING, "an update without a worker counts as running");
    assert!(stdout.contains("noWorker"), "{stdout}");

    // Only that one is queued.
    let list = fixture.run_ok(&["list"]);
    let has_row = |id: &str, state: &str| list.lines().any(|line| line.starts_with(id) && line.contains(state));
    assert!(has_row(&id, "queued") && has_row(early, "rejected") && !list.contains(&elsewhere), "{list}");
    let of_cluster = fixture.run_ok(&["status", "--cluster", "prod"]);
    assert!(of_cluster.contains(&id), "{of_cluster}");

    // A command is stored, and prints its revision.
    let (code, stdout, stderr) = fixture.run(&["pause", &id]);
    assert_eq!(code, 0, "{stderr}");
    assert_eq!(stdout.trim(), "1", "{stderr}");
    assert!(stderr.contains("no worker responded"), "{stderr}");
}

/// The only worker dies while a node is stopped. Every status command must show that.
#[test]
fn an_unresponsive_worker_and_its_stopped_node_are_reported() {
    // Stop slowly, so that the test can kill the worker while the instance is still stopping.
    let fixture = three_voters_with(|world| world.ec2_stop = Duration::from_secs(15));
    fixture.run_ok(&["init"]);
    let worker = start_worker(&fixture, "w1");
    let id = fixture.run_ok(&["start", "--target-type", "m6i.xlarge"]).trim().to_owned();

    let status = wait_for_status(&fixture, &id, "a node is down", |s| s["notRunning"] != Value::Array(vec![]));
    drop(worker);
    let down = status["notRunning"][0].as_str().expect("a node").to_owned();
    assert!(status.get("workerSilentSeconds").is_none(), "{status}");

    // Every command reports the missing heartbeats.
    let mut watch = fixture.command(&["watch", &id]).stdout(Stdio::null()).spawn("watch");
    let status = wait_for_status(&fixture, &id, "the worker is unresponsive", |s| {
        s["workerSilentSeconds"].as_f64() > Some(19.0)
    });
    assert_eq!(status["verdict"].as_str(), Some("running"));
    assert_eq!(status["worker"].as_str(), Some("w1"));

    let expected = "has sent no heartbeat for";
    let table = fixture.run_ok(&["status", &id]);
    let list = fixture.run_ok(&["list"]);
    for output in [&table, &list] {
        assert!(output.contains(expected) && output.contains(&format!("{down} is DOWN")), "{output}");
    }

    let (code, _, stderr) = fixture.run(&["cancel", &id]);
    assert_eq!(code, 0, "{stderr}");
    assert!(stderr.contains(expected), "{stderr}");
    let table = fixture.run_ok(&["status", &id]);
    assert!(table.contains(", cancelling"), "{table}");
    let (code, _, stderr) = fixture.run(&["retry", &id]);
    assert_eq!(code, exit::REFUSED, "{stderr}");
    assert!(stderr.contains("is being cancelled"), "{stderr}");

    // By now `watch` has detected the missing heartbeats itself. Ctrl-C stops only the watching.
    watch.signal("INT");
    assert_eq!(watch.wait(TIMEOUT_SECONDS), Some(exit::INTERRUPTED));
    let stderr = watch.log();
    assert!(stderr.contains(expected) && stderr.contains("the update has not ended"), "{stderr}");

    // Another worker brings the node back, and ends the update.
    let successor = start_worker(&fixture, "w2");
    let (code, stdout, stderr) = fixture.run(&["watch", &id]);
    assert_eq!(code, exit::CANCELLED, "cancelled, every node runs\n{stdout}\n{stderr}");
    drop(successor);
}

#[test]
fn errors_have_an_exit_code_and_a_remedy() {
    let fixture = three_voters();
    let unreachable = free_addresses(1);
    let unreachable = format!("esdb://{}?tls=false", unreachable[0]);
    let unknown = "6f1c2a34-5b6c-4d7e-8f90-a1b2c3d4e5f6";

    // Each row has a command line, its exit code and a part of its error.
    let table: [(&[&str], i32, &str); 9] = [
        (&["history"], exit::USAGE, "no updates in prod"),
        (&["status", unknown], exit::ERROR, "not found in this event store"),
        (&["history", unknown], exit::ERROR, "not found in this event store"),
        (&["status", "prod"], exit::USAGE, "esdb-rollout list"),
        (&["status", "--cluster", "test"], exit::ERROR, "has no updates"),
        (&["start"], exit::REFUSED, "targetTypeMissing"),
        (
            &["start", "--strategy", "Ec2InstanceRestart", "--from", "/nonexistent.json"],
            exit::USAGE,
            "cannot read /nonexistent.json",
        ),
        (&["status", unknown, "--store", &unreachable], exit::UNREACHABLE, "check the connection string"),
        (&["status", unknown, "--store", "http://a"], exit::USAGE, "change the scheme"),
    ];

    for (line, expected_code, expected) in table {
        let (code, stdout, stderr) = fixture.run(line);
        assert_eq!(code, expected_code, "{line:?}\n{stdout}\n{stderr}");
        assert!(stderr.contains(expected), "{line:?}: {stderr}");
        assert!(stdout.is_empty(), "{line:?}: {stderr}");
    }

    // After the cluster's headline and table, the error is one line that names the host, without the client library's
    // retry messages.
    let (_, _, stderr) = fixture.run(&["status", unknown, "--store", &unreachable]);
    let host = unreachable.trim_start_matches("esdb://").trim_end_matches("?tls=false");
    let error: Vec<&str> = stderr.lines().skip(5).collect();
    assert!(stderr.starts_with("prod: 3 of 3 nodes"), "{stderr}");
    assert_eq!(error.len(), 1, "{stderr}");
    assert!(error[0].contains(host), "{stderr}");

    // In the systemd journal it has error priority, so `journalctl -p err` finds it.
    let journal = std::fs::File::create(fixture.path("journal")).expect("a file");
    let journal_stream = journal.metadata().map(|m| format!("{}:{}", m.dev(), m.ino())).expect("the file's metadata");
    fixture.command(&["status", unknown]).env("JOURNAL_STREAM", &journal_stream).stderr(journal).run();
    let line = fixture.read("journal");
    assert!(line.starts_with(&format!("<3>error: update {unknown} not found")), "{line}");

    fixture.write(FILE, "[stoer]\n");
    let (code, _, stderr) = fixture.run(&["list"]);
    assert_eq!(code, exit::USAGE);
    assert!(stderr.contains("esdb-rollout.toml: stoer: expected one of store, clusters"), "{stderr}");
}

#[test]
fn a_closed_pipe_is_not_an_error() {
    let fixture = three_voters();

    let id = fixture.run_ok(&["start", "--target-type", "m6i.xlarge"]);
    let mut watch = fixture.command(&["watch", id.trim()]).stdout(Stdio::piped()).spawn("watch");
    let stdout = BufReader::new(watch.child.stdout.take().expect("its stdout"));

    // The thread closes the pipe after the first line.
    let reader = std::thread::spawn(|| stdout.lines().next());
    wait_until("a line", TIMEOUT_SECONDS, || reader.is_finished());
    let first = reader.join().unwrap().expect("a line").expect("text");
    assert!(first.contains("UpdateRequested"), "{first}");
    fixture.run_ok(&["cancel", id.trim()]);
    assert_eq!(watch.wait(20), Some(0));
}

#[test]
fn an_active_freeze_is_shown_and_shortening_it_is_reported() {
    let fixture = three_voters();
    fixture.run_ok(&["init"]);

    let freeze = |until: &str| {
        let (code, _, stderr) = fixture.run(&["freeze", "--until", until, "--why", "sales"]);
        assert_eq!(code, 0, "{stderr}");
        stderr
    };
    assert!(!freeze("1h").contains("shortens"));
    assert!(!freeze("2090-01-01T00:00:00Z").contains("shortens"));

    let shortened = freeze("2h");
    assert!(shortened.contains("shortens the freeze set by ada until 2090-01-01T00:00:00Z (sales)"), "{shortened}");

    for command in ["status", "list"] {
        let (_, _, stderr) = fixture.run(&[command]);
        assert!(stderr.contains("FROZEN: "), "{command} of a cluster without updates: {stderr}");
    }

    // The first round ends the freeze, so the second one shows none.
    let id = fixture.run_ok(&["start", "--target-type", "m6i.xlarge"]);
    for is_frozen in [true, false] {
        for line in [&["status", id.trim()][..], &["list"]] {
            let text = fixture.run_ok(line);
            assert_eq!(text.contains("\nFROZEN: "), is_frozen, "{text}");
            let status = json(&fixture.run_ok(&[line, &["--output", "json"]].concat()));
            assert_eq!(status["update"], id.trim());
            assert_eq!(status.get("frozen").map(|freeze| &freeze["why"]), is_frozen.then_some(&"sales".into()));
        }
        fixture.run_ok(&["thaw"]);
    }

    let (_, mistyped) = fixture.outcome(&["thaw", "--cluster", "prdo"]);
    assert!(mistyped.contains("not among the configured clusters"), "{mistyped}");
}
