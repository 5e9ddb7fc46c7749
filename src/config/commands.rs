//! The `[commands.NAME]` sections: commands that a worker runs for a request or as a hook.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use regex_lite::Regex;
use toml::Value;

pub use super::hooks::Hooks;
use super::{ConfigReader, Section, non_empty_string, seconds};
use crate::domain::ids::ClusterName;
use crate::esdb::file;

/// The default `PATH` of a command. The AWS CLI's installer puts `aws` in `/usr/local/bin`, and the snap package puts
/// it in `/snap/bin`. Homebrew uses `/opt/homebrew/bin` on Apple silicon.
pub(crate) const DEFAULT_PATH: &str = if cfg!(target_os = "macos") {
    "/opt/homebrew/bin:/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin"
} else {
    "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin:/snap/bin"
};

/// The default timeout of a command.
const DEFAULT_TIMEOUT: Duration = Duration::from_mins(30);

/// A `[commands.NAME]` section.
#[derive(Clone)]
pub struct ConfiguredCommand {
    /// The program, then its arguments.
    pub line: Vec<String>,
    /// The clusters on which the command may run. An empty set allows all clusters.
    pub clusters: BTreeSet<ClusterName>,
    /// Whether the command restarts the node's process or machine.
    pub restarts: bool,
    /// The arguments that a request supplies, each with the pattern that its value must match.
    pub arguments: BTreeMap<String, Regex>,
    /// The command's environment, apart from the `ESDB_ROLLOUT_*` variables and the cluster's AWS settings.
    pub environment: BTreeMap<String, String>,
    /// For each name whose configured value is `env:VARIABLE`, that variable. `environment` has the name only if this
    /// process has a value for the variable.
    pub inherited: BTreeMap<String, String>,
    /// The time after which the command is terminated.
    pub timeout: Duration,
    /// Whether the last lines of output are stored in the update's history.
    pub keep_output: bool,
    /// How to wait for the restart, if `restarts` is set.
    pub(crate) restart: RestartPolicy,
}

impl ConfiguredCommand {
    pub(crate) fn may_run_on(&self, cluster: &ClusterName) -> bool {
        self.clusters.is_empty() || self.clusters.contains(cluster)
    }

    /// Adds the values of the inherited variables to the environment.
    pub(super) fn read_variables(&mut self) {
        for (name, variable) in &self.inherited {
            // CI systems turn a secret that does not exist into an empty variable.
            if let Ok(value) = std::env::var(variable)
                && !value.is_empty()
            {
                self.environment.insert(name.clone(), value);
            }
        }
    }

    /// The first variable that the command inherits, and this process lacks.
    pub(crate) fn unset_variable(&self) -> Option<UnsetVariable<'_>> {
        let (_, variable) = self.inherited.iter().find(|(name, _)| !self.environment.contains_key(*name))?;
        Some(UnsetVariable(variable))
    }
}

/// Omits the environment and the arguments, which may be secret.
impl fmt::Debug for ConfiguredCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfiguredCommand").field("program", &self.line.first()).finish_non_exhaustive()
    }
}

/// A variable without which a command cannot run.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the variable {0} is empty or not set")]
pub(crate) struct UnsetVariable<'a>(&'a str);

impl UnsetVariable<'_> {
    pub fn remedy(self) -> String {
        format!("set {} for the worker or `apply`, and start that again", self.0)
    }
}

/// How the worker waits for the restart that a command declares.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RestartPolicy {
    /// Whether `restarts` is `"machine"` rather than `"process"`.
    pub of_machine: bool,
    /// `restart_wait_seconds`, if it is set.
    pub wait: Option<Duration>,
    /// Whether `on_restart_timeout` is `"park"` rather than `"continue"`, if it is set.
    pub parks: Option<bool>,
}

