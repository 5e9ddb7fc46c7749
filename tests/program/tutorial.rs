//! Runs the shell blocks of `docs/tutorial.md` in Bash, against the simulator.
//!
//! Each section runs on its own cluster, between the page's "Set up" and "Clean up" sections, so that the sections run
//! in parallel. A command must succeed unless its comment says `exits with N`.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::thread;

use crate::processes::stage::net;

const PAGE: &str = include_str!("../../docs/tutorial.md");

/// Stops the script's background jobs when it exits, and replaces `cargo install` with a copy of the wrapper that
/// `run` writes. The page itself must put the installation directory on the `PATH`.
const PRELUDE: &str = r#"set -eux
trap 'kill -9 $(jobs -p) 2> /dev/null || true' EXIT
cargo() { [ "$*" = 'install --locked --path .' ] && install -D wrapper "$HOME/.cargo/bin/esdb-rollout"; }
"#;

/// The page's sections, as pairs of a heading and the commands below it.
fn sections() -> Vec<(&'static str, String)> {
    let commands =
        |body: &str| body.split("```sh\n").skip(1).map(|rest| rest.split_once("```").unwrap().0).collect::<String>();
    let sections = PAGE.split("\n## ").skip(1).map(|section| section.split_once('\n').unwrap());
    sections.map(|(heading, body)| (heading, commands(body))).collect()
}

/// Turns a line of the page into one that fails unless the command exits with the documented code.
fn checked(line: &str) -> String {
    match line.split_once("# exits with ") {
        Some((command, comment)) => {
            let expected = comment.split(' ').next().unwrap();
            format!("code=0; {command} || code=$?; [ $code = {expected} ]\n")
        }
        None => format!("{line}\n"),
    }
}

/// Runs the commands in an empty home directory. The simulator gets its own addresses and runs faster than by default.
fn run(commands: &str) {
    let (home, net) = (tempfile::tempdir().unwrap(), net());
    let wrapper = home.path().join("wrapper");
    let sim = format!("--speed 100 --base-ip {net}.1 --port 2177 --ec2-ip {net}.100 --ec2-port 4577");
    let binary = env!("CARGO_BIN_EXE_esdb-rollout");
    fs::write(&wrapper, format!("#!/bin/sh\n[ \"$1\" != sim ] || set -- \"$@\" {sim}\nexec '{binary}' \"$@\"\n"))
        .unwrap();
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).unwrap();

    let script = PRELUDE.to_owned() + &commands.lines().map(checked).collect::<String>();
    let log = File::create(home.path().join("shell.log")).unwrap();
    // `timeout` kills its whole process group, including the background jobs.
    let status = Command::new("timeout")
        .args(["--signal=KILL", "300", "bash", "-c", &script])
        .current_dir(home.path())
        .env_clear()
        .envs([("HOME", home.path().to_str().unwrap()), ("PATH", "/usr/bin:/bin")])
        .stdin(Stdio::null())
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .status()
        .unwrap();
    let read = |name: &str| fs::read_to_string(home.path().join(name)).unwrap_or_default();
    assert!(status.success(), "{status}\n{}\n{}\n{}", read("shell.log"), read("sim.log"), read("w1.log"));
}

#[test]
fn every_command_exits_as_documented() {
    let sections = sections();
    let [("Set up", set_up), steps @ .., ("Clean up", clean_up)] = &sections[..] else {
        panic!("the tutorial must start with \"Set up\" and end with \"Clean up\"");
    };
    assert!(steps.len() >= 4, "{steps:?}");
    thread::scope(|scope| {
        for (heading, commands) in steps {
            assert!(commands.contains("esdb-rollout start"), "no update is started in \"{heading}\"");
            scope.spawn(move || run(&format!("{set_up}{commands}{clean_up}")));
        }
    });
}

/// Some of these updates take minutes to reach the documented result, so the test only starts them.
#[test]
fn every_row_of_the_fault_table_starts_an_update() {
    let sections = sections();
    let (_, table) = PAGE.split_once("| fault | add to `start` | result | remedy |\n").unwrap();
    let rows: Vec<&str> = table.lines().skip(1).take_while(|line| line.starts_with('|')).collect();
    assert!(rows.len() >= 6, "{rows:?}");
    for row in rows {
        let cells: Vec<&str> = row.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        let fault = if cells[1] == "none" { String::new() } else { format!("--fault {}", cells[1]) };
        let set_up = sections[0].1.replace("esdb-rollout sim", &format!("esdb-rollout sim {fault}"));
        run(&format!("{set_up}esdb-rollout start --target-type m6i.xlarge {}", cells[2]));
    }
}
