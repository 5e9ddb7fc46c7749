//! Everyday tasks in an interactive shell on a pseudo-terminal, without a standing worker.

mod consent;
mod doctor;
mod first_resize;
mod follow_up_rules;
mod healthy;
mod record;
mod rehearse;
mod resume;
mod screens;
mod sim_shell;
mod start;
mod tutorial;
mod undo;

use std::io::Write;
use std::process::Stdio;

use esdb_rollout::sim::model::Fault;
use serde_json::Value;

use crate::fixture::process::{Process, send_signal};
use crate::fixture::{FILE, Fixture, exit, wait_for, wait_until};
use crate::support::{VERSION, config};

/// Resizes the replica, `esdb-4`, and then waits for an approval before `esdb-1`.
const RESIZE: &str = "apply --target-type m6i.xlarge --nodes esdb-1,esdb-4 --gates afterFirst";
const RUN_HERE: &str = "Run the update here?";
const RESUME_HERE: &str = "Resume, and run the update here?";
const ROLL_BACK: &str = "Roll back, and run the update here?";
const CONFIRM: &str = " Type `yes` to confirm: ";
/// The end of the shell's prompt, which starts with the last exit code.
const READY: &str = " ready>";
const CTRL_C: &str = "\x03";
const CTRL_D: &str = "\x04";
/// A second cluster, which does not respond.
const STAGING: &str =
    "[clusters.staging]\nseeds = ['127.0.0.1:9']\naws = { region = 'eu-west-1', endpoint = 'http://127.0.0.1:9' }\n";

/// Asserts that the output has these parts in this order, however it is wrapped.
#[track_caller]
fn assert_shows(shown: &str, parts: &[&str]) {
    let unwrapped = Vec::from_iter(shown.split_whitespace()).join(" ");
    let mut rest = unwrapped.as_str();
    for part in parts {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("expected {part:?}:\n{shown}")).1;
    }
}

/// An interactive `bash` whose configuration names a simulated cluster. Its methods read as a user's session: `runs`
/// and `types` send keys, and `asks` and `exits` wait for the output and check how it ends.
struct Terminal {
    shell: Process,
    fixture: Fixture,
    /// The length of the output that has been checked.
    checked_length: usize,
}

impl Terminal {
    fn open() -> Self {
        Self::with_faults(Vec::new())
    }

    fn with_faults(faults: Vec<Fault>) -> Self {
        let mut world = config(VERSION);
        world.faults = faults;
        world.offered_types.push(("r6i.xlarge".into(), "x86_64".into()));
        let fixture = Fixture::with_cluster(world);
        fixture.write(FILE, format!("standing_worker = false\n{}", fixture.read(FILE)));
        Self::in_home_of(fixture)
    }

    fn in_home_of(fixture: Fixture) -> Self {
        let line = format!("stty cols 80 rows 40; exec env --default-signal PS1='exit $?{READY}' bash --norc -i");
        let script = fixture.program("script", &["-qec", &line, "/dev/null"]).env("TERM", "xterm").env("NO_COLOR", "1");
        let mut terminal = Self { shell: script.stdin(Stdio::piped()).spawn("terminal"), fixture, checked_length: 0 };

        // Wait for the first prompt.
        terminal.exits(0);
        terminal
    }

    fn types(&mut self, keys: &str) -> &mut Self {
        self.shell.child.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
        self
    }

    /// Types an `esdb-rollout` command, which first writes its process ID to the file `pid`.
    fn runs(&mut self, line: &str) -> &mut Self {
        self.types(&format!("(echo $BASHPID >pid; exec esdb-rollout {line})\n"))
    }

    /// The new output, up to the first of `marks`.
    #[track_caller]
    fn until(&mut self, marks: &[&str]) -> String {
        let shown = wait_for(&marks.join(" or "), 180, || {
            let new = self.shell.log().split_off(self.checked_length);
            let end = marks.iter().filter_map(|mark| Some(new.find(mark)? + mark.len())).min()?;
            Some(new[..end].to_owned())
        });
        self.checked_length += shown.len();
        shown
    }

