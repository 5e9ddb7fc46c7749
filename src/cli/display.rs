//! Shows an update's progress: live on a terminal, or else as one line per event.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use crate::cli::console::{self, Priority};
use crate::cli::failure::Failure;
use crate::cli::{Output, note, print};
use crate::domain::ids::NodeName;
use crate::update::event::NodeResult;
use crate::views::notice::Severity;
use crate::views::plain;
use crate::views::timeline::Line;
use crate::views::trouble::{Account, Trouble};
use crate::views::why::Why;

#[derive(Clone)]
pub(super) enum UpdateDisplay {
    /// The lines appear with the first status. Every access to them may block, so it goes through the console.
    Live(Arc<Mutex<Option<LiveLines>>>),
    /// One line per event, on stdout if they are `data`.
    Lines { data: bool },
}

impl UpdateDisplay {
    pub fn new(output: Output, events_are_data: bool) -> Self {
        let is_terminal = std::io::stderr().is_terminal() && std::io::stdout().is_terminal();
        match output {
            Output::Table if is_terminal => Self::Live(Arc::default()),
            _ => Self::Lines { data: events_are_data && output == Output::Table },
        }
    }

    fn with_lines(&self, priority: Priority, change: impl FnOnce(&mut Option<LiveLines>) + Send + 'static) {
        if let Self::Live(lines) = self.clone() {
            console::on_stderr(priority, move || change(&mut lines.lock().unwrap_or_else(PoisonError::into_inner)));
        }
    }

    pub fn event(&self, line: &Line) -> Result<(), Failure> {
        match self {
            Self::Live(_) => {}
            Self::Lines { data: true } => print(&line.to_string())?,
            Self::Lines { data: false } => note(&line.to_string()),
        }
        Ok(())
    }

    pub fn account(&self, account: Account, now: jiff::Timestamp) {
        self.with_lines(Priority::Redraw, move |lines| lines.get_or_insert_with(LiveLines::new).draw(&account, now));
    }

    /// Prints a message without disturbing the live lines.
    pub fn note(&self, text: &str) {
        let Self::Live(_) = self else { return note(text) };
        let text = text.to_owned();
        // An error means that the terminal is gone, so there is nowhere to report it.
        self.with_lines(Priority::Message, move |lines| match lines {
            Some(lines) => drop(lines.area.println(text)),
            None => drop(writeln!(std::io::stderr(), "{text}")),
        });
    }

    /// Removes the live lines from the terminal.
    pub fn close(&self) {
        self.with_lines(Priority::Always, |lines| lines.take().iter().for_each(LiveLines::clear));
    }
}

/// A headline, the reason for waiting, and one line per node.
pub(super) struct LiveLines {
    area: MultiProgress,
    headline: ProgressBar,
    waiting: ProgressBar,
    nodes: BTreeMap<NodeName, ProgressBar>,
}

fn bar(template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner());
    ProgressBar::new_spinner().with_style(style)
}

impl LiveLines {
    fn new() -> Self {
        let area = MultiProgress::new();
        let headline = area.add(bar("{spinner} {wide_msg}"));
        headline.enable_steady_tick(Duration::from_millis(120));
        // `msg` instead of `wide_msg`, because a remedy may span several lines and must not be truncated.
        let waiting = area.add(bar("  {msg}"));
        Self { area, headline, waiting, nodes: BTreeMap::new() }
    }

    fn draw(&mut self, Account { progress, trouble, status, .. }: &Account, now: jiff::Timestamp) {
        let Self { area, headline, waiting, nodes } = self;
        headline.set_message(progress.headline());
        let waits = trouble.as_ref().map(Trouble::line).or_else(|| progress.waiting.as_ref().map(Why::line));
        let failure = progress.task_failure.iter().map(|failure| failure.message.clone());
        let shown = trouble.as_ref().map(|trouble| &trouble.key);
        let warnings =
            status.notices.iter().filter(|notice| notice.severity != Severity::Info && Some(&notice.key) != shown);
        let warnings = warnings.map(|notice| notice.advice(now));
        let lines: Vec<String> = failure.chain(waits).chain(warnings).map(|line| plain(&line)).collect();
        waiting.set_message(lines.join("\n  "));
        waiting.tick();
        for node in &progress.nodes {
            let line = nodes.entry(node.name.clone()).or_insert_with(|| area.add(bar("  {prefix} {wide_msg}")));
            let mark = match node.result {
                NodeResult::Updated | NodeResult::Skipped => '✓',
                NodeResult::RolledBack | NodeResult::Failed => '✗',
                NodeResult::Pending if progress.in_hand.as_ref() == Some(&node.name) => '▶',
                NodeResult::Pending => '·',
            };
            line.set_prefix(format!("{mark} {:<12}", plain(node.name.as_str())));
            line.set_message(node.line());
            line.tick();
        }
    }

    fn clear(&self) {
        [&self.headline, &self.waiting].into_iter().chain(self.nodes.values()).for_each(ProgressBar::finish_and_clear);
        drop(self.area.clear());
    }
}
