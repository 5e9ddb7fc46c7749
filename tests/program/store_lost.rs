//! The cluster being updated is also the event store, and becomes unavailable while the update has a node stopped.
//! These tests use separate processes and real time. The worker crate's tests of the recovery start cover more cases
//! in virtual time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use reqwest::{Client, RequestBuilder};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::processes::invariants::assert_no_duplicates;
use crate::processes::stage::Stage;

const FORM: &str = "application/x-www-form-urlencoded";

/// A mutating EC2 call: the action and the instance id.
type Change = (String, String);

/// Parses an EC2 request. Returns `None` unless it changes an instance.
fn change(form: &str) -> Option<Change> {
    let pairs: Vec<(&str, &str)> = form.split('&').filter_map(|pair| pair.split_once('=')).collect();
    let (_, action) = pairs.iter().find(|(name, _)| *name == "Action")?;
    let (_, instance) = pairs.iter().find(|(_, value)| value.starts_with("i-"))?;
    let changes = !action.starts_with("Describe") && !pairs.contains(&("DryRun", "true"));
    changes.then(|| ((*action).to_owned(), (*instance).to_owned()))
}

/// Three voters that are both the event store and the cluster, with an operator's access to EC2 and the nodes.
struct Scene {
    stage: Stage,
    runtime: Runtime,
    http: Client,
    /// The first three octets of the addresses, with the trailing dot.
    net: String,
    /// The workers' mutating EC2 calls.
    calls: Arc<Mutex<Vec<Change>>>,
}

impl Scene {
    /// Routes the workers' EC2 calls through a recording proxy, because the stream has only intents and outcomes.
    fn new(speed: &str) -> Scene {
        let stage = Stage::with(&["--speed", speed, "--replicas", "0"]);
        let runtime = Runtime::new().unwrap();
        let http = Client::builder().timeout(Duration::from_secs(5)).build().unwrap();
        let net = stage.first.trim_end_matches('1').to_owned();
        let calls = Arc::new(Mutex::new(Vec::new()));
        let scene = Scene { stage, runtime, http: http.clone(), net, calls: calls.clone() };
        let ec2 = scene.ec2();
        let forward = move |form: String| async move {
            calls.lock().unwrap().extend(change(&form));
            let request = http.post(ec2).header(CONTENT_TYPE, FORM).body(form);
            let response = request.send().await.expect("EC2 responds");
            (response.status(), [(CONTENT_TYPE, "text/xml;charset=UTF-8")], response.text().await.expect("a body"))
        };
        let proxy = format!("{}101:4577", scene.net);
        let listener = scene.runtime.block_on(TcpListener::bind(&proxy)).unwrap();
        scene.runtime.spawn(async { axum::serve(listener, Router::new().fallback(forward)).await });
        let config = std::fs::read_to_string(scene.stage.file()).unwrap();
        assert!(config.contains(&scene.ec2()), "{config}");
        std::fs::write(scene.stage.file(), config.replace(&scene.ec2(), &format!("http://{proxy}"))).unwrap();
        scene
    }

    fn ec2(&self) -> String {
        format!("http://{}100:4577", self.net)
    }

    fn text(&self, request: RequestBuilder) -> reqwest::Result<String> {
        self.runtime.block_on(async { request.send().await?.text().await })
    }

    /// Calls EC2 as an operator, without the proxy.
    fn call_ec2(&self, form: String) -> String {
        let response =
            self.text(self.http.post(self.ec2()).header(CONTENT_TYPE, FORM).body(form)).expect("EC2 responds");
        assert!(!response.contains("<Error>"), "{response}");
        response
    }

    /// Stops, starts or reboots an instance.
    fn do_to(&self, instance: &str, action: &str) {
        self.call_ec2(format!("Action={action}&Version=2016-11-15&InstanceId.1={instance}"));
    }

