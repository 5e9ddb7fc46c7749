//! The README's three commands in an empty directory, and `apply` under real signals. `tests/world/apply.rs` covers
//! the interruptions that take minutes, in virtual time.

use std::fs;
use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use esdb_rollout::esdb::{Credentials, EventStoreLog, StoreConfig};
use esdb_rollout::ports::{EventLog, StoredEvent};
use serde_json::Value;

use crate::fixture::process::{Process, send_signal};
use crate::fixture::{FILE, Fixture, PROGRAM, exit, wait_until};

const README: &str = include_str!("../../README.md");
const RESIZE: [&str; 3] = ["apply", "--target-type", "m6i.xlarge"];
const TIMEOUT_SECONDS: u64 = 180;

/// A simulated cluster of three voters, with additional options of `sim`.
fn configured(options: &str) -> Fixture {
    let mut fixture = Fixture::with_sim(&format!("--seed 5 --speed 15 --replicas 0 {options}"));
    fixture.set_aws_env();
    fixture
}

/// Like [`configured`], with an empty home directory.
fn unconfigured(options: &str) -> Fixture {
    let fixture = configured(options);
    fs::remove_file(fixture.path(FILE)).unwrap();
    fixture
}

/// What happens to the output of `apply` once it has stopped a voter.
#[derive(PartialEq)]
enum Streams {
    Open,
    Closed,
}

/// Starts `apply --yes`, and returns once it has stopped a voter.
fn stops_a_voter(fixture: &Fixture, streams: Streams) -> Process {
    let apply = fixture.command(&RESIZE).args(&["--yes"]);
    let apply = if streams == Streams::Closed { apply.stdout(Stdio::piped()).stderr(Stdio::piped()) } else { apply };
    let mut apply = apply.spawn("apply");
    wait_until("a stopped voter", TIMEOUT_SECONDS, || count(fixture, "instanceState", "running") < 3);
    drop((apply.child.stdout.take(), apply.child.stderr.take()));
    apply
}

/// EC2's description of all instances.
fn instances(fixture: &Fixture) -> String {
    fixture.call_ec2("DescribeInstances").split_once("<reservationSet>").expect("a description").1.to_owned()
}

/// The number of instances whose `element` contains `text`.
fn count(fixture: &Fixture, element: &str, text: &str) -> usize {
    let instances = instances(fixture);
    let start = format!("<{element}>");
    let end = format!("</{element}>");
    let contents = instances.split(&start).skip(1).filter_map(|after| after.split(&end).next());
    contents.filter(|content| content.contains(text)).count()
}

/// Asserts that every instance runs, that `resized` have the new type, and that only those were stopped, once each.
#[track_caller]
fn assert_running(fixture: &Fixture, resized: usize) {
    let (_, history) = fixture.outcome(&["history", "--output", "json"]);
    let events = history.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let stops = events.filter(|event| event["type"] == "InstanceStopRequested").count();

    assert_eq!(count(fixture, "instanceState", "running"), 3);
    assert_eq!(count(fixture, "instanceType", "m6i.xlarge"), resized);
    assert_eq!(stops, resized);
    assert!(!instances(fixture).contains("esdb-rollout:update"), "no fencing tag is left");
}

/// The stream and revision of every event, including metadata and ACLs, but not the simulator's own load.
fn events(fixture: &Fixture) -> Vec<String> {
    let admin = fs::read_to_string(fixture.scratch("tls/sim-admin.cred")).ok();
    let login = admin.as_deref().and_then(|line| line.trim_end().split_once(':'));
    let config = StoreConfig {
        connection: format!("esdb+discover://{}?tls={}", fixture.node(1), admin.is_some()),
        ca_file: admin.as_ref().map(|_| fixture.scratch("tls/sim-ca.pem").into()),
        credentials: login.map(|(user, password)| Credentials::new(user.to_owned(), password.to_owned())),
        connection_name: "test".into(),
    };
    let runtime = &fixture.runtime;
    let log = runtime.block_on(async { EventStoreLog::new(config).unwrap() });

    // On a busy machine, a read can time out and return only the newest events.
    let reads = (0..20).filter_map(|_| runtime.block_on(log.read_back(&[""], 100_000, 100_000)).ok());
    let is_complete = |events: &Vec<StoredEvent>| events.iter().any(|e| is_load(e) && e.revision.0 == 0);
    let events = reads.map(|(events, _)| events).find(is_complete).expect("the whole log is read");
    events.iter().filter(|event| !is_load(event)).map(|e| format!("{}@{}", e.stream, e.revision)).collect()
}

