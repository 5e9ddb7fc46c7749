//! Lays out text for a terminal: fits tables and sentences to its width, and adds colour. The input is the text that a
//! pipe gets, so no view needs to know where it is shown.

mod sentence;
mod table;
#[cfg(test)]
mod tests;
mod user_text;

use std::io::IsTerminal;
use std::os::fd::AsFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use anstream::stream::RawStream;
use anstream::{AutoStream, ColorChoice};
use regex_lite::Regex;

/// A column of sentences is comfortable to read from this width on.
const SENTENCE_WIDTH: usize = 26;

/// Whether a command can look up an abbreviated id. It searches the updates of the configured clusters.
static RESOLVES_PREFIXES: AtomicBool = AtomicBool::new(false);

pub(crate) fn abbreviate_ids(has_clusters: bool) {
    RESOLVES_PREFIXES.store(has_clusters, Ordering::Relaxed);
}

/// Returns `text` as it is to be written to `stream`.
pub(crate) fn fit(text: &str, stream: &(impl AsFd + IsTerminal + RawStream)) -> String {
    let text = user_text::hide(text);
    let text = super::printed_commands::complete(&text);
    if !IsTerminal::is_terminal(stream) {
        return user_text::reveal(&text);
    }
    let layout = Layout {
        width: terminal_size::terminal_size_of(stream).map_or(u16::MAX, |(width, _)| width.0).into(),
        has_colour: AutoStream::choice(stream) != ColorChoice::Never,
    };
    user_text::reveal(&match RESOLVES_PREFIXES.load(Ordering::Relaxed) {
        true => layout.text(&with_short_ids(&text)),
        false => layout.text(&text),
    })
}

#[derive(Clone, Copy)]
struct Layout {
    width: usize,
    has_colour: bool,
}

impl Layout {
    fn text(self, text: &str) -> String {
        let (mut lines, mut fitted) = (text.split('\n').peekable(), Vec::new());
        while let Some(line) = lines.next() {
            match table::Table::read(line, &mut lines) {
                Some(table) => fitted.extend(table.lines(self)),
                None => fitted.extend(self.sentence(line)),
            }
        }
        fitted.join("\n")
    }
}

fn pattern(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is a valid constant")
}

/// Abbreviates update ids, except on the line that introduces one. `status`, `watch` and `apply` keep the whole id,
/// because they also work while the event store has no leader to look a prefix up.
fn with_short_ids(text: &str) -> String {
    static ID: LazyLock<Regex> = LazyLock::new(|| {
        pattern(concat!(
            r"((?:^| )(?:update|pause|resume|cancel|retry|rollback|approve) [0-9a-f]{8})",
            r"(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b"
        ))
    });
    let abbreviated = |line| match ID.find(line) {
        Some(id) if id.as_str() != line => ID.replace_all(line, "$1"),
        _ => line.into(),
    };
    text.split('\n').map(abbreviated).collect::<Vec<_>>().join("\n")
}
