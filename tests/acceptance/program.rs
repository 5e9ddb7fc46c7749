//! Runs the program under test.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use uuid::Uuid;

use crate::wait::{MINUTE, eventually};

pub struct Program {
    path: PathBuf,
    config: PathBuf,
    logs: TempDir,
}

impl Program {
    pub fn new(path: &Path, config: &Path) -> Result<Self> {
        let logs = TempDir::with_prefix("esdb-rollout-workers-")?;
        Ok(Self { path: path.to_owned(), config: config.to_owned(), logs })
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

    /// Runs a command that must succeed, and returns its standard output.
    pub async fn run(&self, arguments: &[&str]) -> Result<String> {
        let output = self.command(arguments).output().await;
        let output = output.with_context(|| format!("cannot run {}", self.path.display()))?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`{}` failed ({}):\n{stdout}{stderr}", arguments.join(" "), output.status);
        Ok(stdout.trim().to_owned())
    }

    /// Starts a worker, which gets SIGKILL when it is dropped.
    pub fn worker(&self, name: &str) -> Result<Child> {
        let log = File::create(self.logs.path().join(format!("{name}.log")))?;
        Ok(self.command(&["worker", "--name", name]).stdout(log.try_clone()?).stderr(log).spawn()?)
    }

    /// Requests the rollback of a completed update, and returns the ID of the new update.
    pub async fn roll_back(&self, update: Uuid) -> Result<Uuid> {
        let update = update.to_string();
        let printed = eventually(MINUTE, async || self.run(&["rollback", &update, "--yes"]).await).await?;
        printed.parse().with_context(|| format!("`rollback` printed `{printed}` instead of an ID"))
    }

    /// Returns the directory of the workers' logs, which is otherwise removed.
    pub fn keep_logs(self) -> PathBuf {
        self.logs.keep()
    }
}
