//! Everything that the configuration file and the environment specify, parsed once per process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use toml::Table;

use super::capacity::Places;
use super::commands::{self, ConfiguredCommand};
use super::hooks::{self, Hooks};
use super::notify::{self, Notify};
use super::{
    ClusterSections, Config, ConfigError, ConfigReader, DEFAULT_FILE, Overrides, Problem, apply_overrides,
    check_unique_instances, clusters, store, text,
};
use crate::domain::auto_scaling::GroupAccess;
use crate::domain::ids::ClusterName;

/// The whole configuration. New sections and keys belong here: [`Config`] is public and cannot grow.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The store and the clusters.
    pub config: Config,
    /// `[[notify]]` and `[heartbeat]`.
    pub notify: Notify,
    /// `[commands.NAME]`, by name.
    pub commands: BTreeMap<String, ConfiguredCommand>,
    /// `[clusters.NAME.hooks]`.
    pub hooks: BTreeMap<ClusterName, Hooks>,
    /// `max_reserved_places` of each cluster.
    pub places: Places,
    /// `auto_scaling_groups` of each cluster.
    pub group_access: BTreeMap<ClusterName, GroupAccess>,
    /// `cluster_dns` of each cluster that has one.
    #[cfg_attr(not(feature = "esdb"), allow(dead_code, reason = "only the full program reads it"))]
    pub cluster_dns: BTreeMap<ClusterName, String>,
    /// `aws_account` of each cluster that has one.
    #[cfg_attr(not(feature = "esdb"), allow(dead_code, reason = "only the full program reads it"))]
    pub aws_accounts: BTreeMap<ClusterName, String>,
    /// `standing_worker`: whether a worker is expected to run as a service.
    #[cfg_attr(not(feature = "esdb"), allow(dead_code, reason = "only the full program reads it"))]
    pub standing_worker: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            config: Config::default(),
            notify: Notify::default(),
            commands: BTreeMap::new(),
            hooks: BTreeMap::new(),
            places: Places::new(),
            group_access: BTreeMap::new(),
            cluster_dns: BTreeMap::new(),
            aws_accounts: BTreeMap::new(),
            standing_worker: true,
        }
    }
}

impl Settings {
    /// Reads the file that `overrides` names, or the default file if it exists, and applies the overrides.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is invalid. The error lists every problem.
    pub fn load(overrides: &Overrides) -> Result<Self, ConfigError> {
        let path = overrides.file.clone().unwrap_or_else(|| PathBuf::from(DEFAULT_FILE));
        let mut settings = match text::read(&path) {
            Ok(bytes) => Self::decode(&path, bytes)?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && overrides.file.is_none() => Self::default(),
            Err(error) => {
                let remedy =
                    "correct --config or ESDB_ROLLOUT_CONFIG, or write a new file with `esdb-rollout setup ADDRESS`";
                return Err(ConfigError::read_failed(&path, &error, remedy));
            }
        };
        apply_overrides(&mut settings.config, overrides)?;
        Ok(settings)
    }

    /// The name that the certificates of a cluster's nodes may cover instead of their addresses.
    #[cfg(feature = "esdb")]
    pub fn cluster_dns(&self, cluster: &ClusterName) -> Option<&str> {
        self.cluster_dns.get(cluster).map(String::as_str)
    }

    /// Parses the bytes of a configuration file, in any supported encoding.
    pub(super) fn decode(file: &Path, bytes: Vec<u8>) -> Result<Self, ConfigError> {
        let text =
            text::decode(bytes).map_err(|found| ConfigError::unreadable_file(file, "text", found, text::REMEDY))?;
        Self::parse(file, &text)
    }

    /// Parses the text of a configuration file. Paths in it are relative to the file.
    ///
    /// # Errors
    /// Fails if the configuration is invalid. The error lists every problem.
    pub fn parse(file: &Path, text: &str) -> Result<Self, ConfigError> {
        let table: Table = text.parse().map_err(|error| syntax_error(file, text, &error))?;
        let mut reader = ConfigReader { file: file.to_owned(), problems: Vec::new() };
        let mut root = reader.section(String::new(), table);

        let store = store(&mut reader, &mut root);
        let ClusterSections { clusters, hooks, places, group_access, cluster_dns, aws_accounts } =
            clusters(&mut reader, &mut root);
        let cluster_names = clusters.keys().cloned().collect();
        let notify = notify::read(&mut reader, &mut root, &cluster_names);
        let commands = commands::read(&mut reader, &mut root, &cluster_names);
        hooks::validate(&mut reader, &hooks, &commands);
        let standing_worker = root.boolean(&mut reader, super::STANDING_WORKER).unwrap_or(true);
        root.end(&mut reader);

        check_unique_instances(&mut reader, &clusters);
        if !reader.problems.is_empty() {
            return Err(ConfigError { problems: reader.problems });
        }

        let config = Config { file: Some(file.to_owned()), store, clusters };
        Ok(Self { config, notify, commands, hooks, places, group_access, cluster_dns, aws_accounts, standing_worker })
    }
}

fn syntax_error(file: &Path, text: &str, error: &toml::de::Error) -> ConfigError {
    let line = match error.span() {
        Some(span) => text[..span.start.min(text.len())].matches('\n').count() + 1,
        None => 1,
    };
    ConfigError::one(Problem {
        file: Some(file.to_owned()),
        key: format!("line {line}"),
        expected: "TOML".into(),
        found: format!("a syntax error ({})", error.message()),
        remedy: "correct that line".into(),
    })
}
