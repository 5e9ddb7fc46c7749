//! Shows an update's progress: live on a terminal, or else as one line per event.

use std::io::IsTerminal;
use std::time::Duration;

use indicatif::ProgressDrawTarget;

use crate::app::failure::Failure;
use crate::cli::output::console;
use crate::cli::output::format::Output;
use crate::cli::output::print::{PLAIN, Printer, note};
use crate::store::tracked::Tracked;
use crate::views::live::LiveFacts;
use crate::views::trouble::UpdateStatus;
use crate::views::{Text, short_seconds, text};

#[derive(Clone, Copy)]
pub(crate) enum UpdateDisplay {
    /// The lines appear with the first status.
    Live,
    /// One line per event, on stdout if they are `data`.
    Lines { data: bool },
}

impl UpdateDisplay {
    pub fn new(output: Output, events_are_data: bool) -> Self {
        let can_redraw = !ProgressDrawTarget::stderr().is_hidden() && std::io::stdout().is_terminal();
        match output {
            Output::Table if can_redraw && !console::is_captured() => Self::Live,
            _ => Self::Lines { data: events_are_data && output == Output::Table },
        }
    }

    pub fn print_event(self, line: Text, out: &Printer) -> Result<(), Failure> {
        match self {
            Self::Live => {}
            Self::Lines { data: true } => out.print(line)?,
            Self::Lines { data: false } => out.note(line),
        }
        Ok(())
    }

    /// Draws the status, and below it what this process `waits` for.
    pub fn draw_status(self, account: &UpdateStatus, live: &LiveFacts, waits: &[Text], out: &Printer) {
        if let Self::Live = self {
            let mut screen = account.live_screen(live);
            screen.push_all(waits);
            out.draw(screen);
        }
    }

    /// Removes the live lines from the terminal.
    pub fn close(self) {
        if let Self::Live = self {
            console::clear_live();
        }
    }
}

/// Says what a command without a live display waits for. A terminal shows that only until this is dropped.
pub(crate) struct ShownWait(UpdateDisplay);

impl ShownWait {
    pub fn new(message: &str) -> Self {
        let display = UpdateDisplay::new(Output::Table, false);
        match display {
            UpdateDisplay::Live => PLAIN.draw(message),
            UpdateDisplay::Lines { .. } => note(message),
        }
        Self(display)
    }
}

impl Drop for ShownWait {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Says since when the event store has been unreadable, and which node may be down.
pub(crate) fn silence_line(tracked: &Tracked, silence: Duration, now: jiff::Timestamp) -> Text {
    let since = Text::time_as(now.checked_sub(silence).unwrap_or(now), "%T %Z");
    let lasted = short_seconds(silence.as_secs_f64().floor());
    let line = text!("the event store has been unreadable since {} ({lasted}), so this status is out of date", since);
    let update = tracked.history.update();
    match update.current_node() {
        Some(current) if !update.spec().operation.leaves_the_node_serving() => {
            line.then(format!("; {} may be down", current.node))
        }
        Some(_) | None => line,
    }
}
