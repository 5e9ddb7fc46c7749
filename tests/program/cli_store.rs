//! The client commands and the worker end to end, against a simulated cluster on loopback ports.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use esdb_rollout::sim::model::{ExpectedRevision, ProposedEvent, WorldConfig, Write, WriteOutcome};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use uuid::Uuid;

use crate::support::{Cluster, VERSION, config, free_addresses};

/// The timeout for one command. An update of three nodes takes about half a minute, because gossip runs in real time.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);

struct Fixture {
    cluster: Cluster,
    dir: TempDir,
}

impl Fixture {
    async fn new() -> Fixture {
        Self::with(|_| {}).await
    }

    async fn with(change: impl FnOnce(&mut WorldConfig)) -> Fixture {
        let mut world = config(VERSION);
        world.replicas = 0;
        world.addresses.truncate(3);
        world.names.truncate(3);
        change(&mut world);
        let cluster = Cluster::start(world).await;
        cluster.until("a leader", |w| w.leader().is_some()).await;
        let fixture = Fixture { cluster, dir: tempfile::tempdir().expect("a directory") };
        std::fs::write(fixture.file(), fixture.configuration()).expect("the configuration");
        fixture
    }

    fn file(&self) -> PathBuf {
        self.dir.path().join("esdb-rollout.toml")
    }

    fn configuration(&self) -> String {
        let (ec2, addresses) = (self.cluster.wire.ec2_endpoint().expect("EC2 is served"), &self.cluster.addresses);
        let seeds: Vec<String> = addresses.iter().map(|a| format!("\"{a}\"")).collect();
        let mut text = format!(
            "[store]\nconnection = \"{}\"\n\n[clusters.prod]\nseeds = [{}]\nvoters = 3\ntls = false\n\
             aws = {{ region = \"eu-west-1\", endpoint = \"http://{ec2}\" }}\n",
            self.cluster.voters(),
            seeds.join(", ")
        );
        for (n, address) in addresses.iter().enumerate() {
            let instance = self.cluster.world.with(|w| w.instance_of(n).clone());
            text.push_str(&format!(
                "[clusters.prod.nodes.esdb-{}]\ninstance_id = \"{instance}\"\naddress = \"{address}\"\n",
                n + 1
            ));
        }
        text
    }

    fn command(&self, line: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_esdb-rollout"));
        command.args(line).env("ESDB_ROLLOUT_CONFIG", self.file()).env("USER", "ada").env_remove("RUST_LOG");
        command.env("AWS_ACCESS_KEY_ID", "simulated").env("AWS_SECRET_ACCESS_KEY", "simulated");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    async fn run(&self, line: &[&str]) -> (i32, String, String) {
        let output = timeout(COMMAND_TIMEOUT, self.command(line).output())
            .await
            .unwrap_or_else(|_| panic!("never ended: {line:?}"));
        decode(output.expect("the command runs"))
    }

    /// Runs a command that must succeed, and returns its stdout.
    async fn data(&self, line: &[&str]) -> String {
        let (code, stdout, stderr) = self.run(line).await;
        assert_eq!(code, 0, "{line:?}\n{stdout}\n{stderr}");
        stdout
    }

    fn worker(&self) -> Child {
        self.worker_named("w1")
    }

    fn worker_named(&self, name: &str) -> Child {
        let mut command = self.command(&["worker", "--name", name, "--log-format", "json"]);
        command.stderr(std::fs::File::create(self.dir.path().join("worker.log")).expect("a log"));
        command.spawn().expect("a worker")
    }

    /// Polls `status` until the predicate holds.
    async fn until(&self, id: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let polling = async {
            loop {
                let status = json(&self.data(&["status", id, "--output", "json"]).await);
                if holds(&status) {
                    return status;
                }
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        };
        timeout(COMMAND_TIMEOUT, polling)
            .await
            .unwrap_or_else(|_| panic!("timed out waiting until {what}\n{}", self.worker_log()))
    }

    fn worker_log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("worker.log")).expect("the worker's log")
    }
}

