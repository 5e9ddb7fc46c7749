//! An update's status as a pipe gets it, and the parts that a terminal shows too.

use std::fmt;

use super::Account;
use crate::status::cluster::is_of_the_cluster;
use crate::status::nodes::members::Member;
use crate::status::notices::notice::{Notice, Severity};
use crate::status::notices::update_notices::REQUEST_QUEUED;
use crate::status::overview::Overview;
use crate::status::{operator_actions, steps};
use crate::text::screen::Screen;

impl Account {
    /// The cluster and the steps, and then every detail of the update.
    #[doc(hidden)]
    pub fn full_screen(&self) -> Screen {
        let status = &self.status;
        let mut screen = Screen::default();

        // A task's failure is the root cause, so only the state of the cluster precedes it.
        if status.headline.is_none() {
            screen.append(self.task_failure());
        }
        screen.push_all(status.headline.clone());
        screen.push_all(status.problem_lines(self.leading_problem()));
        screen.push_all(steps::lines(&status.steps));
        screen.push_all(self.if_killed.clone());
        if status.headline.is_some() || !status.steps.is_empty() {
            screen.push("");
        }

        if status.headline.is_some() {
            screen.append(self.task_failure());
        }
        screen.push_all(self.other_problems());
        screen.append(self.remainder().screen(self.polled_members(), status.at, self.other_notices()));
        screen.push_all(self.upcoming_approval());

        if !self.operator_actions.is_empty() {
            screen.push("");
            screen.append(operator_actions::table(&self.operator_actions));
        }
        screen
    }

    pub(super) fn task_failure(&self) -> Screen {
        self.progress.task_failure.as_ref().map(|failure| failure.screen()).unwrap_or_default()
    }

    /// The reason for a wait that needs an operator. It precedes the steps to take.
    pub(super) fn leading_problem(&self) -> Option<&Notice> {
        if self.progress.waiting.is_some() { self.own_problem() } else { None }
    }

    /// The problem if it does not lead, and the remedies for the nodes that were left down.
    pub(super) fn other_problems(&self) -> Vec<String> {
        let status = &self.status;
        let mut lines = Vec::new();
        if let Some(problem) = self.own_problem()
            && self.leading_problem().is_none()
            && !status.has_title_of(problem)
        {
            lines.push(problem.headline(status.at));
        }

        for absence in &self.absences {
            if let Some(remedy) = &absence.remedy
                && !absence.serves
                && status.outage_of(&absence.node).is_none()
            {
                lines.push(format!("{}: {remedy}", absence.node));
            }
        }
        lines
    }

    /// The progress, without what the problems and the steps already say.
    pub(super) fn remainder(&self) -> Overview {
        let mut progress = self.progress.clone();
        progress.worker_silent_seconds = None;
        if self.problem.is_some() || self.status.headline.is_some() {
            progress.not_running.clear();
        }

        progress.waiting.take_if(|why| self.leading_problem().is_some() || is_of_the_cluster(&why.code));
        if let Some(waiting) = &mut progress.waiting
            && self.is_wait_in_steps()
        {
            waiting.remedy = None;
        }
        progress
    }

    /// The notices that no other line shows.
    pub(super) fn other_notices(&self) -> Vec<String> {
        let waiting = self.progress.waiting.as_ref().map(|why| why.code.as_str());
        let is_shown = |notice: &&Notice| {
            let code = notice.code.as_str();
            let is_the_wait = notice.severity == Severity::Info && waiting == Some(code);
            notice.severity == Severity::Alert || is_of_the_cluster(code) || code == REQUEST_QUEUED || is_the_wait
        };

        let others = self.status.notices.iter().filter(|notice| !is_shown(notice));
        others.map(|notice| notice.line(self.status.at)).collect()
    }

    /// The members as they are now. Empty unless one has responded to a poll.
    pub(super) fn polled_members(&self) -> &[Member] {
        let members = &self.status.members;
        if members.iter().any(|member| member.state.is_some()) { members } else { &[] }
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.full_screen().fmt(f)
    }
}
