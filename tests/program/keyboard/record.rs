//! What is said about an update comes from its stream, whatever has happened to the cluster since.

use esdb_rollout::sim::model::Fault;
use regex_lite::Regex;

use super::{Terminal, assert_shows};
use crate::fixture::screen::of_command;
use crate::fixture::{exit, wait_until};

impl Terminal {
    /// Runs an `apply` as a script, and returns its update.
    fn applies(&self, options: &str, code: i32) -> String {
        let line = Vec::from_iter(["apply", "--yes"].into_iter().chain(options.split(' ')));
        let (exit, output) = self.fixture.outcome(&line);
        assert_eq!(exit, code, "{output}");
        self.latest()
    }

    /// Sends a command to the latest update, and runs that update to its end.
    fn ends_with(&self, command: &str) -> String {
        let update = self.latest();
        self.fixture.run_ok(&[command, &update]);
        self.applies(&format!("--update {update}"), exit::CANCELLED)
    }

    /// An update's status at a terminal and in a pipe, and its report, without the ages and what is true "now".
    fn record_of(&mut self, update: &str) -> String {
        let short = of_command(&self.runs(&format!("status {update}")).exits(0));
        let [full, report] = ["status", "report"].map(|command| self.fixture.run_ok(&[command, update]));
        let (_style, report) = report.split_once("</style>").unwrap();

        let present = Regex::new(r"(?m)^prod now: .*$|just now|\w+ ago|Generated on .*? UTC").unwrap();
        let present_role = Regex::new(r" +now (leader|follower|replica) +").unwrap();
        assert!(present_role.is_match(&full), "{full}");
        let full = present_role.replace_all(&full, " ");
        present.replace_all(&[&short, &*full, report].join("\n"), "").into_owned()
    }

    fn leader(&self) -> Option<usize> {
        self.fixture.world().with(|world| world.leader())
    }
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn the_record_of_an_ended_update_is_the_same_after_the_leader_and_the_types_have_changed() {
    let code = "InsufficientInstanceCapacity".into();
    let sold_out = Fault::StartFails { instance_type: "r6i.xlarge".into(), code, times: u32::MAX };
    let mut terminal = Terminal::with_faults(vec![sold_out]);
    let leader = terminal.leader().unwrap();
    let gated = format!("--target-type m6i.large --nodes esdb-4,esdb-{} --gates afterFirst", leader + 1);

    // Five updates, each with another kind of ending.
    let completed = terminal.applies(&format!("--target-type m6i.xlarge --nodes esdb-{}", leader + 1), 0);
    let failed = terminal.applies("--target-type r6i.xlarge --nodes esdb-4", exit::FAILED);
    let fallback = terminal.applies("--target-type r6i.xlarge --fallback-types m6i.xlarge --nodes esdb-4", 0);
    terminal.applies(&gated, exit::NEEDS_OPERATOR);
    let rolled_back = terminal.ends_with("rollback");
    terminal.applies(&gated, exit::NEEDS_OPERATOR);
    let cancelled = terminal.ends_with("cancel");

    // No record makes a claim about the present.
    let updates = [completed, failed, fallback, rolled_back, cancelled];
    let records = updates.clone().map(|update| terminal.record_of(&update));
    assert_shows(&records[0], &["ex-leader m6i.large → m6i.xlarge"]);
    for record in &records {
        let claims = Regex::new(r"leader moved|[:,] running as|\bNOW\b|nodes are running|type is on").unwrap();
        assert_eq!(claims.find(record).map(|claim| claim.as_str()), None, "{record}");
    }

    // Only the update that used its fallback type mentions it.
    let list = terminal.runs("list").exits(0);
    let [_, failed, fallback, ..] = &updates;
    assert_shows(&list, &[&fallback[..8], "fallback", &failed[..8]]);
    assert_eq!(list.matches("fallback").count(), 1, "{list}");

    // The resize of the leader also replaces it.
    let successor = terminal.leader().unwrap();
    terminal.applies(&format!("--target-type m6i.xlarge --nodes esdb-4,esdb-{}", successor + 1), 0);
    assert_ne!(terminal.leader(), Some(successor));
    for (update, record) in updates.iter().zip(&records) {
        assert_eq!(&terminal.record_of(update), record);
    }
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_paused_rollback_is_never_called_the_resize_that_it_reverses() {
    let mut terminal = Terminal::open();
    let update = terminal.applies("--target-type m6i.xlarge --gates afterFirst", exit::NEEDS_OPERATOR);
    terminal.fixture.run_ok(&["rollback", &update]);
    terminal.fixture.run_ok(&["pause", &update]);

    let refusal = terminal.runs("apply --target-type m6i.xlarge").exits(exit::REFUSED);
    assert_shows(
        &refusal,
        &["is being rolled back", "is paused", "To continue the rollback to m6i.large: esdb-rollout resume"],
    );

    // The overview of several clusters says so too.
    terminal.fixture.extend_config(&format!("\n[clusters.staging]\nseeds = ['{}']\n", terminal.fixture.node(9)));
    assert_shows(&terminal.fixture.output_of(&["status"]), &["UPDATE", "m6i.xlarge: paused, rolling back", "staging"]);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_refused_rollback_offers_no_command_that_would_be_refused_too() {
    let mut terminal = Terminal::open();
    let resize = terminal.applies("--target-type m6i.xlarge --nodes esdb-4", 0);

    // There are two obstacles, and `apply --supersede` would remove only the scheduled update.
    let _worker = terminal.fixture.worker();
    terminal.fixture.run_ok(&["start", "--strategy", "restart", "--window", "0 0 29 2 */1h/UTC"]);
    terminal.fixture.world().with(|world| world.facts_mut().instances[3].stop_protected = true);
    wait_until("the lease", 60, || !terminal.events("WorkerAssigned").is_empty());

    let shown = terminal.runs(&format!("rollback {resize}")).exits(exit::REFUSED);
    assert!(shown.contains("clusterBusy") && shown.contains("stopProtection"), "{shown}");
    assert!(!shown.contains("esdb-rollout apply"), "{shown}");
}
