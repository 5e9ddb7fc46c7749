//! Runs the configured commands and hooks for a node.
//!
//! A request can pass a command only the arguments that match the configured patterns.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::unix::pipe;
use tokio::process::Child;
use tokio::time::Instant;

use crate::config::Settings;
use crate::config::commands::{ConfiguredCommand, Hooks, RestartPolicy};
use crate::domain::capacity::RESERVED_PLACES;
use crate::domain::ids::ClusterName;
use crate::ports::EventLog;
use crate::update::event::Reason;
use crate::update::task::Run;
use crate::views::plain;
use crate::worker::{AroundNode, Commands, Job, RunResult, Terms, unknown_command};

/// Seconds between SIGTERM and SIGKILL. The packaged scripts use this time to cancel their work on the node.
const ENDS_WITHIN: &str = "10";

/// How many trailing bytes of output are buffered while a command runs.
const HELD: usize = 8192;

/// How many trailing lines of output are recorded, and how many characters of each.
const LINES: usize = 10;
const LINE: usize = 200;

/// The timeout of an HTTP health check.
#[cfg(feature = "store")]
const ANSWERS_WITHIN: Duration = Duration::from_secs(15);

/// How long to wait for more output after a command exits. Its child processes may keep the pipe open.
const REST_WITHIN: Duration = Duration::from_secs(1);

/// The worker's view of the configuration: commands, hooks, capacity limits and cluster clients.
#[derive(Default)]
pub struct Configured {
    /// The commands, by name.
    pub commands: BTreeMap<String, ConfiguredCommand>,
    /// The hooks of each cluster.
    pub hooks: BTreeMap<ClusterName, Hooks>,
    /// Each cluster's limit on capacity reservations of one instance type.
    pub places: BTreeMap<ClusterName, u32>,
    /// An EventStoreDB client for each cluster.
    pub clients: BTreeMap<ClusterName, Arc<dyn EventLog>>,
}

fn refused(found: String, wanted: String, remedy: &str) -> Reason {
    Reason { code: "commandRefused".into(), found, wanted, remedy: remedy.into() }
}

impl Configured {
    /// The commands, hooks and limits of these settings, without clients.
    pub fn of(settings: &Settings) -> Self {
        let Settings { commands, hooks, places, .. } = settings.clone();
        Self { commands, hooks, places, clients: BTreeMap::new() }
    }

    fn find(&self, cluster: &ClusterName, run: &Run) -> Result<&ConfiguredCommand, Reason> {
        let Some(command) = self.commands.get(&run.command) else {
            return Err(unknown_command(run, &self.commands.keys().map(String::as_str).collect::<Vec<_>>()));
        };
        if !command.clusters.is_empty() && !command.clusters.contains(cluster) {
            let names: Vec<&str> = command.clusters.iter().map(ClusterName::as_str).collect();
            let wanted = format!("a cluster that the command allows: {}", names.join(", "));
            return Err(refused(
                format!("command `{}` for cluster {cluster}", run.command),
                wanted,
                "choose another command or cluster",
            ));
        }
        let names = || command.arguments.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        if let Some(unknown) = run.arguments.keys().find(|name| !command.arguments.contains_key(*name)) {
            let wanted = if command.arguments.is_empty() { "none".into() } else { names() };
            return Err(refused(format!("argument `{unknown}`"), wanted, "remove the argument, or correct its name"));
        }
        for (name, pattern) in &command.arguments {
            let value = run.arguments.get(name).map(String::as_str).unwrap_or_default();
            // A program would treat a value that starts with a dash as an option.
            let is_plain = !value.starts_with('-') && !value.contains(char::is_control);
            if !is_plain || !pattern.is_match(value) {
                let pattern = pattern.as_str().trim_start_matches("^(?:").trim_end_matches(")$");
                let found =
                    if value.is_empty() { format!("no `{name}`") } else { format!("{name} `{}`", plain(value)) };
                return Err(refused(
                    found,
                    format!("a value that matches {pattern}"),
                    "set it with --argument NAME=VALUE",
                ));
            }
        }
        Ok(command)
    }
}

