//! Runs the program under test.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use anyhow::{Context, Result, anyhow, ensure};
use tokio::process::{Child, Command};
use uuid::Uuid;

use crate::evidence::{Evidence, WORKERS};
use crate::wait::{MINUTE, eventually, within};

pub struct Program {
    path: PathBuf,
    config: PathBuf,
    pub evidence: Evidence,
}

impl Program {
    pub fn new(path: &Path, config: &Path) -> Result<Self> {
        Ok(Self { path: path.to_owned(), config: config.to_owned(), evidence: Evidence::create()? })
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.path);
        // These variables override the file, and could name an event store that is not disposable.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ESDB_ROLLOUT_")) {
            command.env_remove(name);
        }
        command.env("ESDB_ROLLOUT_CONFIG", &self.config).args(arguments).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// Runs a command, whatever its exit code, and keeps what it prints.
    async fn output(&self, arguments: &[&str]) -> Result<Output> {
        let output = self.command(arguments).output().await;
        let output = output.with_context(|| format!("cannot run {}", self.path.display()))?;
        self.evidence.append("commands.log", &transcript(arguments, &output))?;
        Ok(output)
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub async fn run(&self, arguments: &[&str]) -> Result<String> {
        let output = self.output(arguments).await?;
        ensure!(output.status.success(), "{}", transcript(arguments, &output));
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// Repeats a command until it succeeds. Keeps its findings as JSON in `file`, also if it does not.
    pub async fn check(&self, arguments: &[&str], file: &str) -> Result<()> {
        let doing = format!("running `{}`", arguments[0]);
        let passed = eventually(MINUTE, &doing, async || self.run(arguments).await).await;

        let as_json = [arguments, &["--output", "json"]].concat();
        let findings = eventually(MINUTE, &doing, async || self.output(&as_json).await).await;
        let kept = findings.and_then(|output| self.evidence.append(file, &String::from_utf8_lossy(&output.stdout)));
        passed.and(kept)
    }

    /// Adds the output of `projections status` to an error, because a faulted projection only makes calls time out.
    pub async fn with_projections_status(&self, error: anyhow::Error) -> anyhow::Error {
        let arguments = ["projections", "status"];
        match within(MINUTE, self.output(&arguments)).await {
            Ok(output) => anyhow!("{error:#}\n{}", transcript(&arguments, &output)),
            Err(second) => anyhow!("{error:#}\n`projections status` failed too: {second:#}"),
        }
    }

    /// Starts a worker, which gets SIGKILL when it is dropped.
    pub fn worker(&self, name: &str) -> Result<Child> {
        let mut command = self.command(&["worker", "--name", name, "--log-format", "json"]);
        command.stdout(self.evidence.open(WORKERS)?).stderr(self.evidence.open(WORKERS)?);
        command.spawn().with_context(|| format!("cannot start the worker {name}"))
    }

    /// Requests the rollback of a completed update, and returns the ID of the new update.
    pub async fn roll_back(&self, update: Uuid) -> Result<Uuid> {
        let update = update.to_string();
        let request = async || self.run(&["rollback", &update, "--yes"]).await;
        let printed = eventually(MINUTE, "requesting the rollback", request).await?;
        printed.parse().with_context(|| format!("`rollback` printed `{printed}` instead of an ID"))
    }
}

fn transcript(arguments: &[&str], output: &Output) -> String {
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    format!("`{}` ended ({}):\n{stdout}{stderr}", arguments.join(" "), output.status)
}
