//! The live part of `status`, and the requests that wait for a worker.

use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;

use esdb_rollout::domain::inspection::ScheduledEvent;
use esdb_rollout::sim::model::Fault;
use esdb_rollout::sim::world::Shape;
use serde_json::Value;

use crate::fixture::process::assert_outcome;
use crate::fixture::{FILE, Fixture, PLAN, PROGRAM, exit, wait_for, wait_until};
use crate::support::{VERSION, config, free_addresses};

fn configured() -> Fixture {
    let fixture = Fixture::with_shape(Shape::default(), None);
    assert_outcome(fixture.setup(&[&fixture.node(1), "--cluster", "prod"]), 0, &[]);
    fixture
}

/// Stops a node's instance, waits until it is stopped, and returns its ID.
fn stop(fixture: &Fixture, n: usize) -> String {
    let instance = fixture.world().with(|w| w.instance_of(n).clone());
    fixture.world().with(|w| w.stop_instances(std::slice::from_ref(&instance))).unwrap();
    wait_until("a stopped instance", 60, || fixture.world().with(|w| w.instance_state(n).to_string()) == "stopped");
    instance.to_string()
}

/// The index of a follower.
fn voter_after_leader(fixture: &Fixture) -> usize {
    (fixture.cluster().leader() + 1) % 3
}

#[test]
fn status_shows_the_cluster_as_it_is_now() {
    let fixture = configured();

    // Before the first update, the cluster is shown once, and not as an error.
    let (code, output) = fixture.outcome(&["status"]);
    assert!(!output.contains("error"), "{output}");
    assert_eq!(output.matches(&fixture.node(4)).count(), 1, "{output}");
    assert_outcome((code, output), exit::ERROR, &["4 of 4 nodes in service, leader node-", "has no updates"]);

    // A voter that is stopped after an update is reported with that update's result.
    assert_outcome(fixture.outcome(&["apply", "--strategy", "restart", "--nodes", "node-4", "--yes"]), 0, &[]);
    let leader = fixture.world().with(|w| w.leader()).unwrap();
    let follower = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let instance = stop(&fixture, follower);
    let (code, output) = fixture.outcome(&["status"]);
    let lines = Vec::from_iter(output.lines().skip_while(|line| !line.contains(" now: ")));
    assert!(lines[0].ends_with(&format!(": 3 of 4 nodes in service, leader node-{}", leader + 1)), "{output}");
    assert!(lines[1].starts_with(&format!("node-{} is DOWN", follower + 1)), "{output}");
    let next = format!("Next: aws ec2 start-instances --region eu-west-1 --instance-ids {instance}");
    assert_eq!(lines.last(), Some(&&*next), "{output}");
    assert_outcome((code, output), 0, &["Completed: ", "ended: 20"]);

    let (_, json) = fixture.outcome(&["status", "--output", "json"]);
    let status: Value = serde_json::from_str(json.lines().next().unwrap()).unwrap();
    assert_eq!(status["members"][follower]["instanceState"], "stopped", "{status}");

    // A second one costs the quorum.
    let second = stop(&fixture, other);
    let (_, output) = fixture.outcome(&["status"]);
    assert!(["NO QUORUM", &instance, &second].iter().all(|part| output.contains(part)), "{output}");
}

