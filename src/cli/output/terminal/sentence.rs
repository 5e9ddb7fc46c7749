//! Wraps and colours one line. It breaks only between words, and a command counts as one word, so that it can be copied.

use std::sync::LazyLock;

use anstyle::{AnsiColor, Style};
use regex_lite::{Captures, Match, Regex};
use textwrap::core::{Word, display_width};
use textwrap::wrap_algorithms::wrap_first_fit;

use super::{Layout, SENTENCE_WIDTH, joined, pattern};
use crate::views::screen::{Kind, Part};

const BAD: Style = AnsiColor::Red.on_default().bold();
const WAITING: Style = AnsiColor::Yellow.on_default();
const GOOD: Style = AnsiColor::Green.on_default();
const COMMAND: Style = AnsiColor::Cyan.on_default();

/// Text to copy: in backticks, a line of the configuration, or a command at the start or after a colon.
static VERBATIM: LazyLock<Regex> = LazyLock::new(|| {
    pattern(concat!(
        r"`([^`]+)`|(^\w+ = .*)|(?:^|: )((?:\w+=\S+ )*(?:[^\s`]*esdb-rollout|aws|curl|sudo|export|terraform|openssl|chmod) ",
        r#"(?:'[^']*'|"[^"]*"|\\.|[^;.]|\.[^ ])*)"#
    ))
});

/// The words to mark as bad, waiting or good. One that is not in upper case is a state only at the start or after a colon.
static MARKED: LazyLock<[(Regex, Style); 3]> = LazyLock::new(|| {
    [
        (
            "DOWN|FAILED|REFUSED|NO QUORUM|NO HEARTBEAT|NOT RUNNING|NOT READY",
            "error|[Ff]ailed|[Ff]ailing|[Rr]ejected|[Nn]eeds attention|down|✗",
            BAD,
        ),
        ("WARNING|BLOCKED|WAIVED", "warning|[Ww]aiting|[Qq]ueued|[Ss]cheduled|Booked|[Pp]aused|[Pp]arked|▶", WAITING),
        ("^READY", "[Cc]ompleted|updated$|ok|✓", GOOD),
    ]
    .map(|(anywhere, state, style)| (pattern(&format!(r"\b({anywhere})\b|(?:^|: )({state})(?:$|[ :,])")), style))
});

fn first_group<'a>(captures: Captures<'a>) -> Option<Match<'a>> {
    captures.iter().skip(1).flatten().next()
}

/// The commands and marked words in `text`, in the order of their starts. They may overlap.
fn styled_spans(text: &str) -> Vec<(Match<'_>, Style)> {
    let mut spans = Vec::new();
    spans.extend(VERBATIM.captures_iter(text).filter_map(first_group).map(|span| (span, COMMAND)));
    for (words, style) in MARKED.iter() {
        spans.extend(words.captures_iter(text).filter_map(first_group).map(|span| (span, *style)));
    }
    spans.sort_by_key(|(span, _)| span.start());
    spans
}

fn is_unit_of(number: &str, word: &str) -> bool {
    number.trim_end().ends_with(|c: char| c.is_ascii_digit())
        && ["ms", "s", "min", "h"].contains(&word.trim_end_matches([' ', ',', ';', '.', ')']))
}

impl Layout {
    /// Wraps a line, and indents its continuation.
    pub(super) fn sentence(self, parts: &[Part]) -> Vec<String> {
        let line = joined(parts);
        let mut parts = parts.to_vec();
        let mut margin = String::new();
        if let Some(Part { text, .. }) = parts.first_mut() {
            let leading_spaces = text.len() - text.trim_start_matches(' ').len();
            margin.extend(text.drain(..leading_spaces));
        }

        let indent = self.continuation_indent(&line, margin.len());
        let widths = [self.width.saturating_sub(margin.len()), self.width.saturating_sub(indent)];

        let mut lines = Vec::new();
        for (row, text) in self.wrap(&parts, &widths).into_iter().enumerate() {
            if row == 0 {
                lines.push(format!("{margin}{text}"));
            } else {
                let room = self.width.saturating_sub(display_width(&text));
                lines.push(" ".repeat(indent.min(room)) + &text);
            }
        }
        lines
    }

    /// A continuation is aligned with the last column, if the line starts with short columns.
    fn continuation_indent(self, line: &str, margin: usize) -> usize {
        let last_column = line.rmatch_indices("  ").map(|(at, _)| display_width(&line[..at + 2])).max();
        match last_column {
            Some(column) if column + SENTENCE_WIDTH <= self.width => column,
            Some(_) => margin + 4,
            None => 2,
        }
    }

    /// Breaks `parts` into coloured lines of these widths. The last width repeats.
    pub(super) fn wrap(self, parts: &[Part], widths: &[usize]) -> Vec<String> {
        let words = self.words(parts);
        let words: Vec<Word<'_>> = words.iter().map(|word| Word::from(word)).collect();
        let widths: Vec<f64> = widths.iter().map(|width| *width as f64).collect();
        let join = |line: &[Word<'_>]| line.iter().flat_map(|word| [word.word, word.whitespace]).collect::<String>();
        wrap_first_fit(&words, &widths).into_iter().map(|line| join(line).trim_end().to_owned()).collect()
    }

    /// The coloured words, each with the spaces after it.
    fn words(self, parts: &[Part]) -> Vec<String> {
        let mut words = Vec::<String>::new();
        for piece in parts.iter().flat_map(|part| self.pieces(part)) {
            match words.last_mut() {
                Some(word) if piece == " " || !word.ends_with(' ') || is_unit_of(word, &piece) => word.push_str(&piece),
                _ => words.push(piece),
            }
        }
        words
    }

    /// Splits a part after each space, except within a command of ours.
    fn pieces(self, Part { kind, text }: &Part) -> Vec<String> {
        let split = |text: &str| Vec::from_iter(text.split_inclusive(' ').map(str::to_owned));
        if *kind != Kind::Own {
            return split(text);
        }

        let mut pieces = Vec::new();
        let mut done = 0;
        for (span, style) in styled_spans(text) {
            // A span that overlaps the previous one is skipped.
            let Some(before) = text.get(done..span.start()) else { continue };
            pieces.extend(split(before));
            let style = if self.has_colour { style } else { Style::new() };
            pieces.push(format!("{style}{}{style:#}", span.as_str()));
            done = span.end();
        }
        pieces.extend(split(&text[done..]));
        pieces
    }
}
