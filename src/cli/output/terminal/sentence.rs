//! Wraps and colours one line. It breaks only between words, and a command counts as one word, so that it can be copied.

use std::sync::LazyLock;

use anstyle::{AnsiColor, Style};
use regex_lite::{Captures, Regex};
use textwrap::core::{Word, display_width};
use textwrap::wrap_algorithms::wrap_first_fit;

use super::{Layout, SENTENCE_WIDTH, pattern};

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

/// The words to mark as bad, waiting or good. One in lower case is a state only at the start or after a colon.
static MARKED: LazyLock<[(Regex, Style); 3]> = LazyLock::new(|| {
    [
        ("DOWN|FAILED|REFUSED|NO QUORUM|NO HEARTBEAT|NOT RUNNING|NOT READY", "error|failed|rejected|down|✗", BAD),
        ("WARNING|BLOCKED|WAIVED", "warning|waiting|queued|scheduled|paused|parked|▶", WAITING),
        ("^READY", "completed|updated$|ok|✓", GOOD),
    ]
    .map(|(anywhere, state, style)| (pattern(&format!(r"\b({anywhere})\b|(?:^|: )({state})(?:$|[ :,])")), style))
});

fn group<'a>(found: Captures<'a>) -> Option<regex_lite::Match<'a>> {
    found.iter().skip(1).flatten().next()
}

fn is_unit_of(number: &str, word: &str) -> bool {
    number.trim_end().ends_with(|c: char| c.is_ascii_digit())
        && ["ms", "s", "min", "h"].contains(&word.trim_end_matches([' ', ',', ';', '.', ')']))
}

impl Layout {
    /// Wraps a line. Its continuation is aligned with the last column, if the line starts with short columns.
    pub(super) fn sentence(self, line: &str) -> Vec<String> {
        let text = line.trim_start_matches(' ');
        let margin = &line[..line.len() - text.len()];
        let gaps = line.rmatch_indices("  ").map(|(at, _)| display_width(&line[..at + 2]));
        let indent = gaps
            .max()
            .map_or(2, |column| if column + SENTENCE_WIDTH <= self.width { column } else { margin.len() + 4 });
        let widths = [margin.len(), indent].map(|taken| self.width.saturating_sub(taken));
        let indented = |(row, text): (usize, String)| match row {
            0 => format!("{margin}{text}"),
            _ => " ".repeat(indent.min(self.width.saturating_sub(display_width(&text)))) + &text,
        };
        self.wrap(text, &widths).into_iter().enumerate().map(indented).collect()
    }

    /// Breaks `text` into coloured lines of these widths. The last width repeats.
    pub(super) fn wrap(self, text: &str, widths: &[usize]) -> Vec<String> {
        let words = self.words(text);
        let words: Vec<Word<'_>> = words.iter().map(|word| Word::from(word)).collect();
        let widths: Vec<f64> = widths.iter().map(|width| *width as f64).collect();
        let join = |line: &[Word<'_>]| line.iter().flat_map(|word| [word.word, word.whitespace]).collect::<String>();
        wrap_first_fit(&words, &widths).into_iter().map(|line| join(line).trim_end().to_owned()).collect()
    }

    /// The coloured words, each with the spaces after it.
    fn words(self, text: &str) -> Vec<String> {
        let patterns = [(&*VERBATIM, COMMAND)].into_iter().chain(MARKED.iter().map(|(words, style)| (words, *style)));
        let mut spans: Vec<_> = patterns
            .flat_map(|(pattern, style)| pattern.captures_iter(text).filter_map(group).map(move |span| (span, style)))
            .collect();
        spans.sort_by_key(|(span, _)| span.start());
        let (mut words, mut done) = (Vec::<String>::new(), 0);
        let mut push = |piece: &str| match words.last_mut() {
            Some(word) if piece == " " || !word.ends_with(' ') || is_unit_of(word, piece) => word.push_str(piece),
            _ => words.push(piece.to_owned()),
        };
        for (span, style) in spans {
            let Some(before) = text.get(done..span.start()) else { continue };
            before.split_inclusive(' ').for_each(&mut push);
            let style = if self.has_colour { style } else { Style::new() };
            push(&format!("{style}{}{style:#}", span.as_str()));
            done = span.end();
        }
        text[done..].split_inclusive(' ').for_each(push);
        words
    }
}
