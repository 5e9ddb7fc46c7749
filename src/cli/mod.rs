//! The command line: `command_line` defines it, `dispatch` runs one of the `commands`, and [`wire`] creates the adapters.
//!
//! Data goes to stdout, and everything else to stderr. Most subcommands are clients that need only the event store.
//! `worker`, `plan` and `apply` also call the nodes and EC2, and `probe` writes to the cluster.

mod args;
mod command_line;
mod commands;
mod compat;
#[cfg(all(feature = "esdb", feature = "ec2"))]
mod dispatch;
pub mod failure;
#[cfg(all(feature = "store", not(all(feature = "esdb", feature = "ec2"))))]
pub mod first_look;
pub mod named;
mod output;
mod queries;
#[cfg(all(feature = "esdb", feature = "ec2"))]
mod service;
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub mod wire;

pub use self::args::request;
pub use self::commands::{
    apply, follow, freeze, history, init, list, plan, start, status, steer as command, watch, worker,
};
#[cfg(feature = "store")]
pub use self::commands::{notify, probe, rehearse, report};
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub use self::commands::{projections, sim};
pub use self::compat::{Cli, Command, configuration, today};
#[cfg(feature = "store")]
pub use self::output::log_lines;
pub use self::queries::{heard, store, waiting_requests};
pub(crate) use crate::app::names::cluster_named;
pub use crate::app::names::{cluster_or_only, fresh_id, update_id};
#[doc(hidden)]
pub use crate::cli::output::console::capture_output;
/// The former name of [`waiting_requests`].
#[doc(hidden)]
pub use crate::cli::queries::waiting_requests as untaken;

use std::io::{ErrorKind, IsTerminal};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::cli::failure::Failure;
use crate::cli::output::{console, printed_commands, terminal};
use crate::config::{Overrides, Settings, text};
use crate::views::screen::{Form, Screen};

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

/// The output format of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable text.
    #[default]
    Table,
    /// JSON, one object per line.
    Json,
}

/// Parses a duration such as `90`, `90s`, `15m`, `1h30m` or `2d`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let text = &*text.trim().to_lowercase();
    let (number, unit) = match text.strip_suffix(['s', 'm', 'h']) {
        Some(number) => (number, &text[number.len()..]),
        None => (text, "s"),
    };
    let factor = match unit {
        "h" => 3600.0,
        "m" => 60.0,
        _ => 1.0,
    };
    let seconds = f64::from_str(number).ok().map(|n| n * factor).or_else(|| Some(span(text)?.as_secs_f64()));
    seconds
        .filter(|s| s.is_finite() && (0.0..1e9).contains(s))
        .map(Duration::from_secs_f64)
        .ok_or_else(|| "expected seconds, or a duration with units, such as 90, 15m or 1h30m".into())
}

/// Parses a duration with units, of which days are the largest. A final `M` is refused, because it may mean months.
fn span(text: &str) -> Option<jiff::SignedDuration> {
    let text = if text.ends_with('M') { text.to_owned() } else { text.to_lowercase() };
    text.parse::<jiff::Span>().ok()?.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).ok()
}

/// Prints data to stdout, followed by exactly one newline.
///
/// # Errors
/// Returns [`Failure::BrokenPipe`] if the reader has closed the pipe, or another failure if stdout cannot be written.
pub fn print(text: &str) -> Result<(), Failure> {
    let text = if printed_commands::stdout_is_text() { &terminal::fit(text, &std::io::stdout()) } else { text };
    write_line(text)
}

/// Like [`print`], for a screen.
pub(crate) fn print_screen(screen: &Screen) -> Result<(), Failure> {
    match printed_commands::stdout_is_text() {
        true => write_line(&terminal::fit_screen(screen, &std::io::stdout())),
        false => write_line(&screen.to_string()),
    }
}

/// The form of the screens on stdout.
pub(crate) fn form() -> Form {
    if printed_commands::stdout_is_text() && std::io::stdout().is_terminal() { Form::Short } else { Form::Full }
}

fn write_line(text: &str) -> Result<(), Failure> {
    console::write_stdout(format!("{}\n", text.trim_end_matches('\n'))).map_err(|error| {
        if error.kind() == ErrorKind::BrokenPipe {
            Failure::BrokenPipe
        } else {
            Failure::other(anyhow::Error::new(error).context("cannot write to stdout"))
        }
    })
}

/// Prints a message to stderr. Write errors are ignored, because there is nowhere to report them.
pub fn note(text: &str) {
    let text = terminal::fit(text, &std::io::stderr());
    console::write_stderr(format!("{text}\n").into_bytes());
}

/// Like [`note`], for a screen.
pub(crate) fn note_screen(screen: &Screen) {
    let text = terminal::fit_screen(screen, &std::io::stderr());
    console::write_stderr(format!("{text}\n").into_bytes());
}

/// Loads the settings from the file and overrides that the options and the environment specify.
pub(crate) fn settings(global: &Global) -> Result<Settings, Failure> {
    let settings = Settings::load(&overrides(global))?;
    terminal::abbreviate_ids(!settings.config.clusters.is_empty());
    output::status::expect_offers(!settings.standing_worker);
    Ok(settings)
}

/// Collects the options and environment variables that select or override the configuration file.
fn overrides(global: &Global) -> Overrides {
    let overrides = Overrides {
        file: global.config.clone(),
        store: global.store.clone(),
        store_user: std::env::var("ESDB_ROLLOUT_STORE_USER").ok(),
        store_password: std::env::var("ESDB_ROLLOUT_STORE_PASSWORD").ok(),
    };
    let has_quotes = |value: &Option<String>| value.as_deref().is_some_and(|v| text::unquoted(v) != v.trim());
    if has_quotes(&overrides.store_password) && !has_quotes(&overrides.store_user) {
        note(
            "ESDB_ROLLOUT_STORE_PASSWORD is enclosed in quotes, which count as part of the password; remove them if that \
             is not intended",
        );
    }
    overrides
}

#[cfg(test)]
mod screen_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::ids::ClusterName;

    #[test]
    fn ids_and_durations() {
        let id = "6f1c2a34-0000-4000-8000-000000000001";
        assert_eq!(update_id(id), update_id(&format!("clusterUpdate-{id}")));
        assert!(update_id("prod").unwrap_err().contains("list"));
        for (text, seconds) in
            [("90", 90.0), ("1.5s", 1.5), ("15m", 900.0), ("1h30m", 5400.0), ("1m00s", 60.0), ("1d", 86400.0)]
        {
            assert_eq!(duration(text), Ok(Duration::from_secs_f64(seconds)));
        }
        for text in ["", "m", "-1", "-1d", "1mo", "inf"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_only_cluster_need_not_be_named() {
        let text = "[clusters.prod]\nseeds = [\"a:1\"]\n";
        let mut config = Settings::parse("x.toml".as_ref(), text).unwrap().config;
        assert_eq!(cluster_or_only(None, &config).unwrap(), "prod".into());
        assert_eq!(cluster_or_only(Some("other"), &config).unwrap(), "other".into());
        assert_eq!(cluster_or_only(Some(" PROD"), &config).unwrap(), "prod".into());
        let prod = config.clusters[&ClusterName::from("prod")].clone();
        config.clusters.insert("test".into(), prod);
        assert!(cluster_or_only(None, &config).unwrap_err().to_string().contains("prod, test"));
    }
}
