//! The `[commands.NAME]` sections: commands that a worker runs for a request or as a hook.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use regex_lite::Regex;
use toml::Value;

pub use super::compat::{CommandsConfig, load_commands as load};
pub use super::hooks::Hooks;
use super::{ConfigReader, Section, non_empty_string, seconds};
use crate::domain::ids::ClusterName;

/// The default `PATH` of a command. The AWS CLI's installer puts `aws` in `/usr/local/bin`, and the snap package puts
/// it in `/snap/bin`. Homebrew uses `/opt/homebrew/bin` on Apple silicon.
pub(crate) const DEFAULT_PATH: &str = if cfg!(target_os = "macos") {
    "/opt/homebrew/bin:/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin"
} else {
    "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin:/snap/bin"
};

/// The default timeout of a command.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1800);

/// A `[commands.NAME]` section.
#[derive(Clone, Debug)]
#[non_exhaustive]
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
    /// The time after which the command is terminated.
    pub timeout: Duration,
    /// Whether the last lines of output are stored in the update's history.
    pub keep_output: bool,
    /// How to wait for the restart, if `restarts` is set.
    pub(crate) restart: RestartPolicy,
}

/// How the worker waits for the restart that a command declares.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RestartPolicy {
    /// Whether `restarts` is `"machine"` rather than `"process"`.
    pub of_machine: bool,
    /// `restart_wait_seconds`, if it is set.
    pub wait: Option<Duration>,
    /// Whether `on_restart_timeout` is `"park"` rather than `"continue"`.
    pub parks: bool,
}

fn string_table(value: &Value) -> Option<BTreeMap<String, String>> {
    value.as_table()?.iter().map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

pub(super) fn read(
    reader: &mut ConfigReader,
    root: &mut Section,
    clusters: &BTreeSet<ClusterName>,
) -> BTreeMap<String, ConfiguredCommand> {
    let sections = root.table(reader, "commands").map(|section| section.tables(reader)).unwrap_or_default();
    let mut commands = BTreeMap::new();
    for (name, section) in sections {
        if let Some(command) = command(reader, section, clusters) {
            commands.insert(name, command);
        }
    }
    commands
}

fn command(
    reader: &mut ConfigReader,
    mut section: Section,
    known: &BTreeSet<ClusterName>,
) -> Option<ConfiguredCommand> {
    let example = "the program and its arguments, such as [\"/etc/esdb-rollout/upgrade.sh\"]";
    if !section.table.contains_key("command") {
        section.missing(reader, "command", example);
    }
    let line: Option<Vec<String>> = section.take(reader, "command", example, |value| match value {
        Value::String(program) => Some(vec![program.clone()]),
        list => list.as_array().filter(|list| !list.is_empty())?.iter().map(non_empty_string).collect(),
    });
    let restarts = restarts(reader, &mut section);
    let clusters: BTreeSet<ClusterName> =
        section.strings(reader, "clusters").unwrap_or_default().into_iter().map(ClusterName).collect();
    for unknown in clusters.difference(known) {
        let names: Vec<&str> = known.iter().map(ClusterName::as_str).collect();
        reader.problem(&section.key("clusters"), &names.join(", "), &format!("`{unknown}`"), "correct it");
    }
    let mut arguments = BTreeMap::new();
    let patterns = section.take(reader, "arguments", "a pattern for each argument", string_table).unwrap_or_default();
    for (name, pattern) in patterns {
        match Regex::new(&format!("^(?:{pattern})$")) {
            Ok(pattern) => _ = arguments.insert(name, pattern),
            Err(error) => {
                let key = section.key(&format!("arguments.{name}"));
                reader.problem(&key, "a regular expression", &format!("an invalid one ({error})"), "correct it");
            }
        }
    }
    let mut environment =
        section.take(reader, "environment", "a string for each variable", string_table).unwrap_or_default();
    environment.entry("PATH".into()).or_insert_with(|| DEFAULT_PATH.into());
    let timeout = bounded_seconds(reader, &mut section, "timeout_seconds");
    let keep_output = section.take(reader, "keep_output", "true or false", Value::as_bool).unwrap_or(true);
    section.end(reader);
    let timeout = timeout.unwrap_or(DEFAULT_TIMEOUT);
    let (restarts, restart) = restarts?;
    Some(ConfiguredCommand { line: line?, clusters, restarts, arguments, environment, timeout, keep_output, restart })
}

fn bounded_seconds(reader: &mut ConfigReader, section: &mut Section, key: &'static str) -> Option<Duration> {
    section.take(reader, key, "seconds, from 1 to 86400", |value| {
        seconds(value).filter(|s| (1.0..=86_400.0).contains(s)).map(Duration::from_secs_f64)
    })
}

/// Reads whether a command declares a restart, and how to wait for it.
fn restarts(reader: &mut ConfigReader, section: &mut Section) -> Option<(bool, RestartPolicy)> {
    let one_of = |words: &'static [&'static str]| {
        move |value: &Value| {
            words.iter().copied().find(|word| non_empty_string(value).is_some_and(|w| w.eq_ignore_ascii_case(word)))
        }
    };
    let what = "what the command restarts: \"process\", \"machine\" or \"nothing\"";
    if !section.table.contains_key("restarts") {
        section.missing(reader, "restarts", what);
    }
    let kind = section.take(reader, "restarts", what, one_of(&["process", "machine", "nothing"]));
    let wait = bounded_seconds(reader, section, "restart_wait_seconds");
    let on_timeout =
        section.take(reader, "on_restart_timeout", "\"continue\" or \"park\"", one_of(&["continue", "park"]));
    let kind = kind?;
    for (key, is_set) in [("restart_wait_seconds", wait.is_some()), ("on_restart_timeout", on_timeout.is_some())] {
        if is_set && kind == "nothing" {
            let (expected, found) = ("a command that declares a restart", "restarts = \"nothing\"");
            reader.problem(&section.key(key), expected, found, "remove this key, or correct `restarts`");
        }
    }
    Some((kind != "nothing", RestartPolicy { of_machine: kind == "machine", wait, parks: on_timeout == Some("park") }))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::Settings;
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
        let settings = Settings::parse(Path::new("x.toml"), &format!("{CLUSTER}{text}")).unwrap();
        let hooks = &settings.hooks[&"prod".into()];
        assert_eq!(hooks.before_node.as_deref(), Some("check"));
        assert!(hooks.asks("https://example.com/ready") && !hooks.asks("check") && !hooks.asks("https://example.com"));
        let commands = settings.commands;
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
        let error = Settings::parse(Path::new("x.toml"), &format!("{CLUSTER}{hooks}")).err().unwrap().to_string();
        assert!(error.contains("clusters.prod.hooks.after_node: expected the name of a command"), "{error}");
        let text = "[commands.x]\narguments = { v = '(' }\nclusters = [\"test\"]\ntimeout = 3\n";
        let error = Settings::parse(Path::new("x.toml"), &format!("{CLUSTER}{text}")).err().unwrap().to_string();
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
            let error = Settings::parse(Path::new("x.toml"), &text).unwrap_err().to_string();
            assert!(error.starts_with(&format!("x.toml: commands.x.{key}: expected")), "{text}\n{error}");
        }
    }
}
