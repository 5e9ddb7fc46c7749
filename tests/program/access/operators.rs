//! In a restricted event store, only operators can control updates. The user `app` has no group, and uses curl.

use std::convert::identity;
use std::time::Duration;

use esdb_rollout::domain::instance::InstanceState;
use esdb_rollout::rehearsal::VERSION;
use esdb_rollout::sim::world::World;
use serde_json::{Value, json};
use tokio::time::timeout;
use uuid::Uuid;

use super::{DOCTOR, append, events, last_event, policies, select_policies, setup, shell, start_with};
use crate::fixture::{FILE, Fixture, REPOSITORY, exit, wait_for};
use crate::support::tools;

const INIT: &str = "esdb-rollout init --worker-user rollout --credentials-file ADMIN.cred";
const AS_JOINER: &str = "ESDB_ROLLOUT_STORE_USER=joiner ESDB_ROLLOUT_STORE_PASSWORD=secret";
const AS_ADMIN: &str = "ESDB_ROLLOUT_STORE_USER=admin ESDB_ROLLOUT_STORE_PASSWORD=secret";
const AS_APP: &str = "ESDB_ROLLOUT_STORE_USER=app ESDB_ROLLOUT_STORE_PASSWORD=secret";

pub(super) fn configured() -> Fixture {
    let fixture = start_with(VERSION, identity, true);
    setup(&fixture, "ops", "--cluster prod");
    fixture
}

/// Sends a request about a stream as `app`, and returns the HTTP status.
pub(super) fn call_as_app(fixture: &Fixture, path: &str, options: &[&str]) -> String {
    let url = format!("https://{}/streams/{path}", fixture.node(1));
    let line = ["-sS", "-o", "/dev/null", "-w", "%{http_code}", "--cacert", "ca.pem", "-u", "app:secret", &url];
    fixture.program("curl", &line).args(&["--http1.1", "--location-trusted"]).args(options).run_ok()
}

pub(super) fn append_as_app(fixture: &Fixture, path: &str, event_type: &str, data: &Value) -> String {
    let id = Uuid::new_v5(&Uuid::NAMESPACE_OID, format!("{path}{event_type}{data}").as_bytes());
    let headers = [format!("ES-EventType: {event_type}"), format!("ES-EventId: {id}")];
    let json = "Content-Type: application/json";
    call_as_app(fixture, path, &["-H", json, "-H", &headers[0], "-H", &headers[1], "-d", &data.to_string()])
}

/// Checks that `app` can neither append to these streams, nor change their metadata, nor delete them.
#[track_caller]
pub(super) fn assert_closed_to_app(fixture: &Fixture, streams: &[String]) {
    for stream in streams {
        let statuses = [
            append_as_app(fixture, stream, "ApprovalGranted", &json!({})),
            append_as_app(fixture, &format!("{stream}/metadata"), "$metadata", &json!({})),
            call_as_app(fixture, stream, &["-X", "DELETE"]),
        ];
        assert_eq!(statuses, ["401"; 3], "{stream}");
    }
}

/// Our streams that have events, and those with fixed names.
pub(super) fn our_streams(fixture: &Fixture) -> Vec<String> {
    let mut streams: Vec<String> = events(fixture).into_iter().map(|(stream, _)| stream).collect();
    streams.retain(|stream| ["clusterUpdate-", "update", "probe"].iter().any(|prefix| stream.starts_with(prefix)));
    streams.extend(["frozenCluster-prod", "probedCluster-prod", "updateFailures", "updateWorkerNext"].map(Into::into));
    streams.sort();
    streams.dedup();
    streams
}

pub(super) fn wait_for_event(fixture: &Fixture, update: &str, event_type: &str) -> Value {
    let stream = format!("clusterUpdate-{update}");
    wait_for(event_type, 120, || {
        fixture.world().with(|world| {
            let record = world.committed_from(0).find(|r| r.stream == stream && r.event_type == event_type)?;
            serde_json::from_slice(&record.data).ok()
        })
    })
}

pub(super) fn first_line(output: &str) -> String {
    output.lines().next().unwrap().to_owned()
}

