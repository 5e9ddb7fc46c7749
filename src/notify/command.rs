//! The command channel: runs a user's program with the message as JSON on stdin, and its main fields in environment
//! variables.
//!
//! The program inherits secrets that it may print. Its output is therefore only logged, and is no part of an error,
//! which `notify test` stores.

use std::collections::BTreeSet;
use std::process::{ExitStatus, Output, Stdio};
use std::time::Duration;

use async_trait::async_trait;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::message::Message;
use super::receiver::{NotTaken, Receiver};
use crate::config::secrets::Secrets;
use crate::views::plain;

/// The program is killed after this time.
const TIMEOUT: Duration = Duration::from_secs(25);

/// The maximum characters of the program's output in the log.
const OUTPUT_MAX: usize = 300;

/// Runs a program for each message.
pub(super) struct CommandReceiver {
    /// The program, followed by its arguments.
    pub line: Vec<String>,
    pub hidden_variables: BTreeSet<String>,
    pub masked_variables: BTreeSet<String>,
}

fn variables(message: &Message) -> [(&'static str, String); 8] {
    let down: Vec<&str> = message.down.iter().map(|down| down.node.as_str()).collect();
    [
        ("ESDB_ROLLOUT_MOMENT", message.moment.to_owned()),
        ("ESDB_ROLLOUT_SUBJECT", message.subject.clone()),
        ("ESDB_ROLLOUT_TEXT", message.text.clone()),
        ("ESDB_ROLLOUT_CLUSTER", message.cluster.to_string()),
        ("ESDB_ROLLOUT_UPDATE", message.update.to_string()),
        ("ESDB_ROLLOUT_CODE", message.code.clone().unwrap_or_default()),
        ("ESDB_ROLLOUT_DOWN", down.join(" ")),
        ("ESDB_ROLLOUT_COMMAND", message.command.clone()),
    ]
}

impl CommandReceiver {
    /// The last non-empty line of a program's output, masked, sanitised and truncated.
    fn last_line(&self, output: &[u8]) -> String {
        let mut secrets = Secrets::default();
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy();
            let value = value.to_string_lossy();
            secrets.add_proxy_password(&name, &value);
            if self.masked_variables.contains(&*name) {
                secrets.add_inherited_value(&name, &value);
            }
        }

        let text = secrets.mask(output, 0);
        let last = text.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or_default();
        plain(last).chars().take(OUTPUT_MAX).collect()
    }

    /// Logs the output of a program that has failed, and returns an error without it.
    fn report_failure(&self, program: &str, output: &Output, message: &Message) -> NotTaken {
        let last_line = self.last_line(if output.stderr.is_empty() { &output.stdout } else { &output.stderr });
        tracing::warn!(program, output = last_line, "a notification channel's program failed");

        let exit = describe_exit(program, output.status);
        match &message.worker {
            Some(worker) if message.test => NotTaken::later(format!("{exit}; see the log of worker {worker}")),
            _ => NotTaken::later(exit),
        }
    }
}

fn describe_exit(program: &str, status: ExitStatus) -> String {
    match status.code() {
        Some(code) => format!("{program} exited with code {code}"),
        None => format!("{program} failed with {status}"),
    }
}

#[async_trait]
impl Receiver for CommandReceiver {
    async fn take(&self, message: &Message) -> Result<String, NotTaken> {
        let Some((program, arguments)) = self.line.split_first() else {
            return Err(NotTaken::Never("the command is empty".into()));
        };
        let json = serde_json::to_vec(message).map_err(|error| NotTaken::Never(error.to_string()))?;

        let mut command = Command::new(program);
        command.args(arguments).envs(variables(message));
        // Remove only our own secrets. The program may need other variables, such as those for AWS.
        command.env_remove("ESDB_ROLLOUT_STORE_PASSWORD").env_remove("ESDB_ROLLOUT_STORE");
        for name in &self.hidden_variables {
            command.env_remove(name);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(|error| NotTaken::later(format!("cannot run {program}: {error}")))?;

        let input = child.stdin.take();
        let run = async {
            let write = async {
                if let Some(mut input) = input {
                    // A program that ignores its input may close stdin, which is not an error.
                    let _ = input.write_all(&json).await;
                }
            };
            // Read the output concurrently, because the program may write before it reads.
            let ((), output) = tokio::join!(write, child.wait_with_output());
            output
        };
        match tokio::time::timeout(TIMEOUT, run).await {
            Ok(Ok(output)) if output.status.success() => Ok(describe_exit(program, output.status)),
            Ok(Ok(output)) => Err(self.report_failure(program, &output, message)),
            Ok(Err(error)) => Err(NotTaken::later(format!("{program}: {error}"))),
            Err(_) => Err(NotTaken::later(format!("{program} timed out after {} s", TIMEOUT.as_secs()))),
        }
    }
}
