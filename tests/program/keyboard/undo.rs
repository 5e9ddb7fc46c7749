//! The questions and refusals of `rollback` and `retry`. `tests/world/undo.rs` has what the commands store.

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use serde_json::Value;
use tokio::sync::watch;

use super::{CONFIRM, CTRL_C, READY, RESIZE, ROLL_BACK, RUN_HERE, STAGING, Terminal, assert_shows};
use crate::fixture::process::assert_outcome;
use crate::fixture::simulator::FORM;
use crate::fixture::{FILE, Fixture, exit, wait_until};

/// The last `apply` command that an output suggests, without the program's name.
fn last_apply(shown: &str) -> String {
    let (_, options) = shown.rsplit_once("esdb-rollout apply ").expect(shown);
    format!("apply {}", options.lines().next().unwrap())
}

impl Terminal {
    /// Resizes the replica as a script, and returns the update's id.
    fn resizes_the_replica(&self) -> String {
        self.fixture.run_ok(&["apply", "--target-type", "m6i.xlarge", "--nodes", "esdb-4", "--yes"]);
        self.latest()
    }

    /// Types the last `apply` command that was `shown`.
    fn follows(&mut self, shown: &str) -> &mut Self {
        self.runs(&last_apply(shown))
    }

    /// The ID of the latest update.
    pub(super) fn latest(&self) -> String {
        let status: Value = serde_json::from_str(&self.fixture.run_retrying(&["status", "--output", "json"])).unwrap();
        status["update"].as_str().unwrap().to_owned()
    }
}

#[test]
fn a_rollback_that_is_interrupted_and_repeated_goes_back() {
    let mut terminal = Terminal::open();
    terminal.fixture.run_ok(&["apply", "--target-type", "m6i.xlarge", "--nodes", "esdb-1,esdb-4", "--yes"]);

    // Interrupt the rollback once it has changed the type of its first node.
    terminal.runs("rollback").confirms(ROLL_BACK);
    wait_until("the first node", 120, || terminal.resized() < 2);
    terminal.types(CTRL_C).exits(exit::INTERRUPTED);
    let undo = terminal.latest();

    // Every later `rollback` refers to that update, instead of reversing it.
    assert_eq!(terminal.fixture.run_ok(&["rollback"]).trim(), undo, "a colleague's script");
    terminal.runs("rollback").asks(RUN_HERE);
    assert!(terminal.types("no\n").exits(0).contains("To run it: esdb-rollout resume"));
    terminal.runs("rollback").confirms(RUN_HERE).exits(0);
    assert_eq!(terminal.latest(), undo);
    assert_eq!(terminal.resized(), 0);

    // A request without a plan is cancelled, and no older resize takes its place.
    let request = terminal.fixture.run_ok(&["start", "--target-type", "m6i.xlarge"]);
    terminal.runs("rollback").confirms("Cancel it?").exits(0);
    assert!(terminal.fixture.run_ok(&["history", request.trim()]).contains("CancelRequested"));
    terminal.runs("rollback").exits(exit::NOT_RECORDED);
}

#[test]
fn a_rollback_without_an_id_records_nothing_before_its_answer() {
    let mut terminal = Terminal::open();
    let resize = ["apply", "--target-type", "m6i.xlarge", "--gates", "afterFirst", "--by", "bob", "--yes"];
    assert_outcome(terminal.fixture.outcome(&resize), exit::NEEDS_OPERATOR, &[]);
    let resize = terminal.latest();

    let shown = terminal.runs("rollback").asks(ROLL_BACK);
    assert!(terminal.events("RollbackRequested").is_empty(), "{shown}");
    assert_shows(&shown, &[&resize[..8], "by bob", "This returns its nodes to m6i.large"]);
    assert!(terminal.types("no\n").exits(exit::NOT_RECORDED).contains("nothing was changed"));
    assert!(terminal.events("RollbackRequested").is_empty());

    // With an ID, it records first. The question is then only about running it.
    terminal.runs(&format!("rollback {resize}")).asks(RUN_HERE);
    terminal.types("no\n").exits(0);
    assert_eq!(terminal.events("RollbackRequested").len(), 1);

    // A colleague's pause is not lifted before the answer either.
    terminal.fixture.run_ok(&["pause", "--by", "bob"]);
    terminal.runs("rollback").asks(ROLL_BACK);
    assert!(terminal.events("ResumeRequested").is_empty());
    terminal.types("yes\n").exits(0);
    assert_eq!(terminal.resized(), 0);
}

