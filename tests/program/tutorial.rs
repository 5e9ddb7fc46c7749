//! Runs the manual's commands as scripts in the tutorial's shell. `keyboard/tutorial.rs` checks the tutorial itself.

use std::net::SocketAddr;
use std::path::Path;

use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use crate::fixture::{EC2_PORT, Fixture, PROGRAM, exit};
use crate::support::tools;

const SCRIPTS: &str = include_str!("../../docs/how-to/patch.md");
const INSTALL: &str = include_str!("../../docs/install.md");

/// Installs the program as the manual says, and pipes `setup` and the commands into `sim --shell`. Returns its exit code.
fn exit_code(fixture: &Fixture, commands: &str) -> Option<i32> {
    let install = INSTALL.split("```sh\n").find(|block| block.starts_with("cargo install")).unwrap();
    let (install, _) = install.split_once("```").unwrap();

    let setup = format!("esdb-rollout setup {} --cluster prod", fixture.node(1));
    let allow_writes = "sed -i 's/^#allow_writes/allow_writes/' esdb-rollout.toml";
    fixture.write("commands", format!("set -eux\n{setup}\n{allow_writes}\n{commands}\n"));
    // The function `cargo` replaces the build with a link to the tested program.
    let script = format!(
        "cargo() {{ [ \"$*\" = 'install --locked --path .' ] && mkdir -p .cargo/bin && ln -s '{PROGRAM}' .cargo/bin; }}
{install}
esdb-rollout sim --shell --speed 100 {} < commands",
        fixture.sim_addresses()
    );

    // `timeout` kills its whole process group, including the background jobs.
    let shell = fixture.program("timeout", &["--signal=KILL", "300", "bash", "-ec", &script]);
    shell.env("PATH", "/usr/bin:/bin").spawn("shell").wait(330)
}

fn assert_succeeds(fixture: &Fixture, commands: &str) {
    assert_eq!(exit_code(fixture, commands), Some(0));
}

#[test]
fn the_installed_program_runs_a_script_and_reports_its_failure() {
    assert_succeeds(&Fixture::new(), "esdb-rollout plan --target-type m6i.xlarge");
    assert_eq!(exit_code(&Fixture::new(), "esdb-rollout plan --target-type m7g.large"), Some(exit::ERROR));
}

/// The commands that configure the manual's patch, and the command that runs the patch.
fn packaged_patch() -> Option<(String, String)> {
    let python = tools::python()?;
    let aws_cli = Path::new(&python).parent().unwrap().display();

    let (_, section) = SCRIPTS.split_once("# Patch the operating system").unwrap();
    let block =
        |language: &str| section.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0;

    let config = block("toml").replace("/usr/share/esdb-rollout", concat!(env!("CARGO_MANIFEST_DIR"), "/packaging"));
    // Even a script that inherits nothing must not query the metadata service.
    let environment = format!("{{ PATH = '{aws_cli}:/usr/bin:/bin', AWS_EC2_METADATA_DISABLED = 'true' }}");
    Some((
        format!("cat >> esdb-rollout.toml <<'END'\n{config}environment = {environment}\nEND\n"),
        format!("{} <<< yes", block("console").lines().next().unwrap().strip_prefix("$ ").unwrap()),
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

    // A shell command that fails unless the latest update restarted this many nodes.
    let restarts = |count: usize| {
        let ended = "esdb-rollout history --output json | tr -d ' \\n' | grep -o '\"restarted\":[a-z]*'";
        format!("[ $({ended} | grep -c true) = {count} ]")
    };
    let first_check = restarts(4);
    let second_check = restarts(0);

    let commands = format!(
        "{set_up}mkdir .aws
sed 's/profile simulated/default/; s/:{EC2_PORT}/:4578/' aws.conf > .aws/config
(unset AWS_CONFIG_FILE AWS_PROFILE; export HTTP_PROXY=http://{proxy} HTTPS_PROXY=http://{proxy}
{apply}
)
{first_check}
{apply} --nodes esdb-4
{second_check}"
    );
    assert_succeeds(&fixture, &commands);
}

#[test]
fn a_patch_without_credentials_is_predicted_and_waits_for_no_restart() {
    let Some((set_up, apply)) = packaged_patch() else { return };
    assert_succeeds(
        &Fixture::new(),
        &format!(
            "{set_up}sed -i /_key/d aws.conf
export AWS_ACCESS_KEY_ID=simulated AWS_SECRET_ACCESS_KEY=simulated
esdb-rollout plan --run patch 2>&1 | grep 'would have no AWS credentials'
code=0; {apply} || code=$?; [ $code = 4 ]
esdb-rollout history --output json | grep 'Unable to locate credentials' | grep TaskEnded | grep -v restartPending"
        ),
    );
}