#[test]
fn a_request_without_a_worker_has_steps_for_a_script_and_for_a_reader() {
    let fixture = configured();
    for options in ["", "--not-before 2099-01-03T02:00:00Z"] {
        let update = first_line(&shell(&fixture, &format!("esdb-rollout start --strategy restart {options}"), 0, &[]));
        let status = format!("esdb-rollout status {update}");
        shell(&fixture, &status, 0, &[&format!("`esdb-rollout apply --update {update} --yes`")]);

        let for_a_reader = shell(&fixture, &format!("{AS_APP} {status}"), 0, &["Next: ask an operator"]);
        assert!(!for_a_reader.contains("esdb-rollout cancel"), "{for_a_reader}");
        if options.is_empty() {
            let without_an_id =
                shell(&fixture, &format!("{AS_APP} esdb-rollout status"), 0, &["Next: ask an operator"]);
            assert!(!without_an_id.contains("esdb-rollout cancel"), "{without_an_id}");

            let second = first_line(&shell(&fixture, "esdb-rollout start --target-type m6i.xlarge", 0, &[]));
            let withdrawal = "ask an operator, with their login: to withdraw it";
            shell(&fixture, &format!("{AS_APP} esdb-rollout status"), 0, &[withdrawal]);
            shell(&fixture, &format!("esdb-rollout cancel {second}"), 0, &[]);
        }
        shell(&fixture, &format!("esdb-rollout cancel {update}"), 0, &[]);
    }
}

#[test]
fn init_keeps_earlier_updates_and_a_new_member_of_the_group_takes_over() {
    let fixture = configured();
    append(&fixture, "$$frozenCluster-prod", "$metadata", &json!({ "$maxCount": 9, "$acl": { "$r": "$ops" } }));

    // That metadata is a history, so nothing runs until `init`, or with the key.
    shell(&fixture, DOCTOR, exit::ERROR, &["the updates of prod", "esdb-rollout init"]);
    let before = events(&fixture);
    for command in ["plan", "apply --yes", "start"] {
        let parts = ["`esdb-rollout init`", "allow_open_store"];
        shell(&fixture, &format!("esdb-rollout {command} --strategy restart"), exit::REFUSED, &parts);
    }
    assert_eq!(events(&fixture), before);
    let without_the_key = fixture.read(FILE);
    fixture.write(FILE, without_the_key.replace("[clusters.prod]", "[clusters.prod]\nallow_open_store = true"));
    shell(&fixture, DOCTOR, 0, &["which `allow_open_store` accepts"]);
    shell(&fixture, "esdb-rollout apply --strategy restart --nodes esdb-1 --yes", 0, &[]);
    let waiting =
        first_line(&shell(&fixture, "esdb-rollout start --target-type m6i.xlarge --gates afterFirst", 0, &[]));
    fixture.write(FILE, without_the_key);

    let before = events(&fixture);
    shell(&fixture, &format!("{INIT} --dry-run"), 0, &["Would restrict", &waiting]);
    shell(&fixture, &INIT.replace("rollout --cred", "app --cred"), exit::REFUSED, &["`app` is no operator"]);
    assert_eq!(events(&fixture), before);

    shell(&fixture, "esdb-rollout init", 0, &["can now control the updates of prod", &waiting]);
    shell(&fixture, DOCTOR, 0, &["restricted to operators"]);
    // Nothing reads the heartbeats of the `apply` that has finished.
    let (unused, streams): (Vec<_>, Vec<_>) =
        our_streams(&fixture).into_iter().partition(|stream| stream.starts_with("updateWorker-"));
    assert_closed_to_app(&fixture, &streams);
    let operators = ["$admins", "$ops", "esdb-rollout"];
    let acl = json!({ "$r": "$ops", "$w": operators, "$d": ["$admins"], "$mw": operators });
    assert_eq!(last_event(&fixture, "$$frozenCluster-prod"), json!({ "$maxCount": 9, "$acl": acl }));

    // Applications keep their streams, and get no way in.
    assert_eq!(append_as_app(&fixture, "order-1", "OrderPlaced", &json!({})), "201");
    assert_eq!(last_event(&fixture, "$settings"), Value::Null);
    shell(&fixture, "esdb-rollout grant app --credentials-file ADMIN.cred", exit::REFUSED, &["is no operator"]);
    shell(&fixture, &format!("{AS_APP} {DOCTOR}"), exit::ERROR, &["add user `app` to the group esdb-rollout"]);
    shell(&fixture, &format!("{AS_APP} esdb-rollout start --strategy restart"), exit::ERROR, &["denied", DOCTOR]);

    // No command adopts a request that `app` has appended, not even `init`.
    let forged = Uuid::from_u128(7);
    let request = json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge" });
    assert_eq!(append_as_app(&fixture, &format!("clusterUpdate-{forged}"), "UpdateRequested", &request), "201");
    let before = events(&fixture);
    shell(&fixture, INIT, 0, &["already restricted"]);
    shell(&fixture, &format!("esdb-rollout apply --update {forged} --yes"), exit::REFUSED, &["no operator has listed"]);
    shell(&fixture, &format!("esdb-rollout status {forged}"), 0, &["no operator has listed"]);
    assert!(!shell(&fixture, "esdb-rollout list", 0, &[&waiting]).contains(&forged.to_string()));
    assert_eq!(events(&fixture), before);

    // The earlier request runs, and its process is killed with a voter down.
    let apply = fixture.command(&["apply", "--update", &waiting, "--yes"]).spawn("killed");
    let has_a_voter_down = |world: &World| (0..3).any(|n| world.instance_state(n) != InstanceState::Running);
    let stopping = fixture.world().until(|world| has_a_voter_down(world).then_some(()));
    fixture.runtime.block_on(async { timeout(Duration::from_secs(60), stopping).await }).expect("a stop");
    drop(apply);
    assert!(fixture.world().with(|world| has_a_voter_down(world)));

    // No lock names this user, and it cannot read `$all`.
    let continuing = format!("{AS_JOINER} esdb-rollout apply --update {waiting} --yes");
    let at_the_gate = shell(&fixture, &continuing, exit::NEEDS_OPERATOR, &["approve"]);
    let (_, gate) = at_the_gate.split_once(" --answers ").unwrap();
    let gate: String = gate.chars().take_while(char::is_ascii_digit).collect();

    // `doctor` notices an update without a lock, and `init` restores that.
    let holder = fixture.history(&waiting).into_iter().rfind(|event| event["type"] == "WorkerAssigned").unwrap();
    let unlocked =
        [format!("clusterUpdate-{waiting}"), format!("updateWorker-{}", holder["data"]["worker"].as_str().unwrap())];
    for stream in &unlocked {
        append(&fixture, &format!("$${stream}"), "$metadata", &json!({}));
    }
    shell(&fixture, DOCTOR, exit::ERROR, &["has no lock", "esdb-rollout init"]);
    shell(&fixture, "esdb-rollout init", 0, &[]);
    assert_closed_to_app(&fixture, &unlocked);

    shell(&fixture, &format!("{AS_JOINER} esdb-rollout approve {waiting} --answers {gate}"), 0, &[]);
    shell(&fixture, &format!("{AS_JOINER} esdb-rollout cancel {waiting}"), 0, &[]);
    shell(&fixture, &continuing, exit::CANCELLED, &[]);

    // An operator's equal request gets a stream of its own.
    let output = shell(&fixture, "esdb-rollout apply --target-type m6i.xlarge --probe --yes", 0, &[]);
    assert!(!output.contains(&forged.to_string()), "{output}");
    let mut streams = our_streams(&fixture);
    streams.retain(|stream| !stream.ends_with(&forged.to_string()) && !unused.contains(stream));
    assert_closed_to_app(&fixture, &streams);
}

