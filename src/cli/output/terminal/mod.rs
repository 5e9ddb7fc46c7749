//! Lays a screen out for its stream. A terminal gets short ids, colour, and tables and sentences that fit its width.

mod sentence;
mod table;
#[cfg(test)]
mod tests;

use std::io::IsTerminal;
use std::os::fd::AsFd;

use anstream::stream::RawStream;
use anstream::{AutoStream, ColorChoice};

use crate::views::Audience;
use crate::views::screen::{Block, Screen};

/// A column of sentences is comfortable to read from this width on.
const SENTENCE_WIDTH: usize = 26;

/// Returns a screen as it is to be written to `stream`, without the last newline.
pub(crate) fn fit(screen: &Screen, audience: &Audience, stream: &(impl AsFd + IsTerminal + RawStream)) -> String {
    if !IsTerminal::is_terminal(stream) {
        let mut text = screen.text(&Audience { has_short_ids: false, ..audience.clone() });
        text.pop();
        return text;
    }

    let width = terminal_size::terminal_size_of(stream).map_or(u16::MAX, |(width, _)| width.0).into();
    Layout { width, has_colour: AutoStream::choice(stream) != ColorChoice::Never, audience }.screen(screen)
}

#[derive(Clone, Copy)]
pub(crate) struct Layout<'a> {
    pub width: usize,
    pub has_colour: bool,
    pub audience: &'a Audience,
}

impl Layout<'_> {
    pub fn screen(self, screen: &Screen) -> String {
        let mut lines = Vec::new();
        for block in screen.blocks() {
            match block {
                Block::Line(line) => lines.extend(self.sentence(line)),
                Block::Table(rows) => lines.extend(table::Table { rows, layout: self }.lines()),
            }
        }
        lines.join("\n")
    }
}
