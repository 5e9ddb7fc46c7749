//! Shows an update's progress: live on a terminal, or else as one line per event.

use std::io::IsTerminal;
use std::time::Duration;

use indicatif::ProgressDrawTarget;

use crate::app::failure::Failure;
use crate::cli::output::format::Output;
use crate::cli::output::print::{note, note_screen, print_screen};
use crate::cli::output::status::as_typed;
use crate::cli::output::{console, terminal};
use crate::domain::reason::OUTAGE;
use crate::store::tracked::Tracked;
use crate::views::notice::{Notice, Severity};
use crate::views::screen::{Screen, Text};
use crate::views::trouble::UpdateStatus;
use crate::views::{short_seconds, steps};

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

    pub fn print_event(self, line: Text) -> Result<(), Failure> {
        match self {
            Self::Live => {}
            Self::Lines { data: true } => print_screen(&Screen::of_lines([line]))?,
            Self::Lines { data: false } => note_screen(&Screen::of_lines([line])),
        }
        Ok(())
    }

    /// Draws the status, and below it what this process `waits` for.
    pub fn draw_status(self, account: &UpdateStatus, silence: Option<String>, waits: &[String], now: jiff::Timestamp) {
        if let Self::Live = self {
            let mut screen = live_screen(&as_typed(account), silence, now);
            screen.push_all(waits.iter().map(String::as_str));
            console::draw_live(terminal::fit_screen(&screen, &std::io::stderr()));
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
            UpdateDisplay::Live => console::draw_live(terminal::fit(message, &std::io::stderr())),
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
pub(crate) fn silence_line(tracked: &Tracked, silence: Duration, now: jiff::Timestamp) -> String {
    let since = now.checked_sub(silence).unwrap_or(now).strftime("%H:%M:%S UTC");
    let lasted = short_seconds(silence.as_secs_f64().floor());
    let line = format!("the event store has been unreadable since {since} ({lasted}), so this status is out of date");
    let update = tracked.history.update();
    match update.current_node() {
        Some(current) if !update.spec().operation.leaves_the_node_serving() => {
            format!("{line}; {} may be down", current.node)
        }
        Some(_) | None => line,
    }
}

/// The table of nodes, then any `silence`, the current step or problem, and the notices.
pub(crate) fn live_screen(account: &UpdateStatus, silence: Option<String>, now: jiff::Timestamp) -> Screen {
    let mut shown = account.clone();
    let mut details = Vec::new();
    if let Some(silence) = silence {
        shown.progress.seconds_left = None;
        details.push(Text::from(silence));
    }
    if let Some(failure) = &account.progress.task_failure {
        details.push(Text::from(failure.message.clone()));
    }
    details.extend(step_or_problem(account));

    for notice in account.status.notices.iter().filter(is_shown_live) {
        let is_covered_by_problem = account.problem().is_some() && notice.severity == Severity::Alert;
        if !is_covered_by_problem {
            details.push(Text::from(notice.advice(now)));
        }
    }
    details.extend(account.progress.writes_warning.iter().map(|warning| Text::from(format!("WARNING: {warning}"))));

    let mut screen = shown.live_table();
    screen.push_all(details);
    screen
}

/// The lines about the update's problem, or else about what it waits for.
fn step_or_problem(account: &UpdateStatus) -> Vec<Text> {
    let UpdateStatus { progress, status, .. } = account;
    if let Some(problem) = account.problem() {
        let Some(gate) = account.requested_gate() else { return status.attention_lines(Some(problem)) };
        let mut lines = vec![Text::from(gate.to_owned())];
        lines.extend(steps::lines(&status.steps).into_iter().map(Text::from));
        return lines;
    }

    let Some(why) = &progress.waiting else { return Vec::new() };
    if why.quotes_a_pause() {
        let mut lines = vec![why.text()];
        if let Some(remedy) = &why.remedy {
            lines.push(Text::from(remedy.clone()));
        }
        lines
    } else if !progress.is_wait_routine() {
        vec![Text::from(why.progress())]
    } else if let Some(what_follows) = account.after_other_type() {
        vec![Text::from(what_follows)]
    } else {
        vec![why.text()]
    }
}

/// Whether a notice is shown while the update runs. The other informational ones can wait for the final status.
fn is_shown_live(notice: &&Notice) -> bool {
    notice.severity != Severity::Info || notice.code == OUTAGE || notice.code.starts_with("canary")
}
