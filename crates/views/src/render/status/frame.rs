//! The one layout of an update's status, for a terminal and for a pipe.
//!
//! Its slots are the heading, the cause, the nodes, the cluster now, the notes and the next steps. No node that is
//! down, warning or skipped safeguard is left out. An outage that the update has no part in comes first.

use std::fmt;

use crate::advice::notices::notice::{Notice, Severity};
use crate::advice::status::UpdateStatus;
use crate::domain::reason;
use crate::text::codes::{is_of_the_cluster, outlasts_its_update};
use crate::text::screen::Screen;

/// Whether a screen ends with what to do. A question takes the place of the steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Steps {
    /// The last slot follows.
    Shown,
    /// The screen ends with the notes.
    Omitted,
}

/// The slot that shows a notice.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Slot {
    /// As the update's problem, its wait or its failure.
    Cause,
    Now,
    Notes,
    /// As the withdrawal of the update's own request.
    Next,
}

impl UpdateStatus {
    /// The slots in their order. Empty ones print nothing.
    pub fn frame(&self, steps: Steps) -> Screen {
        let cause = self.cause_slot();
        let mut summary = self.heading();
        summary.append(cause.screen);
        let mut now = self.now_slot(cause.reported_down);
        let next =
            if steps == Steps::Shown && self.audience.takes_advice() { self.next_slot() } else { Screen::default() };

        let paragraphs = if self.has_an_unrelated_outage() {
            vec![now, summary, self.nodes_slot(), self.notes_slot(), next]
        } else {
            now.append(self.notes_slot());
            vec![summary, self.nodes_slot(), now, next]
        };

        let mut screen = Screen::default();
        for paragraph in paragraphs.into_iter().filter(|paragraph| !paragraph.is_empty()) {
            if !screen.is_empty() {
                screen.push("");
            }
            screen.append(paragraph);
        }
        screen
    }

    /// Whether the cluster needs an operator, and this update is not the place to say so: it has ended, or not begun.
    fn has_an_unrelated_outage(&self) -> bool {
        let is_under_way = self.progress.is_unfinished() && !self.progress.nodes.is_empty();
        let is_in_the_heading = self.problem.as_ref().is_some_and(|problem| !is_of_the_cluster(&problem.code));
        !is_under_way && !is_in_the_heading && self.status.alerts().any(|alert| is_of_the_cluster(&alert.code))
    }

    pub(super) fn notices_in(&self, slot: Slot) -> impl Iterator<Item = &Notice> {
        self.status.notices.iter().filter(move |notice| self.slot_of(notice) == slot)
    }

    fn slot_of(&self, notice: &Notice) -> Slot {
        let is_the_wait = self.progress.waiting.as_ref().is_some_and(|why| why.code == notice.code);
        let is_in_the_cluster_line =
            notice.code == reason::NOT_WATCHED && notice.command.is_some() && self.status.present_line.is_some();

        if self.own_problem() == Some(notice)
            || (is_the_wait && notice.severity == Severity::Info)
            || self.failure.as_ref().is_some_and(|failure| failure.replaces(notice))
        {
            Slot::Cause
        } else if outlasts_its_update(&notice.code) || notice.severity == Severity::Alert || is_in_the_cluster_line {
            Slot::Now
        } else if notice.code == reason::REQUEST_QUEUED && notice.command == self.withdrawal() {
            Slot::Next
        } else {
            Slot::Notes
        }
    }
}

impl fmt::Display for UpdateStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.frame(Steps::Shown).fmt(f)
    }
}
