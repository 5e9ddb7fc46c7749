//! `sim --shell`: a Bash session that has the simulator's settings, and none of the user's.

use std::ffi::OsStr;
use std::io::{self, IsTerminal};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{self, Path};
use std::time::Duration;
use std::{env, fs};

use anyhow::Context;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::cli::output::print::{PLAIN, note};
use crate::config::DEFAULT_FILE;
use crate::exit::Exit;
use crate::rehearsal::{ACCESS_KEY_ID, REGION, SECRET_ACCESS_KEY, SimOptions, Stage};
use crate::views::screen::Screen;
use crate::views::{Suggestion, quoted, text};

/// The inherited variables, besides `PATH` and `LC_*`.
const INHERITED: [&str; 12] = [
    "USER",
    "TERM",
    "TERMINFO",
    "TERMINFO_DIRS",
    "COLORTERM",
    "NO_COLOR",
    "CLICOLOR",
    "COLUMNS",
    "LINES",
    "LANG",
    "LANGUAGE",
    "TZ",
];

const PROFILE: &str = "simulated";

/// Kills the shell's jobs when it exits. After a signal that it can handle, a worker would wait for its node, and then
/// connect to the next simulator. `set -m` gives a script's jobs their own process groups too.
const INIT_SCRIPT: &str = "\
unset BASH_ENV PROMPT_COMMAND
set -m
trap 'for job in $(jobs -p); do kill -KILL -- -$job || true; done 2> /dev/null' EXIT
";

/// How long Bash may take to end its jobs after SIGHUP.
const HANGUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the shell until it exits or `stop` completes. `user` applies only with TLS.
pub(super) async fn run(
    stage: &Stage,
    sim_options: &SimOptions,
    user: &str,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<Exit> {
    let home =
        tempfile::Builder::new().prefix("esdb-rollout-").permissions(fs::Permissions::from_mode(0o700)).tempdir();
    let home = home.context("cannot create the shell's directory; check TMPDIR")?;
    let mut bash = prepare(home.path(), stage.ec2_url()).context("cannot prepare the shell's directory")?;
    PLAIN.note(greeting(stage, sim_options, user)?);

    let mut shell = bash.spawn().context("--shell needs `bash` on the PATH, and cannot start it")?;
    let exit = tokio::select! {
        status = shell.wait() => {
            // An interactive shell's status is only that of the last command that the user tried.
            if status?.success() || io::stdin().is_terminal() { Exit::Completed } else { Exit::Other }
        }
        () = stop => {
            hang_up(&mut shell).await.context("cannot end the shell")?;
            Exit::Completed
        }
    };

    home.close().context("cannot remove the shell's directory")?;
    note("The simulation has ended. Commands use your real configuration and AWS again.");
    Ok(exit)
}

/// Writes the shell's files, and returns the command that starts it.
fn prepare(home: &Path, aws_endpoint: &str) -> anyhow::Result<Command> {
    let home = home.canonicalize()?;
    let profile = format!(
        "[profile {PROFILE}]\nendpoint_url={aws_endpoint}\naws_access_key_id={ACCESS_KEY_ID}\n\
         aws_secret_access_key={SECRET_ACCESS_KEY}\n"
    );
    fs::write(home.join("aws.conf"), profile)?;
    fs::write(home.join(".init"), INIT_SCRIPT)?;

    // This program may not be installed, or another version of it may be.
    let programs = home.join(".bin");
    fs::create_dir(&programs)?;
    symlink(env::current_exe()?, programs.join("esdb-rollout"))?;
    let path = env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());

    let mut bash = Command::new("bash");
    bash.args(["--noprofile", "--norc"])
        .current_dir(&home)
        .kill_on_drop(true)
        .env_clear()
        .envs(env::vars_os().filter(|(name, _)| is_inherited(name)))
        .env("PATH", env::join_paths([programs].into_iter().chain(env::split_paths(&path)))?)
        .env("HOME", &home)
        // Without it, a command would fall back to its working directory's file, or to the service's.
        .env("ESDB_ROLLOUT_CONFIG", home.join(DEFAULT_FILE))
        .env("AWS_CONFIG_FILE", home.join("aws.conf"))
        .env("AWS_SHARED_CREDENTIALS_FILE", "/dev/null")
        .env("AWS_PROFILE", PROFILE)
        .env("AWS_REGION", REGION)
        .env("AWS_DEFAULT_REGION", REGION)
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env("PS1", "(sim) $ ")
        // A Mac's Bash would recommend Zsh.
        .env("BASH_SILENCE_DEPRECATION_WARNING", "1")
        // One is for a piped script, and one for a terminal. With `--rcfile`, Debian's Bash also reads the system's file.
        .env("BASH_ENV", "./.init")
        .env("PROMPT_COMMAND", ". ./.init");
    Ok(bash)
}

fn is_inherited(name: &OsStr) -> bool {
    name.to_str().is_some_and(|name| INHERITED.contains(&name) || name.starts_with("LC_"))
}

fn greeting(stage: &Stage, sim_options: &SimOptions, user: &str) -> anyhow::Result<Screen> {
    let first = stage.addresses.first().context("the simulator has no node")?;
    let size = stage.addresses.len();
    let mut screen = Screen::of_lines([format!(
        "A simulated {size}-node cluster is running at {first} (seed {}).",
        sim_options.seed
    )]);
    screen.push_all(sim_options.fault_lines());
    screen.push("This shell is in a temporary directory, and its AWS is simulated too.");
    screen.push("`exit` stops everything, and removes that directory.");

    let setup =
        |options: &str| text!("Next: {}", Suggestion::Arguments(format!("setup {first} --cluster prod{options}")));
    let Some(secrets) = stage.secrets() else {
        screen.push(setup(""));
        return Ok(screen);
    };
    let ca = argument(&secrets.ca_file())?;
    let login = argument(&secrets.credentials_file(user))?;
    let admin = argument(&secrets.credentials_file("admin"))?;
    screen.push(setup(&format!(" --ca-file {ca} --credentials-file {login}")));
    screen.push(text!(
        "Then: {}",
        Suggestion::Arguments(format!("init --worker-user {user} --credentials-file {admin}"))
    ));
    Ok(screen)
}

/// A path as it is typed in the shell, which has another working directory.
fn argument(file: &Path) -> io::Result<String> {
    Ok(quoted(&path::absolute(file)?.to_string_lossy()))
}

/// Ends the shell as a closed terminal does, so that it ends its jobs first.
async fn hang_up(shell: &mut Child) -> io::Result<()> {
    let Some(id) = shell.id() else { return Ok(()) };
    // The standard library can send only SIGKILL.
    Command::new("/bin/sh").args(["-c", &format!("kill -HUP {id}")]).env_clear().output().await?;
    match timeout(HANGUP_TIMEOUT, shell.wait()).await {
        Ok(status) => status.map(drop),
        Err(_) => shell.kill().await,
    }
}
