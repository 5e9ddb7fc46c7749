//! A colleague configures the same cluster under another name.

use esdb_rollout::sim::model::WorldConfig;
use esdb_rollout::sim::world::World;

use crate::fixture::process::assert_outcome;
use crate::fixture::{FILE, Fixture, PLAN, exit};
use crate::support::{VERSION, config};

const KNOWN: &str = "knows this cluster as prod";
const RENAME: &str = "replace `clusters.second` with `clusters.prod`";
const RESIZE: [&str; 6] = ["apply", "--yes", "--target-type", "m6i.large", "--nodes", "esdb-4"];

fn rename(fixture: &Fixture, from: &str, to: &str) {
    fixture.write(FILE, fixture.read(FILE).replace(&format!("clusters.{from}"), &format!("clusters.{to}")));
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn every_command_names_the_name_that_the_cluster_already_has() {
    let mut fixture = Fixture::new();
    let addresses = (1..=4).map(|number| fixture.node(number).parse().unwrap()).collect();
    fixture.serve(World::new(WorldConfig { addresses, ..config(VERSION) }), None);
    fixture.set_aws_env();
    fixture.write(FILE, format!("standing_worker = false\n{}", fixture.configuration()));

    // As `prod`, the cluster has an unfinished update, a booking and a freeze.
    let gated = ["apply", "--yes", "--target-type", "m6i.xlarge", "--gates", "afterFirst"];
    assert_outcome(fixture.outcome(&gated), exit::NEEDS_OPERATOR, &[]);
    let status: serde_json::Value = serde_json::from_str(&fixture.run_ok(&["status", "--output", "json"])).unwrap();
    let unfinished = format!("the unfinished update {}", status["update"].as_str().unwrap());
    let booked = fixture.run_ok(&["start", "--strategy", "reboot", "--not-before", "2099-01-01T00:00:00Z"]);
    assert!(fixture.run_ok(&["list"]).contains("2099-01-01 00:00:00Z"));
    let booking = format!("the booking {}", booked.trim());
    fixture.run_ok(&["freeze", "--until", "1h"]);
    assert_outcome(fixture.outcome(&["doctor"]), 0, &[]);

    let setup = ["setup", &fixture.node(1), "--config"];
    assert_outcome(fixture.outcome(&[&setup[..], &["default.toml"]].concat()), 0, &["Cluster prod in"]);
    let named = [&setup[..], &["named.toml", "--cluster", "second"]].concat();
    assert_outcome(fixture.outcome(&named), 0, &["Cluster second in", KNOWN, RENAME]);

    rename(&fixture, "prod", "second");
    let everything = [KNOWN, &unfinished, &booking, "a freeze until", RENAME];
    assert_outcome(fixture.outcome(&PLAN), exit::REFUSED, &everything);
    assert_outcome(fixture.outcome(&RESIZE), exit::REFUSED, &everything);
    assert_outcome(fixture.outcome(&["status"]), exit::ERROR, &everything);
    assert_outcome(fixture.outcome(&["resume"]), exit::USAGE, &everything);
    assert_outcome(fixture.outcome(&["apply", "--recover"]), 0, &everything);
    assert_outcome(fixture.outcome(&["doctor"]), exit::ERROR, &everything);

    let closed = format!("http://{}:9", fixture.net);
    let without_ec2 = fixture.outcome_with(&fixture.ec2(), &closed, &["status"]);
    assert_outcome(without_ec2, exit::ERROR, &["second may be another name of prod"]);
    let two_clusters = format!("[clusters.idle]\nseeds = ['{}']\ntls = false\n[clusters.second]", fixture.node(9));
    let (_, overview) = fixture.outcome_with("[clusters.second]", &two_clusters, &["status"]);
    assert_eq!(overview.matches(KNOWN).count(), 1, "{overview}");

    // After a deliberate change of the name, only the old one is at fault.
    assert_outcome(fixture.outcome(&[&RESIZE[..], &["--waive", "otherName", "--why", "renamed"]].concat()), 0, &[]);
    for command in [&["status"][..], &["doctor"], &["apply", "--recover"]] {
        let (code, output) = fixture.outcome(command);
        assert!(code == 0 && !output.contains(KNOWN), "{code}: {output}");
    }
    rename(&fixture, "second", "prod");
    assert_outcome(fixture.outcome(&["doctor"]), exit::ERROR, &["knows this cluster as second"]);
}