    /// The output up to the next question or exit, which must end with `expected`. A redrawn question does not count.
    #[track_caller]
    fn next(&mut self, expected: &str) -> String {
        let shown = self.until(&[CONFIRM, READY]);
        // Only a question's first appearance has an empty line above it.
        let follows_empty_line = shown.rsplit_once('\n').is_some_and(|(above, _)| above.ends_with("\n\r"));
        if shown.ends_with(CONFIRM) && !follows_empty_line {
            return shown + &self.next(expected);
        }

        assert!(shown.ends_with(expected), "expected {expected:?}:\n{shown}");
        shown
    }

    #[track_caller]
    fn asks(&mut self, question: &str) -> String {
        self.next(&format!("{question}{CONFIRM}"))
    }

    #[track_caller]
    fn exits(&mut self, code: i32) -> String {
        self.next(&format!("exit {code}{READY}"))
    }

    #[track_caller]
    fn confirms(&mut self, question: &str) -> &mut Self {
        self.asks(question);
        self.types("yes\n")
    }

    /// Sends a signal to the command that [`Self::runs`] started last.
    fn signals(&self, name: &str) {
        send_signal(self.fixture.read("pid").trim().parse().unwrap(), name);
    }

    fn kills(&mut self) {
        self.signals("KILL");
        self.exits(exit::KILLED);
    }

    /// Runs a command twice, and ends it at its question: with Ctrl-C after `yes` without Enter, and with `kill -9`.
    #[track_caller]
    fn abandons(&mut self, line: &str, question: &str) {
        self.runs(line).asks(question);
        self.types("yes").types(CTRL_C).exits(exit::INTERRUPTED);
        self.runs(line).asks(question);
        self.kills();
    }

    /// The events of one type in the latest update.
    fn events(&self, event_type: &str) -> Vec<Value> {
        let lines = self.fixture.run_retrying(&["history", "--output", "json"]);
        let events = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        events.filter(|event| event["type"] == event_type).collect()
    }

    /// The revision of the latest gate, as `approve --answers` takes it.
    fn gate(&self) -> String {
        self.events("ApprovalAwaited").last().unwrap()["revision"].to_string()
    }

    /// The number of nodes that have the type `m6i.xlarge`.
    fn resized(&self) -> usize {
        self.fixture.world().with(|world| (0..4).filter(|n| world.instance_type(*n) == "m6i.xlarge").count())
    }
}

#[test]
fn one_command_resizes_with_an_approval_and_one_undoes_that() {
    let mut terminal = Terminal::open();

    // A `yes` that is typed before the gate's question does not approve it.
    terminal.runs(RESIZE).confirms("Apply this plan?").until(&["running"]);
    terminal.types("yes\n");
    assert!(terminal.asks("Approve?").contains("approval required before esdb-1 (gate afterFirst)"));
    assert_eq!(terminal.events("ApprovalGranted").len(), 0, "earlier input is no answer");
    assert_eq!(terminal.resized(), 1, "earlier input is no answer");

    // A `yes` at the question does, and the same process continues.
    terminal.types("yes\n").exits(0);
    assert_eq!(terminal.events("WorkerAssigned").len(), 1, "one worker kept running");
    assert_eq!(terminal.resized(), 2, "one worker kept running");
    assert!(terminal.events("ApprovalGranted")[0].to_string().contains("ada"));

    let plan = terminal.runs("plan --target-type m6i.large").exits(0);
    assert!(plan.contains("m6i.xlarge → m6i.large  load") && plan.contains("in total"), "{plan}");

    // The rollback shows its plan, and starts only after a complete `yes`.
    let question = "Roll back, and run the update here?";
    terminal.abandons("rollback", question);
    let shown = terminal.runs("rollback").asks(question);
    assert_shows(
        &shown,
        &["m6i.xlarge → m6i.large", "freezes", "Without an answer in 15 minutes, nothing is changed."],
    );
    assert!(terminal.types("y\n").asks(question).contains("only `yes` confirms"));
    terminal.types("no\n").exits(exit::NOT_RECORDED);

    // An approval from another process withdraws the question at the rollback's gate.
    terminal.runs("rollback").confirms(question).asks("Approve?");
    terminal.fixture.run_ok(&["approve", "--answers", &terminal.gate()]);
    assert!(terminal.exits(0).contains("the question is withdrawn"));
    assert_eq!(terminal.resized(), 0);

    assert!(terminal.runs("rollback").exits(exit::NOT_RECORDED).contains("already rolled back"));
}

