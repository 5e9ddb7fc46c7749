//! What the commands print about a healthy cluster, at 80 columns. `INSTA_UPDATE=always` rewrites the snapshots.

use regex_lite::Regex;

use super::{CONFIRM, CTRL_C, RESIZE, Terminal, assert_shows};
use crate::fixture::screen::render;
use crate::fixture::{Fixture, exit};
use crate::support::{VERSION, config};

/// The output from the last `start` to the shell's prompt, without the values that differ between runs.
#[track_caller]
fn screen(shown: &str, start: &str) -> String {
    let from = shown.rfind(start).unwrap_or_else(|| panic!("no {start:?} in:\n{shown}"));
    let mut text = shown[from..shown.rfind('\n').unwrap()].replace('\r', "");
    for (varying, name) in
        [(r"\b[0-9a-f]{8}\b(-[-0-9a-f]{27})?", "ID"), (r"\b(\d+m)?[\d.]+s\b", "TIME"), (r"just now|\w+ ago", "WHEN")]
    {
        text = Regex::new(varying).unwrap().replace_all(&text, name).into_owned();
    }
    text
}

#[track_caller]
fn assert_no_internals(shown: &str) {
    let internals = Regex::new(r"\blease|revision|--answers|stored|in flight|[a-z]Awaited| \[[a-zA-Z]+\]").unwrap();
    assert_eq!(internals.find(shown).map(|internal| internal.as_str()), None, "{shown}");
}

impl Terminal {
    /// Configures the same nodes under a second name.
    fn add_staging(&self) {
        let seed = &self.fixture.cluster().addresses[0];
        self.fixture.extend_config(&format!("\n[clusters.staging]\nseeds = ['{seed}']\ntls = false\n"));
    }
}

#[test]
fn only_a_yes_to_its_own_question_allows_the_first_write() {
    let question = "Write to cluster prod?";
    let resize = "apply --target-type m6i.xlarge --nodes esdb-4 --probe";
    let mut terminal = Terminal::open();
    terminal.fixture.withhold_consent();

    let plan = terminal.runs("plan --target-type m6i.xlarge").exits(0);
    insta::assert_snapshot!(
        "first_write",
        plan[plan.find("warning: ").unwrap()..plan.find("READY").unwrap()].trim_end()
    );

    // Neither `--yes`, an answer that was typed ahead, nor a `yes` without the plan's confirmation writes anything.
    assert_shows(&terminal.runs(&format!("{resize} --yes")).exits(exit::REFUSED), &["`allow_writes = true`"]);
    terminal.types(&format!("esdb-rollout {resize}\n(exit 42)\n")).exits(exit::REFUSED);
    terminal.exits(exit::PASTED_LINE);
    terminal.runs("init").asks(question);
    terminal.types("no\n").exits(exit::REFUSED);
    terminal.runs(resize).confirms(question).asks("Apply this plan?");
    terminal.types("no\n").exits(exit::REFUSED);

    // One answer covers the event store and the probe, and no later command asks.
    terminal.runs(resize).confirms(question).confirms("Apply this plan?").exits(0);
    terminal.runs("freeze --until 1h").exits(0);
}

