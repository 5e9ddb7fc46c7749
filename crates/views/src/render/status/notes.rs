//! The slot for what else an operator should know: waivers, warnings, measurements, drift and operators' commands.

use super::frame::Slot;
use crate::advice::status::UpdateStatus;
use crate::domain::instance::WAIVED_BY_TAG;
use crate::domain::reason;
use crate::recorded::drift::Drift;
use crate::recorded::operator_actions::{CommandKind, gates_line};
use crate::summary::worker_gaps::unattended_outages;
use crate::text;
use crate::text::line::{Text, Tone};
use crate::text::screen::Screen;

impl UpdateStatus {
    pub(super) fn notes_slot(&self) -> Screen {
        let progress = &self.progress;
        let is_a_request = |code: &str| code == reason::REQUEST_QUEUED;
        let requests = self.notices_in(Slot::Notes).filter(|notice| is_a_request(&notice.code));
        let others = self.notices_in(Slot::Notes).filter(|notice| !is_a_request(&notice.code));
        let waivers = progress.waivers.iter().filter(|waiver| waiver.by.as_deref() != Some(WAIVED_BY_TAG));

        let mut screen = Screen::of_lines(self.notice_lines(requests));
        screen.push_all(self.status.attention_lines(Some(progress.update)));
        screen.push_all(waivers.map(|waiver| text!("{}: {}", Tone::Waiting.of("WAIVED"), waiver.line())));
        screen.push_all(progress.versions_line(&self.audience));
        screen.push_all(others.map(|notice| notice.line(self.status.at)));
        screen.push_all(unattended_outages(&self.worker_gaps));
        screen.push_all(progress.not_undone_in_words());
        screen.push_all(progress.writes_in_words());
        screen.push_all(progress.drift_to_correct().map(Drift::to_string).unwrap_or_default().lines());
        screen.push_all(self.upcoming_approval());
        screen.push_all(self.action_lines());
        screen.push_all(
            self.done_by.map(|later| text!("Update {} has since done this work, so no retry is needed.", later)),
        );
        screen.push_all(&self.short.notes);
        screen
    }

    /// Says where the update will wait for an approval.
    pub fn upcoming_approval(&self) -> Option<String> {
        gates_line(&self.short.gates)
    }

    /// The recent commands. A terminal gets those that have skipped a safeguard, and the last unless the state implies it.
    fn action_lines(&self) -> Vec<Text> {
        let mut lines = Vec::new();
        for (number, action) in self.operator_actions.iter().enumerate() {
            let is_last = number + 1 == self.operator_actions.len();
            let is_implied = match action.kind {
                CommandKind::Pause => self.short.pause.is_some(),
                CommandKind::Resume => true,
                CommandKind::Other => false,
            };
            if !self.audience.is_brief || action.skips_a_safeguard || (is_last && !is_implied && !action.is_by_apply())
            {
                lines.push(action.line(self.status.at));
            }
        }
        lines
    }
}
