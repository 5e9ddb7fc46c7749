//! Prepares screens and messages for their stream. Our own words get complete commands. A terminal also gets short ids,
//! colour, and tables and sentences that fit its width.

mod sentence;
mod table;
#[cfg(test)]
mod tests;

use std::io::IsTerminal;
use std::os::fd::AsFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use anstream::stream::RawStream;
use anstream::{AutoStream, ColorChoice};
use regex_lite::Regex;

use super::printed_commands::complete;
use crate::domain::ids::UpdateId;
use crate::views::columns;
use crate::views::screen::{Block, Kind, Part, Screen, Text};

/// A column of sentences is comfortable to read from this width on.
const SENTENCE_WIDTH: usize = 26;

const SHORT_ID_LENGTH: usize = 8;

/// Whether a command can look up an abbreviated id. It searches the updates of the configured clusters.
static RESOLVES_PREFIXES: AtomicBool = AtomicBool::new(false);

pub(crate) fn abbreviate_ids(has_clusters: bool) {
    RESOLVES_PREFIXES.store(has_clusters, Ordering::Relaxed);
}

/// Returns a message as it is to be written to `stream`.
pub(crate) fn fit(text: &str, stream: &(impl AsFd + IsTerminal + RawStream)) -> String {
    Layout::of(stream).text(text)
}

/// An update's id as a message on stderr shows it.
pub(crate) fn shown_id(update: UpdateId) -> String {
    fit_screen(&Screen::of_lines([Text::id(update)]), &std::io::stderr())
}

/// Returns a screen as it is to be written to `stream`, without the last newline.
pub(crate) fn fit_screen(screen: &Screen, stream: &(impl AsFd + IsTerminal + RawStream)) -> String {
    Layout::of(stream).screen(screen)
}

#[derive(Clone, Copy)]
pub(crate) struct Layout {
    pub width: usize,
    pub has_colour: bool,
    pub has_short_ids: bool,
}

impl Layout {
    const PIPE: Self = Self { width: usize::MAX, has_colour: false, has_short_ids: false };

    fn of(stream: &(impl AsFd + IsTerminal + RawStream)) -> Self {
        if !IsTerminal::is_terminal(stream) {
            return Self::PIPE;
        }
        Self {
            width: terminal_size::terminal_size_of(stream).map_or(u16::MAX, |(width, _)| width.0).into(),
            has_colour: AutoStream::choice(stream) != ColorChoice::Never,
            has_short_ids: RESOLVES_PREFIXES.load(Ordering::Relaxed),
        }
    }

    fn is_pipe(self) -> bool {
        self.width == Self::PIPE.width
    }

    fn text(self, text: &str) -> String {
        let lines = text.split('\n').flat_map(|line| self.line(&[Part { kind: Kind::Own, text: line.to_owned() }]));
        Vec::from_iter(lines).join("\n")
    }

    pub fn screen(self, screen: &Screen) -> String {
        let mut lines = Vec::new();
        for block in screen.blocks() {
            match block {
                Block::Line(line) => lines.extend(self.line(line.parts())),
                Block::Table(rows) => lines.extend(self.table(rows)),
            }
        }
        lines.join("\n")
    }

    fn line(self, parts: &[Part]) -> Vec<String> {
        let parts = self.finish(parts);
        if self.is_pipe() { vec![joined(&parts)] } else { self.sentence(&parts) }
    }

    fn table(self, rows: &[Vec<Text>]) -> Vec<String> {
        let finish_row = |row: &Vec<Text>| Vec::from_iter(row.iter().map(|cell| self.finish(cell.parts())));
        let rows = Vec::from_iter(rows.iter().map(finish_row));
        if !self.is_pipe() {
            return table::Table(rows).lines(self);
        }

        let rows = Vec::from_iter(rows.iter().map(|row| Vec::from_iter(row.iter().map(|cell| joined(cell)))));
        columns(&rows).lines().map(str::to_owned).collect()
    }

    /// Completes the commands and abbreviates the ids, except in users' words.
    fn finish(self, parts: &[Part]) -> Vec<Part> {
        let mut finished = Vec::from_iter(parts.iter().flat_map(with_freeze_quoted));
        for Part { kind, text } in &mut finished {
            match kind {
                Kind::Own if self.has_short_ids => *text = with_short_ids(&complete(text)),
                Kind::Own => *text = complete(text).into_owned(),
                Kind::Id if self.has_short_ids => text.truncate(SHORT_ID_LENGTH),
                Kind::Id | Kind::Quoted => {}
            }
        }
        finished
    }
}

fn joined(parts: &[Part]) -> String {
    parts.iter().map(|part| part.text.as_str()).collect()
}

fn pattern(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is a valid constant")
}

/// Separates the reason of a freeze from our words around it. A worker stores that sentence whole.
fn with_freeze_quoted(part: &Part) -> Vec<Part> {
    static FREEZE: LazyLock<Regex> =
        LazyLock::new(|| pattern(r" (?:froze|shortens the freeze) (.*); to (?:end the freeze|restore its end time): "));

    let Part { kind, text } = part;
    if *kind == Kind::Own
        && let Some(captures) = FREEZE.captures(text)
        && let Some(reason) = captures.get(1)
    {
        return vec![
            Part { kind: Kind::Own, text: text[..reason.start()].to_owned() },
            Part { kind: Kind::Quoted, text: reason.as_str().to_owned() },
            Part { kind: Kind::Own, text: text[reason.end()..].to_owned() },
        ];
    }
    vec![part.clone()]
}

/// Abbreviates update ids, except on the line that introduces one. `status`, `watch` and `apply` keep the whole id,
/// because they also work while the event store has no leader to look a prefix up.
fn with_short_ids(line: &str) -> String {
    static ID: LazyLock<Regex> = LazyLock::new(|| {
        pattern(concat!(
            r"((?:^| )(?:update|pause|resume|cancel|retry|rollback|approve) [0-9a-f]{8})",
            r"(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b"
        ))
    });
    match ID.find(line) {
        Some(id) if id.as_str() != line => ID.replace_all(line, "$1").into_owned(),
        _ => line.to_owned(),
    }
}