#[test]
fn a_yes_allows_the_probe_of_a_cluster_with_a_separate_event_store() {
    let store = Fixture::with_cluster(config(VERSION));
    let mut terminal = Terminal::open();
    terminal.fixture.withhold_consent();

    let resize =
        format!("apply --target-type m6i.xlarge --nodes esdb-4 --probe --store '{}'", store.cluster().voters());
    assert_shows(&terminal.runs(&resize).asks("Write to cluster prod?"), &["the probe's first write"]);
    assert_shows(&terminal.types("yes\n").confirms("Apply this plan?").exits(0), &["no write waited longer"]);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn the_first_apply_is_interrupted_refuses_another_request_and_continues() {
    let mut terminal = Terminal::open();

    let first = terminal.runs(RESIZE).until(&[CONFIRM]);
    insta::assert_snapshot!("first_apply", screen(&first, "READY"));

    // Ctrl-C pauses the update after its current node.
    let mut shown = terminal.types("yes\n").until(&["stopping"]);
    shown += &terminal.types(CTRL_C).exits(exit::INTERRUPTED);
    assert!(!shown.contains("nitialise"), "{shown}");
    let wait = "Another Ctrl-C exits";
    assert!(shown.contains(wait) && !render(&shown).contains(wait), "only the live display has it:\n{shown}");
    insta::assert_snapshot!("interrupted", screen(&render(&shown), "Paused: "));

    // Another request is refused, and the same request offers to continue.
    let refused = terminal.runs("apply --strategy reboot --window '0 2 * * SAT/1h/UTC'").exits(exit::REFUSED);
    insta::assert_snapshot!("busy", screen(&refused, "error: "));

    let continued = terminal.runs(RESIZE).asks("Continue this update?");
    insta::assert_snapshot!("continued", screen(&continued, "continuing update"));
    terminal.types("no\n").exits(exit::REFUSED);
}

#[test]
fn the_overview_of_two_clusters_is_no_error() {
    let mut terminal = Terminal::open();
    terminal.add_staging();
    insta::assert_snapshot!("no_update", screen(&terminal.runs("status").exits(exit::USAGE), "CLUSTER"));

    terminal.fixture.run_ok(&["init"]);
    let starts = ["prod", "staging"].map(|cluster| {
        terminal.fixture.command(&["start", "--cluster", cluster, "--strategy", "reboot"]).spawn("start")
    });
    assert_eq!(starts.map(|mut start| start.wait(60)), [Some(0); 2]);
    insta::assert_snapshot!("two_updates", screen(&terminal.runs("status").exits(exit::USAGE), "CLUSTER"));
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_gate_has_its_code_and_revision_only_for_scripts() {
    let mut terminal = Terminal::open();
    terminal.fixture.outcome(&["apply", "--target-type", "m6i.xlarge", "--gates", "afterFirst", "--yes"]);

    // A terminal gets only the next command.
    insta::assert_snapshot!("gate", screen(&terminal.runs("status").exits(0), "Waiting:"));
    for (line, code) in [("watch", exit::NEEDS_OPERATOR), ("list", 0)] {
        let shown = terminal.runs(line).exits(code);
        assert_no_internals(&shown);
        assert!(shown.contains("Next: esdb-rollout approve"), "{shown}");
    }

    // A script also gets the gate's revision.
    let answers = format!("--answers {}", terminal.gate());
    for line in ["CI=true esdb-rollout status", "esdb-rollout status | cat", "esdb-rollout status --output json"] {
        assert!(terminal.types(&format!("{line}\n")).exits(0).contains(&answers), "{line}");
    }

    // The overview of several clusters has no internals either.
    terminal.add_staging();
    assert_no_internals(&terminal.runs("status").exits(0));

    // An approval from another process withdraws the question, without naming the event.
    let resize = "apply --cluster prod --target-type m6i.xlarge --gates afterFirst";
    terminal.runs(resize).confirms("Continue this update?").asks("Approve?");
    terminal.fixture.run_ok(&["approve", "--answers", &terminal.gate()]);
    let shown = terminal.until(&["the question is withdrawn"]);
    terminal.kills();
    assert!(!shown.contains("ApprovalGranted"), "{shown}");
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn an_interrupted_resize_shows_no_internals_and_ends_with_the_planned_roles() {
    let mut terminal = Terminal::open();
    let leader = |terminal: &Terminal| format!("esdb-{}", terminal.fixture.world().with(|w| w.leader()).unwrap() + 1);
    let former = leader(&terminal);

    // Interrupt the delay between the replica and the leader, and repeat the command.
    let resize = format!("apply --target-type m6i.xlarge --nodes esdb-4,{former} --dwell 5 --yes");
    let mut shown = terminal.runs(&resize).until(&["requested delay"]);
    shown += &terminal.types(CTRL_C).exits(exit::INTERRUPTED);
    shown += &terminal.runs(&resize).exits(0);
    assert_no_internals(&shown);
    assert!(shown.contains("Resize of prod to m6i.xlarge: continues in "), "{shown}");

    let successor = leader(&terminal);
    insta::assert_snapshot!("result", screen(&shown, "Completed:").replace(&successor, "SUCCESSOR"));
    assert!(terminal.runs("watch").exits(0).contains(&format!("last recorded leader: {successor}")));
}
