//! The slot that says why an update has failed, or stands still.

use crate::advice::failure::FailureSummary;
use crate::advice::status::UpdateStatus;
use crate::domain::ids::NodeName;
use crate::domain::reason;
use crate::recorded::task_failure::output_lines;
use crate::text::codes::is_of_the_cluster;
use crate::text::screen::{Form, Screen, Text};

pub(super) struct Cause<'a> {
    pub screen: Screen,
    /// The nodes that it reports as down.
    pub reported_down: &'a [NodeName],
}

impl UpdateStatus {
    pub(super) fn cause_slot(&self, form: Form) -> Cause<'_> {
        let progress = &self.progress;
        let mut screen = match (&self.failure, &progress.task_failure) {
            (Some(failure), _) => failure.screen(form),
            (None, Some(task)) => task.screen(),
            (None, None) => Screen::default(),
        };
        screen.push_all(progress.rejection_lines());
        if self.failure.is_none() {
            screen.push_all(progress.failure_line());
        }

        // The problem of an ended update is a node that it left down, which the next slots show.
        let mut reported_down = &[][..];
        if form == Form::Short
            && let Some(gate) = self.requested_gate()
        {
            screen.push(gate);
        } else if progress.is_unfinished()
            && let Some(problem) = self.own_problem()
        {
            screen.push(self.status.own_problem_line(problem));
            if self.status.shows_title_of(problem) {
                reported_down = &problem.down;
            }
        } else {
            screen.push_all(self.wait_line(form));
        }

        if progress.waiting.as_ref().is_none_or(|why| why.code != reason::PAUSED) {
            screen.push_all(self.pause_line());
        }
        Cause { screen, reported_down }
    }

    /// What the update waits for, unless that is the cluster's outage. A terminal gets no code for a routine wait.
    fn wait_line(&self, form: Form) -> Option<Text> {
        let progress = &self.progress;
        let waiting = progress.waiting.as_ref().filter(|why| !is_of_the_cluster(&why.code))?;
        // The heading has the state and the start time. A pipe also gets the code.
        if waiting.code == reason::NOT_BEFORE {
            return (form == Form::Full).then(|| waiting.what().into());
        }
        let state = progress.state_word();

        Some(if waiting.code == state || waiting.quotes_a_pause() {
            waiting.text()
        } else if form == Form::Short && progress.is_wait_routine() {
            format!("{state}: {}", waiting.sentence()).into()
        } else if waiting.remedy.is_some() {
            format!("{state}: {}", waiting.what()).into()
        } else {
            format!("{state}: {}", waiting.progress()).into()
        })
    }

    /// One line for each alert about the cluster and for the update's own problem, for an output without the frame.
    pub fn problem_lines(&self, form: Form) -> Vec<Text> {
        if form == Form::Short
            && let Some(gate) = self.requested_gate()
        {
            return vec![gate.into()];
        }

        let mut lines = self.status.notice_lines(self.status.alerts().filter(|alert| is_of_the_cluster(&alert.code)));
        lines.extend(self.own_problem().map(|problem| self.status.own_problem_line(problem)));
        lines
    }

    /// The approval that the request asked for, if nothing else needs attention. A terminal gets no code for it.
    pub fn requested_gate(&self) -> Option<&str> {
        let problem = self.problem().filter(|problem| problem.code == reason::APPROVAL_AWAITED)?;
        self.only_awaits_approval().then_some(&problem.message)
    }

    /// Who has paused the update, and why.
    pub fn pause_line(&self) -> Option<Text> {
        self.short.pause.as_ref().map(|pause| pause.text())
    }
}

impl FailureSummary {
    fn screen(&self, form: Form) -> Screen {
        let mut screen = Screen::of_lines(self.cause.as_ref().map(|cause| format!("{cause} [{}]", self.code)));
        if form == Form::Full
            && let Some(message) = &self.ec2_message
        {
            screen.push(Text::from("EC2 error: ").then(Text::quoted(&format!("\"{message}\""))));
        }

        screen.push_all(self.details.clone());
        screen.push_all(output_lines(&self.output));
        screen.push_all(self.remedy.as_ref().map(|remedy| format!("failed: {}: {remedy}", self.code)));
        screen
    }
}
