//! No command ends or continues an update against what another operator has asked for.

use super::{RESIZE, RESUME_HERE, Terminal, assert_shows};
use crate::fixture::process::assert_outcome;
use crate::fixture::{FILE, exit, wait_until};

const CHANGED: [&str; 1] = ["changed during the question"];

#[test]
fn a_rollback_without_an_id_asks_before_it_ends_a_resize_that_has_not_started() {
    let mut terminal = Terminal::open();
    terminal.fixture.run_retrying(&["init"]);
    terminal.fixture.run_ok(&["freeze", "--until", "1h"]);
    terminal.fixture.run_ok(&["start", "--target-type", "m6i.xlarge", "--gates", "afterFirst", "--by", "bob"]);

    // It is queued.
    let preview = ["by bob", "has changed no node yet, so `rollback` would cancel it", "FROZEN"];
    let question = terminal.runs("rollback").asks("Cancel it?");
    assert_shows(&question, &preview);
    assert_shows(&question, &["Without an answer in 15 minutes"]);
    terminal.types("no\n").exits(exit::NOT_RECORDED);

    // `--yes` and a pasted block are no answer.
    let refusal =
        [&preview[..], &["nothing was changed", "resize of prod to m6i.xlarge: esdb-rollout cancel"]].concat();
    assert_shows(&terminal.runs("rollback --yes").exits(exit::NOT_RECORDED), &refusal);
    assert_shows(&terminal.types("esdb-rollout rollback\n(exit 42)").exits(exit::NOT_RECORDED), &refusal);
    terminal.types("\n").exits(exit::PASTED_LINE);

    // It is frozen, and starts during the question.
    let _worker = terminal.fixture.worker();
    wait_until("the plan", 60, || !terminal.events("UpdatePlanned").is_empty());
    assert_shows(&terminal.runs("rollback").asks("Cancel it?"), &preview);
    terminal.fixture.run_ok(&["thaw"]);
    wait_until("the first node", 60, || !terminal.events("NodeSelected").is_empty());
    let advice = format!("esdb-rollout rollback {}", &terminal.latest()[..8]);
    assert_shows(&terminal.types("yes\n").exits(exit::NOT_RECORDED), &["resize has started", "is running", &advice]);
    assert_eq!(terminal.events("CancelRequested").len(), 0);
    assert_eq!(terminal.events("RollbackRequested").len(), 0);
}

#[test]
fn a_yes_for_an_update_that_has_been_superseded_names_its_successor() {
    let mut terminal = Terminal::open();
    terminal.fixture.run_retrying(&["init"]);
    let _worker = terminal.fixture.worker();

    // Supersedes the latest update while the terminal shows a question about it, and then answers `yes`.
    let supersede_and_confirm = |terminal: &mut Terminal, options: &[&str]| {
        let old = terminal.latest();
        let start = ["start", "--target-type", "m6i.xlarge", "--supersede", &old];
        let new = terminal.fixture.run_ok(&[&start, options].concat());
        wait_until("its end", 60, || terminal.fixture.run_ok(&["history", &old]).contains("UpdateSuperseded"));

        let advice = format!("esdb-rollout status {}", &new[..8]);
        assert_shows(
            &terminal.types("yes\n").exits(exit::REFUSED),
            &["superseded during the question", "did nothing", &advice],
        );
    };

    // The question of `rollback`, about a scheduled update.
    terminal.fixture.run_ok(&["start", "--target-type", "m6i.xlarge", "--window", "0 0 29 2 */1h/UTC"]);
    assert_shows(&terminal.runs("rollback").asks("Cancel it?"), &["29 Feb"]);
    supersede_and_confirm(&mut terminal, &["--gates", "afterFirst"]);

    // The question of `approve`, about its successor.
    wait_until("the gate", 120, || !terminal.events("ApprovalAwaited").is_empty());
    terminal.runs("approve").asks("Approve?");
    supersede_and_confirm(&mut terminal, &["--window", "0 0 29 2 */1h/UTC"]);
}

#[test]
fn a_repeated_job_does_not_lift_an_operators_pause() {
    let job = ["apply", "--target-type", "m6i.xlarge", "--nodes", "esdb-1,esdb-4", "--yes"];
    let mut terminal = Terminal::open();

    // The job is terminated during its first node.
    terminal.runs(&job.join(" ")).until(&["stopping"]);
    terminal.signals("TERM");
    terminal.exits(exit::INTERRUPTED);

    // An operator's pause blocks the job, both before and after a recovery.
    let pause = terminal.fixture.command(&["pause", "--why", "incident"]).env("USER", "bob").outcome();
    assert_outcome(pause, 0, &["the command is stored"]);
    assert_outcome(terminal.fixture.outcome(&job), exit::NEEDS_OPERATOR, &["paused by bob: incident"]);
    terminal.fixture.run_ok(&["apply", "--recover"]);
    assert_eq!(terminal.events("UpdatePaused").last().unwrap()["data"]["by"], "bob");
    assert_outcome(terminal.fixture.outcome(&job), exit::NEEDS_OPERATOR, &["paused by bob: incident"]);
    assert_eq!(terminal.resized(), 1);

    assert_shows(&terminal.runs("resume").asks(RESUME_HERE), &["paused by bob: incident"]);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_late_yes_neither_lifts_a_pause_nor_runs_what_a_worker_has_taken_over() {
    let mut terminal = Terminal::open();
    terminal.runs(&format!("{RESIZE} --yes")).exits(exit::NEEDS_OPERATOR);
    let resize = terminal.latest();

    // A colleague pauses the update during the question.
    let approve = "Approve, and run the update here?";
    terminal.runs("approve").asks(approve);
    terminal.fixture.run_ok(&["pause"]);
    assert_shows(&terminal.types("yes\n").exits(exit::NOT_RECORDED), &CHANGED);
    assert!(terminal.events("ApprovalGranted").is_empty());
    terminal.runs("cancel --yes").exits(0);

    // A colleague requests the same rollback, and pauses it.
    let roll_back = "Roll back, and run the update here?";
    terminal.runs("rollback").asks(roll_back);
    terminal.fixture.run_ok(&["rollback", &resize]);
    let undo = terminal.latest();
    terminal.fixture.run_ok(&["pause", &undo]);
    assert_shows(&terminal.types("yes\n").exits(exit::NOT_RECORDED), &CHANGED);
    assert!(!terminal.fixture.run_ok(&["history", &undo]).contains("ResumeRequested"));
    terminal.fixture.run_ok(&["cancel", &undo]);

    // A standing worker starts during the question, so the request is left to it.
    terminal.runs(&format!("rollback {resize}")).asks(roll_back);
    terminal.fixture.write(FILE, terminal.fixture.configuration());
    let _worker = terminal.fixture.worker();
    wait_until("the worker", 60, || terminal.fixture.run_ok(&["history", &undo]).contains("UpdateCancelled"));
    assert_shows(&terminal.types("yes\n").exits(0), &["a new update was requested", "esdb-rollout watch"]);
}
