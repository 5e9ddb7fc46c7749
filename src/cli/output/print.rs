//! Prints data to stdout, and messages to stderr, each for its audience and fitted to its terminal.

use std::io::ErrorKind;

use serde::Serialize;

use crate::app::failure::Failure;
use crate::cli::output::format::Output;
use crate::cli::output::{console, terminal};
use crate::views::frame::Steps;
use crate::views::screen::Screen;
use crate::views::trouble::UpdateStatus;
use crate::views::{Audience, Reader, Text};

/// The output of a command.
#[derive(Clone)]
pub struct Printer {
    pub audience: Audience,
}

/// The output of a script that has no options.
pub static PLAIN: Printer = Printer { audience: Audience::of(Reader::Script) };

impl Printer {
    /// Prints a message to stderr. Write errors are ignored, because there is nowhere to report them.
    pub fn note(&self, message: impl Into<Screen>) {
        let message = message.into();
        if !message.is_empty() {
            let text = terminal::fit(&message, &self.audience, &std::io::stderr());
            console::write_stderr(format!("{text}\n").into_bytes());
        }
    }

    /// Prints a screen to stdout.
    ///
    /// # Errors
    /// Returns [`Failure::BrokenPipe`] if the reader has closed the pipe, or another failure if stdout cannot be written.
    pub fn print(&self, screen: impl Into<Screen>) -> Result<(), Failure> {
        print(&terminal::fit(&screen.into(), &self.audience, &std::io::stdout()))
    }

    /// Replaces the live lines.
    pub(crate) fn draw(&self, screen: impl Into<Screen>) {
        console::draw_live(terminal::fit(&screen.into(), &self.audience, &std::io::stderr()));
    }

    /// Prints a status. The `notes` are part of a terminal's frame, and otherwise go to stderr.
    pub(crate) fn status(
        &self,
        mut account: UpdateStatus,
        mut notes: Vec<Text>,
        output: Output,
    ) -> Result<(), Failure> {
        if self.audience.is_brief {
            account.add_notes(std::mem::take(&mut notes));
        }

        let printed = match output {
            Output::Json => print_json(&account),
            Output::Table => self.print(account.frame(Steps::Shown)),
        };
        self.note(notes);
        printed
    }

    /// The same output for a command that would make no offer to run an update if it was repeated.
    pub(crate) fn without_offers(&self) -> Self {
        let mut audience = self.audience.clone();
        if audience.reader == Reader::KeyboardWithOffers {
            audience.reader = Reader::Keyboard;
        }
        Self { audience }
    }
}

/// Prints a message that suggests no command, and so is the same for every audience.
pub fn note(message: &str) {
    PLAIN.note(message);
}

/// The same for a warning.
pub(crate) fn warn(message: &str) {
    PLAIN.note(Text::caution(message));
}

/// Prints data to stdout as it is, followed by exactly one newline.
///
/// # Errors
/// As for [`Printer::print`].
pub fn print(data: &str) -> Result<(), Failure> {
    console::write_stdout(format!("{}\n", data.trim_end_matches('\n'))).map_err(|error| {
        if error.kind() == ErrorKind::BrokenPipe {
            Failure::BrokenPipe
        } else {
            Failure::other(error).during("cannot write to stdout")
        }
    })
}

pub(crate) fn print_json(data: &impl Serialize) -> Result<(), Failure> {
    print(&serde_json::to_string(data).map_err(Failure::other)?)
}
