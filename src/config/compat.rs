//! Released functions that each return one part of [`Settings`]. The program itself does not call them.

use std::collections::BTreeMap;
use std::path::Path;

use super::capacity::Places;
use super::commands::{ConfiguredCommand, Hooks};
use super::notify::Notify;
use super::{Config, ConfigError, Overrides, Settings};
use crate::domain::ids::ClusterName;

/// Reads the configuration.
///
/// # Errors
/// Fails if the file cannot be read or is invalid. The error lists every problem.
pub fn load(overrides: &Overrides) -> Result<Config, ConfigError> {
    Settings::load(overrides).map(|settings| settings.config)
}

/// Parses the text of a configuration file. Paths in it are relative to the file.
///
/// # Errors
/// Fails if the configuration is invalid. The error lists every problem.
pub fn parse(file: &Path, text: &str) -> Result<Config, ConfigError> {
    Settings::parse(file, text).map(|settings| settings.config)
}

/// The commands by name, and the hooks by cluster.
pub type CommandsConfig = (BTreeMap<String, ConfiguredCommand>, BTreeMap<ClusterName, Hooks>);

/// Reads the commands and hooks from a configuration file. Both are empty if `file` is `None`.
///
/// # Errors
/// Fails if the file cannot be read or is invalid. The error lists every problem.
pub fn load_commands(file: Option<&Path>) -> Result<CommandsConfig, ConfigError> {
    reread(file).map(|settings| (settings.commands, settings.hooks))
}

/// Reads the limits on capacity reservations from a configuration file.
///
/// # Errors
/// Fails if the file cannot be read or is invalid. The error lists every problem.
pub fn load_places(file: Option<&Path>) -> Result<Places, ConfigError> {
    reread(file).map(|settings| settings.places)
}

impl Notify {
    /// Reads the notification settings from a configuration file. They are empty if `file` is `None`.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is invalid. The error lists every problem.
    pub fn load(file: Option<&Path>) -> Result<Self, ConfigError> {
        reread(file).map(|settings| settings.notify)
    }
}

fn reread(file: Option<&Path>) -> Result<Settings, ConfigError> {
    let Some(file) = file else { return Ok(Settings::default()) };
    let bytes = super::text::read(file)
        .map_err(|e| ConfigError::read_failed(file, &e, "check the file and its permissions"))?;
    Settings::decode(file, bytes)
}