#[async_trait]
impl Commands for Configured {
    fn terms(&self, cluster: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        self.find(cluster, run).map(terms)
    }

    fn around(&self, cluster: &ClusterName, when: AroundNode) -> Option<Run> {
        let hooks = self.hooks.get(cluster)?;
        let name = match when {
            AroundNode::BeforeNode => &hooks.before_node,
            AroundNode::AfterNode => &hooks.after_node,
            AroundNode::WhileOut => &hooks.while_out,
            _ => return None,
        };
        name.clone().map(Run::of)
    }

    fn reserved_places(&self, cluster: &ClusterName) -> u32 {
        self.places.get(cluster).copied().unwrap_or(RESERVED_PLACES)
    }

    fn client(&self, cluster: &ClusterName) -> Option<Arc<dyn EventLog>> {
        self.clients.get(cluster).cloned()
    }

    async fn run(&self, job: Job) -> RunResult {
        match self.find(&job.cluster, &job.run) {
            // Only URLs from the configuration are requested. A request cannot supply its own.
            Err(_) if self.hooks.get(&job.cluster).is_some_and(|hooks| hooks.asks(&job.run.command)) => {
                ask(&job.run.command).await
            }
            Ok(command) => run(command, &job).await,
            Err(reason) => not_started(reason.to_string()),
        }
    }
}

fn terms(command: &ConfiguredCommand) -> Terms {
    let RestartPolicy { of_machine, wait, parks } = command.restart;
    let terms = Terms::new(command.timeout, command.restarts).with_restart_wait(wait.unwrap_or(Terms::RESTART_WAIT));
    let terms = if of_machine { terms.restarting_the_machine() } else { terms };
    if parks { terms.parking_on_restart_timeout() } else { terms }
}

fn variables(job: &Job) -> Vec<(String, String)> {
    let address = job.address.as_ref().map(ToString::to_string).unwrap_or_default();
    let own = [
        ("RUN_ID", job.id.to_string()),
        ("UPDATE", job.update.to_string()),
        ("CLUSTER", job.cluster.to_string()),
        ("NODE", job.node.to_string()),
        ("ADDRESS", address),
        ("INSTANCE", job.instance.to_string()),
        ("ROLE", job.role.to_string()),
    ];
    let arguments = job.run.arguments.iter().map(|(name, value)| (format!("ARGUMENT_{}", name.to_uppercase()), value));
    let own = own.into_iter().map(|(name, value)| (name.to_owned(), value));
    let all = own.chain(arguments.map(|(name, value)| (name, value.clone())));
    all.map(|(name, value)| (format!("ESDB_ROLLOUT_{name}"), value)).collect()
}

/// Reads `output` to the end, and keeps its last bytes in `kept`.
async fn keep(mut output: impl AsyncRead + Unpin, kept: Arc<Mutex<Vec<u8>>>) {
    let mut part = [0; 4096];
    while let Ok(read @ 1..) = output.read(&mut part).await {
        let mut kept = kept.lock().unwrap_or_else(PoisonError::into_inner);
        kept.extend_from_slice(&part[..read]);
        let over = kept.len().saturating_sub(HELD);
        kept.drain(..over);
    }
}

/// The file that a command creates to signal that no restart is pending.
///
/// Its directory is private to one run, so no other run or user can create the file.
struct NoRestartFile(TempDir);

impl NoRestartFile {
    /// Returns `None` if no temporary directory can be created. The command then still runs, but cannot signal, so the
    /// worker waits for its restart.
    fn new() -> Option<Self> {
        let directory =
            tempfile::Builder::new().prefix("esdb-rollout-").permissions(Permissions::from_mode(0o700)).tempdir();
        let warn = |error: &io::Error| {
            tracing::warn!(%error, "cannot create a temporary directory, so the command gets no ESDB_ROLLOUT_NO_RESTART_FILE; set TMPDIR to a writable directory");
        };
        directory.inspect_err(warn).ok().map(Self)
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("no-restart")
    }
}

