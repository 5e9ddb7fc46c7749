//! Runs the shell blocks of `docs/tutorial.md` in Bash, against the simulator.
//!
//! Each section runs on its own cluster, between the page's "Set up" and "Clean up" sections, so that the sections run
//! in parallel. A command must succeed unless its comment says `exits with N`. The test answers `yes` to `apply`, and
//! presses Ctrl-C where a comment says so.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use crate::processes::required_in_ci;
use crate::processes::stage::net;

const PAGE: &str = include_str!("../../docs/tutorial.md");
const SCRIPTS: &str = include_str!("../../docs/scripts.md");
const INSTALL: &str = include_str!("../../docs/install.md");

/// The simulator's default addresses, which the page uses.
const NODE: &str = "127.0.10.1:2113";
const EC2: &str = "127.0.10.100:4566";

/// Stops the script's background jobs when it exits, and replaces `cargo install` with a copy of the wrapper that
/// `run` writes. The install page must put the installation directory on the `PATH`. `interrupt` sends SIGINT to a
/// command once its update has selected a node.
const PRELUDE: &str = r#"set -eux
trap 'kill -9 $(jobs -p) 2> /dev/null || true' EXIT
cargo() { [ "$*" = 'install --locked --path .' ] && install -D wrapper "$HOME/.cargo/bin/esdb-rollout"; }
interrupt() {
    "$@" &
    until esdb-rollout status --output json | grep '"inHand":"' > /dev/null; do kill -0 $! || return; sleep 0.2; done
    kill -INT $!
    wait $!
}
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
    let (command, comment) = line.split_once(" # ").unwrap_or((line, ""));
    let asks = command.starts_with("esdb-rollout apply") && !command.contains("--yes");
    let answer = if asks { "echo yes | " } else { "" };
    let signal = if comment.contains("Ctrl-C") { "interrupt " } else { "" };
    match comment.split_once("exits with ") {
        Some((_, expected)) => format!("code=0; {answer}{signal}{command} || code=$?; [ $code = {expected} ]\n"),
        None => format!("{answer}{signal}{command}\n"),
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

    let install = INSTALL.split("```sh\n").find(|block| block.starts_with("cargo install")).unwrap();
    let (install, _) = install.split_once("```").unwrap();
    let commands = commands.replace(NODE, &format!("{net}.1:2177")).replace(EC2, &format!("{net}.100:4577"));
    let script = PRELUDE.to_owned() + install + &commands.lines().map(checked).collect::<String>();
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
    assert!(status.success(), "{status}\n{}\n{}\n{}", read("shell.log"), read("sim.log"), read("worker.log"));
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
            assert!(commands.contains("esdb-rollout apply"), "no update is started in \"{heading}\"");
            scope.spawn(move || run(&format!("{set_up}{commands}{clean_up}")));
        }
    });
}

/// The first patch reboots every node, and a second one finds nothing to install.
#[test]
fn the_packaged_patch_works_on_the_simulated_cluster() {
    let Some(python) = required_in_ci("ESDB_ROLLOUT_PYTHON") else { return };
    let aws_cli = Path::new(&python).parent().unwrap().display();
    let (_, section) = SCRIPTS.split_once("## Patch the operating system").unwrap();
    let block =
        |language: &str| section.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0;
    let config = block("toml").replace("/usr/share/esdb-rollout", concat!(env!("CARGO_MANIFEST_DIR"), "/packaging"));
    let config = format!("{config}environment = {{ PATH = '{aws_cli}:/usr/bin:/bin' }}\n");
    let restarts = |count: usize| {
        let ended = "esdb-rollout history --output json | tr -d ' \\n' | grep -o '\"restarted\":[a-z]*'";
        format!("[ $({ended} | grep -c true) = {count} ]\n")
    };
    let (set_up, apply) = (&sections()[0].1, block("sh"));
    let (first, second) = (restarts(4), restarts(0));
    let again = apply.replace('\n', " --nodes esdb-4\n");
    run(&format!("{set_up}cat >> esdb-rollout.toml <<'END'\n{config}END\n{apply}{first}{again}{second}"));
}

#[test]
fn the_page_uses_the_default_addresses_of_the_simulator() {
    let help = Command::new(env!("CARGO_BIN_EXE_esdb-rollout")).args(["sim", "--help"]).output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    for address in [NODE, EC2] {
        assert!(PAGE.contains(address), "{address}");
        assert!(address.split(':').all(|part| help.contains(&format!(" {part}]"))), "{address}: {help}");
    }
}