#[test]
fn a_new_update_is_shown_with_the_real_types_before_it_is_stored() {
    let mut terminal = Terminal::open();
    let resize = terminal.resizes_the_replica();
    terminal.fixture.run_ok(&["apply", "--strategy", "restart", "--nodes", "esdb-4", "--yes"]);
    let restart = terminal.latest();

    // Somebody changes the replica's type outside any update.
    terminal.fixture.world().with(|world| {
        let mut instance = world.describe_instances(&[world.instance_of(3).clone()]).unwrap().remove(0);
        instance.instance_type = "r6i.xlarge".into();
        world.follow_instance(3, &instance);
    });

    for line in ["rollback".to_owned(), format!("rollback {resize}")] {
        let shown = terminal.runs(&line).asks(ROLL_BACK);
        // The later update comes first.
        assert_shows(&shown, &["restart of prod", "cannot be undone", "Roll back ada's", "r6i.xlarge → m6i.large"]);
        assert!(terminal.types("no\n").exits(exit::NOT_RECORDED).contains("nothing was changed"));
    }

    // The user is not prompted for credentials.
    terminal.fixture.write("aws.conf", "[default]\ncredential_process = sh -c 'touch asked; false'\n");
    let shown =
        terminal.types("env -u AWS_ACCESS_KEY_ID AWS_CONFIG_FILE=aws.conf esdb-rollout rollback\n").asks(ROLL_BACK);
    assert!(shown.contains("m6i.xlarge → m6i.large"), "{shown}");
    assert!(!terminal.fixture.exists("asked"), "{shown}");
    terminal.types("\n").exits(exit::NOT_RECORDED);

    // The question names a node that is down.
    terminal.fixture.world().with(|world| world.shutdown(0));
    wait_until("gossip to report it", 60, || terminal.fixture.output_of(&["status"]).contains("DOWN"));
    assert!(terminal.runs("rollback").asks(ROLL_BACK).contains("esdb-1 is DOWN"));
    terminal.types("no\n").exits(exit::NOT_RECORDED);

    assert_eq!(terminal.latest(), restart, "no declined rollback was stored");
}

#[test]
fn a_rollback_that_may_be_scripted_gets_no_new_question() {
    let mut terminal = Terminal::open();
    let resize = terminal.resizes_the_replica();
    let assert_stored_and_cancel = |terminal: &Terminal| {
        assert_eq!(terminal.events("UpdateRequested")[0]["data"]["rollbackOf"], *resize);
        terminal.fixture.run_ok(&["cancel"]);
    };

    // `--yes` needs an ID. With one, a session leader only stores the request, as a script does.
    terminal.runs("rollback --yes").exits(exit::NOT_RECORDED);
    terminal.types(&format!("script -qec 'exec esdb-rollout rollback {resize} --yes' /dev/null\n")).exits(0);
    let first = terminal.latest();
    terminal.fixture.run_ok(&["cancel"]);

    // A command in a pasted block stores its request without a question.
    terminal.types(&format!("esdb-rollout rollback {resize}\n(exit 42)")).exits(0);
    terminal.types("\n").exits(exit::PASTED_LINE);
    assert_ne!(terminal.latest(), first);
    assert_stored_and_cancel(&terminal);

    // Like the command of `ssh -t`, it leads its session.
    terminal.types(&format!("script -qec 'exec esdb-rollout rollback {resize}' /dev/null\n")).until(&[RUN_HERE]);
    assert_stored_and_cancel(&terminal);
}

#[test]
fn among_several_clusters_a_command_names_its_cluster_and_refuses_another() {
    let mut terminal = Terminal::open();
    terminal.runs(RESIZE).confirms("Apply this plan?").asks("Approve?");
    assert!(terminal.types("y\n").asks("Approve?").contains("only `yes` confirms"));
    terminal.types("no\n").exits(exit::NEEDS_OPERATOR);
    let resize = terminal.latest();
    terminal.fixture.extend_config(STAGING);

    // The update belongs to prod, so no command acts on it for staging.
    assert_outcome(
        terminal.fixture.outcome(&["rollback", "--cluster", "staging"]),
        exit::NOT_RECORDED,
        &["in progress in staging"],
    );
    let commands = "status watch history report pause resume cancel retry rollback approve";
    for command in commands.split(' ').map(|name| vec![name]).chain([vec!["apply", "--update"]]) {
        let outcome = terminal.fixture.outcome(&[&command, &[&resize[..8], "--cluster", "staging"][..]].concat());
        assert_outcome(outcome, exit::USAGE, &["belongs to cluster prod"]);
    }

    // Without `--cluster`, the question names the cluster, and nothing is recorded before the answer.
    terminal.runs("rollback").asks("Roll back prod, and run the update here?");
    terminal.types("no\n").exits(exit::NOT_RECORDED);
    assert!(terminal.events("RollbackRequested").is_empty());

    terminal.runs("rollback --cluster prod").confirms("Roll back prod, and run the update here?").exits(0);
    assert_eq!(terminal.resized(), 0);
}

