//! The program under a Mac's conditions, which `imitate_mac.c` creates on Linux.

use crate::fixture::process::assert_outcome;
use crate::fixture::{FILE, Fixture, PLAN, REPOSITORY, exit};

const TUTORIAL: &str = include_str!("../../docs/tutorial.md");

/// Makes all later commands run as on a Mac.
fn imitate(fixture: &mut Fixture) {
    let library = fixture.scratch("imitate_mac.so");
    let source = format!("{REPOSITORY}/tests/program/imitate_mac.c");
    fixture.program("cc", &["-shared", "-fPIC", "-o", &library, &source, "-ldl"]).run_ok();
    fixture.set_env([("LD_PRELOAD", library)]);
}

#[test]
fn a_rehearsal_needs_only_one_loopback_address() {
    let mut fixture = Fixture::new();
    imitate(&mut fixture);
    let outcome = fixture.outcome(&["rehearse", "--speed", "100"]);
    assert_outcome(outcome, 0, &["read-only at 127.0.0.1:", "esdb-4", " 0 lost"]);
}

#[test]
fn sim_prints_the_tutorials_command_that_adds_its_addresses() {
    let mut fixture = Fixture::new();
    imitate(&mut fixture);
    let command = TUTORIAL.lines().find(|line| line.contains("ifconfig lo0")).expect("the tutorial's command");
    assert_outcome(fixture.outcome(&["sim"]), exit::ERROR, &[command]);
    assert_outcome(
        fixture.outcome(&["sim", "--base-ip", "127.0.0.1"]),
        exit::ERROR,
        &["in 127.0.0.2 127.0.0.3 127.0.0.4 127.0.10"],
    );
}

#[test]
fn plan_and_apply_name_a_missing_timeout_or_shell_if_this_process_would_run_a_hook() {
    let mut fixture = Fixture::with_sim("--seed 5");
    imitate(&mut fixture);
    fixture.extend_config(
        "\n[clusters.sim.hooks]\nafter_node = 'undrain'\n[commands.undrain]\ncommand = 'true'\nrestarts = 'nothing'\n",
    );

    let warning = "cannot run the hook `undrain`";
    let with_worker = fixture.read(FILE);

    fixture.write(FILE, format!("standing_worker = false\n{with_worker}"));
    for (missing, fix) in [("timeout", "install coreutils"), ("/bin/sh", "an image that has a shell")] {
        assert_outcome(fixture.command(&PLAN).env("MISSING_FILE", missing).outcome(), 0, &[warning, fix]);
    }

    let (_, output) = fixture.outcome(&PLAN);
    assert!(!output.contains("cannot run"), "{output}");

    // A standing worker is expected, but none runs.
    fixture.write(FILE, with_worker);
    let apply = fixture.command(&["apply", "--target-type", "m6i.xlarge", "--yes"]);
    let apply = apply.env("MISSING_FILE", "timeout").spawn("apply");
    apply.wait_for_log("returns the current node to service", 120);
    assert!(apply.log().contains(warning));
}

#[test]
fn a_worker_is_named_after_its_machine_without_a_variable() {
    let mut fixture = Fixture::with_sim("--seed 5");
    fixture.set_env([("HOSTNAME", "")]);
    fixture.run_retrying(&["init"]);
    let name = fixture.program("uname", &["-n"]).run_ok();
    let worker = fixture.command(&["worker"]).spawn("worker");
    worker.wait_for_log(&format!("worker={} ", name.trim()), 60);
}
