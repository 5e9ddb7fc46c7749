//! The first lines of an update's status.

use crate::advice::status::UpdateStatus;
use crate::event::window::date;
use crate::recorded::update_state::UpdateState;
use crate::text;
use crate::text::line::{Text, Tone};
use crate::text::operation::{options, request_options};
use crate::text::screen::{Screen, ago};
use crate::text::short_seconds;
use crate::text::suggestion::Suggestion;
use crate::update::admission::overwrite_code;

impl UpdateStatus {
    /// The state and the request, and who made that request. A pipe also gets the counts, the options and the worker.
    pub fn heading(&self) -> Screen {
        let progress = &self.progress;
        let mut screen = Screen::of_lines([self.headline()]);
        screen.push_all(self.requested_by());
        screen.push_all(self.taken_over_by());

        let booked = self.short.booked.as_ref();
        let mut options = progress.spec.as_ref().map(options).unwrap_or_default();
        options.extend(booked.map(request_options).unwrap_or_default());
        if !options.is_empty() && (!self.audience.is_brief || booked.is_some()) {
            screen.push(format!("options: {}", options.join(", ")));
        }
        if let Some(request) = booked
            && self.start_time().is_some()
            && !self.status.notices.iter().any(|notice| notice.code == overwrite_code(request).as_str())
        {
            screen.push(text!("to move it: {}", Suggestion::Move(progress.update)));
        }
        if self.audience.is_brief {
            return screen;
        }

        screen.push_all(progress.worker.as_ref().map(|worker| format!("worker: {worker}")));
        screen.push_all(progress.ended_at.map(|at| at.strftime("ended: %F %T UTC").to_string()));
        screen.push_all(self.counts());
        screen
    }

    /// The state, unless it suggests that the update continues by itself although a node is stranded.
    pub fn heading_word(&self) -> &'static str {
        let progress = &self.progress;
        let seems_harmless =
            matches!(progress.state(), UpdateState::Running | UpdateState::Waiting) || progress.is_pausing();
        if seems_harmless && !self.stranded_nodes().is_empty() { "needs attention" } else { progress.state_word() }
    }

    fn headline(&self) -> Text {
        let progress = &self.progress;
        let mut state = self.heading_word().to_owned();
        state[..1].make_ascii_uppercase();
        let state =
            if self.heading_word() == progress.state_word() { progress.toned(&state) } else { Tone::Bad.of(&state) };

        let mut line = progress.subject();
        if !progress.is_unfinished() && progress.seconds > 0.0 {
            line.push_str(&format!(", after {}", short_seconds(progress.seconds)));
        } else if progress.is_rolling_back() {
            line.push_str(", rolling back");
        } else if progress.is_being_cancelled() {
            line.push_str(", cancelling");
        }

        text!("{}: {line}{}{} ({})", state, progress.other_types_text(), progress.time_left(), progress.update)
    }

    fn taken_over_by(&self) -> Option<Text> {
        let takeover = self.progress.takeover.as_ref()?;
        let when = ago(takeover.at, self.status.at);
        Some(Text::from(format!("Taken over {when} by ")).then(Text::quoted(&takeover.attribution)))
    }

    fn requested_by(&self) -> Option<Text> {
        let progress = &self.progress;
        let when = ago(progress.requested_at?, self.status.at);
        let by = progress.requester().map(|by| format!(" by {by}")).unwrap_or_default();
        let why = progress.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        let start = self.start_time().map(|start| format!(", for {}", date(start, self.status.at)));

        let requested = Text::from(format!("Requested {when}")).then(Text::quoted(&by));
        Some(requested.then(start.unwrap_or_default()).then(Text::quoted(&why)))
    }
}
