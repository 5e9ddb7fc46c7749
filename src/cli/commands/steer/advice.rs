//! What to do after a command is stored, which depends on the process that runs the update.

use std::fmt;

use crate::cli::follow::response::without_a_worker;
use crate::cli::output::print::{form, note};
use crate::cli::output::status::as_typed;
use crate::cli::queries::heard::read_status;
use crate::exit::Exit;
use crate::ports::{Clock, EventLog};
use crate::store::status::StatusReader;
use crate::store::tracked::Tracked;
use crate::views::screen::Form;
use crate::views::trouble::UpdateStatus;
use crate::views::{plain, steps};

/// At a keyboard, an offer to run the update replaces it.
#[must_use]
#[derive(Default)]
pub(crate) struct Advice {
    findings: Vec<String>,
    steps: Vec<String>,
}

impl Advice {
    /// How to follow the update, or how to run it if no worker may be there to act on a stored command.
    pub(super) async fn to_follow(tracked: &Tracked, log: &dyn EventLog, clock: &dyn Clock) -> Self {
        let update = tracked.update;
        let state = tracked.state();
        let reader = read_status(tracked, log, clock).await;
        if let Some(advice) = Self::without_its_worker(tracked, &reader, clock) {
            return advice;
        }

        let mut steps = vec![format!("Follow it with: esdb-rollout watch {update}")];
        if state.end.is_none() && reader.heard.is_foreground {
            steps.extend(if_killed(tracked, log, clock).await);
        } else if state.end.is_none() && state.holder.is_none() {
            steps.push(format!("Nothing happens unless a worker or `apply` is running. {}", without_a_worker(update)));
        }
        Self::of_steps(steps)
    }

    /// What to do about a command that no worker has read.
    pub(super) async fn for_unread_command(
        tracked: &Tracked,
        reader: &StatusReader,
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Self {
        match Self::without_its_worker(tracked, reader, clock) {
            Some(advice) => advice,
            None if reader.heard.is_foreground => Self::of_steps(if_killed(tracked, log, clock).await),
            None => {
                Self::of_steps(vec![format!("Check that a worker is running. {}", without_a_worker(tracked.update))])
            }
        }
    }

    /// What an update waits for, if that is an operator.
    pub(super) async fn for_an_operator(tracked: &Tracked, log: &dyn EventLog, clock: &dyn Clock) -> Self {
        let account = read_status(tracked, log, clock).await.status(tracked, None, clock);
        let is_brief = form() == Form::Short && tracked.state().parked.is_none();
        let findings = match &account.progress.waiting {
            Some(why) if is_brief => vec![plain(&why.sentence())],
            Some(why) => vec![plain(&why.progress())],
            None => Vec::new(),
        };
        Self { findings, steps: step_lines(&account) }
    }

    fn of_steps(steps: Vec<String>) -> Self {
        Self { findings: Vec::new(), steps }
    }

    /// What to do if the lease holder is dead or has exited. The nodes are not polled, so a stopped one may have returned.
    fn without_its_worker(tracked: &Tracked, reader: &StatusReader, clock: &dyn Clock) -> Option<Self> {
        let heard = &reader.heard;
        let account = reader.status(tracked, None, clock);

        let mut steps = Vec::new();
        if heard.has_exited {
            if form() == Form::Full {
                steps.push("Its `apply` has exited.".to_owned());
            }
        } else if heard.silent.is_some()
            && let Some(problem) = account.problem()
        {
            steps.push(plain(&problem.message));
        } else {
            return None;
        }
        steps.extend(step_lines(&account));

        let finding = |node| {
            plain(&format!("{node} was NOT RUNNING as last recorded; to check: esdb-rollout status {}", tracked.update))
        };
        Some(Self { findings: account.progress.not_running.iter().map(finding).collect(), steps })
    }

    /// Prints the advice, as the last output of a command that has succeeded.
    pub fn show(self) -> Exit {
        if !self.findings.is_empty() || !self.steps.is_empty() {
            note(&self.to_string());
        }
        Exit::Completed
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&[&self.findings[..], &self.steps[..]].concat().join("\n"))
    }
}

fn step_lines(account: &UpdateStatus) -> Vec<String> {
    as_typed(account).step_lines()
}

async fn if_killed(tracked: &Tracked, log: &dyn EventLog, clock: &dyn Clock) -> Vec<String> {
    let mut reader = StatusReader::default();
    reader.leave_unattended();
    reader.read_or_log(tracked, log, clock).await;

    let account = as_typed(&reader.status(tracked, None, clock));
    let mut lines = vec!["If the `apply` that runs the update has been killed:".to_owned()];
    lines.extend(steps::lines(&account.status.steps));
    lines
}
