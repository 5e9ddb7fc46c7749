//! What unattended processes need: the worker's report to systemd, and commands that cannot prompt.
//! `packaging/debian/check` tests the installed files.

use std::os::unix::net::UnixDatagram;

use crate::fixture::process::assert_outcome;
use crate::fixture::{FILE, Fixture, PROGRAM, exit, wait_until};
use crate::support::{VERSION, config};

#[test]
fn a_worker_reports_its_start_unless_it_is_misconfigured() {
    let fixture = Fixture::with_cluster(config(VERSION));
    let systemd = UnixDatagram::bind(fixture.path("notify")).unwrap();
    systemd.set_nonblocking(true).unwrap();

    let is_ready = || {
        let mut message = [0; 64];
        systemd.recv(&mut message).is_ok_and(|length| message[..length] == *b"READY=1")
    };
    let worker = || fixture.command(&["worker"]).env("NOTIFY_SOCKET", &fixture.path("notify"));

    // Neither an uninitialised event store nor an invalid configuration is reported as a start.
    assert_outcome(worker().outcome(), exit::USAGE, &["esdb-rollout init"]);
    fixture.run_ok(&["init"]);
    fixture.write("invalid.toml", fixture.read(FILE) + "unknown = 1\n");
    assert_outcome(worker().args(&["--config", "invalid.toml"]).outcome(), exit::USAGE, &["unknown"]);
    assert!(!is_ready());

    // A correct configuration is, even if the event store is unreachable.
    let unreachable = format!("esdb://{}?tls=false", fixture.node(9));
    for store in [fixture.cluster().voters(), unreachable] {
        let _worker = worker().args(&["--store", &store]).spawn("worker");
        wait_until(&store, 60, is_ready);
    }
}

#[test]
fn a_command_that_prompts_fails_instead_of_waiting_for_its_timeout() {
    let fixture = Fixture::with_cluster(config(VERSION));
    let ask = "command = ['sh', '-c', 'read answer </dev/tty || exit 42']\nrestarts = 'nothing'\ntimeout_seconds = 20";
    fixture.write(FILE, format!("standing_worker = false\n{}[commands.ask]\n{ask}\n", fixture.read(FILE)));

    let line = format!("'{PROGRAM}' apply --run ask --nodes esdb-4 --yes >output 2>&1");
    let (code, _) = fixture.program("script", &["-qec", &line, "/dev/null"]).outcome();
    assert_outcome((code, fixture.read("output")), exit::FAILED, &["exit code 42"]);
}