fn is_load(event: &StoredEvent) -> bool {
    event.stream.as_str().starts_with("load-")
}

/// The README's three commands, for a node at `address`.
fn readme_commands(address: &str) -> [Vec<&str>; 3] {
    let lines = README.lines().filter_map(|line| line.strip_prefix("esdb-rollout ")).take(3);
    let word = |word: &'static str| if word.contains("example.com") { address } else { word };
    let commands = lines.map(|line| line.split('#').next().unwrap().split_whitespace().map(word).collect());
    let commands: [Vec<&str>; 3] = commands.collect::<Vec<_>>().try_into().unwrap();
    assert_eq!(commands.each_ref().map(|command| command[0]), ["setup", "plan", "apply"]);
    commands
}

fn follow_the_readme(is_secure: bool) {
    let fixture = unconfigured(if is_secure { "--tls" } else { "" });
    let address = fixture.node(1);
    let [mut setup, plan, apply] = readme_commands(&address);
    let ops = fixture.scratch("tls/sim-ops.cred");
    if is_secure {
        fs::copy(fixture.scratch("tls/sim-ca.pem"), fixture.path("ca.pem")).unwrap();
        setup.extend(["--credentials-file", &ops]);
    } else {
        setup.retain(|word| !["--ca-file", "ca.pem"].contains(word));
    }
    let events_before = events(&fixture);
    let instances_before = instances(&fixture);

    let (code, output) = fixture.outcome(&setup);
    assert_eq!(code, 0, "{output}");
    let (code, output) = fixture.outcome(&plan);
    assert_eq!(code, 0, "{output}");
    assert!(output.starts_with("READY"), "{output}");
    for part in ["so it needs consent", "esdb-3", " apply --target-type"] {
        assert!(output.contains(part), "{output}");
    }
    assert_eq!(events(&fixture), events_before, "setup and plan write nothing");
    assert_eq!(instances(&fixture), instances_before, "setup and plan change no instance");

    // Without a keyboard, the first write needs the key.
    assert_eq!(fixture.command(&apply).input("yes\nyes\n").outcome().0, exit::REFUSED);
    assert_eq!(events(&fixture), events_before);
    fixture.allow_writes(FILE);

    let (code, output) = fixture.command(&apply).input("yes\n").outcome();
    assert_eq!(code, 0, "{output}");
    assert!(output.contains("must stay awake and online"), "{output}");
    assert!(!output.contains("AWS credentials"), "a long-term key does not expire: {output}");
    assert_ne!(events(&fixture), events_before);
    assert_running(&fixture, 3);
}

#[test]
fn the_readme_resizes_a_plain_cluster() {
    follow_the_readme(false);
}

#[test]
fn the_readme_resizes_a_cluster_with_tls_and_users() {
    follow_the_readme(true);
}

#[test]
fn a_member_of_a_group_is_resized_and_the_output_ends_with_the_drift() {
    let fixture = configured("--auto-scaling-group");
    let stdout = fixture.command(&RESIZE).args(&["--nodes", "esdb-2", "--yes"]).run_ok();

    let last: Vec<&str> = stdout.lines().skip_while(|line| !line.starts_with("DRIFT: ")).collect();
    assert_eq!(last.len(), 4, "{stdout}");
    assert!(last[2].starts_with("  esdb-2 "), "{stdout}");
    assert!(last[2].ends_with("m6i.xlarge, was m6i.large"), "{stdout}");
    assert_eq!(count(&fixture, "instanceState", "running"), 3);
    assert_eq!(count(&fixture, "instanceType", "m6i.xlarge"), 1);
}

#[test]
fn nothing_is_written_without_a_confirmation() {
    let fixture = configured("");
    let before = events(&fixture);

    let (code, output) = fixture.outcome(&["plan", "--target-type", "m6i.xlarge"]);
    assert_eq!(code, exit::REFUSED, "a missing standing worker refuses the plan: {output}");
    assert!(output.contains("\n  1  esdb-"), "{output}");

    // The question is declined, or cannot be answered.
    let (code, output) = fixture.command(&RESIZE).input("no\n").outcome();
    assert_eq!(code, exit::REFUSED, "{output}");
    let (code, output) = fixture.command(&RESIZE).input("").outcome();
    assert_eq!(code, exit::USAGE, "{output}");
    assert!(output.contains("--yes"), "{output}");

    // There is nothing to recover.
    let recover = fixture.run_ok(&["apply", "--recover", "--output", "json"]);
    let status: Value = serde_json::from_str(&recover).expect("one object");
    assert_eq!(status["members"].as_array().map(Vec::len), Some(3), "{status}");

    assert_eq!(events(&fixture), before);
}