pub(super) fn string_table(value: &Value) -> Option<BTreeMap<String, String>> {
    value.as_table()?.iter().map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

pub(super) fn read(
    reader: &mut ConfigReader,
    root: &mut Section,
    clusters: &BTreeSet<ClusterName>,
) -> BTreeMap<String, ConfiguredCommand> {
    let mut commands = BTreeMap::new();
    for (name, section) in root.named_sections(reader, "commands") {
        if let Some(command) = command(reader, section, clusters) {
            commands.insert(name, command);
        }
    }
    commands
}

fn command(
    reader: &mut ConfigReader,
    mut section: Section,
    known_clusters: &BTreeSet<ClusterName>,
) -> Option<ConfiguredCommand> {
    let line = command_line(reader, &mut section);
    let declared = restarts(reader, &mut section);
    let clusters = allowed_clusters(reader, &mut section, known_clusters);
    let arguments = argument_patterns(reader, &mut section);
    let (environment, inherited) = split_inherited(environment(reader, &mut section));
    let timeout = bounded_seconds(reader, &mut section, "timeout_seconds").unwrap_or(DEFAULT_TIMEOUT);
    let keep_output = section.boolean(reader, "keep_output").unwrap_or(true);
    section.end(reader);

    // An invalid command is dropped only now, so that all of its errors are reported.
    let DeclaredRestart { restarts, policy } = declared?;
    let line = line?;
    Some(ConfiguredCommand {
        line,
        clusters,
        restarts,
        arguments,
        environment,
        inherited,
        timeout,
        keep_output,
        restart: policy,
    })
}

fn command_line(reader: &mut ConfigReader, section: &mut Section) -> Option<Vec<String>> {
    let example = "the program and its arguments, such as [\"/etc/esdb-rollout/upgrade.sh\"]";
    if !section.table.contains_key("command") {
        section.missing(reader, "command", example);
    }
    section.take(reader, "command", example, |value| match value {
        Value::String(program) => Some(vec![program.clone()]),
        Value::Array(words) if !words.is_empty() => words.iter().map(non_empty_string).collect(),
        _ => None,
    })
}

fn allowed_clusters(
    reader: &mut ConfigReader,
    section: &mut Section,
    known: &BTreeSet<ClusterName>,
) -> BTreeSet<ClusterName> {
    let clusters: BTreeSet<ClusterName> =
        section.strings(reader, "clusters").unwrap_or_default().into_iter().map(ClusterName).collect();
    for unknown in clusters.difference(known) {
        let names: Vec<&str> = known.iter().map(ClusterName::as_str).collect();
        reader.problem(&section.key("clusters"), &names.join(", "), &format!("`{unknown}`"), "correct it");
    }
    clusters
}

/// Reads `arguments`. Each pattern is anchored, so that it must match the whole value.
fn argument_patterns(reader: &mut ConfigReader, section: &mut Section) -> BTreeMap<String, Regex> {
    let patterns = section.take(reader, "arguments", "a pattern for each argument", string_table).unwrap_or_default();

    let mut arguments = BTreeMap::new();
    for (name, pattern) in patterns {
        match Regex::new(&format!("^(?:{pattern})$")) {
            Ok(pattern) => {
                arguments.insert(name, pattern);
            }
            Err(error) => {
                let key = section.key(&format!("arguments.{name}"));
                reader.problem(&key, "a regular expression", &format!("an invalid one ({error})"), "correct it");
            }
        }
    }
    arguments
}

fn environment(reader: &mut ConfigReader, section: &mut Section) -> BTreeMap<String, String> {
    let mut environment =
        section.take(reader, "environment", "a string for each variable", string_table).unwrap_or_default();
    environment.entry("PATH".into()).or_insert_with(|| DEFAULT_PATH.into());
    environment
}

/// Separates the literal values from those that name a variable. The second map has that variable as its value.
fn split_inherited(configured: BTreeMap<String, String>) -> (BTreeMap<String, String>, BTreeMap<String, String>) {
    let mut literal = BTreeMap::new();
    let mut inherited = BTreeMap::new();
    for (name, value) in configured {
        match file::variable(value.as_ref()) {
            Some(variable) => inherited.insert(name, variable.to_owned()),
            None => literal.insert(name, value),
        };
    }
    (literal, inherited)
}

fn bounded_seconds(reader: &mut ConfigReader, section: &mut Section, key: &'static str) -> Option<Duration> {
    section.take(reader, key, "seconds, from 1 to 86400", |value| {
        seconds(value).filter(|s| (1.0..=86_400.0).contains(s)).map(Duration::from_secs_f64)
    })
}

/// Whether a command declares a restart, and how to wait for it.
struct DeclaredRestart {
    restarts: bool,
    policy: RestartPolicy,
}

/// Returns a reader for a value that is one of `words`, in any case.
fn one_of(words: &'static [&'static str]) -> impl Fn(&Value) -> Option<&'static str> {
    move |value| {
        let text = non_empty_string(value)?;
        words.iter().copied().find(|word| text.eq_ignore_ascii_case(word))
    }
}

