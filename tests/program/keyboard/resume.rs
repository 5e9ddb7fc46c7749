//! What `resume` asks and stores, for an update that no process runs. `INSTA_UPDATE=always` rewrites the snapshots.

use super::{CONFIRM, CTRL_C, CTRL_D, READY, RESUME_HERE, RUN_HERE, STAGING, Terminal, assert_shows};
use crate::fixture::screen::{masked, of_command, render};
use crate::fixture::{exit, wait_until};

const TWO_NODES: [&str; 6] = ["apply", "--target-type", "m6i.xlarge", "--nodes", "esdb-1,esdb-4", "--yes"];

impl Terminal {
    /// Starts a resize of two nodes, and returns once the first is out of service.
    fn stops_the_replica(&mut self) -> &mut Self {
        self.runs(&TWO_NODES.join(" ")).until(&["stopping"]);
        self
    }

    /// A resize that Ctrl-C has paused after the first of two nodes.
    fn with_a_paused_resize() -> Self {
        let mut terminal = Self::open();
        terminal.stops_the_replica().types(CTRL_C).exits(exit::INTERRUPTED);
        terminal
    }

    /// The screen of a `resume` whose question is answered with `no`.
    #[track_caller]
    fn declines_resume(&mut self, question: &str, code: i32) -> String {
        let shown = self.runs("resume").asks(question) + &self.types("no\n").exits(code);
        masked(&of_command(&shown))
    }