#[test]
fn a_standing_worker_serves_the_api_and_the_examples_and_ignores_other_users() {
    let fixture = configured();
    fixture.write(FILE, fixture.read(FILE).replace("standing_worker = false", ""));
    fixture.write("tokens", "ada start 0123456789abcdef0123456789abcdef\n");
    let api = fixture.node(9);
    let worker = fixture.command(&["worker", "--name", "w1", "--listen", &api, "--tokens", "tokens"]).spawn("worker");
    worker.wait_for_log("worker started", 30);

    let later = json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge", "window": { "cron": "0 0 29 2 *", "minutes": 60, "timeZone": "UTC" } });
    let put = |update: &Uuid| {
        let url = format!("http://{api}/api/updates/{update}");
        let token = "Authorization: Bearer 0123456789abcdef0123456789abcdef";
        let line = ["-sS", "-o", "/dev/null", "-w", "%{http_code}", "-X", "PUT", "-H", token, &url];
        fixture
            .program("curl", &line)
            .args(&["-H", "Content-Type: application/json", "-d", &later.to_string()])
            .run_ok()
    };
    let booked = Uuid::from_u128(1);
    assert_eq!([put(&booked), put(&booked)], ["201"; 2]);
    wait_for_event(&fixture, &booked.to_string(), "WorkerAssigned");

    // A request of `app` gets no response, and supersedes nothing.
    let forged = Uuid::from_u128(2);
    let request = json!({ "cluster": "prod", "targetInstanceType": "m6i.2xlarge", "supersedes": booked });
    append_as_app(&fixture, &format!("clusterUpdate-{forged}"), "UpdateRequested", &request);

    // The API refuses an ID whose stream `app` has prepared, even with the event ID of the same request.
    let prepared = Uuid::from_u128(3);
    append_as_app(&fixture, &format!("clusterUpdate-{prepared}/metadata"), "$metadata", &json!({ "$maxCount": 1 }));
    assert_eq!([put(&forged), put(&prepared)], ["409"; 2]);

    // Each example gets another offered ID, so the worker finds the cluster busy.
    fixture.write(".curlrc", "user = \"joiner:secret\"\ncacert = \"ca.pem\"\n");
    let node = fixture.node(1);
    let mut examples = vec![format!("sh {REPOSITORY}/tests/curl/update.sh https://{node}"); 2];
    if let Some(python) = tools::python() {
        let uri = format!("'esdb+discover://joiner:secret@{node}?TlsCaFile=ca.pem'");
        examples.push(format!("{python} {REPOSITORY}/tests/python/start_update.py {uri}"));
    }
    if let Some(modules) = tools::node_modules() {
        let uri = format!("'esdb+discover://joiner:secret@{node}?tlsCAFile=ca.pem'");
        // The client sends an IP address as the TLS server name, which Node.js refuses. The simulator has no DNS names.
        let without_server_name = "const tls = require('node:tls'); const { connect } = tls; \
            tls.connect = (options, ...rest) => connect({ ...options, servername: undefined, host: options.servername }, ...rest);";
        fixture.write("ip.cjs", without_server_name);
        examples.push(format!("NODE_PATH={modules} node --require ./ip.cjs {REPOSITORY}/tests/node/update.js {uri}"));
    }
    for example in examples {
        let update = first_line(&shell(&fixture, &format!("{example} start prod m6i.xlarge"), 0, &[]));
        assert_eq!(
            wait_for_event(&fixture, &update, "UpdateRejected")["reasons"][0]["code"],
            "clusterBusy",
            "{example}"
        );
    }

    assert_eq!(fixture.history(&forged.to_string()).len(), 1);
    assert!(fixture.history(&booked.to_string()).iter().all(|event| event["type"] != "CancelRequested"));
    shell(&fixture, "esdb-rollout list", 0, &["rejected"]);

    let offered = last_event(&fixture, "updateWorkerNext")["update"].as_str().unwrap().to_owned();
    let streams = [format!("clusterUpdate-{offered}"), format!("clusterUpdate-{booked}"), "updateWorker-w1".into()];
    assert_closed_to_app(&fixture, &streams);
}

