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
/// A file that cannot be read, and every mistake in it.
pub fn load(overrides: &Overrides) -> Result<Config, ConfigError> {
    Settings::load(overrides).map(|settings| settings.config)
}

/// Reads the text of a configuration file. Paths in it are relative to the file.
///
/// # Errors
/// Every mistake in it.
pub fn parse(file: &Path, text: &str) -> Result<Config, ConfigError> {
    Settings::parse(file, text).map(|settings| settings.config)
}

/// The commands by name, and what is run around the nodes of each cluster.
pub type CommandsConfig = (BTreeMap<String, ConfiguredCommand>, BTreeMap<ClusterName, Hooks>);

/// Reads the commands and hooks from the file that a configuration was read from; there are none without a file.
///
/// # Errors
/// A file that cannot be read any more, and every mistake in it.
pub fn load_commands(file: Option<&Path>) -> Result<CommandsConfig, ConfigError> {
    reread(file).map(|settings| (settings.commands, settings.hooks))
}

/// Reads the limits on capacity reservations from the file that a configuration was read from.
///
/// # Errors
/// A file that cannot be read any more, and every mistake in it.
pub fn load_places(file: Option<&Path>) -> Result<Places, ConfigError> {
    reread(file).map(|settings| settings.places)
}

impl Notify {
    /// Reads it from the file that a configuration was read from; there is none without a file.
    ///
    /// # Errors
    /// A file that cannot be read any more, and every mistake in it.
    pub fn load(file: Option<&Path>) -> Result<Self, ConfigError> {
        reread(file).map(|settings| settings.notify)
    }
}

fn reread(file: Option<&Path>) -> Result<Settings, ConfigError> {
    let Some(file) = file else { return Ok(Settings::default()) };
    let bytes = super::text::read(file)
        .map_err(|e| ConfigError::no_file(file, "a file that can be read", e.to_string(), "look who may read it"))?;
    Settings::decode(file, bytes)
}