    fn resumptions(&self) -> usize {
        self.events("ResumeRequested").len()
    }
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn only_yes_resumes_and_only_the_update_that_was_shown() {
    let mut terminal = Terminal::with_a_paused_resize();

    // `no`, Ctrl-C, a kill, `y` and the end of the input all leave the update paused.
    insta::assert_snapshot!("declined", terminal.declines_resume(RESUME_HERE, exit::NOT_RECORDED));
    terminal.abandons("resume", RESUME_HERE);
    terminal.runs("resume").asks(RESUME_HERE);
    terminal.types("y\n").asks(RESUME_HERE);
    terminal.types(CTRL_D).exits(exit::NOT_RECORDED);

    // So does a `yes`, if a colleague has paused the update again during the question.
    terminal.runs("resume").asks(RESUME_HERE);
    terminal.fixture.run_ok(&["pause", "--why", "month-end run"]);
    assert_shows(
        &terminal.types("yes\n").exits(exit::NOT_RECORDED),
        &["changed during the question", "esdb-rollout history"],
    );
    assert_eq!(terminal.resumptions(), 0);
    assert_eq!(terminal.resized(), 1);

    // An undisturbed `yes` resumes the update, and runs it to its end.
    terminal.runs("resume --why 'all clear'").confirms(RESUME_HERE).exits(0);
    let resumptions = terminal.events("ResumeRequested");
    assert_eq!(resumptions.len(), 1);
    assert_eq!(terminal.resized(), 2);
    assert_eq!(resumptions[0]["data"], serde_json::json!({ "by": "ada", "why": "all clear" }));
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn silence_and_what_may_be_a_script_resume_without_running() {
    let mut terminal = Terminal::with_a_paused_resize();

    // The question expires.
    let unanswered = terminal.runs("resume").asks(RESUME_HERE) + &terminal.exits(0);
    insta::assert_snapshot!("unanswered", masked(&of_command(&unanswered)));
    assert_eq!(terminal.resumptions(), 1);

    // The command is part of a pasted block.
    terminal.fixture.run_ok(&["pause"]);
    terminal.types("esdb-rollout resume\n(exit 42)").exits(0);
    terminal.types("\n").exits(exit::PASTED_LINE);
    assert_eq!(terminal.resumptions(), 2);

    // Like the command of `ssh -t`, it leads its session.
    terminal.fixture.run_ok(&["pause"]);
    let shown = terminal.types("script -qec 'exec esdb-rollout resume' /dev/null\n").until(&[CONFIRM]);
    assert_shows(&shown, &["the command is stored", RUN_HERE]);
    terminal.types("no\n").exits(0);
    assert_eq!(terminal.resumptions(), 3);

    // With `--yes`, it gets no offer, and so does not advise itself.
    let shown = terminal.types("script -qec 'exec esdb-rollout resume --yes' /dev/null\n").exits(0);
    assert_shows(&shown, &["Next: esdb-rollout apply --update"]);
    assert_eq!(terminal.resized(), 1);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn one_resume_completes_a_resize_that_was_killed_with_a_voter_down() {
    let mut terminal = Terminal::open();
    terminal.runs("apply --target-type m6i.xlarge --nodes esdb-1 --yes").until(&["stopping"]);
    terminal.kills();
    wait_until("the lease to expire", 90, || terminal.fixture.output_of(&["status"]).contains("noWorker"));
    assert_shows(&terminal.runs("status").exits(0), &["Next: esdb-rollout resume", "Or: only", "apply --recover"]);
    assert!(terminal.fixture.output_of(&["status"]).contains("Next: bring the node back"), "a pipe");

    // Before a `yes`, nothing is recorded or started.
    let before = terminal.fixture.run_ok(&["history", "--output", "json"]);
    let declined = terminal.declines_resume(RESUME_HERE, exit::NOT_RECORDED);
    assert_shows(&declined, &["esdb-1 is DOWN", "3 of 4 nodes", "nothing was changed; to bring esdb-1 back"]);
    assert_eq!(terminal.fixture.run_ok(&["history", "--output", "json"]), before);
    assert_eq!(terminal.fixture.world().with(|world| world.instance_state(0).to_string()), "stopped");

    // Nothing about the takeover stays on the screen.
    let result = render(&terminal.runs("resume").confirms(RESUME_HERE).exits(0));
    assert!(result.starts_with("yes\nCompleted: "), "{result}");
    assert_eq!(terminal.resized(), 1);
    assert_eq!(terminal.resumptions() + terminal.events("CommandRefused").len(), 0);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn a_yes_starts_the_stopped_voter_although_the_quorum_was_lost_during_the_question() {
    let mut terminal = Terminal::open();
    terminal.runs("apply --target-type m6i.xlarge --nodes esdb-1 --yes").until(&["stopping"]);
    terminal.kills();
    wait_until("the lease to expire", 90, || terminal.fixture.output_of(&["status"]).contains("noWorker"));

    terminal.runs("resume").asks(RESUME_HERE);
    let world = terminal.fixture.world().clone();
    let state_of = |n| world.with(|w| w.instance_state(n).to_string());
    world.with(|w| w.stop_instances(&[w.instance_of(1).clone()])).unwrap();
    wait_until("the loss of the quorum", 60, || state_of(1) == "stopped" && world.with(|w| w.leader()).is_none());
    assert_eq!(state_of(0), "stopped");

    let shown = terminal.types("yes\n").until(&["nothing has to be recorded", READY]);
    assert!(!shown.ends_with(READY), "{shown}");

    // A process without the lease first waits for a minute without writes.
    wait_until("the start of the update's voter", 180, || state_of(0) != "stopped");
    terminal.kills();
    assert_eq!(state_of(1), "stopped");
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn resume_runs_a_queued_a_parked_and_a_cancelled_update_but_approves_nothing() {
    let mut terminal = Terminal::open();
    let drain = format!("['test', '-e', '{}']", terminal.fixture.path("drains"));
    terminal.fixture.extend_config("[clusters.prod.hooks]\nbefore_node = 'drain'\n");
    terminal.fixture.extend_config(&format!("[commands.drain]\ncommand = {drain}\nrestarts = 'nothing'\n"));
    terminal.fixture.run_ok(&["init"]);
    let first = terminal.fixture.run_ok(&["start", "--target-type", "m6i.xlarge", "--gates", "afterFirst"]);
    insta::assert_snapshot!("queued", masked(&of_command(&terminal.runs("status").exits(0))));

    let parked = terminal.runs("resume").confirms(RESUME_HERE).exits(exit::NEEDS_OPERATOR);
    assert_shows(&parked, &["Parked: ", "Next: fix the cause", "Then: esdb-rollout resume", "Or: to skip"]);

    // Each of two requests names the other.
    let later = terminal.fixture.run_ok(&["start", "--target-type", "m6i.2xlarge"]);
    let later = later.trim();
    assert_shows(&terminal.runs(&format!("resume {later}")).exits(exit::NOT_RECORDED), &["is ahead of it"]);
    assert_shows(&terminal.runs(&format!("resume {}", first.trim())).asks(RESUME_HERE), &["requestQueued"]);
    terminal.types("no\n").exits(exit::NOT_RECORDED);
    terminal.fixture.run_ok(&["cancel", later]);

    terminal.fixture.write("drains", "");
    terminal.runs("resume").confirms(RESUME_HERE).asks("Approve?");
    terminal.types("no\n").exits(exit::NEEDS_OPERATOR);
    assert_shows(&terminal.runs("resume").exits(exit::NOT_RECORDED), &["nothing was changed", "esdb-rollout approve"]);

    terminal.fixture.run_ok(&["cancel"]);
    terminal.runs("resume").confirms(RESUME_HERE).exits(0);
    assert_eq!(terminal.events("UpdateCancelled").len(), 1);
    assert_eq!(terminal.resumptions() + terminal.events("CommandRefused").len(), 0);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn after_a_kill_a_question_names_the_stopped_node_and_whether_the_update_is_paused() {
    let mut terminal = Terminal::open();
    terminal.stops_the_replica().kills();
    wait_until("the lease to expire", 90, || terminal.fixture.output_of(&["status"]).contains("noWorker"));

    // A `yes` does not lift a pause that it has not seen.
    terminal.runs("resume").asks(RESUME_HERE);
    terminal.fixture.run_ok(&["pause"]);
    assert_shows(&terminal.types("yes\n").exits(exit::NOT_RECORDED), &["changed during the question"]);

    let declined = terminal.declines_resume(RESUME_HERE, exit::NOT_RECORDED);
    let recovery = "to bring esdb-4 back: esdb-rollout apply --recover";
    assert_shows(&declined, &["esdb-4 is DOWN", "paused by ", "stays paused", recovery]);
    assert_eq!(terminal.resumptions(), 0);

    // With several clusters, `rollback` asks too. In a pasted block, its question stays unanswered.
    terminal.fixture.extend_config(STAGING);
    let parts = ["esdb-4 was out of service", "not confirmed", "to bring esdb-4 back: esdb-rollout apply --recover"];
    let question = terminal.runs("rollback").asks("Roll back prod, and run the update here?");
    assert_shows(&(question + &terminal.types("no\n").exits(exit::NOT_RECORDED)), &parts);
    assert_shows(&terminal.types("esdb-rollout rollback\n(exit 42)").exits(exit::NOT_RECORDED), &parts);
}