#[test]
fn yes_runs_the_update_up_to_its_next_gate_and_the_result_names_what_is_left() {
    let mut terminal = Terminal::open();
    terminal.resizes_the_replica();

    // `approve --yes` needs the gate's revision, and then runs the update to its end.
    terminal
        .runs("apply --target-type m6i.xlarge --nodes esdb-1,esdb-2 --gates afterFirst --yes")
        .exits(exit::NEEDS_OPERATOR);
    terminal.runs("approve --yes").exits(exit::NOT_RECORDED);
    let gate = terminal.gate();
    terminal.runs(&format!("approve --answers {gate} --yes")).exits(0);
    let resize = terminal.latest();

    // The rollback leaves out the replica, which an earlier update resized.
    assert_shows(&terminal.runs("rollback").asks(ROLL_BACK), &["esdb-4 keeps m6i.xlarge"]);
    terminal.types("no\n").exits(exit::NOT_RECORDED);

    // `--yes` does not approve the rollback's own gate.
    terminal.runs(&format!("rollback {resize} --yes")).exits(exit::NEEDS_OPERATOR);
    assert_eq!(terminal.resized(), 2);

    // The result and the status both name the node that is left, with the command that resizes it.
    terminal.runs("pause --yes").exits(0);
    terminal.fixture.run_ok(&["approve", "--yes", "--answers", &terminal.gate()]);
    let left = ["Completed: rollback", "esdb-4 still has m6i.xlarge", "--target-type m6i.large --nodes esdb-4"];
    assert_shows(&terminal.runs("resume --yes").exits(0), &left);
    assert_shows(&terminal.runs("status").exits(0), &left);
    assert_eq!(terminal.resized(), 1);
}

#[test]
fn a_refused_plan_stores_nothing_and_gives_the_fix() {
    let mut terminal = Terminal::open();
    let resize = terminal.resizes_the_replica();

    // The configuration does not allow the old type.
    let allowed = terminal.fixture.read(FILE).replace("voters = 3", "voters = 3\nallowed_types = ['m6i.xlarge']");
    terminal.fixture.write("allowed.toml", allowed);
    let shown = terminal.runs("rollback --config allowed.toml").exits(exit::REFUSED);
    assert!(shown.contains("allowed_types"), "{shown}");
    assert!(!shown.contains("--target-type"), "{shown}");
    assert_eq!(terminal.latest(), resize);

    // A colleague's file lets the worker suspend the group. With a waiver instead, the group would terminate the node.
    terminal.fixture.world().with(|world| _ = world.add_to_group("db", 0..4));
    let shown = terminal.runs("rollback").exits(exit::REFUSED);
    assert_shows(&shown, &["autoScalingGroup", "fix: set auto_scaling_groups"]);
    assert!(!shown.contains("--waive") && !shown.contains("--target-type"), "{shown}");
}

#[test]
fn a_waiver_is_mentioned_only_if_the_update_needed_it_and_is_never_filled_in() {
    const WAIVER: &str = "--waive stopProtection --why agreed";
    let mut terminal = Terminal::open();
    terminal
        .runs(&format!("apply --strategy restart --nodes esdb-1,esdb-4 --gates afterFirst {WAIVER} --yes"))
        .exits(exit::NEEDS_OPERATOR);
    terminal.runs("cancel --yes").exits(0);
    terminal.fixture.world().with(|world| world.facts_mut().instances[0].stop_protected = true);

    // A retry's command leaves out the finished node.
    let shown = terminal.runs("retry").exits(exit::REFUSED);
    let advice = "That command needs --waive; add it only if you accept the risk.";
    assert_shows(&shown, &["stopProtection", "fix:", "freezes apply", "--nodes esdb-1 ", advice]);

    // The suggested command has no waiver, so it is refused until the user adds one.
    assert!(terminal.follows(&shown).exits(exit::REFUSED).contains("stopProtection"));
    let waived = format!("{} --waive stopProtection", last_apply(&shown));
    assert!(terminal.runs(&waived).asks("Apply this plan?").contains("WAIVED"));
}

