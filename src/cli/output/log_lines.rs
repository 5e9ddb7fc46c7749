//! Logging setup: the default filters, and output as text, as JSON or for the systemd journal.

use std::io::{self, IsTerminal, Write};

use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;

use crate::app::failure::Failure;
use crate::cli::output::console;
use crate::cli::output::log_format::LogFormat;

/// The default filter for client commands. The libraries' retry messages would drown out the command's own output.
pub const OF_COMMANDS: &str = "esdb_rollout=error";

/// The default filter for `notify test`. It adds the output of a channel's program that this command has run itself.
pub const OF_NOTIFY: &str = "esdb_rollout=error,esdb_rollout::notify::command=warn";

/// The default filter for a worker. It excludes the EventStoreDB client, which logs every lost connection as an error.
/// The worker itself logs what a lost connection means for an update. At `info`, `aws_config` logs access key ids.
pub const OF_WORKERS: &str = "info,eventstore=off,aws_config=warn";

/// The default filter for `apply`. The progress display already shows the recorded events, but it cannot show that a
/// node was started while the event store was unavailable.
pub(crate) const OF_APPLY: &str =
    "esdb_rollout=error,esdb_rollout_worker::driver::logging=off,esdb_rollout_worker::guard=warn";

/// Starts logging to stderr, with the filter in `RUST_LOG` or else `default`.
///
/// # Errors
/// Fails if `RUST_LOG` is not a valid filter, or if logging is already set up.
pub fn begin(format: LogFormat, default: &str) -> Result<(), Failure> {
    let from_env = std::env::var("RUST_LOG").ok().filter(|text| !text.is_empty());
    let filter = match &from_env {
        Some(text) => EnvFilter::try_new(text).map_err(|e| {
            Failure::usage(format!("RUST_LOG: invalid filter `{text}` ({e}); use one such as info,esdb_rollout=debug"))
        })?,
        None => EnvFilter::new(default),
    };

    // The target (the module path) is shown only to users who set `RUST_LOG`, because they filter by it.
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_target(from_env.is_some());
    // A failed write would otherwise be reported with `eprintln!`. If stderr is closed, that causes a panic in the task
    // that is logging.
    let lines = lines.log_internal_errors(false);

    let installed = match format {
        LogFormat::Json => lines.json().with_target(true).with_writer(|| LogLine("")).try_init(),
        LogFormat::Text if is_journal() => lines.without_time().with_ansi(false).with_writer(Journal).try_init(),
        LogFormat::Text => lines.with_ansi(io::stderr().is_terminal()).with_writer(|| LogLine("")).try_init(),
    };
    installed.map_err(|e| Failure::other(anyhow::anyhow!("cannot set up logging: {e}")))
}

/// Whether stderr is the systemd journal. A process can inherit `JOURNAL_STREAM` although its stderr is redirected, so
/// the device and inode in that variable are compared with those of stderr.
fn is_journal() -> bool {
    let Ok(journal) = std::env::var("JOURNAL_STREAM") else { return false };
    console::identity(io::stderr()).is_some_and(|(device, inode)| journal == format!("{device}:{inode}"))
}

/// Returns the prefix for a fatal error message: the error priority if stderr is the journal, and otherwise nothing.
pub fn mark_of_errors() -> &'static str {
    if is_journal() { ERROR_PRIORITY } else { "" }
}

const ERROR_PRIORITY: &str = "<3>";

/// Prefixes each log line with its syslog priority, so that `journalctl -p warning` can filter them. The journal adds
/// its own timestamps.
struct Journal;

/// A writer for one log line, with its priority prefix if it goes to the journal.
struct LogLine(&'static str);

impl<'a> MakeWriter<'a> for Journal {
    type Writer = LogLine;

    fn make_writer(&'a self) -> LogLine {
        LogLine("<6>")
    }

    fn make_writer_for(&'a self, of: &Metadata<'_>) -> LogLine {
        LogLine(match *of.level() {
            Level::ERROR => ERROR_PRIORITY,
            Level::WARN => "<4>",
            Level::INFO => "<6>",
            _ => "<7>",
        })
    }
}

impl Write for LogLine {
    /// The subscriber passes a whole line in each call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        console::write_stderr([self.0.as_bytes(), line].concat());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
