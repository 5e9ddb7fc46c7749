//! Prints data to stdout, and messages to stderr, each fitted to its terminal.

use std::io::{ErrorKind, IsTerminal};

use crate::app::failure::Failure;
use crate::cli::output::{console, printed_commands, terminal};
use crate::views::screen::{Form, Screen};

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
    if printed_commands::stdout_is_text() {
        write_line(&terminal::fit_screen(screen, &std::io::stdout()))
    } else {
        write_line(&screen.to_string())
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
