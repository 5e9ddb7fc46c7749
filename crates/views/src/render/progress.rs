//! The lines of an update's progress.

use crate::domain::reason;
use crate::event::operation::wanted_types;
use crate::event::{Operation, Reason};
use crate::render::plan::with_nearest_size;
use crate::summary::progress::{LiveWaiver, Progress};
use crate::text;
use crate::text::audience::Audience;
use crate::text::line::{Text, Tone};
use crate::text::operation::rollback_limits;
use crate::text::{plain, short_seconds};

/// The delays that a healthy run records.
const ROUTINE_DELAYS: [&str; 7] = [
    reason::NOT_BEFORE,
    reason::WINDOW_CLOSED,
    reason::DWELLING,
    reason::CANARY,
    reason::TASK_RUNS,
    reason::RESTART_AWAITED,
    reason::GROUP_NOT_RESUMED,
];

impl Progress {
    /// Whether the present wait is part of a healthy run, so that a terminal omits its code.
    pub fn is_wait_routine(&self) -> bool {
        let Some(why) = &self.waiting else { return false };
        why.remedy.is_none() && (!self.stuck || ROUTINE_DELAYS.contains(&why.code.as_str()))
    }

    pub(crate) fn rejection_lines(&self, audience: &Audience) -> Vec<Text> {
        let targets = wanted_types(self.target_instance_type.as_ref().map_or("", |target| target.as_str()));
        let shown = |reason| with_nearest_size(reason, targets.iter().map(|(_, target)| target.clone()));
        let line = |reason| {
            let shown: Reason = shown(reason);
            let cause =
                if audience.takes_advice() { shown.to_string() } else { format!("{}: {}", shown.code, shown.found) };
            text!("{}: {}", Tone::Bad.of("rejected"), Text::stored(&cause))
        };
        self.reasons.iter().map(line).collect()
    }

    pub(crate) fn failure_line(&self) -> Option<Text> {
        Some(failure_line(self.code.as_ref()?, self.remedy.as_ref()?))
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

    /// The server versions. A terminal gets them only if they differ, or a command may have changed them.
    pub(crate) fn versions_line(&self, audience: &Audience) -> Option<String> {
        let is_of_note = self.server_versions.differ() || matches!(self.operation(), Some(Operation::Run(_)));
        if audience.is_brief && !is_of_note {
            return None;
        }

        let time = if self.is_unfinished() { "as last recorded" } else { "when the update ended" };
        Some(format!("{}, {time}", self.server_versions.line()?))
    }
}

pub(super) fn failure_line(code: &str, remedy: &Text) -> Text {
    text!("{}: {code}: {}", Tone::Bad.of("failed"), remedy)
}

impl LiveWaiver {
    pub fn line(&self) -> Text {
        let of = self.node.as_ref().map(|n| format!(" on {n}")).unwrap_or_default();
        let until = self.until.map(|at| text!(" until {}", Text::time(at))).unwrap_or_default();
        let by = self.attribution.as_deref().or(self.by.as_deref()).unwrap_or("an unknown user");
        let why = self.why.as_deref().unwrap_or("no reason given");
        text!("{}{of} by {}{}: {}", &self.check, Text::quoted(by), until, Text::quoted(why))
    }
}