/// The result of a command that could not be started, and so has no restart pending.
fn not_started(reason: String) -> RunResult {
    RunResult::new(Some(reason), vec![]).without_pending_restart()
}

/// Whether the program exists and is executable.
///
/// Exit codes 126 and 127 do not prove otherwise, because a script may return them after it has scheduled a reboot.
fn is_executable(command: &ConfiguredCommand) -> bool {
    let is_one =
        |path: &Path| path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    match (command.line.first(), command.environment.get("PATH")) {
        (Some(program), Some(path)) if !program.contains('/') => {
            std::env::split_paths(path).any(|directory| is_one(&directory.join(program)))
        }
        (program, _) => program.is_some_and(|program| is_one(Path::new(program))),
    }
}

/// Starts a command with one pipe for stdout and stderr, which keeps their lines in order.
fn spawn(
    command: &ConfiguredCommand,
    job: &Job,
    signal: Option<&NoRestartFile>,
) -> io::Result<(Child, pipe::Receiver)> {
    let (writer, output) = pipe::pipe()?;
    let writer = writer.into_blocking_fd()?;
    let mut program = tokio::process::Command::new("timeout");
    program.args(["-k", ENDS_WITHIN, &limit(command).as_secs().to_string()]).args(&command.line);
    program.env_clear().envs(&command.environment).envs(variables(job));
    program.envs(signal.map(|file| ("ESDB_ROLLOUT_NO_RESTART_FILE", file.path())));
    program.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    Ok((program.spawn()?, output))
}

/// The timeout in whole seconds, as it is passed to `timeout`.
fn limit(command: &ConfiguredCommand) -> Duration {
    Duration::from_secs(command.timeout.as_secs().max(1))
}

/// Converts a command's exit status into a result, without its output.
fn result(status: ExitStatus, took: Duration, command: &ConfiguredCommand, was_executable: bool) -> RunResult {
    let failed = |reason: String| RunResult::new(Some(reason), vec![]);
    match status.code() {
        Some(0) => RunResult::default().with_exit_code(Some(0)),
        // `timeout` exits with 124, or is itself killed when it has to send SIGKILL.
        Some(124 | 137) | None if took >= limit(command) => {
            failed(format!("timed out after {} s", limit(command).as_secs()))
        }
        Some(126 | 127) if !was_executable => not_started("program not found or not executable".into()),
        Some(code) => failed(format!("exit code {code}")).with_exit_code(Some(code)),
        None => failed(status.to_string()),
    }
}

fn last_lines(output: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(output);
    let lines = text.lines().map(|line| plain(line.trim_end())).filter(|line| !line.is_empty());
    let mut lines: Vec<String> = lines.map(|line| line.chars().take(LINE).collect()).collect();
    lines.split_off(lines.len().saturating_sub(LINES))
}

async fn run(command: &ConfiguredCommand, job: &Job) -> RunResult {
    let (signal, was_executable, began) = (NoRestartFile::new(), is_executable(command), Instant::now());
    let (mut child, output) = match spawn(command, job, signal.as_ref()) {
        Ok(spawned) => spawned,
        Err(error) => return not_started(format!("cannot start the `timeout` wrapper: {error}")),
    };
    let kept = Arc::new(Mutex::new(Vec::new()));
    let reading = tokio::spawn(keep(output, kept.clone()));
    let mut result = match child.wait().await {
        Ok(status) => result(status, began.elapsed(), command, was_executable),
        Err(error) => RunResult::new(Some(error.to_string()), vec![]),
    };
    if signal.is_some_and(|file| file.path().exists()) {
        result = result.without_pending_restart();
    }
    // A program that the command left behind may keep the pipe open.
    let _ = tokio::time::timeout(REST_WITHIN, reading).await;
    if command.keep_output {
        result.said = last_lines(&kept.lock().unwrap_or_else(PoisonError::into_inner));
    }
    result
}

