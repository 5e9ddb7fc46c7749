//! The first lines of a status in a terminal: the cluster, what is wrong, and the steps to take.

use std::fmt;

use super::{Status, is_of_the_cluster};
use crate::domain::reason;
use crate::notices::notice::Notice;
use crate::notices::problem::{AWAITS_APPROVAL, IS_PAUSED, is_covered};
use crate::{plain, steps};

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_with(f, None)
    }
}

impl Status {
    /// Writes the headline, the notices about the cluster and its queued requests, the update's problem, and the steps.
    pub(crate) fn write_with(&self, f: &mut fmt::Formatter<'_>, problem: Option<&Notice>) -> fmt::Result {
        let notices = self.notices.iter().filter(|n| is_of_the_cluster(&n.code) || n.code == reason::REQUEST_QUEUED);
        self.headline.iter().chain(&self.lines(notices, problem)).try_for_each(|line| writeln!(f, "{line}"))
    }

    /// One line for each alert about the cluster, for the update's `problem`, and for each step.
    #[doc(hidden)]
    pub fn attention_lines(&self, problem: Option<&Notice>) -> Vec<String> {
        let alerts = self.alerts().filter(|alert| is_of_the_cluster(&alert.code));
        self.lines(alerts, problem.filter(|problem| !is_of_the_cluster(&problem.code)))
    }

    fn lines<'a>(&self, notices: impl Iterator<Item = &'a Notice>, problem: Option<&Notice>) -> Vec<String> {
        let with_remedy = |line: String, notice: &Notice| match notice.remedy.as_ref().filter(|_| !notice.in_steps) {
            Some(remedy) => format!("{line}; {}", plain(remedy)),
            None => line,
        };
        let notices = notices.map(|notice| with_remedy(notice.line(self.at), notice));
        let problem = problem.map(|problem| with_remedy(self.problem_line(problem), problem));
        notices.chain(problem).chain(steps::lines(&self.steps)).collect()
    }

    fn problem_line(&self, problem: &Notice) -> String {
        let is_title_implied =
            matches!(problem.title.as_deref(), Some(AWAITS_APPROVAL | IS_PAUSED)) || self.has_title_of(problem);
        match is_title_implied {
            true if problem.message.starts_with(&problem.code) => plain(&problem.message),
            true => plain(&problem.why().what()),
            false => problem.line(self.at),
        }
    }

    /// Whether a notice about the cluster says what the title of the update's problem says.
    pub(crate) fn has_title_of(&self, problem: &Notice) -> bool {
        is_covered(problem, self)
            || self.alerts().any(|alert| is_of_the_cluster(&alert.code) && alert.title == problem.title)
    }
}
