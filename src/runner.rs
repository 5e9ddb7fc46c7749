//! Runs the commands of the configuration, each once for a node.
//!
//! A command gets no text of a request but what its patterns let through, and no variable of the worker's environment. `timeout` runs it, so that it ends
//! in time even if the worker dies, with all that it started.

use std::collections::BTreeMap;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::config::Settings;
use crate::config::commands::{ConfiguredCommand, Hooks};
use crate::domain::capacity::RESERVED_PLACES;
use crate::domain::ids::ClusterName;
use crate::ports::EventLog;
use crate::update::event::Reason;
use crate::update::task::Run;
use crate::views::plain;
use crate::worker::{AroundNode, Commands, Job, RunResult, Terms, unknown_command};

/// A command that is told to end has so long for it. The scripts of the package cancel their work on the node meanwhile.
const ENDS_WITHIN: &str = "10";

/// Bytes of its output that are kept while it runs.
const HELD: usize = 8192;

/// Lines of it that are written down, and characters of each.
const LINES: usize = 10;
const LINE: usize = 200;

/// An address that is asked has so long to answer.
#[cfg(feature = "store")]
const ANSWERS_WITHIN: Duration = Duration::from_secs(15);

/// What it started may hold its output open: nobody waits longer for the rest of it.
const REST_WITHIN: Duration = Duration::from_secs(1);

/// The commands of a configuration, its limits, and how its clusters are reached.
#[derive(Default)]
pub struct Configured {
    /// By name.
    pub commands: BTreeMap<String, ConfiguredCommand>,
    /// What is run around the nodes of each cluster.
    pub hooks: BTreeMap<ClusterName, Hooks>,
    /// How many places of one type may be reserved for each cluster.
    pub places: BTreeMap<ClusterName, u32>,
    /// A client of each cluster.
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
            let wanted = format!("one of its clusters: {}", names.join(", "));
            return Err(refused(
                format!("command `{}` for cluster {cluster}", run.command),
                wanted,
                "name another one",
            ));
        }
        let names = || command.arguments.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        if let Some(unknown) = run.arguments.keys().find(|name| !command.arguments.contains_key(*name)) {
            let wanted = if command.arguments.is_empty() { "none".into() } else { names() };
            return Err(refused(format!("argument `{unknown}`"), wanted, "leave it out, or correct its name"));
        }
        for (name, pattern) in &command.arguments {
            let value = run.arguments.get(name).map(String::as_str).unwrap_or_default();
            // A program would take what begins with a dash for an option.
            let is_plain = !value.starts_with('-') && !value.contains(char::is_control);
            if !is_plain || !pattern.is_match(value) {
                let pattern = pattern.as_str().trim_start_matches("^(?:").trim_end_matches(")$");
                let found =
                    if value.is_empty() { format!("no `{name}`") } else { format!("{name} `{}`", plain(value)) };
                return Err(refused(found, format!("one that matches {pattern}"), "correct it: --argument NAME=VALUE"));
            }
        }
        Ok(command)
    }
}

#[async_trait]
impl Commands for Configured {
    fn terms(&self, cluster: &ClusterName, run: &Run) -> Result<Terms, Reason> {
        self.find(cluster, run).map(|command| Terms::new(command.timeout, command.restarts))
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
            // The configuration names that address itself, and no request may.
            Err(_) if self.hooks.get(&job.cluster).is_some_and(|hooks| hooks.asks(&job.run.command)) => {
                ask(&job.run.command).await
            }
            Ok(command) => run(command, &job).await,
            Err(reason) => RunResult::new(Some(reason.to_string()), vec![]),
        }
    }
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

/// Reads to the end, and keeps the last of it.
async fn keep(mut output: impl AsyncRead + Unpin, kept: Arc<Mutex<Vec<u8>>>) {
    let mut part = [0; 4096];
    while let Ok(read @ 1..) = output.read(&mut part).await {
        let mut kept = kept.lock().unwrap_or_else(PoisonError::into_inner);
        kept.extend_from_slice(&part[..read]);
        let over = kept.len().saturating_sub(HELD);
        kept.drain(..over);
    }
}

fn why(status: ExitStatus, command: &ConfiguredCommand) -> Option<String> {
    match status.code() {
        Some(0) => None,
        Some(124 | 137) => Some(format!("it had not ended after {} s", command.timeout.as_secs())),
        Some(126 | 127) => Some("it cannot be run".into()),
        Some(code) => Some(format!("exit code {code}")),
        None => Some(status.to_string()),
    }
}