#[test]
fn scripts_are_not_asked_and_one_command_continues() {
    let mut terminal = Terminal::open();

    // Input that is typed ahead confirms the plan, but the gate then asks no question.
    terminal.runs(RESIZE).types("yes\n").asks("Apply this plan?");
    terminal.exits(exit::NEEDS_OPERATOR);

    // An interrupted question approves nothing.
    terminal.runs(RESIZE).confirms("Continue this update?").asks("Approve?");
    terminal.types(CTRL_C).exits(exit::INTERRUPTED);
    terminal.abandons("approve", "Approve, and run the update here?");
    assert!(terminal.events("ApprovalGranted").is_empty());

    // While another step remains, there is no offer.
    terminal.runs("resume").exits(0);
    terminal.runs("pause").exits(0);
    terminal.runs("approve").confirms("Approve?").exits(0);

    // There is no offer in a script, in CI or in a pipeline.
    terminal.fixture.write("job.sh", "esdb-rollout resume\nexit $?\n");
    for line in ["bash job.sh", "CI=true esdb-rollout resume", "esdb-rollout resume | cat"] {
        terminal.types(&format!("{line}\n")).exits(0);
    }

    // Nor is there one in a pasted block, or if a standing worker is expected.
    terminal.types("esdb-rollout resume\n(exit 42)").exits(0);
    terminal.types("\n").exits(exit::PASTED_LINE);
    terminal.fixture.write("worker.toml", terminal.fixture.configuration());
    terminal.runs("resume --config worker.toml").exits(0);

    // The credentials are loaded only after the `yes`. Without them, this process does not lease the update.
    let leases = terminal.events("WorkerAssigned").len();
    terminal.fixture.write("aws.conf", "[default]\ncredential_process = sh -c 'touch asked; false'\n");
    terminal.types("env -u AWS_ACCESS_KEY_ID AWS_CONFIG_FILE=aws.conf esdb-rollout resume\n").asks(RESUME_HERE);
    assert!(!terminal.fixture.exists("asked"));
    assert!(terminal.types("yes\n").exits(exit::UNREACHABLE).contains("the command is stored, but"));
    assert_eq!(terminal.events("WorkerAssigned").len(), leases);
    assert!(terminal.fixture.exists("asked"));

    // After an abandoned offer, one command still completes the update.
    terminal.abandons("resume", RESUME_HERE);
    terminal.runs("resume").confirms(RESUME_HERE).exits(0);
    assert_eq!(terminal.resized(), 2);
}

#[test]
fn one_command_rolls_back_after_apply_was_killed_at_its_question() {
    let mut terminal = Terminal::open();
    terminal.runs(RESIZE).confirms("Apply this plan?").asks("Approve?");
    terminal.kills();

    // The lease expires while this question does. A session leader may be a script, so it has less time.
    terminal.types("script -qec 'exec esdb-rollout approve' /dev/null\n").until(&[CONFIRM]);
    let prompt = format!("exit {}", exit::NOT_RECORDED);
    assert_shows(&terminal.until(&[READY]), &["no answer within 30 s", "--answers", &prompt]);

    terminal.runs("rollback").confirms(ROLL_BACK).exits(0);
    assert_eq!(terminal.events("ApprovalGranted").len(), 0);
    assert_eq!(terminal.resized(), 0);
    assert!(terminal.runs("rollback").exits(exit::NOT_RECORDED).contains("already rolled back"));

    // A retry would undo the rollback, so it warns, and `--yes` alone does not confirm it.
    assert!(terminal.runs("retry").asks("Retry, and run the update here?").contains("was ROLLED BACK"));
    terminal.types("no\n").exits(exit::NOT_RECORDED);
    assert_shows(
        &terminal.runs("retry --yes").exits(exit::NOT_RECORDED),
        &["ROLLED BACK", "--yes needs the ID", "esdb-rollout retry "],
    );
    assert_eq!(terminal.resized(), 0);
}