/// Sends a GET request to a health check URL. Any response other than 2xx is a failure.
#[cfg(feature = "store")]
async fn ask(address: &str) -> RunResult {
    let client = reqwest::Client::builder().timeout(ANSWERS_WITHIN).build();
    let response = match client {
        Ok(client) => client.get(address).send().await,
        Err(error) => Err(error),
    };
    match response {
        Ok(response) if response.status().is_success() => RunResult::default(),
        Ok(response) => RunResult::new(Some(format!("HTTP {}", response.status())), vec![]),
        // The URL may contain a secret.
        Err(error) => RunResult::new(Some(format!("no response: {}", error.without_url())), vec![]),
    }
}

#[cfg(not(feature = "store"))]
async fn ask(_: &str) -> RunResult {
    RunResult::new(Some("this build has no HTTP client".into()), vec![])
}

#[cfg(test)]
mod tests {
    use regex_lite::Regex;
    use uuid::Uuid;

    use super::*;
    use crate::domain::ids::UpdateId;
    use crate::update::event::Role;

    fn configured(script: &str, seconds: u64) -> Configured {
        let command = ConfiguredCommand {
            line: ["sh", "-c", script].map(str::to_owned).to_vec(),
            clusters: [ClusterName::from("prod")].into(),
            restarts: false,
            arguments: BTreeMap::from([("version".into(), Regex::new("^(?:[0-9.]+)$").unwrap())]),
            environment: BTreeMap::from([("PATH".into(), "/usr/bin:/bin".into())]),
            timeout: Duration::from_secs(seconds),
            keep_output: true,
            restart: RestartPolicy::default(),
        };
        Configured { commands: BTreeMap::from([("upgrade".into(), command)]), ..Configured::default() }
    }

    fn run(arguments: &[(&str, &str)]) -> Run {
        let mut run = Run::of("upgrade");
        run.arguments = arguments.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        run
    }

    async fn done(script: &str, seconds: u64) -> RunResult {
        done_by(configured(script, seconds)).await
    }

    async fn done_by(configured: Configured) -> RunResult {
        let (run, update) = (run(&[("version", "24.10.14")]), UpdateId(Uuid::from_u128(8)));
        let job =
            Job::new(Uuid::from_u128(7), run, update, "prod".into(), "esdb-1".into(), "i-1".into(), Role::Follower);
        configured.run(job).await
    }

    #[tokio::test]
    async fn a_command_gets_its_variables_and_none_of_the_workers() {
        let done = done("env | grep -v PWD= | sort; printf 'one\\033[2J\\n' >&2; exit 3", 60).await;
        assert_eq!(done.failed.as_deref(), Some("exit code 3"));
        let names: Vec<&str> = done.said.iter().map(|line| line.split('=').next().unwrap()).collect();
        let told = ["ARGUMENT_VERSION", "CLUSTER", "INSTANCE", "NODE", "NO_RESTART_FILE", "ROLE", "RUN_ID", "UPDATE"];
        let told: Vec<String> = told.iter().map(|name| format!("ESDB_ROLLOUT_{name}")).collect();
        assert_eq!(names[..8], told, "{names:?}");
        assert!(done.said.last().unwrap().starts_with("one") && !done.said.last().unwrap().contains('\u{1b}'));
        assert!(names.iter().all(|name| !name.starts_with("CARGO")), "{names:?}");
    }

    #[tokio::test]
    async fn a_timeout_terminates_the_command_and_its_children() {
        let mark = format!("{}", 30_000 + std::process::id());
        let script = format!("sleep {mark} & echo begun; sleep {mark}");
        let done = tokio::time::timeout(Duration::from_secs(9), done(&script, 1)).await.expect("it ends");
        assert_eq!((done.failed.as_deref(), &*done.said), (Some("timed out after 1 s"), &["begun".to_owned()][..]));
        let left = std::process::Command::new("pgrep").args(["-f", &format!("^sleep {mark}$")]).output();
        assert!(left.map_or(true, |left| left.stdout.is_empty()), "a child process survived");
    }

