//! An update's status as a pipe gets it, and the parts that a terminal shows too.

use std::fmt;

use crate::advice::account::UpdateStatus;
use crate::advice::notices::notice::{Notice, Severity};
use crate::advice::steps;
use crate::domain::ids::NodeName;
use crate::domain::reason::REQUEST_QUEUED;
use crate::render::operator_actions;
use crate::summary::progress::Progress;
use crate::summary::worker_gaps::unattended_outages;
use crate::text::codes::is_of_the_cluster;
use crate::text::screen::{Form, Screen};

impl UpdateStatus {
    /// The cluster and the steps, and then every detail of the update.
    pub fn full_screen(&self) -> Screen {
        let status = &self.status;
        let mut screen = Screen::default();

        screen.append(self.present());
        screen.push_all(self.heading_of_other_steps());
        screen.push_all(steps::lines(&status.steps));
        screen.push_all(self.if_killed.clone());
        if status.headline.is_some() || !status.steps.is_empty() {
            screen.push("");
        }

        screen.append(self.cause(Form::Full));
        screen.push_all(self.other_problem());

        screen.append(self.remainder().screen(self.polled_members(), status.at, self.other_notices()));
        if let Some(failure) = &self.failure {
            screen.push_all(failure.remedy_line());
            screen.push_all(failure.lines_after(&status.steps, self.steps_of_another));
        }
        screen.push_all(self.remedies_for_nodes_left_down());
        screen.push_all(self.upcoming_approval());

        if !self.operator_actions.is_empty() {
            screen.push("");
            screen.append(operator_actions::table(&self.operator_actions));
        }
        screen
    }

    /// The failure of an update that has ended or is on hold, or else that of its last task.
    pub(super) fn cause(&self, form: Form) -> Screen {
        match (&self.failure, &self.progress.task_failure) {
            (Some(failure), _) => failure.cause_screen(form),
            (None, Some(task)) => task.screen(),
            (None, None) => Screen::default(),
        }
    }

    /// The reason for a wait that needs an operator. It precedes the steps to take.
    pub(super) fn leading_problem(&self) -> Option<&Notice> {
        if self.progress.waiting.is_some() { self.own_problem() } else { None }
    }

    /// The problem if it does not lead. That of an ended update is a node that it left down, which its record shows.
    pub(super) fn other_problem(&self) -> Option<String> {
        let problem = self.own_problem()?;
        if !self.progress.is_unfinished() || self.leading_problem().is_some() || self.status.has_title_of(problem) {
            return None;
        }
        Some(problem.headline(self.status.at))
    }

    /// The progress, without what the failure, the problems and the steps already say.
    pub(super) fn remainder(&self) -> Progress {
        let mut progress = self.progress.clone();
        progress.worker_silent_seconds = None;
        let has_newer_source = self.problem.is_some() || self.status.headline.is_some();
        if progress.is_unfinished() && has_newer_source {
            progress.not_running.clear();
        }
        if !progress.is_unfinished() {
            let is_back = |node: &NodeName| self.absences.iter().any(|absence| absence.node == *node && absence.serves);
            progress.not_running.retain(|node| !is_back(node));
        }
        if self.failure.is_some() {
            progress.code = None;
        }

        progress.waiting.take_if(|why| self.leading_problem().is_some() || is_of_the_cluster(&why.code));
        if let Some(waiting) = &mut progress.waiting
            && self.is_wait_in_steps()
        {
            waiting.remedy = None;
        }
        progress
    }

    /// The notices that no other line shows, and any time for which a node was out without a worker.
    fn other_notices(&self) -> Vec<String> {
        self.other_notices_without(|_| false)
    }

    pub(super) fn other_notices_without(&self, is_omitted: impl Fn(&Notice) -> bool) -> Vec<String> {
        let waiting = self.progress.waiting.as_ref().map(|why| why.code.as_str());
        let is_shown = |notice: &&Notice| {
            let code = notice.code.as_str();
            let is_the_wait = notice.severity == Severity::Info && waiting == Some(code);
            let is_in_the_failure = self.failure.as_ref().is_some_and(|failure| failure.replaces(notice));
            let is_a_problem = notice.severity == Severity::Alert || is_of_the_cluster(code) || code == REQUEST_QUEUED;
            is_a_problem || is_the_wait || is_in_the_failure || is_omitted(notice)
        };

        let others = self.status.notices.iter().filter(|notice| !is_shown(notice));
        others.map(|notice| notice.line(self.status.at)).chain(unattended_outages(&self.worker_gaps)).collect()
    }
}

impl fmt::Display for UpdateStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.full_screen().fmt(f)
    }
}