#[tokio::test]
async fn each_signal_brings_the_node_back_and_pauses() {
    // Under `nohup`, `apply` would inherit an ignored SIGHUP. A handled signal is reset to its default instead.
    let _handler = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup()).unwrap();
    std::thread::scope(|scope| {
        for name in ["INT", "TSTP", "HUP"] {
            scope.spawn(move || {
                let fixture = configured("");
                // A closed terminal also fails every write.
                let mut apply = stops_a_voter(&fixture, if name == "HUP" { Streams::Closed } else { Streams::Open });

                apply.signal(name);
                assert_eq!(apply.wait(TIMEOUT_SECONDS), Some(exit::INTERRUPTED), "{name}");
                assert_running(&fixture, 1);

                let log = apply.log();
                let (_, status) = fixture.outcome(&["status"]);
                assert!(status.contains("paused: interrupted by"), "{name}: {status}");
                assert_eq!(log.contains("Ctrl-Z does not suspend"), name == "TSTP", "{log}");

                if name == "INT" {
                    assert!(log.contains("nothing watches"), "{log}");
                    continues_after_a_clean_exit(&fixture);
                }
            });
        }
    });
}

/// The process that paused the update has exited, and has released the lease.
fn continues_after_a_clean_exit(fixture: &Fixture) {
    // By then, a lease that was not released has expired.
    std::thread::sleep(esdb_rollout::lease::LEASE);
    let (_, status) = fixture.outcome(&["status"]);
    assert!(!status.contains("lease") && !status.contains("running, paused"), "{status}");
    let step = status.lines().find(|line| line.starts_with("Next: esdb-rollout apply --update"));
    assert!(step.is_some_and(|step| step.ends_with(" --yes")), "a pipe's step asks nothing: {status}");

    // The same command continues the update, without planning it again.
    let (code, output) = fixture.outcome(&[&RESIZE[..], &["--yes", "--timeout", "6"]].concat());
    assert_eq!(code, exit::TIMED_OUT, "{output}");
    assert!(output.contains("continuing update"), "{output}");
    assert!(output.contains("previous process"), "{output}");
    assert!(!output.contains("UpdatePlanned") && !output.contains("holds the lease"), "{output}");
}

#[test]
fn a_pause_beside_a_standing_worker_does_not_say_that_nothing_watches() {
    let fixture = Fixture::initialised();
    let mut worker = fixture.worker();
    let update = fixture.run_ok(&["start", "--target-type", "m6i.xlarge"]);
    fixture.wait_for_event(&mut worker, update.trim(), "InstanceStopRequested");
    fixture.run_ok(&["pause"]);
    fixture.wait_for_event(&mut worker, update.trim(), "NodeUpdated");

    let (code, output) = fixture.outcome(&[&RESIZE[..], &["--yes"]].concat());
    assert_eq!(code, exit::NEEDS_OPERATOR, "{output}");
    assert!(output.contains("esdb-rollout resume"), "{output}");
    assert!(!output.contains("nothing watches") && !output.contains("apply --update"), "{output}");
}