async fn run(command: &ConfiguredCommand, job: &Job) -> RunResult {
    let limit = command.timeout.as_secs().max(1).to_string();
    let mut program = tokio::process::Command::new("timeout");
    program.args(["-k", ENDS_WITHIN, &limit]).args(&command.line);
    program.env_clear().envs(&command.environment).envs(variables(job));
    program.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = match program.spawn() {
        Ok(child) => child,
        Err(error) => return RunResult::new(Some(format!("`timeout`, which runs it, cannot be run: {error}")), vec![]),
    };
    let [said, complained] = [(); 2].map(|()| Arc::new(Mutex::new(Vec::new())));
    let outputs = (child.stdout.take(), child.stderr.take());
    let reading = [
        outputs.0.map(|output| tokio::spawn(keep(output, said.clone()))),
        outputs.1.map(|output| tokio::spawn(keep(output, complained.clone()))),
    ];
    let ended = child.wait().await;
    for rest in reading.into_iter().flatten() {
        // One that goes on is of a program that was left behind.
        let _ = tokio::time::timeout(REST_WITHIN, rest).await;
    }
    let failed = ended.map_or_else(|error| Some(error.to_string()), |status| why(status, command));
    if !command.keep_output {
        return RunResult::new(failed, vec![]);
    }
    let text = [said, complained]
        .map(|kept| String::from_utf8_lossy(&kept.lock().unwrap_or_else(PoisonError::into_inner)).into_owned());
    let lines = text.iter().flat_map(|text| text.lines()).map(|line| plain(line.trim_end()));
    let lines: Vec<String> =
        lines.filter(|line| !line.is_empty()).map(|line| line.chars().take(LINE).collect()).collect();
    RunResult::new(failed, lines[lines.len().saturating_sub(LINES)..].to_vec())
}

/// Asks an address. Any answer but a 2xx is a no.
#[cfg(feature = "store")]
async fn ask(address: &str) -> RunResult {
    let client = reqwest::Client::builder().timeout(ANSWERS_WITHIN).build();
    let answer = match client {
        Ok(client) => client.get(address).send().await,
        Err(error) => Err(error),
    };
    match answer {
        Ok(answer) if answer.status().is_success() => RunResult::default(),
        Ok(answer) => RunResult::new(Some(format!("it answered {}", answer.status())), vec![]),
        // An address may have a secret.
        Err(error) => RunResult::new(Some(format!("it does not answer: {}", error.without_url())), vec![]),
    }
}

#[cfg(not(feature = "store"))]
async fn ask(_: &str) -> RunResult {
    RunResult::new(Some("this program was built without a client for HTTP".into()), vec![])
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
        };
        Configured { commands: BTreeMap::from([("upgrade".into(), command)]), ..Configured::default() }
    }

    fn run(arguments: &[(&str, &str)]) -> Run {
        let mut run = Run::of("upgrade");
        run.arguments = arguments.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        run
    }

    async fn done(script: &str, seconds: u64) -> RunResult {
        let (run, update) = (run(&[("version", "24.10.14")]), UpdateId(Uuid::from_u128(8)));
        let job =
            Job::new(Uuid::from_u128(7), run, update, "prod".into(), "esdb-1".into(), "i-1".into(), Role::Follower);
        configured(script, seconds).run(job).await
    }

    #[tokio::test]
    async fn a_command_finds_what_it_is_told_and_nothing_else() {
        let done = done("env | sort; printf 'one\\033[2J\\n' >&2; exit 3", 60).await;
        assert_eq!(done.failed.as_deref(), Some("exit code 3"));
        let names: Vec<&str> = done.said.iter().map(|line| line.split('=').next().unwrap()).collect();
        let told = ["ARGUMENT_VERSION", "CLUSTER", "INSTANCE", "NODE", "ROLE", "RUN_ID", "UPDATE"];
        let told: Vec<String> = told.iter().map(|name| format!("ESDB_ROLLOUT_{name}")).collect();
        assert_eq!(names[..7], told, "{names:?}");
        assert!(done.said.last().unwrap().starts_with("one") && !done.said.last().unwrap().contains('\u{1b}'));
        assert!(names.iter().all(|name| !name.starts_with("CARGO")), "{names:?}");
    }

    #[tokio::test]
    async fn what_takes_too_long_is_ended_with_all_that_it_started() {
        let mark = format!("{}", 30_000 + std::process::id());
        let script = format!("sleep {mark} & echo begun; sleep {mark}");
        let done = tokio::time::timeout(Duration::from_secs(9), done(&script, 1)).await.expect("it ends");
        assert_eq!(
            (done.failed.as_deref(), &*done.said),
            (Some("it had not ended after 1 s"), &["begun".to_owned()][..])
        );
        let left = std::process::Command::new("pgrep").args(["-f", &format!("^sleep {mark}$")]).output();
        assert!(left.map_or(true, |left| left.stdout.is_empty()), "something is left");
    }

    #[test]
    fn what_a_request_names_must_be_as_the_configuration_says() {
        let configured = configured("true", 1);
        let refused = |cluster: &str, run: &Run| configured.terms(&cluster.into(), run).unwrap_err().to_string();
        assert!(configured.terms(&"prod".into(), &run(&[("version", "24.10.14")])).is_ok());
        assert!(refused("test", &run(&[("version", "1")])).contains("one of its clusters: prod"));
        assert!(refused("prod", &run(&[])).contains("no `version`"));
        for value in ["1; reboot", "-1", "1\n2"] {
            assert!(refused("prod", &run(&[("version", value)])).contains("one that matches [0-9.]+"), "{value}");
        }
        assert!(refused("prod", &run(&[("version", "1"), ("x", "1")])).contains("argument `x`"));
        assert!(refused("prod", &Run::of("erase")).contains("configuration: upgrade"));
    }
}
