//! The operation and options that `start --from`, `retry` and `rollback` store.

use std::sync::Arc;
use std::time::Duration;

use crate::commands::{FollowUpOf, retry, rollback, rollback_when};
use esdb_rollout::cli::failure::Failure;
use esdb_rollout::cli::freeze::{FreezeArgs, freeze};
use esdb_rollout::cli::{ByAndWhy, Client, capture_output};
use esdb_rollout::codec::{encode_admission, encode_facts};
use esdb_rollout::config::Config;
use esdb_rollout::domain::ids::{ClusterName, Revision, UpdateId};
use esdb_rollout::event::{
    Admission, AdmissionEvent, CancelRequested, Event, Reason, Run, UpdateAccepted, WorkerAssigned,
};
use esdb_rollout::exit::Exit;
use esdb_rollout::lifecycle::state::End;
use esdb_rollout::ports::{Expected, NewEvent};
use esdb_rollout::sim::model::Write;
use esdb_rollout::store::reads::{read_all, read_history};
use esdb_rollout::views::article::status_document;
use esdb_rollout::views::trouble::{LiveObservations, UpdateStatus};
use esdb_rollout::worker::{Commands, Job, RunResult, StartPoint, Stop, Terms};
use esdb_rollout_rig::{Rig, quick_world, request};
use serde_json::{Value, json};
use tokio::sync::watch;
use uuid::Uuid;

const LIMIT: Duration = Duration::from_secs(2 * 3600);

fn config() -> Config {
    Config::parse("x.toml".as_ref(), "[clusters.prod]\ntls = false\nseeds = [\"10.0.1.1:2113\"]\n").unwrap()
}

fn same_update(rig: &Rig) -> FollowUpOf {
    FollowUpOf { id: rig.update, asked: ByAndWhy::default() }
}

/// Appends a raw request, as any client of the event store can.
async fn append(rig: &Rig, mut data: Value) {
    data["cluster"] = "prod".into();
    let event = NewEvent { id: Uuid::from_u128(1), event_type: "UpdateRequested".into(), data, metadata: json!({}) };
    while rig.log.append(&rig.update.stream(), Expected::NoStream, vec![event.clone()]).await.is_err() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The newest request in the store, and its update.
async fn newest(rig: &Rig) -> (Rig, Value) {
    let requests = esdb_rollout::admissions(&*rig.log, &"prod".into()).await.unwrap().ever;
    let update: UpdateId = *requests.last().expect("an admitted update");
    let data = read_all(&*rig.log, &update.stream(), Revision(0)).await.unwrap().remove(0).data;
    (Rig { update, ..rig.share() }, data)
}

/// Every command succeeds on the first node that it runs for, and fails on the others.
#[derive(Default)]
struct FailsLater(std::sync::OnceLock<String>);

#[async_trait::async_trait]
impl Commands for FailsLater {
    fn terms(&self, _: &ClusterName, _: &Run) -> Result<Terms, Reason> {
        Ok(Terms::new(Duration::from_secs(60), false))
    }

    async fn run(&self, job: Job) -> RunResult {
        let is_first = self.0.get_or_init(|| job.node.to_string()) == job.node.as_str();
        RunResult::new((!is_first).then(|| "exit code 3".into()), vec![])
    }
}

/// A world with a worker, which runs until the sender is dropped.
async fn world(seed: u64) -> (Rig, watch::Sender<Stop>) {
    let rig = Rig::new(quick_world(seed));
    let (stop, stopped) = watch::channel(Stop::No);
    tokio::spawn(rig.worker(0).run_with(Arc::new(FailsLater::default()), StartPoint::CheckpointOrBeginning, stopped));
    tokio::time::sleep(Duration::from_secs(30)).await;
    (rig, stop)
}

/// Runs `start --from`, and returns the stored request. The update is cancelled, so that another can follow.
async fn start_from(rig: &Rig, document: &Value, options: &str) -> Result<Value, Failure> {
    capture_output();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, document.to_string()).unwrap();
    let line = Vec::from_iter(["--from", file.path().to_str().unwrap()].into_iter().chain(options.split_whitespace()));
    crate::commands::start(&line, &config(), &*rig.log, &*rig.clock).await?;

    tokio::time::sleep(Duration::from_secs(2)).await;
    let (started, request) = newest(rig).await;
    if read_history(&*rig.log, started.update, rig.clock.now()).await.unwrap().state().end.is_none() {
        started.append(CancelRequested::default().into(), 2).await;
    }

    started.until_end(LIMIT).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    Ok(request)
}

