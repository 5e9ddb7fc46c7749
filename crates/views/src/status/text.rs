//! The first lines of a status in a terminal: the cluster, what is wrong, and each step to take, once.

use std::fmt;

use super::{Status, is_of_the_cluster};
use crate::domain::reason;
use crate::notice::{Notice, Severity};
use crate::plain;
use crate::problem::{AWAITS_APPROVAL, IS_PAUSED, is_covered};

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_with(f, None)
    }
}

impl Status {
    /// Writes the headline, the notices about the cluster and its queued requests, the update's problem, and the steps.
    pub(crate) fn write_with(&self, f: &mut fmt::Formatter<'_>, problem: Option<&Notice>) -> fmt::Result {
        self.headline.iter().try_for_each(|headline| writeln!(f, "{headline}"))?;
        let steps = self.steps();
        let is_given = |command: &str| {
            steps.iter().any(|step| step.command == command) || problem.is_some_and(|p| quotes(&p.message, command))
        };
        for notice in self.notices.iter().filter(|n| is_of_the_cluster(&n.code) || n.code == reason::REQUEST_QUEUED) {
            let is_given = notice.command.as_deref().is_some_and(is_given);
            writeln!(f, "{}", if is_given { notice.line(self.at) } else { notice.advice(self.at) })?;
        }
        let mut remedy = problem.and_then(|problem| problem.remedy.as_deref());
        let mut lines: Vec<String> = Vec::new();
        for Step { command, skips } in steps {
            if lines.iter().any(|line| quotes(line, command)) {
                continue;
            }
            let label = if self.next_command() == Some(command) { "Next" } else { "Then" };
            // A remedy says when its command is the right one, so it takes that command's place.
            lines.push(match (remedy.take_if(|remedy| quotes(remedy, command)), skips) {
                (Some(remedy), _) if !only_gives(remedy, command) => format!("{label}: {remedy}"),
                (_, Some(skips)) => format!("{label}: fix the cause, or skip {skips}: {command}"),
                (_, None) => format!("{label}: {command}"),
            });
        }
        if let Some(problem) = problem {
            writeln!(f, "{}", self.problem_line(problem, remedy))?;
        }
        lines.iter().try_for_each(|line| writeln!(f, "{}", plain(line)))
    }

    /// One line for each alert, with the update's problem last. No title or command is repeated.
    #[doc(hidden)]
    pub fn alert_lines(&self, problem: &Notice) -> Vec<String> {
        let own = (!is_of_the_cluster(&problem.code)).then_some(problem);
        let own = own.map(|own| self.problem_line(own, own.remedy.as_deref()));
        let is_given = |command: &String| own.as_ref().is_some_and(|own| quotes(own, command));
        let line =
            |n: &Notice| if n.command.as_ref().is_some_and(is_given) { n.line(self.at) } else { n.advice(self.at) };
        let of_cluster = self.alerts().filter(|alert| is_of_the_cluster(&alert.code)).map(line);
        of_cluster.chain(own.clone()).collect()
    }

    /// [`Self::alert_lines`], and a line for each further step that the update needs.
    #[doc(hidden)]
    pub fn attention_lines(&self, problem: Option<&Notice>) -> Vec<String> {
        let mut lines = problem.map(|problem| self.alert_lines(problem)).unwrap_or_default();
        for (notice, command) in self.further_steps() {
            let is_given = lines.iter().any(|line| quotes(line, command));
            lines.push(if is_given { notice.line(self.at) } else { format!("{}: `{command}`", notice.line(self.at)) });
        }
        lines
    }

    /// What the update needs besides the remedies of its alerts, each with its command.
    #[doc(hidden)]
    pub fn further_steps(&self) -> impl Iterator<Item = (&Notice, &str)> {
        let routine = self.holds().filter(|notice| notice.severity == Severity::Info);
        routine.filter_map(|notice| Some((notice, notice.command.as_deref()?)))
    }

    /// The notices without whose commands the update would still wait.
    fn holds(&self) -> impl Iterator<Item = &Notice> {
        let codes = [reason::PAUSED, reason::APPROVAL_AWAITED, reason::NO_WORKER, reason::NOT_WATCHED];
        self.notices.iter().filter(move |notice| codes.contains(&notice.code.as_str()))
    }

    fn problem_line(&self, problem: &Notice, remedy: Option<&str>) -> String {
        let is_title_implied =
            matches!(problem.title.as_deref(), Some(AWAITS_APPROVAL | IS_PAUSED)) || self.has_title_of(problem);
        let cause = match is_title_implied {
            true if problem.message.starts_with(&problem.code) => plain(&problem.message),
            true => plain(&problem.why().what()),
            false => problem.line(self.at),
        };
        cause + &remedy.map(|remedy| format!("; {}", plain(remedy))).unwrap_or_default()
    }

    /// Whether a notice about the cluster says what the title of the update's problem says.
    pub(crate) fn has_title_of(&self, problem: &Notice) -> bool {
        is_covered(problem, self)
            || self.alerts().any(|alert| is_of_the_cluster(&alert.code) && alert.title == problem.title)
    }

    /// Whether `remedy` says no more than one of the steps does.
    pub(crate) fn is_a_step(&self, remedy: &str) -> bool {
        self.steps().iter().any(|step| only_gives(remedy, step.command))
    }

    /// The next command, and those without which the update would still wait. There are none without a poll.
    fn steps(&self) -> Vec<Step<'_>> {
        if self.headline.is_none() {
            return Vec::new();
        }
        let mut steps: Vec<Step<'_>> = Vec::new();
        for Notice { command, skips, .. } in self.next_notice().into_iter().chain(self.holds()) {
            let new = command.as_deref().filter(|command| steps.iter().all(|step| step.command != *command));
            steps.extend(new.map(|command| Step { command, skips: *skips }));
        }
        steps
    }
}

struct Step<'a> {
    command: &'a str,
    /// The safeguard that the command skips, if any.
    skips: Option<&'static str>,
}

fn quotes(text: &str, command: &str) -> bool {
    text.contains(&format!("`{command}`"))
}

/// Whether `remedy` has the form "to continue: `command`".
fn only_gives(remedy: &str, command: &str) -> bool {
    let instruction = remedy.strip_prefix("to ").and_then(|remedy| remedy.split_once(": "));
    instruction.is_some_and(|(_, rest)| rest == format!("`{command}`"))
}