    /// The instances that match a DescribeInstances filter.
    fn instances(&self, filter: &str, value: &str) -> Vec<String> {
        let filter = format!("Filter.1.Name={filter}&Filter.1.Value.1={value}");
        let response = self.call_ec2(format!("Action=DescribeInstances&Version=2016-11-15&{filter}"));
        response.split("<instanceId>").skip(1).map(|rest| rest.split('<').next().unwrap().to_owned()).collect()
    }

    fn is(&self, instance: &str, state: &str) -> bool {
        self.instances("instance-state-name", state).iter().any(|i| i == instance)
    }

    /// The process id and the instance of the node that reports itself as the leader.
    fn leader(&self) -> Option<(String, String)> {
        (1..=3).find_map(|n| {
            let ip = format!("{}{n}", self.net);
            let request = self.http.get(format!("http://{ip}:2177/gossip")).timeout(Duration::from_millis(500));
            let gossip: Value = serde_json::from_str(&self.text(request).ok()?).ok()?;
            let own = gossip["members"].as_array()?.iter().find(|m| m["httpEndPointIp"] == ip.as_str())?;
            let leads = own["state"] == "Leader";
            leads.then(|| (text(&own["instanceId"]), self.instances("private-ip-address", &ip).remove(0)))
        })
    }

    #[expect(clippy::disallowed_methods, reason = "the processes under test run in real time")]
    fn until<T>(&self, what: &str, seconds: u64, mut found: impl FnMut() -> Option<T>) -> T {
        let limit = std::time::Instant::now() + Duration::from_secs(seconds);
        loop {
            if let Some(found) = found() {
                return found;
            }
            let logs = || ["worker-1.log", "worker-2.log"].map(|log| self.stage.log(log)).join("\n\n");
            assert!(std::time::Instant::now() < limit, "not within {seconds} s: {what}\n{}", logs());
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Starts an update and waits until it is stopping an instance. Returns the update and the instance.
    fn stops_a_voter(&self, options: &[&str]) -> (String, String) {
        let start = ["start", "--cluster", "sim", "--target-type", "m6i.xlarge"];
        let update = self.stage.try_run(&[&start, options].concat()).unwrap();
        let ours = self.until("a stop", 90, || self.instances("instance-state-name", "stopping").pop());
        (update.trim().to_owned(), ours)
    }

    /// The exit code and the JSON output of `status --exit-code`.
    fn verdict(&self, update: &str) -> (Option<i32>, Value) {
        let output = self.stage.command().args(["status", update, "--exit-code", "--output", "json"]).output().unwrap();
        (output.status.code(), serde_json::from_slice(&output.stdout).unwrap())
    }

    /// The workers' actions on an instance, in order.
    fn done_to(&self, instance: &str) -> Vec<String> {
        let calls = self.calls.lock().unwrap();
        calls.iter().filter(|(_, of)| of == instance).map(|(action, _)| action.clone()).collect()
    }
}

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

fn facts<'a>(history: &'a [Value], fact: &str) -> Vec<&'a Value> {
    history.iter().filter(|e| e["type"] == fact).map(|e| &e["data"]).collect()
}

/// The nodes of an update, each with its instance.
fn members(history: &[Value]) -> Vec<(String, String)> {
    let planned = facts(history, "UpdatePlanned")[0]["members"].as_array().expect("members");
    planned.iter().map(|m| (text(&m["node"]), text(&m["instance"]))).collect()
}

