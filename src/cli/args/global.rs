//! The options of every subcommand, and the settings that they select.

use std::path::PathBuf;

use clap::Args;

use crate::app::failure::Failure;
use crate::cli::output::print::note;
use crate::cli::output::status::expect_offers;
use crate::cli::output::terminal;
use crate::config::{Config, Overrides, text};

/// The heading of the global options in `--help`.
const GLOBAL_HEADING: &str = "Global options";

/// The options that apply to every subcommand.
#[derive(Args, Clone)]
pub struct Global {
    /// Configuration file [default: ./esdb-rollout.toml, or else the service's]
    #[arg(long, global = true, value_name = "FILE", env = "ESDB_ROLLOUT_CONFIG", help_heading = GLOBAL_HEADING)]
    pub config: Option<PathBuf>,
    /// Event store connection string
    ///
    /// Overrides the configuration. Set credentials with ESDB_ROLLOUT_STORE_USER and ESDB_ROLLOUT_STORE_PASSWORD.
    #[arg(long, global = true, value_name = "ESDB://…", env = "ESDB_ROLLOUT_STORE", hide_env_values = true, help_heading = GLOBAL_HEADING)]
    pub store: Option<String>,
}

impl std::fmt::Debug for Global {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let store = self.store.as_deref().map(crate::config::without_password);
        f.debug_struct("Global").field("config", &self.config).field("store", &store).finish()
    }
}

/// Loads the configuration from the file and overrides that the options and the environment specify.
pub(crate) fn configuration(global: &Global) -> Result<Config, Failure> {
    let config = Config::load(&overrides(global))?;
    terminal::abbreviate_ids(!config.clusters.is_empty());
    expect_offers(!config.standing_worker);
    Ok(config)
}

/// Collects the options and environment variables that select or override the configuration file.
pub(crate) fn overrides(global: &Global) -> Overrides {
    let overrides = Overrides {
        file: global.config.clone(),
        store: global.store.clone(),
        store_user: std::env::var("ESDB_ROLLOUT_STORE_USER").ok(),
        store_password: std::env::var("ESDB_ROLLOUT_STORE_PASSWORD").ok(),
    };

    let has_quotes = |value: &Option<String>| value.as_deref().is_some_and(text::is_quoted);
    if has_quotes(&overrides.store_password) && !has_quotes(&overrides.store_user) {
        note(
            "ESDB_ROLLOUT_STORE_PASSWORD is enclosed in quotes, which count as part of the password; remove them if that \
             is not intended",
        );
    }
    overrides
}
