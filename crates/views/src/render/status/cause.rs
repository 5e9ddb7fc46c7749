//! The slot that says why an update has failed, or stands still.

use crate::advice::failure::FailureSummary;
use crate::advice::notices::notice::Notice;
use crate::advice::status::UpdateStatus;
use crate::domain::ids::NodeName;
use crate::domain::reason;
use crate::recorded::task_failure::output_lines;
use crate::recorded::why::Why;
use crate::render::cluster::with_remedy;
use crate::render::progress::failure_line;
use crate::text;
use crate::text::audience::Audience;
use crate::text::codes::is_of_the_cluster;
use crate::text::line::Text;
use crate::text::screen::Screen;

pub(super) struct Cause<'a> {
    pub screen: Screen,
    /// The nodes that it reports as down.
    pub reported_down: &'a [NodeName],
}

impl UpdateStatus {
    pub(super) fn cause_slot(&self) -> Cause<'_> {
        let progress = &self.progress;
        let mut screen = match (&self.failure, &progress.task_failure) {
            (Some(failure), _) => failure.screen(&self.audience),
            (None, Some(task)) => task.screen(),
            (None, None) => Screen::default(),
        };
        screen.push_all(progress.rejection_lines(&self.audience));
        if self.failure.is_none() && self.audience.takes_advice() {
            screen.push_all(progress.failure_line());
        }

        // The problem of an ended update is a node that it left down, which the next slots show.
        let mut reported_down = &[][..];
        if self.audience.is_brief
            && let Some(gate) = self.requested_gate()
        {
            screen.push(gate);
        } else if progress.is_unfinished()
            && let Some(problem) = self.own_problem()
        {
            screen.push(self.own_problem_line(problem));
            if self.status.shows_title_of(problem) {
                reported_down = &problem.down;
            }
        } else {
            screen.push_all(self.wait_line());
        }

        if progress.waiting.as_ref().is_none_or(|why| why.code != reason::PAUSED) {
            screen.push_all(self.pause_line());
        }
        Cause { screen, reported_down }
    }

    /// What the update waits for, unless that is the cluster's outage. A terminal gets no code for a routine wait.
    fn wait_line(&self) -> Option<Text> {
        let progress = &self.progress;
        let waiting = progress.waiting.as_ref().filter(|why| !is_of_the_cluster(&why.code))?;
        // The heading has the state and the start time. A pipe also gets the code.
        if waiting.code == reason::NOT_BEFORE {
            return if self.audience.is_brief { None } else { Some(waiting.what()) };
        }
        let state = progress.state_word();

        Some(if waiting.code == state || waiting.quotes_a_pause() {
            waiting.sentence()
        } else if self.audience.is_brief && progress.is_wait_routine() {
            text!("{state}: {}", waiting.sentence())
        } else if waiting.remedy.is_some() {
            text!("{state}: {}", waiting.what())
        } else {
            text!("{state}: {}", waiting.progress())
        })
    }

    fn own_problem_line(&self, problem: &Notice) -> Text {
        let why = problem.why();
        let line = match (self.status.shows_title_of(problem), why.quotes_a_pause()) {
            (true, true) => text!("{}: {}", problem.headline(self.status.at), why.sentence()),
            (true, false) => problem.line(self.status.at),
            (false, true) => why.sentence(),
            (false, false) => why.what(),
        };
        with_remedy(line, problem, &self.audience)
    }

    /// One line for each alert about the cluster and for the update's own problem, for an output without the frame.
    pub fn problem_lines(&self) -> Vec<Text> {
        if self.audience.is_brief
            && let Some(gate) = self.requested_gate()
        {
            return vec![gate.into()];
        }

        let mut lines = self.notice_lines(self.status.alerts().filter(|alert| is_of_the_cluster(&alert.code)));
        lines.extend(self.own_problem().map(|problem| self.own_problem_line(problem)));
        lines
    }

    pub(super) fn notice_lines<'a>(&self, notices: impl Iterator<Item = &'a Notice>) -> Vec<Text> {
        notices.map(|notice| with_remedy(notice.line(self.status.at), notice, &self.audience)).collect()
    }

    /// The approval that the request asked for, if nothing else needs attention. A terminal gets no code for it.
    pub fn requested_gate(&self) -> Option<&Text> {
        let problem = self.problem().filter(|problem| problem.code == reason::APPROVAL_AWAITED)?;
        self.only_awaits_approval().then_some(&problem.message)
    }

    /// Who has paused the update, and why.
    pub fn pause_line(&self) -> Option<Text> {
        self.short.pause.as_ref().map(Why::sentence)
    }
}

impl FailureSummary {
    fn screen(&self, audience: &Audience) -> Screen {
        let mut screen = Screen::of_lines(self.cause.as_ref().map(|cause| text!("{} [{}]", cause, &self.code)));
        if !audience.is_brief
            && let Some(message) = &self.ec2_message
        {
            screen.push(Text::from("EC2 error: ").then(Text::quoted(&format!("\"{message}\""))));
        }

        screen.push_all(self.details.clone());
        screen.push_all(output_lines(&self.output));
        if audience.takes_advice() {
            screen.push_all(self.remedy.as_ref().map(|remedy| failure_line(&self.code, remedy)));
        }
        screen
    }
}