/// The worst case: nothing can be recorded, and the worker that knew the current node is dead.
#[test]
fn a_new_worker_restarts_its_predecessors_node_while_the_store_is_unavailable() {
    let scene = Scene::new("10");
    let doomed = scene.stage.worker(1);
    let (update, ours) = scene.stops_a_voter(&[]);
    let (_, leads) = scene.leader().expect("a leader");
    let other =
        scene.instances("instance-state-name", "running").into_iter().find(|i| *i != leads).expect("a follower");
    scene.do_to(&other, "StopInstances");
    drop(doomed);
    let mut worker = scene.stage.worker(2);
    scene.until("our node is stopped", 60, || scene.is(&ours, "stopped").then_some(()));
    // A new worker starts the stopped node once the event store has had no leader for a minute. The timeout also allows
    // for slow polls, because two nodes are unresponsive.
    scene.until("our node is restarted", 150, || scene.is(&ours, "running").then_some(()));
    assert!(!scene.is(&other, "running"), "an instance that an operator stopped stays stopped");

    scene.stage.until(&mut worker, 2, &update, "NodeRejoined", 1);
    let members = members(&scene.stage.history(&update));
    let (missing, _) = members.iter().find(|(_, instance)| *instance == other).expect("a member");

    scene.stage.until(&mut worker, 2, &update, "UpdateFailed", 1);

    let history = scene.stage.history(&update);
    assert_no_duplicates(&history);
    assert_eq!(facts(&history, "WorkerAssigned").len(), 2, "{history:#?}");
    let started = facts(&history, "InstanceStarted");
    assert!(started.len() == 1 && started[0]["returnTicket"] == true, "{started:#?}");
    assert_eq!(scene.done_to(&ours), ["CreateTags", "StopInstances", "StartInstances", "DeleteTags"]);
    assert_eq!(scene.calls.lock().unwrap().len(), 4, "no other instance is touched");
    let (code, status) = scene.verdict(&update);
    let (verdict, why, down) = (&status["verdict"], &status["code"], &status["notRunning"]);
    assert_eq!((code, text(verdict), text(why)), (Some(5), "failed".into(), "storeLost".into()), "{status}");
    assert_eq!(*down, serde_json::json!([missing]), "{status}");
}

#[test]
fn an_update_continues_after_the_store_loses_its_leader_twice_while_a_node_is_down() {
    let scene = Scene::new("10");
    let mut worker = scene.stage.worker(1);
    let (update, ours) = scene.stops_a_voter(&["--dwell-seconds", "15"]);
    let (mut led, mut rebooted) = (Vec::new(), Vec::new());
    let next = |led: &[String]| scene.until("a new leader", 60, || scene.leader().filter(|(by, _)| !led.contains(by)));
    // Reboot the first leader while the instance is stopping. Reboot the second leader only after the worker has
    // appended through it, or the two outages would merge and last long enough to trigger a recovery start.
    for fact in ["InstanceStopRequested", "InstanceStopped"] {
        let recorded = format!("recorded fact=\"{fact}\"");
        scene.until(&recorded, 60, || scene.stage.log("worker-1.log").contains(&recorded).then_some(()));
        let (process, instance) = next(&led);
        scene.do_to(&instance, "RebootInstances");
        assert!(!scene.is(&ours, "running"), "our node is down meanwhile");
        led.push(process);
        rebooted.push(instance);
    }
    next(&led);
    scene.stage.until(&mut worker, 1, &update, "NodeUpdated", 1);
    // A rebooted leader can win the next election, so the other voter may not have restarted yet.
    for instance in scene.instances("instance-state-name", "running") {
        if instance != ours && !rebooted.contains(&instance) {
            scene.do_to(&instance, "RebootInstances");
        }
    }
    // Two voters have just restarted, so no other voter is stopped until they have been up for several minutes.
    scene.until("the voterRestarted delay", 60, || {
        let history = scene.stage.history(&update);
        facts(&history, "StepDelayed").iter().any(|e| e["reason"] == "voterRestarted").then_some(())
    });
    scene.stage.try_run(&["cancel", &update]).unwrap();
    scene.stage.until(&mut worker, 1, &update, "UpdateCancelled", 1);

    let history = scene.stage.history(&update);
    assert_no_duplicates(&history);
    assert_eq!(facts(&history, "WorkerAssigned").len(), 1, "{history:#?}");
    for (node, instance) in members(&history) {
        let once = ["CreateTags", "StopInstances", "ModifyInstanceAttribute", "StartInstances", "DeleteTags"];
        assert_eq!(scene.done_to(&instance), if instance == ours { &once[..] } else { &[] }, "{node}");
    }
}
