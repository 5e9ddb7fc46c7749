//! Wraps and colours one line. It breaks only between words. A command, or code in backticks, counts as one word, so
//! that it can be copied.

use anstyle::{AnsiColor, Style};
use textwrap::core::{Word, display_width};
use textwrap::wrap_algorithms::wrap_first_fit;

use super::{Layout, SENTENCE_WIDTH};
use crate::views::{Kind, Text, Tone};

fn style(kind: &Kind) -> Style {
    match kind {
        Kind::Toned(Tone::Bad) => AnsiColor::Red.on_default().bold(),
        Kind::Toned(Tone::Waiting) => AnsiColor::Yellow.on_default(),
        Kind::Toned(Tone::Good) => AnsiColor::Green.on_default(),
        Kind::Command(_) => AnsiColor::Cyan.on_default(),
        Kind::Own | Kind::Quoted | Kind::Id(_) | Kind::Time(..) => Style::new(),
    }
}

fn is_unit_of(number: &str, word: &str) -> bool {
    number.trim_end().ends_with(|c: char| c.is_ascii_digit())
        && ["ms", "s", "min", "h"].contains(&word.trim_end_matches([' ', ',', ';', '.', ')']))
}

impl Layout<'_> {
    /// Wraps a line, and indents its continuation.
    pub(super) fn sentence(self, text: &Text) -> Vec<String> {
        let indent = self.continuation_indent(&self.audience.line(text));
        let mut lines = self.wrap(text, &[self.width, self.width.saturating_sub(indent)]);
        for line in lines.iter_mut().skip(1) {
            let room = self.width.saturating_sub(display_width(line));
            line.insert_str(0, &" ".repeat(indent.min(room)));
        }
        lines
    }

    /// A continuation is aligned with the last column, if the line starts with short columns.
    fn continuation_indent(self, line: &str) -> usize {
        let margin = line.len() - line.trim_start_matches(' ').len();
        let last_column = line.rmatch_indices("  ").map(|(at, _)| display_width(&line[..at + 2])).max();
        match last_column {
            Some(column) if column + SENTENCE_WIDTH <= self.width => column,
            Some(_) => margin + 4,
            None => 2,
        }
    }

    /// Breaks a text into coloured lines of these widths. The last width repeats.
    pub(super) fn wrap(self, text: &Text, widths: &[usize]) -> Vec<String> {
        let words = self.words(text);
        let words: Vec<Word<'_>> = words.iter().map(|word| Word::from(word)).collect();
        let widths: Vec<f64> = widths.iter().map(|width| *width as f64).collect();
        let join = |line: &[Word<'_>]| line.iter().flat_map(|word| [word.word, word.whitespace]).collect::<String>();
        wrap_first_fit(&words, &widths).into_iter().map(|line| join(line).trim_end().to_owned()).collect()
    }

    /// The coloured words, each with the spaces after it. The first also has the line's margin.
    fn words(self, text: &Text) -> Vec<String> {
        let mut words = Vec::<String>::new();
        let mut is_in_code = false;
        for (part, kind) in self.audience.parts(text) {
            let style = if self.has_colour { style(kind) } else { Style::new() };
            let is_command = matches!(kind, Kind::Command(_));
            for piece in part.split_inclusive(|c| c == ' ' && !is_command) {
                let coloured = format!("{style}{}{style:#}", piece.trim_end_matches(' '));
                let spaces = &piece[piece.trim_end_matches(' ').len()..];
                match words.last_mut() {
                    Some(word) if is_in_code || continues(word, piece) => word.extend([&coloured, spaces]),
                    _ => words.push(coloured + spaces),
                }
                is_in_code ^= *kind == Kind::Own && piece.matches('`').count() % 2 == 1;
            }
        }
        words
    }
}

fn continues(word: &str, piece: &str) -> bool {
    piece == " " || !word.ends_with(' ') || word.trim().is_empty() || is_unit_of(word, piece)
}