#[test]
fn without_a_response_or_a_plan_only_what_holds_for_all_roles_is_reported() {
    let fixture = Fixture::with_cluster(config(VERSION));
    let follower = fixture.cluster().follower();
    let mut stopped = vec![stop(&fixture, 3)];

    // The nodes get addresses at which nothing listens. The event store keeps its own.
    let configuration = fixture.read(FILE);
    let (store, cluster) = configuration.split_once("\n\n").unwrap();
    let mut cluster = cluster.to_owned();
    let closed = free_addresses(4);
    for (address, closed) in fixture.cluster().addresses.iter().zip(&closed) {
        cluster = cluster.replace(&address.to_string(), &closed.to_string());
    }

    // With this section for the cluster, waits until `status` reports `down` stopped instances. Returns each alert's
    // code and node, except for `nodeUnreachable`.
    let alerts_with = |cluster: &str, down: usize| {
        fixture.write(FILE, format!("{store}\n{cluster}"));
        // On a busy machine, `status` can give up on EC2.
        let status = wait_for("the states of the instances", 120, || {
            let json = fixture.run(&["status", "--output", "json"]).1;
            let status: Value = serde_json::from_str(json.lines().next()?).unwrap();
            let stopped = status["notices"].as_array()?.iter().filter(|n| n["message"] == "its instance is stopped");
            (stopped.count() == down).then_some(status)
        });
        let alerts = status["notices"].as_array().unwrap().iter().filter(|notice| notice["severity"] == "alert");
        let key = |n: &Value| format!("{} {}", n["code"].as_str().unwrap(), n["node"].as_str().unwrap_or("-"));
        alerts.map(key).filter(|key| !key.starts_with("nodeUnreachable")).collect::<Vec<_>>()
    };

    assert_eq!(alerts_with(&cluster, 1), [""; 0], "it may be the replica");

    stopped.insert(0, stop(&fixture, follower));
    assert_eq!(alerts_with(&cluster, 2), ["voterDown -"], "either may be the replica");
    let [nodes, status] = ["nodes", "status"].map(|command| fixture.output_of(&[command]));
    for shown in [&nodes, &status] {
        assert!(!shown.contains("QUORUM"), "{shown}");
        assert!([follower + 1, 4].iter().all(|n| shown.contains(&format!("esdb-{n} is DOWN"))), "{shown}");
    }
    assert!(status.contains(&format!("--instance-ids {}", stopped.join(" "))), "{status}");

    // With every instance stopped, the quorum is lost, whichever nodes are the voters.
    for voter in (0..3).filter(|voter| *voter != follower) {
        stop(&fixture, voter);
    }
    assert_eq!(alerts_with(&cluster, 4), ["quorumLost -", "voterDown -"]);
    assert_eq!(alerts_with(&cluster.replace("voters = 3\n", ""), 4), ["quorumLost -", "voterDown -"]);

    // If only the voters are configured, each one is named.
    let (only_voters, _) = cluster.split_once("[clusters.prod.nodes.esdb-4]").unwrap();
    let only_voters = only_voters.replace(&format!(", \"{}\"", closed[3]), "");
    assert_eq!(
        alerts_with(&only_voters, 3),
        ["quorumLost -", "voterDown esdb-1", "voterDown esdb-2", "voterDown esdb-3"]
    );
    let shown = fixture.output_of(&["status"]);
    assert!(shown.matches("start-instances").count() <= 1, "one command starts them all:\n{shown}");
}

/// Leaves an update at an approval gate, with a follower that was stopped from outside. Returns the update, that
/// follower's index and the output of the last `apply`, without its events.
fn beside_a_stopped_voter(fixture: &Fixture) -> (String, usize, String) {
    assert_outcome(
        fixture.outcome(&["apply", "--strategy", "restart", "--gates", "eachNode", "--yes"]),
        exit::NEEDS_OPERATOR,
        &[],
    );
    let status: Value = serde_json::from_str(&fixture.run_ok(&["status", "--output", "json"])).unwrap();
    let update = status["update"].as_str().unwrap().to_owned();

    // Stop a follower, and then approve the gate with the command that `status` gave.
    let follower = voter_after_leader(fixture);
    stop(fixture, follower);
    let approve = status["notices"][0]["command"].as_str().unwrap();
    fixture.run_ok(&Vec::from_iter(approve.split(' ').skip(1)));

    // Both outputs advise starting the instance before continuing the update.
    let [status, list] = ["status", "list"].map(|command| fixture.run_ok(&[command]));
    for text in [status, list] {
        let steps = ["start-instances", "apply --update"].map(|step| text.find(step));
        assert!(steps[0].is_some(), "{text}");
        assert!(steps.is_sorted(), "{text}");
    }

    let (_, output) = fixture.outcome(&["apply", "--update", &update, "--yes"]);
    let is_event = |line: &str| line.split(' ').next().is_some_and(|time| time.ends_with('Z'));
    (update, follower, Vec::from_iter(output.lines().filter(|line| !is_event(line))).join("\n"))
}

