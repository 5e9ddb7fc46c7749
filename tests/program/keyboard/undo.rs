//! The questions of `rollback` and `retry`. `tests/world/undo.rs` has what the commands store.

use serde_json::Value;

use super::{CTRL_C, RESIZE, RUN_HERE, Terminal};
use crate::fixture::process::assert_outcome;
use crate::fixture::{FILE, wait_until};

const ROLL_BACK: &str = "Roll back, and run the update here?";

impl Terminal {
    /// Resizes the replica as a script, and returns the update's id.
    fn resizes_the_replica(&self) -> String {
        self.fixture.run_ok(&["apply", "--target-type", "m6i.xlarge", "--nodes", "esdb-4", "--yes"]);
        self.latest()
    }

    fn latest(&self) -> String {
        let status: Value = serde_json::from_str(&self.fixture.run_retrying(&["status", "--output", "json"])).unwrap();
        status["update"].as_str().unwrap().to_owned()
    }
}

#[test]
fn a_rollback_that_is_interrupted_and_repeated_goes_back() {
    let mut terminal = Terminal::open();
    terminal.fixture.run_ok(&["apply", "--target-type", "m6i.xlarge", "--nodes", "esdb-1,esdb-4", "--yes"]);
    terminal.runs("rollback").confirms(ROLL_BACK);
    wait_until("the first node", 120, || terminal.resized() < 2);
    terminal.types(CTRL_C).exits(130);
    let undo = terminal.latest();
    assert_eq!(terminal.fixture.run_ok(&["rollback"]).trim(), undo, "a colleague's script");
    terminal.runs("rollback").asks(RUN_HERE);
    assert!(terminal.types("no\n").exits(0).contains("remains stored"));
    terminal.runs("rollback").confirms(RUN_HERE).exits(0);
    assert_eq!((terminal.latest(), terminal.resized()), (undo, 0));

    // A request without a plan is cancelled, and no older resize takes its place.
    let request = terminal.fixture.run_ok(&["start", "--target-type", "m6i.xlarge"]);
    terminal.runs("rollback").exits(0);
    assert!(terminal.fixture.run_ok(&["history", request.trim()]).contains("CancelRequested"));
    terminal.runs("rollback").exits(2);
}

#[test]
fn a_new_update_is_shown_with_the_real_types_before_it_is_stored() {
    let mut terminal = Terminal::open();
    let resize = terminal.resizes_the_replica();
    terminal.fixture.run_ok(&["apply", "--strategy", "restart", "--nodes", "esdb-4", "--yes"]);
    let restart = terminal.latest();
    terminal.fixture.world().with(|world| {
        let mut instance = world.describe_instances(&[world.instance_of(3).clone()]).unwrap().remove(0);
        instance.instance_type = "m6i.2xlarge".into();
        world.follow_instance(3, &instance);
    });
    for line in ["rollback".to_owned(), format!("rollback {resize}")] {
        let shown = terminal.runs(&line).asks(ROLL_BACK);
        let rows = ["esdb-4  m6i.2xlarge  m6i.large", "esdb-1  m6i.large    unchanged", "Requested "];
        assert!(rows.iter().all(|row| shown.contains(row)), "{shown}");
        assert!(terminal.types("no\n").exits(2).contains("nothing was stored"));
    }
    // The user is not prompted for credentials.
    terminal.fixture.write("aws.conf", "[default]\ncredential_process = sh -c 'touch asked; false'\n");
    let shown =
        terminal.types("env -u AWS_ACCESS_KEY_ID AWS_CONFIG_FILE=aws.conf esdb-rollout rollback\n").asks(ROLL_BACK);
    assert!(shown.contains("m6i.xlarge (recorded)") && !terminal.fixture.exists("asked"), "{shown}");
    terminal.types("\n").exits(2);
    terminal.fixture.world().with(|world| world.shutdown(0));
    wait_until("gossip to report it", 60, || terminal.fixture.outcome(&["status"]).1.contains("DOWN"));
    assert!(terminal.runs("rollback").asks(ROLL_BACK).contains("esdb-1 is DOWN"));
    terminal.types("\n").exits(2);
    assert_eq!(terminal.latest(), restart);
}

#[test]
fn a_rollback_that_may_be_scripted_gets_no_new_question() {
    let mut terminal = Terminal::open();
    let resize = terminal.resizes_the_replica();
    terminal.runs("rollback --yes").exits(2);
    let is_stored = |terminal: &Terminal| {
        assert_eq!(terminal.events("UpdateRequested")[0]["data"]["rollbackOf"], *resize);
        terminal.fixture.run_ok(&["cancel"]);
    };
    terminal.runs(&format!("rollback {resize} --yes")).exits(0);
    let first = terminal.latest();
    terminal.fixture.run_ok(&["cancel"]);

    terminal.types(&format!("esdb-rollout rollback {resize}\n(exit 42)")).exits(0);
    terminal.types("\n").exits(42);
    assert_ne!(terminal.latest(), first);
    is_stored(&terminal);

    // Like the command of `ssh -t`, it leads its session.
    terminal.types(&format!("script -qec 'exec esdb-rollout rollback {resize}' /dev/null\n")).until(&[RUN_HERE]);
    is_stored(&terminal);
}

#[test]
fn among_several_clusters_a_command_names_its_cluster_and_refuses_another() {
    let mut terminal = Terminal::open();
    terminal.runs(RESIZE).confirms("Apply this plan?").asks("Approve?");
    assert!(terminal.types("y\n").asks("Approve?").contains("only `yes` confirms"));
    terminal.types("no\n").exits(7);
    let resize = terminal.latest();
    let staging = "[clusters.staging]\nseeds = [\"127.0.0.1:9\"]\naws = { region = \"eu-west-1\", endpoint = \"http://127.0.0.1:9\" }\n";
    terminal.fixture.write(FILE, terminal.fixture.read(FILE) + staging);

    assert_outcome(terminal.fixture.outcome(&["rollback", "--cluster", "staging"]), 2, &["in progress in staging"]);
    let commands = "status watch history report pause resume cancel retry rollback approve";
    for command in commands.split(' ').map(|name| vec![name]).chain([vec!["apply", "--update"]]) {
        let outcome = terminal.fixture.outcome(&[&command, &[&resize[..8], "--cluster", "staging"][..]].concat());
        assert_outcome(outcome, 2, &["belongs to cluster prod"]);
    }
    terminal.runs("rollback").asks("Roll back prod, and run the update here?");
    terminal.types("no\n").exits(2);
    assert!(terminal.events("RollbackRequested").is_empty());
    terminal.runs("rollback --cluster prod").confirms(RUN_HERE).exits(0);
    assert_eq!(terminal.resized(), 0);
}
