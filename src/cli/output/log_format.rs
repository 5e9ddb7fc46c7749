//! The values of `--log-format`.

use clap::ValueEnum;

/// The format of a worker's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// JSON, one object per line.
    Json,
}
