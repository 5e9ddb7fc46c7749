//! Log lines: which are written, and how.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;

use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;

use crate::cli::failure::Failure;
use crate::cli::worker::LogFormat;

/// Of commands that end: what the libraries say of their tries would drown what the command says.
pub const OF_COMMANDS: &str = "esdb_rollout=error";

/// Of a worker. The store's client library is left out: it calls each lost connection an error, and what that means for an update is logged
/// here.
pub const OF_WORKERS: &str = "info,eventstore=off";

/// Begins to write log lines to stderr: those that `RUST_LOG` names, or else the default.
///
/// # Errors
/// `RUST_LOG` is no filter.
pub fn begin(format: LogFormat, default: &str) -> Result<(), Failure> {
    let asked = std::env::var("RUST_LOG").ok().filter(|text| !text.is_empty());
    let filter = match &asked {
        Some(text) => EnvFilter::try_new(text).map_err(|e| {
            Failure::usage(format!("RUST_LOG: `{text}` is no filter ({e}); write one such as info,esdb_rollout=debug"))
        })?,
        None => EnvFilter::new(default),
    };
    // Where a line comes from helps those alone who filter by it.
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_target(asked.is_some());
    let set = match format {
        LogFormat::Json => lines.json().with_target(true).with_writer(io::stderr).try_init(),
        LogFormat::Text if is_journal() => lines.without_time().with_ansi(false).with_writer(Journal).try_init(),
        LogFormat::Text => lines.with_ansi(io::stderr().is_terminal()).with_writer(io::stderr).try_init(),
    };
    set.map_err(|e| Failure::other(anyhow::anyhow!("log lines cannot be written: {e}")))
}

/// Whether stderr is systemd's journal: it names the file in the environment, which processes that write elsewhere may have inherited.
fn is_journal() -> bool {
    let Ok(journal) = std::env::var("JOURNAL_STREAM") else { return false };
    let stderr = io::stderr().as_fd().try_clone_to_owned().map(File::from).and_then(|file| file.metadata());
    stderr.is_ok_and(|file| journal == format!("{}:{}", file.dev(), file.ino()))
}

/// What stands before the error with which a command ends: its priority, where the journal reads it.
pub fn mark_of_errors() -> &'static str {
    if is_journal() { PRIORITY_OF_ERRORS } else { "" }
}

const PRIORITY_OF_ERRORS: &str = "<3>";

/// Writes lines as the journal takes them: it has a time of its own, and `journalctl -p warning` finds them by the number before them.
struct Journal;

/// A line of one priority.
struct JournalLine(&'static str);

impl<'a> MakeWriter<'a> for Journal {
    type Writer = JournalLine;

    fn make_writer(&'a self) -> JournalLine {
        JournalLine("<6>")
    }

    fn make_writer_for(&'a self, of: &Metadata<'_>) -> JournalLine {
        JournalLine(match *of.level() {
            Level::ERROR => PRIORITY_OF_ERRORS,
            Level::WARN => "<4>",
            Level::INFO => "<6>",
            _ => "<7>",
        })
    }
}

impl Write for JournalLine {
    /// A line comes whole.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        io::stderr().lock().write_all(&[self.0.as_bytes(), line].concat())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