    #[tokio::test]
    async fn the_last_lines_of_stdout_and_stderr_are_kept_in_the_order_written() {
        let done = done("seq 20; echo warning >&2; echo step; echo again >&2; echo 'disk full'; exit 3", 60).await;
        assert_eq!(done.said, ["15", "16", "17", "18", "19", "20", "warning", "step", "again", "disk full"]);
    }

    #[tokio::test]
    async fn a_restart_is_pending_unless_this_run_signals_otherwise_or_never_started() {
        for (script, code, signalled) in [
            ("touch \"$ESDB_ROLLOUT_NO_RESTART_FILE\"", 0, true),
            ("true", 0, false),
            ("touch \"$ESDB_ROLLOUT_NO_RESTART_FILE\"; exit 3", 3, true),
            ("exit 3", 3, false),
            ("exit 124", 124, false),
            ("no-such-program", 127, false),
        ] {
            let done = done(script, 60).await;
            let failed = (code != 0).then(|| format!("exit code {code}"));
            assert_eq!(
                (done.exit_code, done.failed, done.no_restart_pending),
                (Some(code), failed, signalled),
                "{script}"
            );
        }
        let late = done("sleep 9", 1).await;
        assert_eq!((late.exit_code, late.no_restart_pending), (None, false));
        for program in ["/no/such/program", "no-such-program"] {
            let mut missing = configured("", 60);
            missing.commands.get_mut("upgrade").unwrap().line = vec![program.into()];
            let done = done_by(missing).await;
            assert_eq!(
                (done.failed.as_deref(), done.no_restart_pending),
                (Some("program not found or not executable"), true)
            );
        }
        let seen =
            done("d=$(dirname \"$ESDB_ROLLOUT_NO_RESTART_FILE\"); stat -c %a \"$d\"; echo \"$d\"", 60).await.said;
        assert!(seen[0] == "700" && !Path::new(&seen[1]).exists(), "private, and removed afterwards: {seen:?}");
    }

    #[test]
    fn the_restart_keys_reach_the_worker() {
        let of = |keys: &str| {
            let settings =
                Settings::parse(Path::new("x.toml"), &format!("[commands.x]\ncommand = 'x'\n{keys}")).unwrap();
            Configured::of(&settings).terms(&"prod".into(), &Run::of("x")).unwrap()
        };
        let restarting =
            |restarts| Terms::new(Duration::from_secs(1800), restarts).with_restart_wait(Duration::from_secs(600));
        assert_eq!(of("restarts = 'nothing'"), restarting(false));
        assert_eq!(of("restarts = 'process'\non_restart_timeout = 'continue'"), restarting(true));
        assert_eq!(
            of("restarts = 'Machine'\nrestart_wait_seconds = 90\non_restart_timeout = 'park'"),
            restarting(true)
                .restarting_the_machine()
                .with_restart_wait(Duration::from_secs(90))
                .parking_on_restart_timeout()
        );
    }

    #[test]
    fn a_request_is_validated_against_the_configured_command() {
        let configured = configured("true", 1);
        let refused = |cluster: &str, run: &Run| configured.terms(&cluster.into(), run).unwrap_err().to_string();
        assert!(configured.terms(&"prod".into(), &run(&[("version", "24.10.14")])).is_ok());
        assert!(refused("test", &run(&[("version", "1")])).contains("a cluster that the command allows: prod"));
        assert!(refused("prod", &run(&[])).contains("no `version`"));
        for value in ["1; reboot", "-1", "1\n2"] {
            assert!(refused("prod", &run(&[("version", value)])).contains("a value that matches [0-9.]+"), "{value}");
        }
        assert!(refused("prod", &run(&[("version", "1"), ("x", "1")])).contains("argument `x`"));
        let unknown = refused("prod", &Run::of("erase"));
        assert!(unknown.contains("erase") && unknown.contains("upgrade"), "{unknown}");
    }
}