/// Returns the fields of a stored request that form its spec.
fn spec_of(request: &Value) -> Value {
    let fields = ["strategy", "run", "scavenge", "holdCapacity", "probe", "canary", "rollbackOf"].into_iter();
    Value::Object(fields.filter_map(|field| Some((field.to_owned(), request.get(field)?.clone()))).collect())
}

/// The status document, which `start --from` accepts.
async fn status_document_of(rig: &Rig) -> Value {
    let history = read_history(&*rig.log, rig.update, rig.clock.now()).await.unwrap();
    json!(status_document(&history, rig.clock.wall()))
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn options_replace_only_the_fields_of_a_document_that_they_name() {
    let (rig, _stop) = world(401).await;
    let gap = |seconds: f64| json!({ "maxWriteGapSeconds": seconds });
    let run = |command: &str, arguments: Value| json!({ "command": command, "arguments": arguments });
    let reboot = json!({ "strategy": "Ec2InstanceReboot", "probe": gap(2.0) });
    let scavenge = json!({ "strategy": "Scavenge", "scavenge": { "throttlePercent": 20, "threshold": 5 } });
    let command = json!({ "strategy": "Command", "run": run("set", json!({ "a": "1", "b": "2" })) });
    let held = json!({ "strategy": "Ec2InstanceTypeUpdateWithCapacity" });
    let threshold = json!({ "strategy": "Scavenge", "scavenge": { "throttlePercent": 20, "threshold": 7 } });

    // The document, the options, and the spec that is stored.
    for (document, options, stored) in [
        (
            &reboot,
            "--strategy Ec2InstanceRestart --probe",
            json!({ "strategy": "Ec2InstanceRestartWithOptions", "probe": gap(2.0) }),
        ),
        (&reboot, "--max-write-gap 9s", json!({ "strategy": "Ec2InstanceRebootWithOptions", "probe": gap(9.0) })),
        (&scavenge, "--strategy Scavenge --threshold 7", threshold.clone()),
        (&scavenge, "--threshold 7", threshold),
        (
            &scavenge,
            "--threshold=-1",
            json!({ "strategy": "Scavenge", "scavenge": { "throttlePercent": 20, "allChunks": true } }),
        ),
        (
            &scavenge,
            "--threshold -1 --throttle 100 --threads 2",
            json!({ "strategy": "Scavenge", "scavenge": { "throttlePercent": 100, "allChunks": true, "threads": 2 } }),
        ),
        (
            &command,
            "--run set --argument b=3",
            json!({ "strategy": "Command", "run": run("set", json!({ "a": "1", "b": "3" })) }),
        ),
        (
            &command,
            "--run other --argument c=4",
            json!({ "strategy": "Command", "run": run("other", json!({ "c": "4" })) }),
        ),
        (
            &held,
            "--strategy Ec2InstanceRestart",
            json!({ "strategy": "Ec2InstanceRestartWithOptions", "holdCapacity": true }),
        ),
        (&held, "--strategy Ec2InstanceReboot", json!({ "strategy": "Ec2InstanceReboot" })),
        (&held, "--strategy restart", json!({ "strategy": "Ec2InstanceRestartWithOptions", "holdCapacity": true })),
        (&scavenge, "--strategy REBOOT", json!({ "strategy": "Ec2InstanceReboot" })),
        (&command, "--strategy scavenge", json!({ "strategy": "Scavenge", "scavenge": {} })),
        (&command, "--strategy resize --target-type m6i.xlarge", json!({ "strategy": "Ec2InstanceTypeUpdate" })),
        (&json!({ "strategy": "ec2-instance-restart" }), "", json!({ "strategy": "Ec2InstanceRestart" })),
    ] {
        let request = start_from(&rig, document, options).await.unwrap_or_else(|e| panic!("{document} {options}: {e}"));
        assert_eq!(spec_of(&request), stored, "{document} {options}");
    }

    // The document, the options, and a part of the usage error.
    for (document, options, error) in [
        (reboot.clone(), "--hold-capacity", "no capacity to reserve"),
        (reboot, "--throttle 5", "add --strategy scavenge"),
        (command.clone(), "--strategy restart --expect-version 24.10", "apply only to --run"),
        (json!({ "strategy": "Ec2InstanceReboot" }), "--threshold=-1", "add --strategy scavenge"),
        (json!({ "strategy": "Scavenge", "scavenge": { "threads": 2 } }), "--throttle 5", "cannot be throttled"),
        (json!({ "strategy": "Scavenge", "scavenge": { "threshold": -1 } }), "", "set `allChunks` to true"),
        (json!({ "targetInstanceType": "m6i.xlarge", "rollbackOf": rig.update }), "", "only a rollback sets"),
        (json!({ "TargetInstanceType": "m6i.xlarge", "rollbackOf": rig.update }), "", "only a rollback sets"),
        (json!({ "UpdateStrategy": "Ec2InstanceRestart", "Run": { "command": "x" } }), "", "`run` requires `strategy`"),
        (json!({ "UpdateStrategy": "Command" }), "", "`run`"),
        (json!({ "targetInstanceType": "m6i.xlarge", "nodes": [] }), "", "`nodes` is empty"),
        (json!({ "UpdateStrategy": "Scavenge", "strategy": "Command" }), "", "`UpdateStrategy` and `strategy`"),
        (json!({ "run": { "command": "x" } }), "", "`run` requires `strategy` to be Command"),
        (json!({ "strategy": "Ec2InstanceReboot", "scavenge": {} }), "", "requires `strategy` to be Scavenge"),
    ] {
        let failure = start_from(&rig, &document, options).await.unwrap_err();
        assert_eq!(failure.exit(), Exit::Usage, "{document} {options}: {failure}");
        assert!(failure.to_string().contains(error), "{document} {options}: {failure}");
    }
}

/// The data of the newest update's `CheckWaived` events.
async fn stored_waivers(rig: &Rig) -> Vec<Value> {
    let (started, _) = newest(rig).await;
    let events = read_all(&*rig.log, &started.update.stream(), Revision(0)).await.unwrap();
    events.into_iter().filter(|event| event.event_type == "CheckWaived").map(|event| event.data).collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_waivers_of_a_document_become_events() {
    let (rig, _stop) = world(406).await;
    let until = "2100-01-01T00:00:00Z";
    let with_waivers = |mut document: Value| {
        document["waive"] = json!(["fence", "stopProtection@esdb-2"]);
        document["waiveUntil"] = until.into();
        document["by"] = "ada".into();
        document["why"] = "checked".into();
        document
    };
    let waiver = |check: &str| json!({ "answers": 0, "check": check, "until": until, "by": "ada", "why": "checked" });
    let mut for_one_node = waiver("stopProtection");
    for_one_node["node"] = "esdb-2".into();

    let own = with_waivers(json!({ "targetInstanceType": "m6i.xlarge" }));
    let article = with_waivers(json!({ "UpdateStrategy": "Ec2InstanceRestart" }));
    for document in [&own, &article] {
        let request = start_from(&rig, document, "").await.unwrap_or_else(|e| panic!("{document}: {e}"));
        assert_eq!(stored_waivers(&rig).await, [waiver("fence"), for_one_node.clone()], "{document}");
        assert!(!request.to_string().contains("waive"), "{request}");
    }

    // The option replaces the list, and keeps the expiry.
    start_from(&rig, &own, "--waive placementGroup --by bob --why mine").await.unwrap();
    let expected = json!({ "answers": 0, "check": "placementGroup", "until": until, "by": "bob", "why": "mine" });
    assert_eq!(stored_waivers(&rig).await, [expected]);

    for (field, value, exit, error) in [
        ("waive", json!("fence"), Exit::Usage, "`waive` is \"fence\"; use a list"),
        ("waive", json!(["fence@"]), Exit::Usage, "expected CODE or CODE@NODE"),
        ("waiveUntil", json!("tomorrow"), Exit::Usage, "`waiveUntil` is \"tomorrow\"; use a time"),
        ("waive", json!(["votersDiffer"]), Exit::Refused, "notWaivable"),
        ("why", Value::Null, Exit::Refused, "whyMissing"),
    ] {
        let mut document = own.clone();
        document[field] = value;
        let failure = start_from(&rig, &document, "").await.unwrap_err();
        assert_eq!(failure.exit(), exit, "{document}: {failure}");
        assert!(failure.to_string().contains(error), "{document}: {failure}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn replicas_together_is_refused_and_never_offered() {
    let (rig, _stop) = world(405).await;
    let with = |field: &str| json!({ "targetInstanceType": "m6i.xlarge", field: true });
    let refused = start_from(&rig, &with("replicasTogether"), "").await.unwrap_err();
    assert_eq!(refused.exit(), Exit::Refused, "{refused}");
    assert!(refused.to_string().contains("unsupportedField"), "{refused}");

    let unknown = start_from(&rig, &with("other"), "").await.unwrap_err().to_string();
    for fields in [&unknown, &esdb_rollout::cli::request::from_help()] {
        assert!(fields.contains("acceptDowntime"), "{fields}");
        assert!(!fields.contains("replicasTogether"), "{fields}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_status_document_continues_the_same_operation() {
    let probe = json!({ "maxWriteGapSeconds": 30.0 });

    // The spec, and its default node timeout in hours.
    for (spec, hours) in [
        (
            json!({ "strategy": "Command", "run": { "command": "upgrade", "arguments": { "version": "24.10.14" } } }),
            4.0,
        ),
        (json!({ "strategy": "Scavenge", "scavenge": { "throttlePercent": 20 } }), 36.0),
        (json!({ "strategy": "Ec2InstanceRebootWithOptions", "probe": probe }), 4.0),
        (json!({ "strategy": "Ec2InstanceRestartWithOptions", "holdCapacity": true }), 4.0),
    ] {
        let (rig, _stop) = world(402).await;
        append(&rig, spec.clone()).await;
        rig.until("NodeUpdated", 1).await;
        rig.append(CancelRequested::default().into(), 2).await;
        rig.until_end(LIMIT).await;
        tokio::time::sleep(Duration::from_secs(5)).await;

        let request = start_from(&rig, &status_document_of(&rig).await, "").await.unwrap();
        assert_eq!(spec_of(&request), spec);
        assert_eq!(request["nodeTimeoutSeconds"], json!(hours * 3600.0));
        assert_eq!(request["resumes"][0]["done"], true, "{request}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_of_an_ended_update_and_its_retry_keep_the_options_and_pass_a_freeze() {
    capture_output();
    let (rig, _stop) = world(403).await;
    let mut spec = json!({ "strategy": "Ec2InstanceTypeUpdateWithOptions", "holdCapacity": true, "probe": { "maxWriteGapSeconds": 30.0 } });
    let mut request = spec.clone();
    request["targetInstanceType"] = "m6i.xlarge".into();
    append(&rig, request).await;
    rig.until_end(LIMIT).await;

    let args = FreezeArgs { cluster: None, until: "2026-02-01T00:00:00Z".parse().unwrap(), asked: ByAndWhy::default() };
    freeze(args, Client::new(&config(), &*rig.log, &*rig.clock)).await.unwrap();
    spec["rollbackOf"] = json!(rig.update);

    rollback(same_update(&rig), &*rig.log, &*rig.clock).await.unwrap();
    let (back, request) = newest(&rig).await;
    assert_eq!(spec_of(&request), spec);

    back.until("NodeUpdated", 1).await;
    back.append(CancelRequested::default().into(), 2).await;
    back.until_end(LIMIT).await;

    let document = status_document_of(&back).await.to_string();
    assert!(!document.to_lowercase().contains("rollback"), "`--from` gets no exemption");

    retry(same_update(&back), &*rig.log, &*rig.clock).await.unwrap();
    let (retried, request) = newest(&rig).await;
    assert_eq!(spec_of(&request), spec);

    let stream = retried.until_end(LIMIT).await.assert_completed();
    assert!(stream.outline().contains("CapacityRequested"), "{stream}");
    assert!(rig.world.with(|w| (0..w.node_count()).all(|node| w.instance_type(node) == "m6i.large")));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_retry_and_a_status_document_keep_the_canary_and_a_rollback_drops_it() {
    capture_output();
    let (rig, _stop) = world(406).await;
    let spec = json!({ "strategy": "Ec2InstanceTypeUpdateWithOptions", "probe": {}, "canary": { "seconds": 10.0 } });
    append(&rig, json!({ "targetInstanceType": "m6i.xlarge", "canary": { "seconds": 10 } })).await;
    rig.until("NodeUpdated", 1).await;
    rig.append(CancelRequested::default().into(), 2).await;
    rig.until_end(LIMIT).await;
    tokio::time::sleep(Duration::from_secs(5)).await;

    assert_eq!(spec_of(&start_from(&rig, &status_document_of(&rig).await, "").await.unwrap()), spec);

    retry(same_update(&rig), &*rig.log, &*rig.clock).await.unwrap();
    let (retried, request) = newest(&rig).await;
    assert_eq!(spec_of(&request), spec);
    retried.until_end(LIMIT).await;

    rollback(same_update(&retried), &*rig.log, &*rig.clock).await.unwrap();
    let back = json!({ "strategy": "Ec2InstanceTypeUpdateWithOptions", "probe": {}, "rollbackOf": retried.update });
    assert_eq!(spec_of(&newest(&rig).await.1), back);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_of_a_command_says_that_nothing_is_undone_and_which_nodes_stay_changed() {
    capture_output();
    let (rig, _stop) = world(404).await;
    append(&rig, json!({ "strategy": "Command", "run": { "command": "upgrade" } })).await;

    let stream = rig.until_end(LIMIT).await.assert_verdict("failed");
    let expected = format!(
        "nothing is undone, since the command `upgrade` cannot be rolled back: it has already run on {}; \
         it may have run on {}",
        stream.state().order[0],
        stream.state().order[1]
    );

    for in_window in [false, true] {
        let failure = rollback_when(same_update(&rig), in_window, &*rig.log, &*rig.clock).await.unwrap_err();
        assert_eq!(failure.exit(), Exit::Refused, "{failure}");
        assert!(failure.to_string().ends_with(&expected), "{failure}");
    }
    assert_eq!(newest(&rig).await.0.update, rig.update, "no other update was requested");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_field_that_would_be_dropped_rejects_an_appended_request_and_its_retry() {
    capture_output();
    let (active, _stop) = world(763).await;
    let window = json!({ "cron": "0 0 1 6 *", "minutes": 60, "timeZone": "UTC" });
    append(&active, json!({ "targetInstanceType": "m6i.xlarge", "window": window })).await;
    active.until("WorkerAssigned", 1).await;

    // The field, and what the rejection must name: the field itself and its correction.
    let rows = [
        (json!({ "not_before": "2026-06-01T00:00:00Z" }), ["`not_before`", "`notBefore`"]),
        (json!({ "windwo": {} }), ["`windwo`", "`window`"]),
        (json!({ "Window": {} }), ["`Window`", "`window`"]),
        (json!({ "Canary": { "seconds": 60 } }), ["`Canary`", "`canary`"]),
        (json!({ "HoldCapacity": true }), ["`HoldCapacity`", "`holdCapacity`"]),
        (json!({ "run": { "command": "patch" } }), ["`run`", "Command"]),
        (json!({ "resumes": [{ "node": "esdb-1", "Done": true }] }), ["`resumes.Done`", "`done`"]),
        (json!({ "node": "esdb-4" }), ["`node`", "`nodes`"]),
        (json!({ "Gate": "beforeLeader" }), ["`Gate`", "`gates`"]),
        (json!({ "dwell": 600 }), ["`dwell`", "`dwellSeconds`"]),
        (json!({ "node-timeout": 0 }), ["`node-timeout`", "`nodeTimeoutSeconds`"]),
        (json!({ "MAX_WRITE_GAP": 5 }), ["`MAX_WRITE_GAP`", "`maxWriteGapSeconds`"]),
        (json!({ "start at": "02:00" }), ["`start at`", "`notBefore`"]),
        (json!({ "maintenanceWindow": {} }), ["`maintenanceWindow`", "`window`"]),
        (json!({ "dryRun": true }), ["`dryRun`", "plan --from"]),
    ];

    for ((mut data, names), n) in rows.into_iter().zip(1..) {
        let rig = Rig { update: UpdateId(Uuid::from_u128(n)), ..active.share() };
        data["targetInstanceType"] = json!("m6i.xlarge");
        data["supersedes"] = json!(active.update);
        append(&rig, data).await;

        let stream = rig.until_end(LIMIT).await;
        let rejected = stream.expect_rejected();
        let retried = retry(same_update(&rig), &*rig.log, &*rig.clock).await.unwrap_err();
        for text in [format!("{rejected:?}"), retried.to_string()] {
            assert!(names.iter().all(|name| text.contains(name)), "{text}");
        }
    }
    assert!(!active.read().await.outline().contains("CancelRequested"));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn other_fields_are_only_mentioned_and_an_accepted_update_continues() {
    // The unknown field, how many facts an older worker recorded before it died, and whether the update completes.
    // Its first fact is its assignment, and the second is its acceptance.
    for (field, facts, completes) in
        [("notes", 1, true), ("not_before", 1, false), ("not_before", 2, true), ("gate", 2, true)]
    {
        let rig = Rig::new(quick_world(764));
        append(&rig, json!({ "targetInstanceType": "m6i.xlarge", "nodes": ["esdb-4"], field: "x" })).await;

        // Record what the older worker did.
        let older = rig.worker(5).writer;
        let now = rig.clock.wall();
        let cluster = ClusterName::from("prod");
        let admitted = AdmissionEvent::UpdateAdmitted(Admission { update: rig.update });
        let admitted = encode_admission(&cluster, &admitted, None, &older, now).unwrap();
        rig.log.append(&cluster.admission_stream(), Expected::NoStream, vec![admitted]).await.unwrap();

        let assigned = json!({ "worker": older.worker, "incarnation": older.incarnation, "reason": "admitted" });
        let all_facts: [Event; 2] = [
            serde_json::from_value::<WorkerAssigned>(assigned).unwrap().into(),
            UpdateAccepted { request: request("m6i.xlarge"), cluster_id: String::new(), spec: None }.into(),
        ];
        let events =
            encode_facts(rig.update, &all_facts[..facts], Some((Revision(0), Uuid::nil())), &older, now).unwrap();
        rig.log.append(&rig.update.stream(), Expected::after(Some(Revision(0))), events).await.unwrap();

        let _worker = rig.spawn(0);
        let stream = rig.until_end(LIMIT).await;
        let status = status(&rig).await;
        assert_eq!(matches!(stream.state().end, Some(End::Completed(_))), completes, "{status}");
        assert!(status.contains(field), "{status}");
    }
}

async fn status(rig: &Rig) -> String {
    let history = read_history(&*rig.log, rig.update, rig.clock.now()).await.unwrap();
    UpdateStatus::in_history(rig.update, &history, &LiveObservations::default(), rig.clock.wall()).to_string()
}

/// Appends request number `n`, and waits until it has ended and released its cluster.
async fn run(rig: &Rig, n: u128, data: Value) -> (Rig, End) {
    let rig = Rig { update: UpdateId(Uuid::from_u128(n)), ..rig.share() };
    append(&rig, data).await;
    let end = rig.until_end(LIMIT).await.expect_end().clone();
    tokio::time::sleep(Duration::from_secs(5)).await;
    (rig, end)
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn null_means_unset_and_an_empty_limit_is_rejected() {
    let (rig, _stop) = world(765).await;
    let unset = json!({
        "nodes": ["esdb-4"], "strategy": null, "dryRun": false, "node": null, "not_before": null,
        "resumes": [{ "node": "esdb-4", "done": null }],
    });

    // The request, and a part of its end.
    let rows = [
        (json!({ "nodes": [] }), "`nodes` is empty"),
        (json!({ "nodeTimeoutSeconds": 0 }), "nodeTimeoutSeconds 0"),
        (json!({ "strategy": "Ec2InstanceTypeUpdateWithOptions", "ticket": 7 }), "would ignore `ticket`"),
        (unset, "Completed("),
    ];

    let mut wrong = Vec::new();
    for ((mut data, expected), n) in rows.into_iter().zip(1..) {
        data["targetInstanceType"] = json!("m6i.xlarge");
        let (_, end) = run(&rig, n, data).await;
        let end = format!("{end:?}");
        if !end.contains(expected) {
            wrong.push(end);
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn status_shows_a_misspelt_command_until_it_is_corrected() {
    let rig = Rig::new(quick_world(766));
    append(&rig, json!({ "targetInstanceType": "m6i.xlarge", "gates": ["afterFirst"] })).await;

    let id = Uuid::from_u128(2);
    let misspelt = NewEvent { id, event_type: "cancelRequested".into(), data: json!({}), metadata: json!({}) };
    rig.log.append(&rig.update.stream(), Expected::Exact(Revision(0)), vec![misspelt]).await.unwrap();
    let unread = status(&rig).await;

    let _worker = rig.spawn(0);
    rig.until("ApprovalAwaited", 1).await;
    for shown in [unread, status(&rig).await] {
        assert!(shown.contains("cancelRequested"), "{shown}");
        assert!(shown.contains("CancelRequested"), "{shown}");
    }

    rig.append(CancelRequested::default().into(), 3).await;
    assert!(!status(&rig).await.contains("cancelRequested"));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_old_resize_does_not_overwrite_a_later_one() {
    capture_output();
    let (rig, _stop) = world(767).await;
    let log = &*rig.log;
    let clock = &*rig.clock;
    let resize = |node: &str, to: &str| json!({ "targetInstanceType": to, "nodes": [node] });

    let mut in_a_window = resize("esdb-4", "m6i.xlarge");
    in_a_window["window"] = json!({ "cron": "0 * * * *", "minutes": 60, "timeZone": "UTC" });
    let first = Rig { update: UpdateId(Uuid::from_u128(1)), ..rig.share() };
    append(&first, in_a_window).await;
    first.until("WorkerAssigned", 1).await;

    // The cluster is busy, so this one is never admitted.
    let (rejected, _) = run(&rig, 2, resize("esdb-4", "m6i.large")).await;
    first.until_end(LIMIT).await;
    tokio::time::sleep(Duration::from_secs(5)).await;

    // A later resize changes the same node, and another one a different node.
    let (later, _) = run(&rig, 3, resize("esdb-4", "m6i.2xlarge")).await;
    run(&rig, 4, resize("esdb-1", "m6i.2xlarge")).await;

    // Each refusal names the later resize, and a command that keeps the request's window if it was asked for.
    for (refused, window) in [
        (rollback(same_update(&first), log, clock).await.unwrap_err(), ""),
        (rollback_when(same_update(&first), true, log, clock).await.unwrap_err(), " --window '0 * * * */1h/UTC'"),
        (retry(same_update(&rejected), log, clock).await.unwrap_err(), ""),
    ] {
        let text = refused.to_string();
        let cause = format!("{} left esdb-4 as m6i.2xlarge", later.update);
        assert_eq!(refused.exit(), Exit::Refused, "{text}");
        assert!(text.contains(&cause), "{text}");
        let apply = format!("`esdb-rollout apply --cluster prod --target-type m6i.large --nodes esdb-4{window} --why ");
        assert!(text.contains(&apply), "{text}");
    }

    // Resizes can be undone in reverse order, whatever has happened to other nodes. A repetition changes nothing.
    for (undone, expected) in [(&later, "m6i.xlarge"), (&first, "m6i.large"), (&first, "m6i.large")] {
        rollback(same_update(undone), log, clock).await.unwrap();
        newest(&rig).await.0.until_end(LIMIT).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(rig.world.with(|w| w.instance_type(3).to_owned()), expected);
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_old_resize_does_not_overwrite_a_later_one_whose_history_is_deleted() {
    capture_output();
    let (rig, _stop) = world(768).await;
    let log = &*rig.log;
    let clock = &*rig.clock;
    let run_and_delete = async |number: u128, to: &str| {
        let (later, _) = run(&rig, number, json!({ "targetInstanceType": to, "nodes": ["esdb-4"] })).await;
        rig.delete(later.update.stream().as_str(), Write::Tombstone).await;
    };

    // The resize is cancelled after its first node, and another request is never admitted.
    let resize = json!({ "targetInstanceType": "m6i.xlarge", "nodes": ["esdb-4", "esdb-1"], "gates": ["afterFirst"] });
    let first = Rig { update: UpdateId(Uuid::from_u128(1)), ..rig.share() };
    append(&first, resize).await;
    first.until("ApprovalAwaited", 1).await;
    let (unplanned, _) = run(&rig, 2, json!({ "targetInstanceType": "m6i.large" })).await;
    first.append(CancelRequested::default().into(), 2).await;
    first.until_end(LIMIT).await;
    tokio::time::sleep(Duration::from_secs(5)).await;

    run_and_delete(3, "m6i.2xlarge").await;
    let assert_rejected = async || {
        let (follow_up, _) = newest(&rig).await;
        let end = follow_up.until_end(LIMIT).await.expect_end().clone();
        let End::Rejected(rejected) = end else { panic!("{end:?}") };
        let [reason] = rejected.reasons.as_slice() else { panic!("{rejected:?}") };
        assert_eq!(reason.code, "overwritesLaterResize");
        assert!(reason.found.contains("esdb-4 is m6i.2xlarge"), "{reason}");
        assert!(reason.remedy.contains("`esdb-rollout apply --cluster prod --target-type m6i."), "{reason}");
        tokio::time::sleep(Duration::from_secs(5)).await;
        follow_up
    };

    _ = rollback(same_update(&first), log, clock).await;
    assert_rejected().await;
    _ = retry(same_update(&first), log, clock).await;
    let rejected = assert_rejected().await;
    _ = retry(same_update(&rejected), log, clock).await;
    assert_rejected().await;

    // Without a plan, there is no type to compare.
    let refused = retry(same_update(&unplanned), log, clock).await.unwrap_err().to_string();
    assert!(refused.contains("whose history was deleted") && refused.contains("`esdb-rollout apply "), "{refused}");

    // The type that the resize left passes, and so does the target.
    run_and_delete(4, "m6i.xlarge").await;
    for _ in 0..2 {
        rollback(same_update(&first), log, clock).await.unwrap();
        newest(&rig).await.0.until_end(LIMIT).await.assert_completed();
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
    assert_eq!(rig.world.with(|w| w.instance_type(3).to_owned()), "m6i.large");
}