#[test]
fn a_retry_whose_refusal_offers_a_waiver_names_a_command_that_takes_it() {
    let mut terminal = Terminal::open();
    terminal.runs(&format!("{RESIZE} --why agreed --yes")).exits(exit::NEEDS_OPERATOR);
    terminal.runs("cancel --yes").exits(0);
    terminal.fixture.world().with(|world| world.set_client_token(0, "terraform-1"));

    let shown = terminal.runs("retry").exits(exit::REFUSED);
    let waived = format!("{} --waive infrastructureAsCode", last_apply(&shown));
    assert!(terminal.runs(&waived).asks("Apply this plan?").contains("WAIVED"));
}

#[test]
fn a_scheduled_update_is_neither_cancelled_nor_started_unasked() {
    let mut terminal = Terminal::open();
    let resize = terminal.resizes_the_replica();
    let _worker = terminal.fixture.worker();
    let start = "2099-01-03T02:00:00Z";
    let request =
        ["start", "--strategy", "restart", "--nodes", "esdb-4", "--waive", "stopProtection", "--why", "agreed"];
    terminal.fixture.run_ok(&[&request[..], &["--window", "0 0 29 2 */1h/UTC"]].concat());

    // A `rollback` without an ID cancels the scheduled restart only after a `yes`.
    let shown = terminal.runs("rollback").asks("Cancel it?");
    assert_shows(&shown, &["is no resize", "cancel", &format!("esdb-rollout rollback {}", &resize[..8])]);
    terminal.types("no\n").exits(exit::NOT_RECORDED);
    terminal.runs("rollback --yes").exits(exit::NOT_RECORDED);
    assert!(terminal.events("CancelRequested").is_empty());

    // The resize cannot be rolled back beside it, but the suggested `apply` supersedes it.
    let shown = terminal.runs(&format!("rollback {resize}")).exits(exit::REFUSED);
    assert_shows(&shown, &["clusterBusy", "29 Feb", "esdb-rollout cancel", "--supersede cancels", "freezes apply"]);
    assert!(!shown.contains("adding `--supersede"), "`rollback` has no such option:\n{shown}");
    terminal.follows(&shown).confirms("Apply this plan?").exits(0);
    assert_eq!(terminal.resized(), 0);

    // The command that a refused retry suggests keeps the start time.
    let booked = terminal.fixture.run_ok(&[&request[..], &["--not-before", start]].concat());
    terminal.fixture.run_ok(&["cancel", booked.trim()]);
    assert_eq!(terminal.fixture.outcome(&["watch", booked.trim()]).0, exit::CANCELLED);
    let retry = format!("retry {}", booked.trim());
    terminal.fixture.world().with(|world| world.facts_mut().instances[3].stop_protected = true);
    assert_shows(&terminal.runs(&retry).exits(exit::REFUSED), &[&format!("--not-before {start}")]);

    // So does an accepted retry, which also suggests an `apply` that starts at once.
    terminal.fixture.world().with(|world| world.facts_mut().instances[3].stop_protected = false);
    assert_shows(&terminal.runs(&retry).asks("Retry?"), &["2099", "keeps the start time", "esdb-rollout apply"]);
    let shown = terminal.types("yes\n").exits(0);
    assert!(terminal.follows(&shown).asks("Apply this plan?").contains("can start"));
}

/// Serves EC2 through a proxy, and returns a configuration that uses it. A request waits while `is_open` is false.
/// `refusal` gives the error code for a request, if it is refused.
fn with_ec2_proxy(
    fixture: &Fixture,
    mut is_open: watch::Receiver<bool>,
    refusal: fn(&str) -> Option<&'static str>,
) -> String {
    let ec2 = fixture.ec2();
    let http = fixture.http.clone();
    let respond = move |form: String| async move {
        is_open.wait_for(|is_open| *is_open).await.unwrap();
        if let Some(code) = refusal(&form) {
            let error = format!("<Error><Code>{code}</Code><Message>The proxy refuses.</Message></Error>");
            return (StatusCode::FORBIDDEN, format!("<Response><Errors>{error}</Errors></Response>"));
        }
        let response = http.post(ec2).header(CONTENT_TYPE, FORM).body(form).send().await.unwrap();
        (response.status(), response.text().await.unwrap())
    };

    let listener = fixture.runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    fixture.runtime.spawn(async { axum::serve(listener, axum::Router::new().fallback(respond)).await });

    fixture.read(FILE).replace(&fixture.ec2(), &url)
}

