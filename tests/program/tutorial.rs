//! Runs the shell blocks of `docs/tutorial.md` in Bash, against the simulator.
//!
//! Each section runs on its own cluster, between the page's "Set up" and "Clean up" sections, so that the sections run
//! in parallel. A command must succeed unless its comment says `exits with N`. The test answers `yes` to `apply`, and
//! presses Ctrl-C where a comment says so.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::thread;

use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use crate::fixture::{EC2_PORT, Fixture, PORT, PROGRAM, read_log};
use crate::processes::required_in_ci;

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
    // Only a terminal is offered the run, so the script repeats the section's `apply`.
    if comment.contains("run the update here") {
        return format!("{command}\nesdb-rollout apply --target-type m6i.xlarge --yes\n");
    }
    match comment.split_once("exits with ") {
        Some((_, expected)) => format!("code=0; {answer}{signal}{command} || code=$?; [ $code = {expected} ]\n"),
        None => format!("{answer}{signal}{command}\n"),
    }
}

/// Runs the commands in an empty home directory. The simulator gets its own addresses and runs faster than by default.
fn run(fixture: &Fixture, commands: &str) {
    let net = &fixture.net;
    let sim = format!("--speed 100 --base-ip {net}.1 --port {PORT} --ec2-ip {net}.100 --ec2-port {EC2_PORT}");
    fixture.write("wrapper", format!("#!/bin/sh\n[ \"$1\" != sim ] || set -- \"$@\" {sim}\nexec '{PROGRAM}' \"$@\"\n"));
    fs::set_permissions(fixture.path("wrapper"), fs::Permissions::from_mode(0o755)).unwrap();

    let install = INSTALL.split("```sh\n").find(|block| block.starts_with("cargo install")).unwrap();
    let (install, _) = install.split_once("```").unwrap();
    let commands = commands.replace(NODE, &fixture.node(1)).replace(EC2, &format!("{net}.100:{EC2_PORT}"));
    let commands = commands.replace("--listen 127.0.0.1", &format!("--listen {net}.100"));
    let script = PRELUDE.to_owned() + install + &commands.lines().map(checked).collect::<String>();
    // `timeout` kills its whole process group, including the background jobs.
    let shell = fixture.program("timeout", &["--signal=KILL", "300", "bash", "-c", &script]);
    let code = shell.env("PATH", "/usr/bin:/bin").spawn("shell").wait(330);
    let log = |name: &str| read_log(&fixture.path(name));
    assert_eq!(code, Some(0), "{}\n{}", log("sim.log"), log("worker.log"));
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
            scope.spawn(move || run(&Fixture::new(), &format!("{set_up}{commands}{clean_up}")));
        }
    });
}

/// The commands that set up the cluster with the manual's patch, and the command that runs the patch.
fn packaged_patch() -> Option<(String, &'static str)> {
    let python = required_in_ci("ESDB_ROLLOUT_PYTHON")?;
    let aws_cli = Path::new(&python).parent().unwrap().display();
    let (_, section) = SCRIPTS.split_once("## Patch the operating system").unwrap();
    let block =
        |language: &str| section.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0;
    let config = block("toml").replace("/usr/share/esdb-rollout", concat!(env!("CARGO_MANIFEST_DIR"), "/packaging"));
    // Even a script that inherits nothing must not query the metadata service.
    let environment = format!("{{ PATH = '{aws_cli}:/usr/bin:/bin', AWS_EC2_METADATA_DISABLED = 'true' }}");
    let set_up = &sections()[0].1;
    Some((
        format!("{set_up}cat >> esdb-rollout.toml <<'END'\n{config}environment = {environment}\nEND\n"),
        block("sh").trim(),
    ))
}

/// Starts an HTTP proxy that forwards every request to `target`, and returns its address.
fn proxy(runtime: &Runtime, target: String) -> SocketAddr {
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap();
    runtime.spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(&target).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    address
}

/// The first patch reboots every node. It uses the default profile, whose endpoint only the proxy can reach. A second
/// one, with the tutorial's profile, finds nothing to install.
#[test]
fn the_packaged_patch_works_with_a_default_profile_behind_a_proxy() {
    let Some((set_up, apply)) = packaged_patch() else { return };
    let fixture = Fixture::new();
    let proxy = proxy(&fixture.runtime, fixture.ec2().replace("http://", ""));
    let restarts = |count: usize| {
        let ended = "esdb-rollout history --output json | tr -d ' \\n' | grep -o '\"restarted\":[a-z]*'";
        format!("[ $({ended} | grep -c true) = {count} ]")
    };
    let (first, second) = (restarts(4), restarts(0));
    let commands = format!(
        "{set_up}mkdir .aws
sed 's/profile simulated/default/; s/:{EC2_PORT}/:4578/' aws.conf > .aws/config
(unset AWS_CONFIG_FILE AWS_PROFILE; export HTTP_PROXY=http://{proxy} HTTPS_PROXY=http://{proxy}
{apply}
)
{first}
{apply} --nodes esdb-4
{second}"
    );
    run(&fixture, &commands);
}

#[test]
fn a_patch_without_credentials_is_predicted_and_waits_for_no_restart() {
    let Some((set_up, apply)) = packaged_patch() else { return };
    run(
        &Fixture::new(),
        &format!(
            "{set_up}sed -i /_key/d aws.conf
export AWS_ACCESS_KEY_ID=simulated AWS_SECRET_ACCESS_KEY=simulated
esdb-rollout plan --run patch 2>&1 | grep 'would have no AWS credentials'
{apply} # exits with 4
esdb-rollout history --output json | grep 'Unable to locate credentials' | grep TaskEnded | grep -v restartPending"
        ),
    );
}

#[test]
fn the_page_uses_the_default_addresses_of_the_simulator() {
    let help = Fixture::new().run_ok(&["sim", "--help"]);
    for address in [NODE, EC2] {
        assert!(PAGE.contains(address), "{address}");
        assert!(address.split(':').all(|part| help.contains(&format!(" {part}]"))), "{address}: {help}");
    }
}
