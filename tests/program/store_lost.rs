//! The cluster being updated is also the event store, and becomes unavailable while the update has a node stopped.
//! These tests use separate processes and real time. The worker crate's tests of the recovery start cover more cases
//! in virtual time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use serde_json::Value;
use tokio::net::TcpListener;

use crate::fixture::simulator::FORM;
use crate::fixture::{EC2_PORT, FILE, Fixture, PORT, exit, wait_for, wait_until};
use crate::processes::invariants::assert_no_duplicates;

/// A mutating EC2 call: the action and the instance id.
type Change = (String, String);

/// Parses an EC2 request. Returns `None` unless it changes an instance.
fn parse_change(form: &str) -> Option<Change> {
    let pairs: Vec<(&str, &str)> = form.split('&').filter_map(|pair| pair.split_once('=')).collect();
    let (_, action) = pairs.iter().find(|(name, _)| *name == "Action")?;
    let (_, instance) = pairs.iter().find(|(_, value)| value.starts_with("i-"))?;
    if action.starts_with("Describe") || pairs.contains(&("DryRun", "true")) {
        return None;
    }
    Some(((*action).to_owned(), (*instance).to_owned()))
}

/// The workers' mutating EC2 calls.
type Calls = Arc<Mutex<Vec<Change>>>;

/// Starts three voters that are both the event store and the cluster. The workers' EC2 calls go through a recording
/// proxy, because the stream has only intents and outcomes.
fn start() -> (Fixture, Calls) {
    let fixture = Fixture::with_sim("--seed 5 --speed 10 --replicas 0");
    fixture.run_retrying(&["init"]);
    // A worker without the key checks for the first write, which must not delay the start of a node.
    fixture.withhold_consent();
    let recorded = Calls::default();
    let calls = recorded.clone();
    let http = fixture.http.clone();
    let ec2 = fixture.ec2();

    let forward = move |form: String| async move {
        calls.lock().unwrap().extend(parse_change(&form));
        let request = http.post(ec2).header(CONTENT_TYPE, FORM).body(form);
        let response = request.send().await.expect("EC2 responds");
        (response.status(), [(CONTENT_TYPE, "text/xml;charset=UTF-8")], response.text().await.expect("a body"))
    };

    let proxy = format!("{}.101:{EC2_PORT}", fixture.net);
    let listener = fixture.runtime.block_on(TcpListener::bind(&proxy)).unwrap();
    fixture.runtime.spawn(async { axum::serve(listener, Router::new().fallback(forward)).await });
    let config = fixture.read(FILE);
    assert!(config.contains(&fixture.ec2()), "{config}");

    fixture.write(FILE, config.replace(&fixture.ec2(), &format!("http://{proxy}")));
    (fixture, recorded)
}

/// Stops, starts or reboots an instance.
fn change_instance(fixture: &Fixture, instance: &str, action: &str) {
    fixture.call_ec2(&format!("{action}&InstanceId.1={instance}"));
}

/// The instances that match a DescribeInstances filter.
fn instances(fixture: &Fixture, filter: &str, value: &str) -> Vec<String> {
    let filter = format!("Filter.1.Name={filter}&Filter.1.Value.1={value}");
    let response = fixture.call_ec2(&format!("DescribeInstances&{filter}"));
    response.split("<instanceId>").skip(1).map(|rest| rest.split('<').next().unwrap().to_owned()).collect()
}

fn has_state(fixture: &Fixture, instance: &str, state: &str) -> bool {
    instances(fixture, "instance-state-name", state).iter().any(|i| i == instance)
}

/// The process id and the instance of the node that reports itself as the leader.
fn leader(fixture: &Fixture) -> Option<(String, String)> {
    (1..=3).find_map(|n| {
        let ip = format!("{}.{n}", fixture.net);
        let request = fixture.http.get(format!("http://{ip}:{PORT}/gossip")).timeout(Duration::from_millis(500));
        let gossip: Value = serde_json::from_str(&fixture.send(request).ok()?).ok()?;
        let member = gossip["members"].as_array()?.iter().find(|m| m["httpEndPointIp"] == ip.as_str())?;
        if member["state"] != "Leader" {
            return None;
        }
        Some((text(&member["instanceId"]), instances(fixture, "private-ip-address", &ip).remove(0)))
    })
}

/// Starts an update and waits until it is stopping an instance. Returns the update and the instance.
fn stops_a_voter(fixture: &Fixture, options: &[&str]) -> (String, String) {
    let start = ["start", "--cluster", "sim", "--target-type", "m6i.xlarge"];
    let update = fixture.run_ok(&[&start, options].concat());
    let current = wait_for("a stop", 90, || instances(fixture, "instance-state-name", "stopping").pop());
    (update.trim().to_owned(), current)
}

/// The workers' actions on an instance, in order.
fn actions_on(calls: &Calls, instance: &str) -> Vec<String> {
    let calls = calls.lock().unwrap();
    calls.iter().filter(|(_, target)| target == instance).map(|(action, _)| action.clone()).collect()
}

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

/// The data of each event of one type.
fn data_of<'a>(history: &'a [Value], event_type: &str) -> Vec<&'a Value> {
    history.iter().filter(|e| e["type"] == event_type).map(|e| &e["data"]).collect()
}