fn decode(output: Output) -> (i32, String, String) {
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("UTF-8");
    (output.status.code().unwrap_or(-1), text(output.stdout), text(output.stderr))
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|e| panic!("{e}: {text}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_runs_end_to_end_from_the_command_line() {
    let fixture = Fixture::new().await;

    // A worker refuses to start before `init` has set the checkpoint.
    let (code, _, stderr) = fixture.run(&["worker", "--name", "w1"]).await;
    assert_eq!(code, 2, "{stderr}");
    assert!(stderr.contains("esdb-rollout init"), "{stderr}");

    let dry = fixture.data(&["init", "--dry-run"]).await;
    assert!(dry.contains("Would initialise the event store."), "{dry}");
    let old = fixture.data(&["start", "--cluster", "prod", "--target-type", "m6i.xlarge"]).await;
    let (code, set, stderr) = fixture.run(&["init"]).await;
    assert_eq!(code, 0, "{stderr}");
    assert!(set.starts_with("Initialised the event store. Workers") && !set.contains("$maxCount"), "{set}");
    assert!(set.contains(old.trim()) && stderr.contains("Found 1 "), "the earlier request is listed: {set}{stderr}");
    let again = fixture.data(&["init"]).await;
    assert_eq!(again.trim(), "The event store is already initialised.", "the first run has limited the stream");

    let mut worker = fixture.worker();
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
    let (code, stdout, stderr) = fixture.run(&line).await;
    assert_eq!(code, 0, "{stdout}\n{stderr}\n{}", fixture.worker_log());
    let done = json(&stdout);
    assert_eq!((done["verdict"].as_str(), done["by"].as_str()), (Some("completed"), Some("ada")));
    assert_eq!((&done["notRunning"], done["nodes"].as_array().map(Vec::len)), (&Value::Array(vec![]), Some(3)));
    assert!(
        done["nodes"]
            .as_array()
            .is_some_and(|n| n.iter().all(|n| n["type"] == "m6i.xlarge" && n["result"] == "updated"))
    );
    assert_eq!(done["nodes"][2]["roleAtSelection"], "Leader", "the leader last");
    assert!(
        stderr.contains("UpdatePlanned") && stderr.contains("UpdateCompleted"),
        "events are printed while waiting: {stderr}"
    );
    let id = done["update"].as_str().expect("an id").to_owned();

    let history = fixture.data(&["history", &id, "--output", "json"]).await;
    let events: Vec<Value> = history.lines().map(json).collect();
    for (n, event) in events.iter().enumerate() {
        assert_eq!(event["revision"], n);
        let keys: Vec<&str> = event.as_object().expect("an object").keys().map(String::as_str).collect();
        assert_eq!(keys, ["at", "data", "metadata", "revision", "type"]);
    }
    assert_eq!((&events[0]["type"], &events[0]["data"]["why"]), (&"UpdateRequested".into(), &"more memory".into()));
    let table = fixture.data(&["history", &id]).await;
    assert_eq!(table.lines().count(), events.len() + 1);

    // With no update in progress, these commands default to the latest one, also among several clusters.
    for more_clusters in ["[clusters.idle]\nseeds = [\"127.0.0.1:9\"]\n", ""] {
        std::fs::write(fixture.file(), fixture.configuration() + more_clusters).expect("the configuration");
        assert!(fixture.data(&["history", "--output", "json"]).await.starts_with(&history));
        for command in ["status", "report", "watch"] {
            assert!(fixture.data(&[command]).await.contains(&id), "{command}");
        }
        let (code, _, stderr) = fixture.run(&["rollback"]).await;
        assert!(code == 2 && stderr.contains("no update is in progress"), "{code}: {stderr}");
    }

    let status = fixture.data(&["status", "--cluster", "prod"]).await;
    assert!(status.contains("completed") && status.contains(&id), "{status}");
    let (code, _, _) = fixture.run(&["status", &id, "--exit-code"]).await;
    assert_eq!(code, 0);
    let article = json(&fixture.data(&["status", &id, "--output", "article"]).await);
    assert_eq!(article["ClusterUpdateStatus"], "Success");
    assert_eq!(article["EventStoreNodeUpdates"][0]["NodeUpdateStatusDetail"], "Success");

    // Commands to an update that has ended are refused without being written.
    let (code, _, stderr) = fixture.run(&["pause", &id]).await;
    assert_eq!(code, 3, "{stderr}");
    assert!(stderr.contains("has already ended (completed)"), "{stderr}");

    // A second update stops at an approval gate after its first node.
    let line = ["start", "--strategy", "Ec2InstanceRestart", "--gates", "afterFirst", "--wait", "--output", "json"];
    let (code, stdout, stderr) = fixture.run(&line).await;
    assert_eq!(code, 7, "{stdout}\n{stderr}");
    let waiting = json(&stdout);
    assert_eq!(
        (waiting["verdict"].as_str(), waiting["waiting"]["code"].as_str()),
        (Some("parked"), Some("approvalAwaited"))
    );
    let second = waiting["update"].as_str().expect("an id").to_owned();
    // A third is rejected, which both `start` and `list` report.
    let (code, stdout, stderr) = fixture.run(&["start", "--target-type", "M6I.large"]).await;
    let third = stdout.trim().to_owned();
    assert!(code == 3 && stderr.contains("clusterBusy") && stderr.contains(&second), "{code}: {stdout}\n{stderr}");
    let list = fixture.data(&["list"]).await;
    assert!(list.lines().nth(1).is_some_and(|line| line.starts_with(&third) && line.contains("rejected")), "{list}");
    // The id of the only running update may be omitted, and any id may be abbreviated.
    let (_, _, stderr) = fixture.run(&["pause", "--why", "lunch"]).await;
    assert!(stderr.contains(&format!("update {second} of prod")), "{stderr}");
    assert!(fixture.data(&["status", &id[..13]]).await.contains(&id));
    let (code, _, stderr) = fixture.run(&["pause", &second]).await;
    assert_eq!(code, 3, "{stderr}");
    assert!(stderr.contains("alreadyPaused"), "{stderr}");
    let (code, _, stderr) = fixture.run(&["approve", &second]).await;
    assert_eq!(code, 2, "{stderr}");
    let answers = stderr.rsplit_once("--answers ").expect("the suggested command").1.trim().to_owned();
    fixture.data(&["approve", &second, "--answers", &answers]).await;
    fixture.data(&["cancel", &second]).await;
    let (code, stdout, stderr) = fixture.run(&["watch", &second, "--timeout", "60"]).await;
    assert_eq!(code, 6, "{stdout}\n{stderr}");
    assert!(stdout.contains("UpdateCancelled") && stdout.contains("cancelled after"), "{stdout}");

    let list = fixture.data(&["list", "--output", "json"]).await;
    let ids: Vec<String> = list.lines().map(|l| json(l)["update"].as_str().expect("an id").to_owned()).collect();
    assert_eq!(ids, [third.as_str(), &second, &id], "newest first, without requests from before `init`");
    // A deleted update is reported, and the others are still listed.
    let leader = fixture.cluster.world.with(|w| w.leader()).expect("a leader");
    let stream = format!("clusterUpdate-{id}");
    let gone = fixture.cluster.world.write(leader, true, &stream, ExpectedRevision::Any, Write::Tombstone).await;
    assert!(matches!(gone, WriteOutcome::Done { .. }), "{gone:?}");
    let (code, stdout, stderr) = fixture.run(&["list"]).await;
    assert_eq!((code, stdout.contains(&second)), (1, true), "{stdout}\n{stderr}");
    assert!(stderr.contains(&format!("update {id} of prod: the event store rejected the read")), "{stderr}");

    let log = fixture.worker_log();
    assert!(!log.contains("tlsCAFile"), "a warning about a setting that was never set: {log}");

    // With no current node, the worker exits immediately and successfully on SIGTERM.
    let pid = worker.id().expect("a process").to_string();
    assert!(Command::new("kill").args(["-TERM", &pid]).status().await.expect("kill runs").success());
    let ended = timeout(Duration::from_secs(20), worker.wait()).await.expect("the process exits").expect("its status");
    assert_eq!(ended.code(), Some(0), "{}", fixture.worker_log());
    fixture.cluster.wire.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn history_list_and_watch_name_a_command_with_its_argument_and_probe() {
    let fixture = Fixture::new().await;
    let commands = "[commands.tune]\ncommand = [\"true\"]\nrestarts = \"nothing\"\narguments = { s = '\\d+' }\n";
    std::fs::write(fixture.file(), fixture.configuration() + commands).expect("the configuration");
    fixture.data(&["init"]).await;
    let _worker = fixture.worker();
    let line = ["start", "--run", "tune", "--argument", "s=66", "--max-write-gap", "60s", "--nodes", "esdb-2"];
    let id = fixture.data(&line).await;
    let watch = fixture.data(&["watch", id.trim()]).await;
    let (history, list) = (fixture.data(&["history", id.trim()]).await, fixture.data(&["list"]).await);
    for (output, row) in [(&watch, "UpdateRequested"), (&history, "UpdateRequested"), (&list, id.trim())] {
        let row = output.lines().find(|line| line.contains(row)).unwrap_or_else(|| panic!("{output}"));
        assert!(row.contains("command `tune s=66`"), "{output}");
        assert!(output == &list || row.contains("probe"), "{output}");
        assert!(!output.contains("WithProbe") && !output.to_lowercase().contains("restart"), "{output}");
    }
    fixture.cluster.wire.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_report_draws_unresponsive_nodes_from_the_field_and_not_from_the_text() {
    let fixture = Fixture::new().await;
    // This history records unresponsive nodes in a typed field, so the report never parses an event's `detail`.
    let recorded = include_str!("../fixtures/projections/command-with-hooks.jsonl").lines().map(json);
    let prefix: Vec<Value> = recorded.take_while(|event| event["type"] != "HealthChanged").collect();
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
        let (stream, write) = (format!("clusterUpdate-{id}"), Write::Append(events.collect()));
        let leader = fixture.cluster.leader();
        let written = fixture.cluster.world.write(leader, true, &stream, ExpectedRevision::Any, write).await;
        assert!(matches!(written, WriteOutcome::Done { .. }), "{written:?}");
        let html = fixture.data(&["report", &id]).await;
        assert_eq!(html.matches("<rect class=\"silent\"").count(), bars, "{detail}");
    }
    fixture.cluster.wire.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn init_lists_an_earlier_request_with_its_operation() {
    let fixture = Fixture::new().await;
    let (_, id, _) = fixture.run(&["start", "--strategy", "scavenge", "--throttle", "50"]).await;
    let listed = fixture.data(&["init"]).await;
    let row = listed.lines().find(|row| row.starts_with(id.trim()));
    assert!(row.is_some_and(|row| row.contains("prod     scavenge (throttle 50%)")), "{id}: {listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_worker_is_reported() {
    let fixture = Fixture::new().await;
    let (_, early, stderr) = fixture.run(&["start", "--target-type", "m6i.large"]).await;
    assert!(stderr.contains("the event store is not initialized"), "{stderr}");
    let early = early.trim();
    assert!(fixture.data(&["status", early]).await.contains("storeNotInitialised"));
    fixture.data(&["init"]).await;
    let output = fixture.data(&["status", early]).await;
    assert!(output.contains("askedTooEarly") && output.contains("queued"), "{output}");

    let (code, stdout, stderr) = fixture.run(&["start", "--cluster", "prdo", "--target-type", "m6i.xlarge"]).await;
    assert!(code == 0 && stderr.contains("cluster prdo is not in this configuration (configured: prod)"), "{stderr}");
    let elsewhere = stdout.trim().to_owned();

    let (code, stdout, stderr) =
        fixture.run(&["start", "--target-type", "m6i.xlarge", "--wait", "--timeout", "12"]).await;
    assert_eq!(code, 8, "{stdout}\n{stderr}");
    assert!(!stderr.contains("not initialized"), "{stderr}");
    assert!(stderr.contains("no worker has picked up the update after 10 s"), "{stderr}");
    let id = stdout.lines().next().expect("the id").to_owned();
    let (code, stdout, _) = fixture.run(&["status", &id, "--exit-code"]).await;
    assert_eq!(code, 1, "an update without a worker counts as running");
    assert!(stdout.contains("noWorker"), "{stdout}");
    let list = fixture.data(&["list"]).await;
    assert!(list.contains(&id) && list.contains("queued"), "{list}");
    assert!(
        !list.contains(early) && !list.contains(&elsewhere),
        "one precedes `init`, and the other is for another cluster: {list}"
    );
    let of_cluster = fixture.data(&["status", "--cluster", "prod"]).await;
    assert!(of_cluster.contains(&id), "{of_cluster}");
    let (code, stdout, stderr) = fixture.run(&["pause", &id]).await;
    assert_eq!((code, stdout.trim()), (0, "1"), "{stderr}");
    assert!(stderr.contains("no worker responded"), "{stderr}");
    fixture.cluster.wire.shutdown().await;
}

/// The only worker dies while a node is stopped. Every status command must show that.
#[tokio::test(flavor = "multi_thread")]
async fn an_unresponsive_worker_and_its_stopped_node_are_reported() {
    // Stop slowly, so that the test can kill the worker while the instance is still stopping.
    let fixture = Fixture::with(|world| world.ec2_stop = Duration::from_secs(15)).await;
    fixture.data(&["init"]).await;
    let mut worker = fixture.worker();
    let id = fixture.data(&["start", "--target-type", "m6i.xlarge"]).await.trim().to_owned();
    let status = fixture.until(&id, "a node is down", |s| s["notRunning"] != Value::Array(vec![])).await;
    worker.kill().await.expect("the worker is killed");
    let down = status["notRunning"][0].as_str().expect("a node").to_owned();
    assert!(status.get("workerSilentSeconds").is_none(), "{status}");

    let watch = fixture.command(&["watch", &id]).spawn().expect("a watch");
    let status =
        fixture.until(&id, "the worker is unresponsive", |s| s["workerSilentSeconds"].as_f64() > Some(19.0)).await;
    assert_eq!((status["verdict"].as_str(), status["worker"].as_str()), (Some("running"), Some("w1")));
    let expected = "has sent no heartbeat for";
    let (table, list) = (fixture.data(&["status", &id]).await, fixture.data(&["list"]).await);
    for output in [&table, &list] {
        assert!(output.contains(expected) && output.contains(&format!("{down} is DOWN")), "{output}");
    }
    let (code, _, stderr) = fixture.run(&["cancel", &id]).await;
    assert!(code == 0 && stderr.contains(expected), "{stderr}");
    let table = fixture.data(&["status", &id]).await;
    assert!(table.contains(", cancelling"), "{table}");
    let (code, _, stderr) = fixture.run(&["retry", &id]).await;
    assert!(code == 3 && stderr.contains("is being cancelled"), "{code}: {stderr}");

    // By now `watch` has detected the missing heartbeats itself. Ctrl-C stops only the watching.
    let pid = watch.id().expect("a process").to_string();
    assert!(Command::new("kill").args(["-INT", &pid]).status().await.expect("kill runs").success());
    let (code, stdout, stderr) = decode(
        timeout(COMMAND_TIMEOUT, watch.wait_with_output()).await.expect("the process exits").expect("its output"),
    );
    assert_eq!(code, 130, "{stdout}\n{stderr}");
    assert!(stderr.contains(expected) && stderr.contains("the update continues"), "{stderr}");

    let successor = fixture.worker_named("w2");
    let (code, stdout, stderr) = fixture.run(&["watch", &id]).await;
    assert_eq!(code, 6, "cancelled, every node runs\n{stdout}\n{stderr}\n{}", fixture.worker_log());
    drop(successor);
    fixture.cluster.wire.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_have_an_exit_code_and_a_remedy() {
    let fixture = Fixture::new().await;
    let unreachable = free_addresses(1);
    let unreachable = format!("esdb://{}?tls=false", unreachable[0]);
    let unknown = "6f1c2a34-5b6c-4d7e-8f90-a1b2c3d4e5f6";
    let table: [(&[&str], i32, &str); 9] = [
        (&["history"], 2, "have no updates"),
        (&["status", unknown], 1, "not found in this event store"),
        (&["history", unknown], 1, "not found in this event store"),
        (&["status", "prod"], 2, "esdb-rollout list"),
        (&["status", "--cluster", "test"], 1, "has no updates"),
        (&["start"], 3, "targetTypeMissing"),
        (
            &["start", "--strategy", "Ec2InstanceRestart", "--from", "/nonexistent.json"],
            2,
            "cannot read /nonexistent.json",
        ),
        (&["status", unknown, "--store", &unreachable], 9, "check the connection string"),
        (&["status", unknown, "--store", "http://a"], 2, "change the scheme"),
    ];
    for (line, code, expected) in table {
        let (found, stdout, stderr) = fixture.run(line).await;
        assert_eq!(found, code, "{line:?}\n{stdout}\n{stderr}");
        assert!(stderr.contains(expected) && stdout.is_empty(), "{line:?}: {stderr}");
    }
    // After the cluster's headline and table, the error is one line that names the host, without the client library's
    // retry messages.
    let (_, _, stderr) = fixture.run(&["status", unknown, "--store", &unreachable]).await;
    let host = unreachable.trim_start_matches("esdb://").trim_end_matches("?tls=false");
    let error: Vec<&str> = stderr.lines().skip(5).collect();
    assert!(stderr.starts_with("prod: 3 of 3 nodes") && error.len() == 1 && error[0].contains(host), "{stderr}");
    // In the systemd journal it has error priority, so `journalctl -p err` finds it.
    let journal = std::fs::File::create(fixture.dir.path().join("journal")).expect("a file");
    let place = journal.metadata().map(|m| format!("{}:{}", m.dev(), m.ino())).expect("the file's metadata");
    let mut command = fixture.command(&["status", unknown]);
    command.env("JOURNAL_STREAM", place).stderr(journal).status().await.expect("the command runs");
    let line = std::fs::read_to_string(fixture.dir.path().join("journal")).expect("the journal");
    assert!(line.starts_with(&format!("<3>error: update {unknown} not found")), "{line}");
    std::fs::write(fixture.file(), "[stoer]\n").expect("a configuration");
    let (code, _, stderr) = fixture.run(&["list"]).await;
    assert_eq!(code, 2);
    assert!(stderr.contains("esdb-rollout.toml: stoer: expected one of store, clusters"), "{stderr}");
    fixture.cluster.wire.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_pipe_is_not_an_error() {
    let fixture = Fixture::new().await;
    let id = fixture.data(&["start", "--target-type", "m6i.xlarge"]).await;
    let mut watch = fixture.command(&["watch", id.trim()]).spawn().expect("a watch");
    let mut lines = BufReader::new(watch.stdout.take().expect("its stdout")).lines();
    let first = timeout(COMMAND_TIMEOUT, lines.next_line()).await.expect("a line").expect("a line").expect("a line");
    assert!(first.contains("UpdateRequested"), "{first}");
    drop(lines);
    fixture.data(&["cancel", id.trim()]).await;
    let ended = timeout(Duration::from_secs(20), watch.wait()).await.expect("the process exits").expect("its status");
    assert_eq!(ended.code(), Some(0));
    fixture.cluster.wire.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_active_freeze_is_shown_and_shortening_it_is_reported() {
    let fixture = Fixture::new().await;
    fixture.data(&["init"]).await;
    let freeze = async |until: &str| {
        let (code, _, stderr) = fixture.run(&["freeze", "--until", until, "--why", "sales"]).await;
        assert_eq!(code, 0, "{stderr}");
        stderr
    };
    assert!(!freeze("1h").await.contains("shortens"));
    assert!(!freeze("2090-01-01T00:00:00Z").await.contains("shortens"));
    let shortened = freeze("2h").await;
    assert!(shortened.contains("shortens the freeze set by ada until 2090-01-01T00:00:00Z (sales)"), "{shortened}");
    for command in ["status", "list"] {
        let (_, _, stderr) = fixture.run(&[command]).await;
        assert!(stderr.contains("FROZEN: "), "{command} of a cluster without updates: {stderr}");
    }

    let id = fixture.data(&["start", "--target-type", "m6i.xlarge"]).await;
    for is_frozen in [true, false] {
        for line in [&["status", id.trim()][..], &["list"]] {
            let text = fixture.data(line).await;
            assert_eq!(text.contains("\nFROZEN: "), is_frozen, "{text}");
            let status = json(&fixture.data(&[line, &["--output", "json"]].concat()).await);
            assert_eq!(status["update"], id.trim());
            assert_eq!(status.get("frozen").map(|freeze| &freeze["why"]), is_frozen.then_some(&"sales".into()));
        }
        fixture.data(&["thaw"]).await;
    }
    fixture.cluster.wire.shutdown().await;
}