#[test]
fn a_terminal_gets_text_that_fits_and_no_noise() {
    let fixture = unconfigured("");
    assert_eq!(fixture.outcome(&["setup", &fixture.node(1), "--cluster", "prod"]).0, 0);
    fixture.allow_writes(FILE);
    let on_terminal = |no_color: &str, line: &str| {
        let line = format!("stty cols 80 rows 40; '{PROGRAM}' {line}");
        let script = fixture.program("script", &["-qec", &line, "/dev/null"]);
        script.env("TERM", "xterm").env("NO_COLOR", no_color).input("").outcome().1
    };

    let (code, refusal) =
        fixture.command(&["plan", "--from", "-"]).input(r#"{"gates": ["eachNode"], "gates": []}"#).outcome();
    assert_eq!(code, exit::USAGE, "{refusal}");
    assert!(refusal.contains("`gates` has two values"), "{refusal}");

    // A pipe gets no colours, and the next command once.
    let (code, piped) = fixture.outcome(&[&RESIZE[..], &["--yes", "--gates", "afterFirst"]].concat());
    assert_eq!(code, exit::NEEDS_OPERATOR, "{piped}");
    assert!(!piped.contains("standing worker"), "{piped}");
    assert!(!piped.contains('\x1b'), "{piped}");
    assert_eq!(piped.matches("esdb-rollout approve").count(), 1, "{piped}");

    // A terminal gets colours, except in JSON.
    assert!(on_terminal("", "status").contains("\x1b[36mesdb-rollout approve"));
    serde_json::from_str::<Value>(&on_terminal("", "status --output json")).unwrap();

    // With `NO_COLOR` it gets none. Only a command to copy may be wider than the terminal.
    for command in ["status", "list", "history", "doctor", "pause"] {
        let text = on_terminal("1", command);
        let fits = |line: &str| line.chars().count() <= 80 || line.trim_start_matches('`').starts_with("esdb-rollout ");
        assert!(text.lines().all(fits), "{text}");
        assert!(!text.contains('\x1b'), "{text}");
        assert!(!text.contains("no worker responded"), "{text}");
    }
}

#[test]
fn doctor_gives_one_cause_for_a_dead_member() {
    let fixture = configured("");
    let kill = fixture.http.post(format!("http://{}/admin/shutdown", fixture.node(1)));
    fixture.runtime.block_on(async { kill.send().await }).unwrap();
    wait_until("gossip to report it", TIMEOUT_SECONDS, || fixture.output_of(&["doctor"]).contains("as down"));
    let (_, text) = fixture.outcome(&["doctor"]);
    assert!(!text.contains("VPN") && !text.contains("does not list"), "{text}");
}

#[test]
fn a_terminal_that_is_not_read_does_not_delay_a_signal() {
    let fixture = configured("");
    let line = format!("echo $$ >pid; exec '{PROGRAM}' {} --yes", RESIZE.join(" "));
    let script = fixture.program("script", &["-qec", &line, "/dev/null"]);
    let mut terminal = script.env("TERM", "xterm").stdin(Stdio::piped()).spawn("terminal");
    wait_until("a stopped voter", TIMEOUT_SECONDS, || count(&fixture, "instanceState", "running") < 3);

    // Ctrl-S stops the terminal's output, so that every write blocks.
    terminal.child.stdin.as_mut().unwrap().write_all(b"\x13").unwrap();
    std::thread::sleep(Duration::from_millis(600));
    send_signal(fixture.read("pid").trim().parse().unwrap(), "TERM");

    assert_eq!(terminal.wait(TIMEOUT_SECONDS), Some(exit::INTERRUPTED));
    assert_running(&fixture, 1);
    assert!(!terminal.log().contains("interrupted by"), "the terminal was blocked");
}

#[test]
fn a_failing_hook_is_alerted_before_the_exit_and_the_advice_fits_an_update_without_a_worker() {
    let fixture = configured("");
    let additions = format!(
        "\n[clusters.sim.hooks]\nbefore_node = \"drain\"\n[commands.drain]\ncommand = [\"/bin/false\"]\n\
         restarts = \"nothing\"\ntimeout_seconds = 5\n[[notify]]\ncommand = [\"/bin/sh\", \"-c\", \"cat >>'{}'\"]\n",
        fixture.path("alerts")
    );
    fixture.extend_config(&additions);

    // The alert has been sent by the time of the exit.
    let (code, output) = fixture.outcome(&[&RESIZE[..], &["--yes"]].concat());
    assert_eq!(code, exit::NEEDS_OPERATOR, "{output}{}", fixture.read("alerts"));
    assert!(fixture.read("alerts").contains("hookFailed"), "{output}{}", fixture.read("alerts"));

    // Its command runs the update, because no worker will.
    let alerts = fixture.read("alerts");
    let mut messages = serde_json::Deserializer::from_str(&alerts).into_iter::<Value>().map(Result::unwrap);
    let alert = messages.find(|message| message["code"] == "hookFailed").unwrap();
    let [text, command] = ["text", "command"].map(|field| alert[field].as_str().unwrap().to_owned());
    assert!(command.contains("apply --update"), "{alert}");
    assert!(!alerts.contains("automatically"), "{alert}");

    // Each output gives its advice exactly once, before and after a cancellation.
    let parked_status = fixture.output_of(&["status"]);
    let parked_list = fixture.output_of(&["list"]);
    let cancel = fixture.output_of(&["cancel"]);
    let cancelling_status = fixture.output_of(&["status"]);
    let cancelling_list = fixture.output_of(&["list"]);
    for (shown, part) in [
        (&output, "Next: fix the cause"),
        (&output, "apply --update"),
        (&parked_status, "esdb-rollout retry"),
        (&parked_status, "Or: to skip before_node"),
        (&text, "Or: to skip before_node"),
        (&output, "nothing watches"),
        (&parked_status, "Then: esdb-rollout apply --update"),
        (&parked_list, "Then: esdb-rollout apply --update"),
        (&cancel, ": esdb-rollout "),
        (&cancelling_status, "apply --update"),
        (&cancelling_list, "parked, cancelling"),
    ] {
        assert_eq!(shown.matches(part).count(), 1, "{part}:\n{shown}");
    }
}

#[test]
fn a_forced_exit_during_a_command_does_not_call_its_node_down() {
    let fixture = configured("");
    let command = "\n[commands.wait]\ncommand = [\"/bin/sleep\", \"60\"]\nrestarts = \"nothing\"\n";
    fixture.extend_config(command);
    let mut apply = fixture.command(&["apply", "--run", "wait", "--yes"]).spawn("apply");
    apply.wait_for_log("TaskStarted", TIMEOUT_SECONDS);

    // Repeat Ctrl-C until it forces the exit.
    wait_until("the exit", TIMEOUT_SECONDS, || {
        apply.signal("INT");
        std::thread::sleep(Duration::from_millis(100));
        apply.has_exited()
    });

    let log = apply.log();
    assert!(!log.contains("is down"), "{log}");
    assert!(log.contains("WARNING: the command `wait` on esdb-"), "{log}");
}

#[test]
fn closed_output_does_not_disturb_the_update() {
    let fixture = configured("");
    let mut apply = stops_a_voter(&fixture, Streams::Closed);
    assert_eq!(apply.wait(fixture.timeout_seconds), Some(0));
    assert_running(&fixture, 3);
}

#[test]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
fn after_a_kill_each_command_gives_the_remaining_steps_once() {
    const RECOVER: &str = "apply --recover";
    const RESUME: &str = "esdb-rollout resume";
    const RUN: &str = "apply --update";

    let fixture = configured("");
    drop(stops_a_voter(&fixture, Streams::Open));
    wait_until("a dead worker", TIMEOUT_SECONDS, || fixture.output_of(&["status"]).contains("noWorker"));

    // Runs a command, which must give each expected step once, and no other.
    let assert_steps = |line: &[&str], expected: &[&str]| {
        let (_, output) = fixture.outcome(line);
        for step in [RECOVER, RESUME, RUN, "repeat this"] {
            assert_eq!(output.matches(step).count(), usize::from(expected.contains(&step)), "{step}: {output}");
        }
        output
    };

    // The stopped node comes first.
    assert_steps(&["pause"], &[RECOVER]);
    let output = assert_steps(&["apply", "--recover"], &[RESUME, RUN]);
    assert!(output.contains("holds the lease"), "{output}");
    assert!(!output.contains("to pause it"), "{output}");

    // After that, `resume` is a step only while the update is paused.
    assert_steps(&["list"], &[RESUME, RUN]);
    assert_steps(&["resume"], &[RUN]);
    assert_steps(&["pause"], &[RESUME, RUN]);
    assert_steps(&["list"], &[RESUME, RUN]);
    assert_steps(&["rollback"], &[RUN]);
}

#[test]
fn after_a_kill_the_node_is_brought_back_before_the_question() {
    let fixture = configured("");
    drop(stops_a_voter(&fixture, Streams::Open));

    let (code, output) = fixture.command(&RESIZE).input("no\n").outcome();
    assert_eq!(code, exit::REFUSED, "{output}");
    assert!(output.contains("Continue this update?"), "{output}");
    assert!(output.contains("lease to expire") && output.contains("this command took over"), "{output}");
    assert!(!output.contains("noWorker") && !output.contains("responding again"), "{output}");
    assert_running(&fixture, 1);
}