/// The nodes of an update, each with its instance.
fn members(history: &[Value]) -> Vec<(String, String)> {
    let planned = data_of(history, "UpdatePlanned")[0]["members"].as_array().expect("members");
    planned.iter().map(|m| (text(&m["node"]), text(&m["instance"]))).collect()
}

/// The worst case: nothing can be recorded, and the worker that knew the current node is dead.
#[test]
fn a_new_worker_restarts_its_predecessors_node_while_the_store_is_unavailable() {
    let (fixture, calls) = start();
    let first_worker = fixture.worker();
    let (update, current) = stops_a_voter(&fixture, &[]);

    // An operator stops the other follower, which costs the quorum, and the worker is replaced.
    let (_, leader_instance) = leader(&fixture).expect("a leader");
    let other = instances(&fixture, "instance-state-name", "running")
        .into_iter()
        .find(|i| *i != leader_instance)
        .expect("a follower");
    change_instance(&fixture, &other, "StopInstances");
    drop(first_worker);
    let mut worker = fixture.worker();
    wait_until("the current node is stopped", 60, || has_state(&fixture, &current, "stopped"));

    // A new worker starts the stopped node once the event store has had no leader for a minute. The timeout also allows
    // for slow polls, because two nodes are unresponsive.
    wait_until("the current node is restarted", 150, || has_state(&fixture, &current, "running"));
    assert!(!has_state(&fixture, &other, "running"), "an instance that an operator stopped stays stopped");

    // The update fails once the current node has rejoined, and reports the other node as down.
    fixture.wait_for_event(&mut worker, &update, "NodeRejoined");
    let members = members(&fixture.history(&update));
    let (missing, _) = members.iter().find(|(_, instance)| *instance == other).expect("a member");

    fixture.wait_for_event(&mut worker, &update, "UpdateFailed");

    let history = fixture.history(&update);
    assert_no_duplicates(&history);
    assert_eq!(data_of(&history, "WorkerAssigned").len(), 2, "{history:#?}");
    let started = data_of(&history, "InstanceStarted");
    assert_eq!(started.len(), 1, "{started:#?}");
    assert_eq!(started[0]["returnTicket"], true, "{started:#?}");
    assert_eq!(actions_on(&calls, &current), ["CreateTags", "StopInstances", "StartInstances", "DeleteTags"]);
    assert_eq!(calls.lock().unwrap().len(), 4, "no other instance is touched");

    let (code, status, _) = fixture.run(&["status", &update, "--exit-code", "--output", "json"]);
    let status: Value = serde_json::from_str(&status).unwrap();
    assert_eq!(code, exit::NODE_DOWN, "{status}");
    assert_eq!(status["verdict"], "failed", "{status}");
    assert_eq!(status["code"], "storeLost", "{status}");
    assert_eq!(status["notRunning"], serde_json::json!([missing]), "{status}");
}

#[test]
fn an_update_continues_after_the_store_loses_its_leader_twice_while_a_node_is_down() {
    let (fixture, calls) = start();
    let mut worker = fixture.worker();
    let (update, current) = stops_a_voter(&fixture, &["--dwell", "15"]);

    let mut former_leaders = Vec::new();
    let mut rebooted = Vec::new();
    let new_leader = |former_leaders: &[String]| {
        wait_for("a new leader", 60, || leader(&fixture).filter(|(process, _)| !former_leaders.contains(process)))
    };

    // Reboot the first leader while the instance is stopping. Reboot the second leader only after the worker has
    // appended through it, or the two outages would merge and last long enough to trigger a recovery start.
    for event_type in ["InstanceStopRequested", "InstanceStopped"] {
        worker.wait_for_log(&format!("recorded fact=\"{event_type}\""), 60);
        let (process, instance) = new_leader(&former_leaders);
        change_instance(&fixture, &instance, "RebootInstances");
        assert!(!has_state(&fixture, &current, "running"), "the current node is down meanwhile");
        former_leaders.push(process);
        rebooted.push(instance);
    }

    new_leader(&former_leaders);
    fixture.wait_for_event(&mut worker, &update, "NodeUpdated");

    // A rebooted leader can win the next election, so the other voter may not have restarted yet.
    for instance in instances(&fixture, "instance-state-name", "running") {
        if instance != current && !rebooted.contains(&instance) {
            change_instance(&fixture, &instance, "RebootInstances");
        }
    }

    // Two voters have just restarted, so no other voter is stopped until they have been up for several minutes.
    wait_until("the voterRestarted delay", 60, || {
        let history = fixture.history(&update);
        data_of(&history, "StepDelayed").iter().any(|e| e["reason"] == "voterRestarted")
    });
    fixture.run_ok(&["cancel", &update]);
    fixture.wait_for_event(&mut worker, &update, "UpdateCancelled");

    // One worker kept the lease, and made each call once, for the current node only.
    let history = fixture.history(&update);
    assert_no_duplicates(&history);
    assert_eq!(data_of(&history, "WorkerAssigned").len(), 1, "{history:#?}");
    for (node, instance) in members(&history) {
        let once = ["CreateTags", "StopInstances", "ModifyInstanceAttribute", "StartInstances", "DeleteTags"];
        assert_eq!(actions_on(&calls, &instance), if instance == current { &once[..] } else { &[] }, "{node}");
    }
}
