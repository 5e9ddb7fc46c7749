//! The lines of an update's overview.

use std::fmt;

use crate::advice::notices::update_notices;
use crate::event::Operation;
use crate::observed::members::Member;
use crate::recorded::drift::Drift;
use crate::summary::progress::Progress;
use crate::text::operation::{options, rollback_limits};
use crate::text::screen::Screen;
use crate::text::{plain, short_seconds};

impl Progress {
    /// The status with these notices. `members` are the nodes as they are now, if they were polled.
    pub(crate) fn screen(&self, members: &[Member], now: jiff::Timestamp, notices: Vec<String>) -> Screen {
        let options = self.spec.as_ref().map(options).unwrap_or_default();
        let mut head = vec![self.headline()];
        if let Some(at) = self.ended_at {
            head.push(at.strftime("ended: %F %T UTC").to_string());
        }
        if !options.is_empty() {
            head.push(format!("options: {}", options.join(", ")));
        }
        if let Some(versions) = self.versions_line() {
            head.push(versions);
        }

        let mut shown = self.clone();
        shown.nodes = self.shown_nodes();
        let mut screen = shown.screen_under(head, members, now);
        screen.append(self.afterword(notices));
        screen
    }

    /// The notices, what was not undone, the probe's result, and the drift.
    pub(crate) fn afterword(&self, notices: Vec<String>) -> Screen {
        let mut screen = Screen::of_lines(notices);
        screen.push_all(self.not_undone_in_words());
        screen.push_all(self.writes_in_words());
        screen.push_all(self.drift.as_ref().map(Drift::to_string).unwrap_or_default().lines());
        screen
    }

    /// If a rollback could not undo the operation, explains that and names the affected nodes.
    pub fn not_undone_in_words(&self) -> Option<String> {
        let operation = self.operation()?;
        let changed = self.not_undone.as_deref()?;
        let limits = rollback_limits(operation, changed, &self.possibly_changed);
        Some(format!("nothing was undone, because {limits}"))
    }

    /// A one-line summary of write availability, if a probe was requested or ran.
    pub fn writes_in_words(&self) -> Option<String> {
        const AS_SEEN: &str = "(as seen from the probe's machine, including its reconnection)";
        let warning = self.writes_warning.as_ref().map(|warning| format!("WARNING: {warning}"));
        let measured = warning.or_else(|| self.writes.as_ref().map(ToString::to_string));
        let line = match (measured, self.unmeasured_seconds.map(short_seconds)) {
            (Some(measured), Some(gap)) => format!("{measured} while the probe ran {AS_SEEN}; NOT MEASURED for {gap}"),
            (None, Some(gap)) => format!("writes were NOT MEASURED for {gap}"),
            (Some(measured), None) => format!("{measured} {AS_SEEN}"),
            (None, None) => return None,
        };
        Some(plain(&line))
    }

    /// The server versions, if they differ or a command may have changed them.
    pub(crate) fn versions_of_note(&self) -> Option<String> {
        let is_of_note = self.server_versions.differ() || matches!(self.operation(), Some(Operation::Run(_)));
        if is_of_note { self.versions_line() } else { None }
    }

    fn versions_line(&self) -> Option<String> {
        Some(format!("{}, {}", self.server_versions.line()?, self.time_of_record()))
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(failure) = &self.task_failure {
            write!(f, "{failure}")?;
        }

        let now = jiff::Timestamp::default();
        let notices = update_notices::of_overview(self).into_iter().map(|notice| notice.line(now));
        self.screen(&[], now, notices.collect()).fmt(f)
    }
}
