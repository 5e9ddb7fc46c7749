//! The live display. What varies in length goes below the table, so that the table never moves.

use std::time::Duration;

use super::nodes::Columns;
use crate::advice::notices::notice::Severity;
use crate::advice::status::UpdateStatus;
use crate::domain::reason::{CANARY_PASSED, CANARY_UNDECIDED, OUTAGE};
use crate::domain::words::count;
use crate::recorded::update_state::UpdateState;
use crate::recorded::why::Why;
use crate::text::line::Text;
use crate::text::screen::Screen;
use crate::text::short_seconds;

/// What the process that shows the display knows beyond the stream.
#[derive(Default)]
pub struct LiveFacts {
    /// Says that the event store cannot be read.
    pub silence: Option<Text>,
    /// The rest of the wait after a takeover by this process.
    pub continues_in: Duration,
    /// Whether this process has paused the update only to bring its node back.
    pub is_recovering: bool,
}

impl UpdateStatus {
    /// The headline, the progress, the nodes and the leader, then the current step or problem, and the notices.
    pub fn live_screen(&self, live: &LiveFacts) -> Screen {
        let progress = &self.progress;
        let mut screen = Screen::of_lines([self.live_headline(live)]);
        screen.push_all(self.progress_line(live));
        screen.push_all(self.node_lines_with(Columns::Steady));
        screen.push_all(self.leader_line());

        screen.push_all(&live.silence);
        screen.push_all(progress.task_failure.as_ref().map(|failure| failure.message.as_str()));
        if self.problem().is_some() {
            screen.push_all(self.problem_lines());
            screen.push_all(self.lines_of(&self.status.steps));
        } else {
            screen.push_all(self.wait_lines());
        }

        for notice in &self.status.notices {
            let is_shown = match notice.severity {
                Severity::Alert => self.problem().is_none(),
                Severity::Warning => true,
                // The others can wait for the final status.
                Severity::Info => notice.code == OUTAGE || [CANARY_PASSED, CANARY_UNDECIDED].contains(&&*notice.code),
            };
            if is_shown {
                let at = self.status.at;
                screen.push(if self.audience.takes_advice() { notice.advice(at) } else { notice.line(at) });
            }
        }
        screen.push_all(progress.writes_warning.as_ref().map(Text::warning));
        screen
    }

    fn live_headline(&self, live: &LiveFacts) -> String {
        let progress = &self.progress;
        let state = if live.is_recovering && progress.is_pausing() {
            "recovering".to_owned()
        } else if !live.continues_in.is_zero() && progress.state() == UpdateState::Running {
            format!("continues in {} s", live.continues_in.as_secs_f64().ceil())
        } else {
            self.heading_word().to_owned()
        };
        progress.headline_with(state + progress.cancelling_clause())
            + if progress.is_rolling_back() { ", rolling back" } else { "" }
    }

    fn wait_lines(&self) -> Vec<Text> {
        let Some(why) = &self.progress.waiting else { return Vec::new() };
        let remedy = if self.audience.takes_advice() { why.remedy.clone() } else { None };
        if why.quotes_a_pause() {
            [why.sentence()].into_iter().chain(remedy).collect()
        } else if !self.progress.is_wait_routine() {
            vec![Why { remedy, ..why.clone() }.progress()]
        } else if let Some(other) = &self.progress.other_type {
            vec![other.what_follows().into()]
        } else {
            vec![why.sentence()]
        }
    }

    /// How far the update is, or why its current node gets another type.
    fn progress_line(&self, live: &LiveFacts) -> Option<String> {
        let progress = &self.progress;
        let counts = self.counts()?;
        if let Some(other) = &progress.other_type {
            return Some(other.what_happened());
        }

        let other_types = if progress.rollback.is_none() { progress.other_types_text() } else { String::new() };
        let time_left = if live.silence.is_none() { progress.time_left() } else { String::new() };
        Some(format!("{counts}{other_types} after {}{time_left}", short_seconds(progress.seconds)))
    }

    /// How many nodes are done. `None` before the plan.
    pub(super) fn counts(&self) -> Option<String> {
        let progress = &self.progress;
        if progress.nodes.is_empty() {
            return None;
        }

        Some(match &progress.rollback {
            Some(rollback) => format!("{} of {} rolled back", rollback.done, count(rollback.of, "node")),
            None => progress.node_counts(),
        })
    }

    /// Who leads, according to the poll or else the stream. `None` before the plan.
    pub(super) fn leader_line(&self) -> Option<String> {
        if self.progress.nodes.is_empty() {
            return None;
        }

        let line = if self.polled_members().is_empty() {
            self.short.leaders.last.as_ref().map(|leader| format!("last recorded leader: {leader}"))
        } else {
            self.status.leader.as_ref().map(|leader| format!("{leader} leads now"))
        };
        Some(line.unwrap_or_else(|| "the leader is not known yet".to_owned()))
    }
}
