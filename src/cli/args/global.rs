//! The options of every subcommand, and the settings that they select.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args};

use crate::cli::output::advice::without_login;
use crate::cli::output::print::note;
use crate::config::{Overrides, text};
use crate::views::quoted;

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

/// What the output depends on, whichever subcommand has it.
#[derive(Debug, Default)]
pub(crate) struct Typed {
    /// `--config` and `--store`, which suggested commands repeat. Those from the environment still apply, so they are
    /// left out.
    pub options: String,
    pub is_output_data: bool,
}

impl Typed {
    pub fn of(mut matches: &ArgMatches) -> Self {
        // `setup` writes its event store into the configuration.
        let repeated: &[&str] =
            if matches.subcommand_name() == Some("setup") { &["config"] } else { &["config", "store"] };
        while let Some((_, inner)) = matches.subcommand() {
            matches = inner;
        }
        let value = |id: &str| Some(matches.try_get_raw(id).ok()??.next()?.to_string_lossy());

        let mut options = String::new();
        for id in repeated.iter().filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine)) {
            let value = value(id).unwrap_or_default();
            let value = if *id == "store" { without_login(&value) } else { value.into_owned() };
            options += &format!("--{id} {} ", quoted(&value));
        }
        Self { options, is_output_data: value("output").is_some_and(|format| !format.eq_ignore_ascii_case("table")) }
    }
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
