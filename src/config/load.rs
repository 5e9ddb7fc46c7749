//! Reads the configuration from its file and the environment.

use std::path::{Path, PathBuf};

use toml::Table;

use super::{
    Config, ConfigError, ConfigReader, DEFAULT_FILE, Overrides, Problem, apply_overrides, check_unique_instances,
    clusters, commands, hooks, notify, store, text,
};
use crate::esdb::file;

impl Config {
    /// Reads the file that `overrides` names, or the default file if it exists, and applies the overrides.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is invalid. The error lists every problem.
    pub fn load(overrides: &Overrides) -> Result<Self, ConfigError> {
        let path = overrides.file.clone().unwrap_or_else(|| PathBuf::from(DEFAULT_FILE));
        let mut config = match text::read(&path) {
            Ok(bytes) => Self::decode(&path, &bytes)?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && overrides.file.is_none() => Self::default(),
            // That is the configuration itself, which may contain a password.
            Err(_) if path.to_string_lossy().contains('\n') => {
                return Err(ConfigError::one(Problem {
                    file: None,
                    key: "--config or ESDB_ROLLOUT_CONFIG".into(),
                    expected: "a path".into(),
                    found: "several lines (not shown)".into(),
                    remedy: "put that text into a file, or into a variable that you name as env:NAME".into(),
                }));
            }
            Err(error) => {
                let remedy =
                    "correct --config or ESDB_ROLLOUT_CONFIG, or write a new file with `esdb-rollout setup ADDRESS`";
                return Err(ConfigError::read_failed(&path, &error, file::remedy(&path, remedy)));
            }
        };
        for command in config.commands.values_mut() {
            command.read_variables();
        }
        apply_overrides(&mut config, overrides)?;
        Ok(config)
    }

    /// Parses the bytes of a configuration file, in any supported encoding.
    fn decode(file: &Path, bytes: &[u8]) -> Result<Self, ConfigError> {
        let text =
            text::decode(bytes).map_err(|found| ConfigError::unreadable_file(file, "text", found, text::REMEDY))?;
        let parsed = Self::parse(file, &text);

        // Without its line breaks, a configuration may be valid TOML, in which a comment has swallowed the rest.
        let is_usable = parsed.as_ref().is_ok_and(|config| config.store.is_some() || !config.clusters.is_empty());
        if !is_usable
            && text.trim().lines().count() == 1
            && text.contains('#')
            && let Some(remedy) = file::text_remedy(file)
        {
            let found = "a single line with a comment".to_owned();
            return Err(ConfigError::unreadable_file(file, "TOML", found, &remedy));
        }
        parsed
    }

    /// Parses the text of a configuration file. Paths in it are relative to the file.
    ///
    /// # Errors
    /// Fails if the configuration is invalid. The error lists every problem.
    pub fn parse(file: &Path, text: &str) -> Result<Self, ConfigError> {
        let table: Table = text.parse().map_err(|error| syntax_error(file, text, &error))?;
        let mut reader =
            ConfigReader { file: file.to_owned(), problems: Vec::new(), file_variables: Default::default() };
        let mut root = reader.section(String::new(), table);

        let store = store(&mut reader, &mut root);
        let clusters = clusters(&mut reader, &mut root);
        let cluster_names = clusters.keys().cloned().collect();
        let mut notify = notify::read(&mut reader, &mut root, &cluster_names);
        let commands = commands::read(&mut reader, &mut root, &cluster_names);
        hooks::validate(&mut reader, &clusters, &commands);
        let standing_worker = root.boolean(&mut reader, super::STANDING_WORKER).unwrap_or(true);
        root.end(&mut reader);

        check_unique_instances(&mut reader, &clusters);
        if !reader.problems.is_empty() {
            return Err(ConfigError { problems: reader.problems });
        }

        notify.hidden_variables = reader.file_variables;
        notify.hide(file);
        notify.masked_variables = commands.values().flat_map(|command| command.inherited.values().cloned()).collect();
        Ok(Self { file: Some(file.to_owned()), store, clusters, notify, commands, standing_worker })
    }
}

fn syntax_error(file: &Path, text: &str, error: &toml::de::Error) -> ConfigError {
    let line = match error.span() {
        Some(span) => text[..span.start.min(text.len())].matches('\n').count() + 1,
        None => 1,
    };

    // Text that is copied from a web page can have spaces that only look like ours.
    let is_other_space = |c: &char| c.is_whitespace() && !c.is_ascii();
    let (found, remedy) = match text.lines().nth(line - 1).and_then(|line| line.chars().find(is_other_space)) {
        Some(space) => {
            (format!("a no-break or other special space (U+{:04X})", u32::from(space)), "type a plain space")
        }
        None => (format!("a syntax error ({})", error.message()), "correct that line"),
    };
    ConfigError::one(Problem {
        file: Some(file.to_owned()),
        key: format!("line {line}"),
        expected: "TOML".into(),
        found,
        remedy: file::with_text_remedy(file, remedy),
    })
}