#[test]
fn one_command_each_cancels_retries_and_approves() {
    let mut terminal = Terminal::open();
    let resize = RESIZE.replace("esdb-1", "esdb-1,esdb-2");

    // A declined gate and a timeout at the gate both leave the update unfinished.
    terminal.runs(&resize).confirms("Apply this plan?").asks("Approve?");
    terminal.types("no\n").exits(exit::NEEDS_OPERATOR);
    terminal.runs(&format!("{resize} --timeout 5")).confirms("Continue this update?").asks("Approve?");
    terminal.exits(exit::TIMED_OUT);

    // The cancellation is recorded at once, and takes effect when a process runs the update.
    terminal.runs("cancel").asks(RUN_HERE);
    terminal.types(CTRL_D).exits(0);
    terminal.abandons(RESIZE, "Finish that cancellation first?");
    assert!(terminal.runs("cancel").confirms(RUN_HERE).exits(0).contains("4 of 4 nodes in service"));
    assert_eq!(terminal.events("UpdateCancelled").len(), 1);
    assert_eq!(terminal.resized(), 1);

    // The retry resizes the other two nodes. An empty answer declines its gate.
    terminal.runs("retry").confirms("Retry, and run the update here?").asks("Approve?");
    terminal.types("\n").exits(exit::NEEDS_OPERATOR);
    terminal.runs("approve").confirms("Approve, and run the update here?").exits(0);
    assert_eq!(terminal.resized(), 3);

    // A rollback of the retry leaves out the node that the cancelled update resized.
    let shown = terminal.runs("rollback").asks(ROLL_BACK);
    assert!(shown.contains("esdb-4 keeps m6i.xlarge"), "{shown}");
}

#[test]
fn a_member_that_dies_during_the_question_is_reported() {
    let mut terminal = Terminal::open();
    terminal.runs(RESIZE).confirms("Apply this plan?").asks("Approve?");

    terminal.fixture.world().with(|world| world.shutdown(0));
    terminal.until(&["MemberDown"]);
    terminal.until(&[CONFIRM]);

    terminal.types("no\n").exits(exit::NODE_DOWN);
}

#[test]
fn a_command_that_cannot_run_here_is_refused_unless_a_worker_was_heard() {
    let mut terminal = Terminal::open();
    let undefined = ["commandUnknown", "no [commands.patch]", "docs/how-to/patch.md"];
    for command in ["plan", "apply"] {
        assert_shows(&terminal.runs(&format!("{command} --run patch")).exits(exit::REFUSED), &undefined);
    }

    let config = terminal.fixture.read(FILE);
    terminal.fixture.extend_config("[commands.patch]\ncommand = ['/missing']\nrestarts = 'nothing'\n");
    assert_shows(&terminal.runs("apply --run patch --yes").exits(exit::REFUSED), &["commandRefused", "doctor"]);
    assert!(terminal.fixture.output_of(&["list"]).contains("no updates"));

    terminal.fixture.write(FILE, config);
    terminal.fixture.run_ok(&["init"]);
    let _worker = terminal.fixture.worker();
    let warning = ["no [commands.patch]", "will be rejected, unless another worker defines it", "docs/how-to/patch.md"];
    wait_until("a heartbeat", 60, || terminal.fixture.outcome(&["plan", "--run", "patch"]).0 == 0);
    assert_shows(&terminal.runs("apply --run patch").asks("Apply this plan?"), &warning);
    assert_shows(&terminal.types("yes\n").exits(exit::REFUSED), &["commandUnknown"]);
}

#[test]
fn unverified_data_is_not_approved_at_a_prompt() {
    let mut terminal = Terminal::open();
    terminal.fixture.world().with(|world| world.shutdown(0));
    wait_until("gossip to report it", 60, || terminal.fixture.output_of(&["status"]).contains("DOWN"));

    let shown = terminal
        .runs("apply --target-type m6i.xlarge --nodes esdb-1,esdb-3")
        .confirms("Apply this plan?")
        .exits(exit::NEEDS_OPERATOR);
    assert!(shown.contains("dataUnknown") && shown.contains("--answers"), "{shown}");
    assert!(!shown.rsplit("Next:").next().unwrap().contains("Then:"), "`approve` offers to run it:\n{shown}");

    assert!(terminal.runs("approve").exits(exit::NOT_RECORDED).contains("--answers"));
}