fn restarts(reader: &mut ConfigReader, section: &mut Section) -> Option<DeclaredRestart> {
    let what = "what the command restarts: \"process\", \"machine\" or \"nothing\"";
    if !section.table.contains_key("restarts") {
        section.missing(reader, "restarts", what);
    }
    let kind = section.take(reader, "restarts", what, one_of(&["process", "machine", "nothing"]));
    let wait = bounded_seconds(reader, section, "restart_wait_seconds");
    let on_timeout =
        section.take(reader, "on_restart_timeout", "\"continue\" or \"park\"", one_of(&["continue", "park"]));

    let kind = kind?;
    let restarts = kind != "nothing";
    for (key, is_set) in [("restart_wait_seconds", wait.is_some()), ("on_restart_timeout", on_timeout.is_some())] {
        if is_set && !restarts {
            reader.problem(
                &section.key(key),
                "a command that declares a restart",
                "restarts = \"nothing\"",
                "remove this key, or correct `restarts`",
            );
        }
    }

    let policy = RestartPolicy { of_machine: kind == "machine", wait, parks: on_timeout.map(|word| word == "park") };
    Some(DeclaredRestart { restarts, policy })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::Config;
    use super::*;

    const CLUSTER: &str = "[clusters.prod]\nseeds = [\"a:1\"]\n";

    #[test]
    fn parses_every_key_and_applies_defaults() {
        let text = r#"
[commands.upgrade]
command = ["/etc/upgrade.sh", "--quiet"]
clusters = ["prod"]
restarts = "process"
arguments = { version = '24\.10\.\d+' }
environment = { AWS_REGION = "eu-west-1" }
timeout_seconds = 60
keep_output = false

[commands.check]
command = "/bin/true"
restarts = "nothing"

[clusters.prod.hooks]
before_node = "check"
while_out = "https://example.com/ready"
"#;
        let config = Config::parse(Path::new("x.toml"), &format!("{CLUSTER}{text}")).unwrap();
        let hooks = &config.clusters[&"prod".into()].hooks;
        assert_eq!(hooks.before_node.as_deref(), Some("check"));
        assert!(hooks.asks("https://example.com/ready") && !hooks.asks("check") && !hooks.asks("https://example.com"));
        let commands = config.commands;
        let upgrade = &commands["upgrade"];
        assert_eq!((upgrade.line.len(), upgrade.restarts, upgrade.timeout.as_secs()), (2, true, 60));
        assert!(
            upgrade.arguments["version"].is_match("24.10.14") && !upgrade.arguments["version"].is_match("24.10.14x")
        );
        assert_eq!((upgrade.environment["AWS_REGION"].as_str(), upgrade.keep_output), ("eu-west-1", false));
        let check = &commands["check"];
        assert_eq!(
            (check.restarts, check.timeout, check.environment["PATH"].as_str()),
            (false, DEFAULT_TIMEOUT, DEFAULT_PATH)
        );
    }

    #[test]
    fn every_error_names_its_key() {
        let hooks = "[clusters.prod.hooks]\nafter_node = 'y'\n";
        let error = Config::parse(Path::new("x.toml"), &format!("{CLUSTER}{hooks}")).err().unwrap().to_string();
        assert!(error.contains("clusters.prod.hooks.after_node: expected the name of a command"), "{error}");
        let text = "[commands.x]\narguments = { v = '(' }\nclusters = [\"test\"]\ntimeout = 3\n";
        let error = Config::parse(Path::new("x.toml"), &format!("{CLUSTER}{text}")).err().unwrap().to_string();
        for key in ["command", "restarts", "arguments.v", "clusters", "timeout"] {
            assert!(error.contains(&format!("x.toml: commands.x.{key}: expected")), "{key}\n{error}");
        }
        for (restarts, key, value) in [
            ("machine", "restart_wait_seconds", "0"),
            ("machine", "restart_wait_seconds", "86401"),
            ("machine", "restart_wait_seconds", "nan"),
            ("process", "on_restart_timeout", "'fail'"),
            ("nothing", "restart_wait_seconds", "60"),
            ("nothing", "on_restart_timeout", "'park'"),
        ] {
            let text = format!("[commands.x]\ncommand = 'x'\nrestarts = '{restarts}'\n{key} = {value}\n");
            let error = Config::parse(Path::new("x.toml"), &text).unwrap_err().to_string();
            assert!(error.starts_with(&format!("x.toml: commands.x.{key}: expected")), "{text}\n{error}");
        }
    }
}
