//! The origins that the program records, as `history --since` lists them.

use serde_json::{Value, json};

use crate::fixture::Fixture;

#[test]
fn every_command_and_assignment_has_its_origin() {
    let mut fixture = Fixture::with_sim("--seed 5 --speed 30 --tls");
    fixture.set_env([("USER", "ada"), ("HOSTNAME", "laptop")]);
    let applied =
        fixture.run_ok(&["apply", "--target-type", "m6i.xlarge", "--nodes", "esdb-4", "--by", "cto", "--yes"]);
    fixture.run_ok(&["freeze", "--until", "1h", "--by", "cto"]);
    let status = fixture.run_ok(&["status"]);
    fixture.run_ok(&["thaw"]);
    fixture.run_ok(&["resume", "--after-failures"]);

    let stated = "cto, as stated by ada (login worker, on laptop)";
    assert!(status.contains(&format!(" by {stated}\n")) && status.contains(&format!("{stated} froze")), "{status}");

    let mut origin =
        json!({ "login": "worker", "user": "ada", "uid": rustix::process::getuid().as_raw(), "host": "laptop" });
    let version = fixture.run_ok(&["--version"]);
    if let Some((_, commit)) = version.trim_end().trim_end_matches(')').split_once('(') {
        origin["commit"] = json!(commit);
    }

    let lines = fixture.run_ok(&["history", "--since", "1d", "--output", "json"]);
    let lines = Vec::from_iter(lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    let listed = Vec::from_iter(lines.iter().map(|line| json!([line["type"], line["metadata"]["origin"]])));
    let expected = json!([
        ["UpdateRequested", origin],
        ["WorkerAssigned", origin],
        ["UpdateCompleted", null],
        ["ClusterFrozen", origin],
        ["ClusterThawed", origin],
        ["FailuresReviewed", origin],
    ]);
    assert_eq!(json!(listed), expected, "{applied}");
    assert_eq!(lines[3]["stream"], "frozenCluster-sim");
    assert!(lines[3]["storedAt"].is_string() && lines[3]["data"].get("attribution").is_none(), "{}", lines[3]);
}
