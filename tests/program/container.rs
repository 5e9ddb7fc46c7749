//! The program as a container runs it: without files, and as process 1.

use std::fs;
use std::io::pipe;

use esdb_rollout::sim::world::Shape;

use crate::fixture::process::{assert_outcome, send_signal};
use crate::fixture::{FILE, Fixture, PROGRAM, exit, wait_for};

#[test]
fn every_file_can_be_a_variable_that_no_child_inherits() {
    let mut fixture = Fixture::with_shape(Shape::default(), Some(|_, ip| vec![ip]));
    let setup = ["setup", &fixture.node(1), "--ca-file", "env:CA", "--credentials-file", "env:LOGIN"];
    fixture.set_env([("CA", fixture.read("ca.pem")), ("LOGIN", fixture.read("admin.cred"))]);
    fixture.run_ok(&setup);
    fixture.allow_writes(FILE);
    fixture.extend_config("[[notify]]\ncommand = ['sh', '-c', 'env > inherited']\n");

    let configuration = fixture.read(FILE);
    for file in [FILE, "ca.pem", "admin.cred"] {
        fs::remove_file(fixture.path(file)).unwrap();
    }
    fixture.set_env([
        ("ESDB_ROLLOUT_CONFIG", "env:CONFIGURATION"),
        ("CONFIGURATION", &configuration),
        ("REQUEST", r#"{"targetInstanceType": "m6i.xlarge", "nodes": ["node-4"]}"#),
        ("TMPDIR", "/does-not-exist"),
    ]);
    let apply = ["apply", "--from", "env:REQUEST", "--yes"];

    for name in ["CONFIGURATION", "REQUEST", "CA", "LOGIN"] {
        let message = format!("the variable {name} is empty or not set");
        assert_outcome(fixture.command(&apply).env_remove(name).outcome(), exit::USAGE, &[&message]);
    }

    let (code, output) = fixture.command(&apply).env("RUST_LOG", "esdb_rollout=debug").outcome();
    assert_eq!(code, 0, "{output}");
    assert_eq!(fixture.world().with(|world| world.instance_type(3).to_owned()), "m6i.xlarge");
    assert!(!output.contains("changeit"));

    let inherited = fixture.read("inherited");
    assert!(inherited.contains("ESDB_ROLLOUT_CLUSTER="), "{inherited}");
    for secret in ["changeit", "BEGIN CERTIFICATE", "[clusters.", "REQUEST="] {
        assert!(!inherited.contains(secret), "{inherited}");
    }
}

#[test]
#[ignore = "needs the right to create a PID namespace; .ci/test runs it where it can"]
fn process_one_exits_on_an_early_sigterm() {
    let fixture = Fixture::new();
    let namespace = ["--map-root-user", "--pid", "--fork", "--kill-child"];
    fixture.program("unshare", &namespace).args(&["true"]).run_ok();

    for line in [&["apply", "--target-type", "m6i.xlarge", "--yes"][..], &["watch"]] {
        // The program waits for its configuration, as long as this pipe is open.
        let (configuration, _writer) = pipe().unwrap();
        let command = fixture.program("unshare", &namespace).args(&[PROGRAM, "--config", "/proc/self/fd/0"]);
        let mut unshare = command.args(line).stdin(configuration).spawn(line[0]);

        let parent = unshare.child.id();
        let pid = wait_for("the program to open its configuration", 30, || {
            let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).ok()?;
            let pid: u32 = children.trim().parse().ok()?;
            let files = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
            let stdin = fs::read_link(format!("/proc/{pid}/fd/0")).ok()?;
            let copies = files.filter(|file| fs::read_link(file.path()).is_ok_and(|target| target == stdin));
            (copies.count() > 1).then_some(pid)
        });
        send_signal(pid, "TERM");
        assert_eq!(unshare.wait(30), Some(143), "{}", unshare.log());
    }
}