#[test]
fn alone_a_machine_that_cannot_run_the_rollback_stores_nothing() {
    let mut terminal = Terminal::open();
    let resize = terminal.resizes_the_replica();

    // Its credentials have expired.
    let expired = with_ec2_proxy(&terminal.fixture, watch::channel(true).1, |_| Some("ExpiredToken"));
    terminal.fixture.write("expired.toml", expired);
    assert_shows(
        &terminal.runs("rollback --config expired.toml").exits(exit::REFUSED),
        &["ec2Denied", "ExpiredToken", "fix:"],
    );

    // It is the instance that the rollback would stop.
    let replica = terminal.fixture.world().with(|world| world.instance_of(3).clone());
    let shown = terminal
        .types(&format!("env ESDB_ROLLOUT_OWN_INSTANCE={replica} esdb-rollout rollback\n"))
        .exits(exit::REFUSED);
    assert_shows(&shown, &["ownMachine", "fix:"]);
    assert_eq!(terminal.latest(), resize);
}

#[test]
fn with_a_worker_a_refusal_is_shown_as_that_of_this_machine() {
    let mut terminal = Terminal::open();
    terminal.resizes_the_replica();
    let _worker = terminal.fixture.worker();
    terminal.fixture.run_ok(&["start", "--strategy", "scavenge", "--nodes", "esdb-4", "--wait"]);

    // The worker's configuration may differ, so this machine's refusal only changes the question.
    for (setting, code) in
        [("voters = 3\nallowed_types = ['m6i.xlarge']", "typeNotAllowed"), ("voters = 5", "votersDiffer")]
    {
        terminal.fixture.write("different.toml", terminal.fixture.read(FILE).replace("voters = 3", setting));
        let shown = terminal.runs("rollback --config different.toml").asks("Roll back anyway?");
        assert_shows(
            &shown,
            &["m6i.xlarge → m6i.large", "this machine's", code, "fix:", "memoryShrinks", "may reject it too"],
        );
        terminal.types("no\n").exits(exit::NOT_RECORDED);
    }

    // This machine needs no permission to change instances, because the worker runs the rollback.
    let read_only = |form: &str| {
        let is_read = form.contains("Action=Describe") || form.contains("Action=Get");
        (!is_read).then_some("UnauthorizedOperation")
    };
    terminal.fixture.write("reader.toml", with_ec2_proxy(&terminal.fixture, watch::channel(true).1, read_only));
    let shown = terminal.runs("rollback --config reader.toml").asks("Roll back?");
    assert_shows(&shown, &["m6i.xlarge → m6i.large", "stopDenied"]);
    assert!(!shown.contains("fix:"), "{shown}");

    terminal.types("yes\n").exits(0);
    terminal.runs("watch --config reader.toml").exits(0);
    assert_eq!(terminal.resized(), 0);
    assert_eq!(terminal.events("UpdateRequested")[0]["data"]["planDigest"], Value::Null);
}

#[test]
fn input_during_the_checks_is_discarded() {
    let mut terminal = Terminal::open();
    let resize = terminal.resizes_the_replica();
    let (open_ec2, is_open) = watch::channel(false);
    terminal.fixture.write("slow-ec2.toml", with_ec2_proxy(&terminal.fixture, is_open, |_| None));

    // Type `yes` while the checks wait for EC2, and wait for the terminal's echo.
    let shown = terminal.runs("rollback --config slow-ec2.toml").until(&["Checking", READY, CONFIRM]);
    assert!(shown.ends_with("Checking"));
    terminal.types("\nyes\n").until(&["yes"]);

    // The question is still asked, and can still be declined.
    open_ec2.send_replace(true);
    assert!(terminal.asks(ROLL_BACK).contains("m6i.xlarge → m6i.large"));
    terminal.types("no\n").exits(exit::NOT_RECORDED);
    assert_eq!(terminal.latest(), resize);
}