#[test]
fn with_stream_policies_init_restricts_the_prefixes_and_locks_nothing() {
    let fixture = start_with(VERSION, identity, true);
    select_policies(&fixture);
    append(&fixture, "$policies", "$policy-updated", &policies());
    setup(&fixture, "rollout", "--cluster prod");
    shell(&fixture, INIT, 0, &["can now control the updates of prod"]);
    shell(&fixture, DOCTOR, 0, &["unverified", "by the stream policies"]);
    shell(&fixture, &format!("{AS_ADMIN} {DOCTOR}"), 0, &["restricted to operators, by the stream policies"]);

    let before = events(&fixture);
    shell(&fixture, INIT, 0, &["already restricted"]);
    let mut streams = our_streams(&fixture);
    streams.extend([format!("clusterUpdate-{}", Uuid::from_u128(1)), "updateWorker-w9".into()]);
    assert_closed_to_app(&fixture, &streams);
    assert_eq!(events(&fixture), before);

    assert_eq!(append_as_app(&fixture, "invoice-1", "InvoiceSent", &json!({})), "201");
    shell(&fixture, &format!("{AS_JOINER} esdb-rollout freeze --until 1h"), 0, &[]);
    let offered = last_event(&fixture, "updateWorkerNext")["update"].as_str().unwrap().to_owned();
    assert_eq!(last_event(&fixture, &format!("$$clusterUpdate-{offered}")), Value::Null);

    // The team's own deployment replaces the rules.
    append(&fixture, "$policies", "$policy-updated", &policies());
    shell(&fixture, &format!("{AS_ADMIN} {DOCTOR}"), exit::ERROR, &["has no effect"]);
}
