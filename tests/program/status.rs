//! The live part of `status`, and the requests that wait for a worker.

use std::process::Stdio;

use esdb_rollout::sim::world::Shape;
use serde_json::Value;

use crate::processes::stage::Process;
use crate::site::{FILE, PLAN, Site, assert_outcome, outcome};

fn site() -> Site {
    let site = Site::new(Shape::default(), None);
    assert_outcome(site.setup(&[&site.node(1), "--cluster", "prod"]), 0, &[]);
    site
}

/// Stops a node's instance, and waits until it is stopped.
fn stop(site: &Site, n: usize) -> String {
    let instance = site.world.with(|w| w.instance_of(n).clone());
    site.world.with(|w| w.stop_instances(std::slice::from_ref(&instance))).unwrap();
    while site.world.with(|w| w.instance_state(n).to_string()) != "stopped" {
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    instance.to_string()
}

#[test]
fn status_starts_with_the_cluster_as_it_is_now() {
    let site = site();
    let first = site.run(&["status"]);
    assert!(!first.1.contains("error") && first.1.matches(&site.node(4)).count() == 1, "{}", first.1);
    assert_outcome(first, 1, &["4 of 4 nodes in service, leader node-", "has no updates"]);
    assert_outcome(site.run(&["apply", "--strategy", "restart", "--nodes", "node-4", "--yes"]), 0, &[]);

    let leader = site.world.with(|w| w.leader()).unwrap();
    let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let instance = stop(&site, follower);
    let (code, output) = site.run(&["status"]);
    let lines: Vec<&str> = output.lines().collect();
    assert!(lines[0].ends_with(&format!(": 3 of 4 nodes in service, leader node-{}", leader + 1)), "{output}");
    assert!(lines[1].starts_with(&format!("node-{} is DOWN", follower + 1)), "{output}");
    assert_eq!(lines[2], format!("Next: aws ec2 start-instances --region eu-west-1 --instance-ids {instance}"));
    assert_outcome((code, output), 0, &["completed", "ended: 20"]);
    let (_, json) = site.run(&["status", "--output", "json"]);
    let status: Value = serde_json::from_str(json.lines().next().unwrap()).unwrap();
    assert_eq!(status["members"][follower]["instanceState"], "stopped", "{status}");

    let second = stop(&site, other);
    let (_, output) = site.run(&["status"]);
    assert!(["NO QUORUM", &instance, &second].iter().all(|part| output.contains(part)), "{output}");
}

#[test]
fn doctor_names_a_stopped_instance_instead_of_the_network() {
    let site = site();
    let instance = stop(&site, (site.world.with(|w| w.leader()).unwrap() + 1) % 3);
    let (code, output) = site.run(&["doctor"]);
    assert!(!output.contains("VPN"), "{output}");
    let start = format!("aws ec2 start-instances --region eu-west-1 --instance-ids {instance}");
    assert_outcome((code, output), 1, &[&format!("{instance} is stopped"), &start]);
}

#[test]
fn a_request_that_no_worker_has_picked_up_is_listed_until_it_is_cancelled() {
    let site = site();
    assert_outcome(site.run(&["init"]), 0, &[]);
    let (_, output) = site.run(&["start", "--strategy", "reboot"]);
    let cancel = format!("esdb-rollout cancel {}", output.lines().next().unwrap());
    let apply = ["apply", "--strategy", "restart", "--nodes", "node-4", "--yes"];
    for command in [&PLAN[..], &["doctor"], &apply, &["status"]] {
        assert_outcome(site.run(command), 0, &[&cancel]);
    }
    assert_outcome(site.run(&cancel.split(' ').skip(1).collect::<Vec<_>>()), 0, &[]);
    for command in [&PLAN[..], &["doctor"], &["status"]] {
        assert!(!site.run(command).1.contains(&cancel), "{command:?}");
    }
}

#[test]
fn the_terraform_module_withdraws_a_request_that_no_worker_picks_up() {
    let site = site();
    assert_outcome(site.run(&["init"]), 0, &[]);
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/terraform/resize/resize.sh");
    let mut script = site.program("/bin/sh", &[path, "--target-type=m6i.xlarge"]);
    script.env("PATH", std::env::var_os("PATH").unwrap());
    script.env("RESIZE_EXECUTABLE", env!("CARGO_BIN_EXE_esdb-rollout")).env("RESIZE_CLUSTER", "prod");
    script.env("RESIZE_TIMEOUT", "2m").env("RESIZE_IS_NEW_CLUSTER", "false");
    assert_outcome(outcome(&mut script), 1, &["so it was cancelled"]);
    let (code, plan) = site.run(&PLAN);
    assert!(code == 0 && !plan.contains("requestQueued"), "{plan}");
    let (_, status) = site.run(&["status"]);
    assert!(status.contains("will never run"), "{status}");
    // The next `apply` ends it, because no worker will find it afterwards.
    let withdrawn = status.lines().find_map(|line| line.strip_prefix("update ")).unwrap();
    assert_outcome(site.run(&["apply", "--strategy", "restart", "--nodes", "node-4", "--yes"]), 0, &[]);
    assert_outcome(site.run(&["status", withdrawn, "--exit-code"]), 6, &[]);
}

#[test]
fn a_plan_names_the_scheduled_update_of_another_cluster_that_it_would_wait_for() {
    let site = site();
    let other = format!("\n[clusters.other]\nseeds = [\"{}\"]\ntls = false\n", site.node(9));
    std::fs::write(site.path(FILE), site.written() + &other).unwrap();
    assert_outcome(site.run(&["init"]), 0, &[]);
    let _worker = Process(site.command(&["worker"]).stderr(Stdio::null()).spawn().unwrap());
    let start = ["start", "--cluster", "other", "--strategy", "reboot", "--not-before", "2099-01-03T00:00:00Z"];
    let (code, output) = site.run(&start);
    assert_eq!(code, 0, "{output}");
    let id = output.lines().next().unwrap();
    let status = (0..100).map(|_| site.run(&["status", id])).find(|(_, status)| status.contains("notBefore"));
    assert_outcome(site.run(&[&PLAN[..], &["--cluster", "prod"]].concat()), 0, &["waitsForRoom", id, "2099-01-03"]);
    assert_outcome(status.unwrap(), 0, &["Reboot of other: scheduled", "no member is watched"]);
}
