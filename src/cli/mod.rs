//! The command line: one file a subcommand, and the composition root ([`wire`]), which alone names the adapters.
//!
//! Data goes to stdout, everything else to stderr. Commands other than `worker` and `init` are clients: they need the store and
//! nothing else.

pub mod command;
mod command_line;
mod compat;
pub mod failure;
#[cfg(all(feature = "store", not(all(feature = "esdb", feature = "ec2"))))]
pub mod first_look;
pub mod follow;
pub(crate) mod follow_up;
pub mod freeze;
pub mod heard;
pub mod history;
pub mod init;
pub mod list;
#[cfg(feature = "store")]
pub mod log_lines;
pub mod named;
#[cfg(feature = "store")]
pub mod notify;
mod operation;
mod parsing;
pub mod plan;
#[cfg(feature = "store")]
pub mod probe;
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub mod projections;
#[cfg(feature = "store")]
pub mod rehearse;
#[cfg(feature = "store")]
pub mod report;
pub mod request;
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub mod sim;
pub(crate) mod sizes;
pub mod start;
pub mod status;
pub mod store;
pub(crate) mod tracked;
pub(crate) mod validation;
pub mod waiting_requests;
pub mod watch;
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub mod wire;
pub mod worker;

pub use self::compat::{Cli, Command, configuration, today};
/// The former name of [`waiting_requests`].
#[doc(hidden)]
pub use self::waiting_requests as untaken;

use std::io::{ErrorKind, Write};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, ValueEnum};
use uuid::Uuid;

use crate::cli::failure::Failure;
use crate::config::{Config, Overrides, Settings, text};
use crate::domain::ids::{ClusterName, UPDATE_PREFIX, UpdateId};

/// Above the options of every command, in help texts.
const EVERYWHERE: &str = "Options of every command";

/// Options of every command.
#[derive(Args, Clone)]
pub struct Global {
    /// Configuration file [default: ./esdb-rollout.toml, if it is there]
    #[arg(long, global = true, value_name = "FILE", env = "ESDB_ROLLOUT_CONFIG", help_heading = EVERYWHERE)]
    pub config: Option<PathBuf>,
    /// Connection string of the store, instead of the configured one. Set its user with ESDB_ROLLOUT_STORE_USER and _PASSWORD
    #[arg(long, global = true, value_name = "ESDB://…", env = "ESDB_ROLLOUT_STORE", hide_env_values = true, help_heading = EVERYWHERE)]
    pub store: Option<String>,
}

impl std::fmt::Debug for Global {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let store = self.store.as_deref().map(crate::config::without_password);
        f.debug_struct("Global").field("config", &self.config).field("store", &store).finish()
    }
}

/// How data is printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// For people.
    #[default]
    Table,
    /// One object on one line.
    Json,
}

/// Names an update: its id, or its stream.
pub fn update_id(text: &str) -> Result<UpdateId, String> {
    Uuid::parse_str(text.strip_prefix(UPDATE_PREFIX).unwrap_or(text)).map(UpdateId).map_err(|_| {
        "an id looks like 6f1c2a34-5b6c-4d7e-8f90-a1b2c3d4e5f6; `esdb-rollout list` shows the updates with theirs"
            .into()
    })
}

/// A duration: `90`, `90s`, `15m`, `2h`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = match text.strip_suffix(['s', 'm', 'h']) {
        Some(number) => (number, &text[number.len()..]),
        None => (text, "s"),
    };
    let factor = match unit {
        "h" => 3600.0,
        "m" => 60.0,
        _ => 1.0,
    };
    let seconds = f64::from_str(number).ok().map(|n| n * factor).filter(|s| s.is_finite() && (0.0..1e9).contains(s));
    seconds
        .map(Duration::from_secs_f64)
        .ok_or_else(|| "write seconds, or a number with s, m or h, such as 90, 15m or 2h".into())
}

/// A cluster by the name that somebody typed: the one that is configured, if that differs in spaces and capital letters alone.
pub(crate) fn cluster_named(typed: &str, config: &Config) -> ClusterName {
    let exact = ClusterName::from(typed.trim());
    let mut alike = config.clusters.keys().filter(|name| name.as_str().eq_ignore_ascii_case(exact.as_str()));
    match (alike.next(), alike.next()) {
        (Some(only), None) => only.clone(),
        _ => exact,
    }
}

/// The cluster that a command is about: the one named, or the only one configured.
pub fn cluster_or_only(named: Option<&str>, config: &Config) -> Result<ClusterName, Failure> {
    if let Some(name) = named {
        return Ok(cluster_named(name, config));
    }
    let mut names = config.clusters.keys();
    match (names.next(), names.next()) {
        (Some(only), None) => Ok(only.clone()),
        (None, _) => Err(Failure::usage("no cluster is named; add --cluster NAME")),
        (Some(_), Some(_)) => {
            let names: Vec<&str> = config.clusters.keys().map(ClusterName::as_str).collect();
            Err(Failure::usage(format!(
                "several clusters are configured; add --cluster with one of {}",
                names.join(", ")
            )))
        }
    }
}

/// Prints data to stdout, with a line's end after it.
///
/// # Errors
/// Whoever read it has gone, which is no fault ([`Failure::BrokenPipe`]), or stdout cannot be written.
pub fn print(text: &str) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    stdout
        .write_all(text.trim_end_matches('\n').as_bytes())
        .and_then(|()| stdout.write_all(b"\n"))
        .and_then(|()| stdout.flush())
        .map_err(|error| {
            if error.kind() == ErrorKind::BrokenPipe {
                Failure::BrokenPipe
            } else {
                Failure::other(anyhow::Error::new(error).context("cannot write to stdout"))
            }
        })
}

/// Says something on stderr. If nobody can read it there, there is nobody to tell.
pub fn note(text: &str) {
    let mut stderr = std::io::stderr().lock();
    let _ = writeln!(stderr, "{text}");
}

/// A fresh random id, for what people ask for: two may ask for the same.
#[expect(
    clippy::disallowed_methods,
    reason = "commands, updates and incarnations have no content to derive an id from"
)]
pub fn fresh_id() -> Uuid {
    Uuid::new_v4()
}

/// Loads the settings that the options and the environment name.
pub(crate) fn settings(global: &Global) -> Result<Settings, Failure> {
    let overrides = Overrides {
        file: global.config.clone(),
        store: global.store.clone(),
        store_user: std::env::var("ESDB_ROLLOUT_STORE_USER").ok(),
        store_password: std::env::var("ESDB_ROLLOUT_STORE_PASSWORD").ok(),
    };
    let has_quotes = |value: &Option<String>| value.as_deref().is_some_and(|v| text::unquoted(v) != v.trim());
    if has_quotes(&overrides.store_password) && !has_quotes(&overrides.store_user) {
        note(
            "ESDB_ROLLOUT_STORE_PASSWORD has quotes around it, which count as part of the password; if they do not belong to it, take them away",
        );
    }
    Settings::load(&overrides).map_err(Failure::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_and_durations() {
        let id = "6f1c2a34-0000-4000-8000-000000000001";
        assert_eq!(update_id(id), update_id(&format!("clusterUpdate-{id}")));
        assert!(update_id("prod").unwrap_err().contains("list"));
        for (text, seconds) in [("90", 90.0), ("1.5s", 1.5), ("15m", 900.0), ("2h", 7200.0)] {
            assert_eq!(duration(text), Ok(Duration::from_secs_f64(seconds)));
        }
        for text in ["", "m", "-1", "1d", "inf"] {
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
