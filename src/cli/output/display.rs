//! Shows an update's progress: live on a terminal, or else as one line per event.

use std::io::IsTerminal;
use std::time::Duration;

use indicatif::ProgressDrawTarget;

use crate::app::tracked::Tracked;
use crate::cli::failure::Failure;
use crate::cli::output::{console, terminal};
use crate::cli::{Output, note, print};
use crate::domain::reason;
use crate::update::event::NodeResult;
use crate::update::state::State;
use crate::views::notice::{Notice, Severity};
use crate::views::timeline::Line;
use crate::views::trouble::Account;
use crate::views::update_notices::OUTAGE;
use crate::views::why::held_by_a_person;
use crate::views::{plain, short_seconds};

#[derive(Clone, Copy)]
pub(crate) enum UpdateDisplay {
    /// The lines appear with the first status.
    Live,
    /// One line per event, on stdout if they are `data`.
    Lines { data: bool },
}

impl UpdateDisplay {
    pub fn new(output: Output, events_are_data: bool) -> Self {
        let can_redraw = !ProgressDrawTarget::stderr().is_hidden() && std::io::stdout().is_terminal();
        match output {
            Output::Table if can_redraw && !console::is_captured() => Self::Live,
            _ => Self::Lines { data: events_are_data && output == Output::Table },
        }
    }

    pub fn event(self, line: &Line) -> Result<(), Failure> {
        match self {
            Self::Live => {}
            Self::Lines { data: true } => print(&line.to_string())?,
            Self::Lines { data: false } => note(&line.to_string()),
        }
        Ok(())
    }

    pub fn account(self, account: &Account, silence: Option<String>, now: jiff::Timestamp) {
        if let Self::Live = self {
            console::draw_live(terminal::fit(&live_text(account, silence, now), &std::io::stderr()));
        }
    }

    /// Removes the live lines from the terminal.
    pub fn close(self) {
        if let Self::Live = self {
            console::clear_live();
        }
    }
}

/// Says since when the event store has been unreadable, and which node may be down.
pub(crate) fn silence_line(tracked: &Tracked, silence: Duration, now: jiff::Timestamp) -> String {
    let since = now.checked_sub(silence).unwrap_or(now).strftime("%H:%M:%S UTC");
    let lasted = short_seconds(silence.as_secs_f64().floor());
    let line = format!("the event store has been unreadable since {since} ({lasted}), so this status is out of date");
    let update = tracked.history.update();
    match update.current_node() {
        Some(current) if !update.spec().operation.leaves_the_node_serving() => {
            format!("{line}; {} may be down", current.node)
        }
        Some(_) | None => line,
    }
}

/// A headline, any `silence`, the current step or problem, the notices, and one line per node.
fn live_text(account: &Account, silence: Option<String>, now: jiff::Timestamp) -> String {
    let (Account { progress, status, .. }, problem) = (account, account.problem());
    let failure = progress.task_failure.iter().map(|failure| failure.message.clone());
    let step = match (problem, &progress.waiting) {
        (Some(_), _) => status.attention_lines(problem),
        (None, Some(why)) if progress.stuck || why.remedy.is_some() => vec![why.progress()],
        (None, why) => why.iter().map(|why| why.sentence()).collect(),
    };
    let is_repeated = |notice: &&Notice| problem.is_some() && notice.severity == Severity::Alert;
    let notices = status.notices.iter().filter(is_news).filter(|n| !is_repeated(n)).map(|notice| notice.advice(now));
    progress_text(account, silence.into_iter().chain(failure).chain(step).chain(notices))
}

/// What a user should see before approving: the notices, the nodes and the gate.
pub(crate) fn approval_text(tracked: &Tracked, account: &Account, now: jiff::Timestamp) -> String {
    let notices = account.status.notices.iter().filter(is_news).filter(|n| n.code != reason::APPROVAL_AWAITED);
    let gate = held_by_a_person(tracked.update, &State { paused: None, ..tracked.state().clone() });
    let line = |notice: &Notice| if notice.code == reason::PAUSED { notice.message.clone() } else { notice.line(now) };
    let progress = progress_text(account, notices.map(line));
    format!("{progress}\n{}", plain(&gate.map(|why| why.sentence()).unwrap_or_default()))
}

/// The other informational notices can wait for the final status.
fn is_news(notice: &&Notice) -> bool {
    notice.severity != Severity::Info || notice.code == OUTAGE || notice.code.starts_with("canary")
}

/// A headline, the `details`, and one line per node.
fn progress_text(account: &Account, details: impl Iterator<Item = String>) -> String {
    let progress = &account.progress;
    let width = progress.nodes.iter().map(|node| node.name.as_str().chars().count()).max().unwrap_or_default();
    // The recorded roles are outdated after an election.
    let has_new_roles = progress.elections > 0 || progress.spec.as_ref().is_some_and(|spec| spec.canary.is_some());
    let nodes = progress.shown_nodes().into_iter().map(|node| {
        let mark = match node.result {
            NodeResult::Updated | NodeResult::Skipped => '✓',
            NodeResult::RolledBack if progress.rollback.is_some() => '✓',
            NodeResult::RolledBack | NodeResult::Failed => '✗',
            NodeResult::Pending if progress.in_hand.as_ref() == Some(&node.name) => '▶',
            NodeResult::Pending => '·',
        };
        let line = node.line();
        let line = line.split_once("  ").filter(|_| has_new_roles).map_or(&*line, |(_role, rest)| rest.trim_start());
        let is_down = account.absences.iter().any(|of| of.node == node.name && of.is_down && !of.is_out_of_service);
        format!("{mark} {:<width$}  {line}{}", node.name.as_str(), if is_down { "  DOWN" } else { "" })
    });
    let writes = progress.writes_warning.iter().map(|warning| format!("WARNING: {warning}"));
    let lines = [progress.headline()].into_iter().chain(details).chain(writes).chain(nodes);
    lines.map(|line| plain(&line)).collect::<Vec<_>>().join("\n  ")
}
