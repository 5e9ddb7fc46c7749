//! The error type of every subcommand.

pub use crate::app::failure::Failure;

/// Treats a broken pipe as success, so that a command whose reader has exited still returns its own exit code.
pub(super) fn ignore_broken_pipe(printed: Result<(), Failure>) -> Result<(), Failure> {
    match printed {
        Err(Failure::BrokenPipe) => Ok(()),
        other => other,
    }
}