fn start(fixture: &Fixture, n: usize) {
    fixture.world().with(|w| w.start_instances(&[w.instance_of(n).clone()])).unwrap();
    wait_until("the node's return", 60, || fixture.output_of(&["status"]).contains("4 of 4 nodes in service"));
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn each_step_is_given_once_and_only_while_it_is_needed() {
    let fixture = configured();
    let (_, follower, output) = beside_a_stopped_voter(&fixture);

    // The last lines of `apply` have each step once, in this order.
    let (_, last_lines) = output.rsplit_once("nodes in service").unwrap();
    let steps = ["start-instances", "esdb-rollout resume", "apply --update"];
    let counts = |text: &str| steps.map(|step| text.matches(step).count());
    assert_eq!(counts(last_lines), [1, 1, 1], "{output}");
    assert!(steps.map(|step| last_lines.find(step)).is_sorted(), "{output}");

    // Once the node is back, the first step is gone.
    start(&fixture, follower);
    let [status, list] = ["status", "list"].map(|command| fixture.run_ok(&[command]));
    assert_eq!(counts(&status), [0, 1, 1], "{status}");
    assert!(!list.contains("DOWN"), "{list}");
    assert_eq!(counts(&list), [0, 1, 1], "{list}");
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_node_that_an_update_left_down_raises_an_alert_only_until_it_serves() {
    let fixture = configured();
    let (update, follower, _) = beside_a_stopped_voter(&fixture);
    fixture.run_ok(&["cancel", &update]);
    let address = fixture.node(9);
    let _worker = fixture.spawn_serving_worker(&address);
    wait_until("the end", 90, || fixture.output_of(&["status"]).contains("ended: "));

    // Whether the API, `list` and `status` each report a node as down.
    let alerts = || {
        let api = fixture.get_from_worker(&address, &format!("/api/updates/{update}")).unwrap();
        assert!(api.contains("notRunning"), "{api}");
        [api, fixture.run_ok(&["list"]), fixture.run_ok(&["status", &update])].map(|text| text.contains("DOWN"))
    };
    assert_eq!(alerts(), [true; 3]);
    wait_until("the start command on the page", 20, || {
        let clusters = fixture.get_from_worker(&address, "/api/clusters").unwrap();
        let alert = &serde_json::from_str::<Value>(&clusters).unwrap()["clusters"][0]["notices"][0];
        alert["code"] == "voterDown" && alert["remedy"].to_string().contains("start-instances")
    });

    start(&fixture, follower);
    wait_until("the end of every alert", 20, || alerts() == [false; 3]);

    // A later update does not bring the alert back.
    let later = ["start", "--strategy", "restart", "--nodes", "node-4", "--gates", "eachNode"];
    fixture.run_ok(&later);
    wait_until("a later plan", 90, || fixture.output_of(&["history"]).contains("UpdatePlanned"));
    assert_eq!(alerts(), [false; 3]);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn every_output_agrees_while_no_process_runs_the_update() {
    let fixture = configured();
    assert_outcome(
        fixture.outcome(&["apply", "--strategy", "restart", "--gates", "eachNode", "--yes"]),
        exit::NEEDS_OPERATOR,
        &[],
    );
    stop(&fixture, voter_after_leader(&fixture));

    let steps = ["start-instances", "esdb-rollout resume", "esdb-rollout approve", "apply --update"];
    // Each row has a command, its exit code, and the parts that its output must have in this order.
    let cases: [(&[&str], _, &[&str]); 8] = [
        (&["pause"], 0, &steps[1..]),
        (&["pause"], 0, &["alreadyPaused"]),
        (&["status"], 0, &steps),
        (&["list"], 0, &steps),
        (&["watch", "--timeout", "20"], exit::NEEDS_OPERATOR, &steps),
        (&["report"], 0, &["is DOWN"]),
        (&["cancel"], 0, &steps[3..]),
        (&["rollback"], exit::REFUSED, &["nothingToRollBack"]),
    ];

    let mut wrong = String::new();
    for (line, expected, parts) in cases {
        let (code, output) = fixture.outcome(line);
        let positions = Vec::from_iter(parts.iter().map(|part| output.rfind(part)));
        if code != expected || positions.contains(&None) || !positions.is_sorted() {
            wrong += &format!("{line:?} exited with {code}: {output:.2000}\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_list_of_steps_concerns_one_update() {
    let fixture = configured();
    fixture.extend_config("[commands.patch]\ncommand = ['/bin/false']\nrestarts = 'nothing'\n");
    assert_outcome(fixture.outcome(&["apply", "--run", "patch", "--yes"]), exit::FAILED, &[]);
    let status: Value = serde_json::from_str(&fixture.run_ok(&["status", "--output", "json"])).unwrap();
    let gated = ["apply", "--strategy", "restart", "--gates", "eachNode", "--yes"];
    assert_outcome(fixture.outcome(&gated), exit::NEEDS_OPERATOR, &[]);

    let shown = fixture.output_of(&["status", status["update"].as_str().unwrap()]);
    let (of_the_other, of_the_patch) = shown.split_once("For this update:").expect(&shown);
    assert!(of_the_other.contains("esdb-rollout approve") && !of_the_other.contains("rollout retry"), "{shown}");
    let (_, heading) = of_the_other.split_once("For update ").expect(&shown);
    let (other, _) = heading.split_once(":\nNext: ").expect(&shown);
    assert!(of_the_other.contains(&format!("update {other}: approvalAwaited: approval required")), "{shown}");
    assert!(of_the_patch.contains(&format!("esdb-rollout cancel {other}")), "{shown}");
    assert!(of_the_patch.contains("Next: ") && of_the_patch.contains("esdb-rollout retry"), "{shown}");
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn without_a_worker_start_names_the_update_ahead_and_promises_no_time() {
    const RESIZE: &str = "6f1c2a34-5b6c-4d7e-8f90-a1b2c3d4e5f6";
    let fixture = configured();
    fixture.run_ok(&["apply", "--id", RESIZE, "--target-type", "m6i.xlarge", "--nodes", "node-4", "--yes"]);
    let gated = ["apply", "--strategy", "restart", "--gates", "eachNode", "--by", "bob", "--yes"];
    assert_outcome(fixture.outcome(&gated), exit::NEEDS_OPERATOR, &[]);
    let status: Value = serde_json::from_str(&fixture.run_ok(&["status", "--output", "json"])).unwrap();
    let ahead = status["update"].as_str().unwrap();

    assert_outcome(fixture.outcome(&["rollback", RESIZE, "--yes"]), 0, &[ahead, "a worker would reject this request"]);

    let (code, shown) = fixture.outcome(&["start", "--target-type", "m6i.xlarge", "--window", "0 0 29 2 */1h/UTC"]);
    assert!(!shown.contains("window opens"), "{shown}");
    assert_outcome((code, shown), 0, &["bob's restart", ahead, "a worker would reject this request"]);

    let shown = fixture.output_of(&["start", "--target-type", "m6i.xlarge", "--supersede", ahead]);
    assert!(shown.contains("update requested") && !shown.contains("would reject"), "{shown}");
}

#[test]
fn a_blocked_account_gets_no_advice_on_permissions() {
    let fixture = configured();
    let blocked = Fault::CallFails { action: "DescribeInstances".into(), code: "Blocked".into(), times: u32::MAX };
    fixture.world().with(|w| w.add_fault(blocked));

    for line in [&["doctor"][..], &PLAN] {
        let shown = fixture.output_of(line);
        assert!(shown.contains("AWS Support"), "{shown}");
        assert!(!shown.contains("policy") && !shown.contains("role"), "{shown}");
    }
}

#[test]
fn doctor_names_a_stopped_instance_instead_of_the_network() {
    let fixture = configured();
    let instance = stop(&fixture, voter_after_leader(&fixture));
    let (code, output) = fixture.outcome(&["doctor"]);
    assert!(!output.contains("VPN"), "{output}");
    let start = format!("aws ec2 start-instances --region eu-west-1 --instance-ids {instance}");
    assert_outcome((code, output), exit::ERROR, &[&format!("{instance} is stopped"), &start]);
}

#[test]
fn a_request_that_no_worker_has_picked_up_is_listed_until_it_is_cancelled() {
    let fixture = configured();
    assert_outcome(fixture.outcome(&["init"]), 0, &[]);
    let (_, output) = fixture.outcome(&["start", "--strategy", "reboot"]);
    let cancel = format!("esdb-rollout cancel {}", output.lines().next().unwrap());

    let apply = ["apply", "--strategy", "restart", "--nodes", "node-4", "--yes"];
    for command in [&PLAN[..], &["doctor"], &apply, &["status"]] {
        assert_outcome(fixture.outcome(command), 0, &[&cancel]);
    }

    assert_outcome(fixture.outcome(&cancel.split(' ').skip(1).collect::<Vec<_>>()), 0, &[]);
    for command in [&PLAN[..], &["doctor"], &["status"]] {
        assert!(!fixture.output_of(command).contains(&cancel), "{command:?}");
    }
}

#[test]
fn the_terraform_module_withdraws_a_request_that_no_worker_picks_up() {
    let fixture = configured();
    assert_outcome(fixture.outcome(&["init"]), 0, &[]);

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/terraform/resize/resize.sh");
    let script = fixture.program("/bin/sh", &[path, "--target-type=m6i.xlarge"]);
    let script = script.env("PATH", &std::env::var("PATH").unwrap());
    let script = script.env("RESIZE_EXECUTABLE", PROGRAM).env("RESIZE_CLUSTER", "prod");
    let script = script.env("RESIZE_TIMEOUT", "2m").env("RESIZE_IS_NEW_CLUSTER", "false");

    // It waits for no booking.
    fixture.run_ok(&["start", "--strategy", "reboot", "--not-before", "2099-01-03T00:00:00Z"]);
    let (code, output) = script.outcome();
    assert!(!output.contains("already in progress"), "{output}");
    assert_outcome((code, output), 1, &["so it was cancelled"]);

    // The request no longer counts as queued.
    let (code, plan) = fixture.outcome(&PLAN);
    assert_eq!(code, 0, "{plan}");
    assert!(!plan.contains("requestQueued"), "{plan}");
    let (_, status) = fixture.outcome(&["status"]);
    assert!(status.contains("will never run"), "{status}");

    // The next `apply` ends it, because no worker will find it afterwards.
    let status: Value = serde_json::from_str(&fixture.run_ok(&["status", "--output", "json"])).unwrap();
    let withdrawn = status["update"].as_str().unwrap();
    assert_outcome(fixture.outcome(&["apply", "--strategy", "restart", "--nodes", "node-4", "--yes"]), 0, &[]);
    assert_outcome(fixture.outcome(&["status", withdrawn, "--exit-code"]), exit::CANCELLED, &[]);
}

#[test]
fn a_plan_waits_for_no_booking_of_another_cluster() {
    let fixture = configured();
    let other = format!("\n[clusters.other]\nseeds = [\"{}\"]\ntls = false\n", fixture.node(9));
    fixture.extend_config(&other);
    assert_outcome(fixture.outcome(&["init"]), 0, &[]);
    let _worker = fixture.command(&["worker"]).spawn("worker");

    let start = ["start", "--cluster", "other", "--strategy", "reboot", "--not-before", "2099-01-03T00:00:00Z"];
    let id = fixture.run_ok(&start);

    let plan = fixture.output_of(&[&PLAN[..], &["--cluster", "prod"]].concat());
    assert!(!plan.contains("waitsForRoom") && !plan.contains(id.trim()), "{plan}");
    assert_outcome(fixture.outcome(&["status", id.trim()]), 0, &["Booked: reboot of other", "2099-01-03"]);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_pause_after_a_kill_at_a_gate_is_in_all_advice() {
    let fixture = configured();
    let apply =
        fixture.command(&["apply", "--strategy", "restart", "--gates", "eachNode", "--yes", "--stay"]).spawn("apply");
    wait_until("the gate", 90, || fixture.output_of(&["status"]).contains("approvalAwaited"));
    drop(apply);

    // How many of the steps a command gives, counted from the first.
    let steps = ["esdb-rollout resume", "esdb-rollout approve", "apply --update"];
    let steps_given = |command| {
        let (_, output) = fixture.outcome(&[command]);
        steps.iter().take_while(|step| output.contains(**step)).count()
    };
    assert_eq!(steps_given("pause"), 3);

    // Until the lease expires, `status` cannot know that another `apply` is needed.
    assert!(steps_given("status") >= 2);
    wait_until("a dead worker", 60, || fixture.output_of(&["status"]).contains("noWorker"));
    assert_eq!(steps_given("watch"), 3);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_retirement_is_shown_before_the_first_update() {
    let fixture = configured();
    assert_outcome(fixture.outcome(&["init"]), 0, &[]);
    let retirement =
        ScheduledEvent { code: "instance-retirement".into(), description: String::new(), not_before: None };
    fixture.world().with(|world| world.facts_mut().instances[1].events = vec![retirement]);
    let _worker = fixture.worker();

    // The worker first polls the scheduled events after a minute.
    sleep(Duration::from_secs(60));
    wait_until("the retirement in the list", 120, || fixture.output_of(&["list"]).contains("AWS will retire"));
    assert_outcome(
        fixture.outcome(&["status"]),
        exit::ERROR,
        &["AWS will retire the instance of node-2", "has no updates"],
    );
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_pipe_is_told_on_stderr_what_a_long_wait_is_for() {
    let fixture = configured();
    let apply = fixture.command(&["apply", "--strategy", "restart", "--dwell", "1h", "--yes"]).spawn("apply");
    apply.wait_for_log("NodeUpdated", 120);
    let watch = fixture.command(&["watch"]).stdout(Stdio::null()).spawn("watch");

    for process in [apply, watch] {
        process.wait_for_log("no new event: ", 180);
        let log = process.log();
        let reminders = Vec::from_iter(log.lines().filter(|line| line.starts_with("no new event: ")));
        assert_eq!(reminders.len(), 1, "{log}");
        assert!(reminders[0].contains("requested delay"), "{log}");
    }
}

#[test]
fn a_repeated_apply_replaces_the_advice_to_retry() {
    let fixture = configured();
    fixture.extend_config(&format!(
        "[commands.patch]\ncommand = ['/bin/cat', '{}']\nrestarts = 'nothing'\n",
        fixture.path("fixed")
    ));
    let patch = ["apply", "--run", "patch", "--nodes", "node-4", "--yes"];
    assert_outcome(fixture.outcome(&patch), exit::FAILED, &["esdb-rollout retry"]);
    let latest = || {
        let status: Value = serde_json::from_str(&fixture.run_ok(&["status", "--output", "json"])).unwrap();
        status["update"].as_str().unwrap().to_owned()
    };
    let failed = latest();

    fixture.write("fixed", "");
    fixture.run_ok(&patch);
    for command in [vec!["status", &failed], [&patch[..], &["--id", &failed]].concat()] {
        let shown = fixture.output_of(&command);
        assert!(shown.contains(&format!("Update {} has since done this work", latest())), "{shown}");
        assert!(shown.contains("No such file") && !shown.contains("rollout retry"), "{shown}");
    }
}
