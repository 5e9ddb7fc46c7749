//! Fits a table to a terminal. Wide cells wrap between words, and columns that have no room go below their row.

use textwrap::core::display_width;

use super::{Layout, SENTENCE_WIDTH};
use crate::views::Text;

const GAP: &str = "  ";

pub(super) struct Table<'a> {
    /// The titles come first.
    pub rows: &'a [Vec<Text>],
    pub layout: Layout<'a>,
}

/// The leading columns that fit beside each other.
struct Columns {
    gap: &'static str,
    widths: Vec<usize>,
}

/// How far a column may be narrowed.
#[derive(Clone, Copy)]
struct Narrowing {
    gap: &'static str,
    narrowest: usize,
    /// Whether a word of the last column may be wider than that column, and then gets a line of its own.
    may_overflow: bool,
}

/// The widths between which a column can vary.
struct WidthRange {
    least: usize,
    /// The width at which no cell wraps.
    full: usize,
}

impl Table<'_> {
    pub fn lines(&self) -> Vec<String> {
        let layout = self.layout;
        let columns = self.columns(layout.width);

        let mut lines = Vec::new();
        for (number, row) in self.rows.iter().enumerate() {
            lines.extend(columns.lines(row, layout));

            let is_titles = number == 0;
            if is_titles {
                continue;
            }
            let below = self.cells_below(row, columns.widths.len());
            if !below.as_str().is_empty() {
                lines.extend(layout.sentence(&below));
            }
        }
        lines
    }

    fn titles(&self) -> &[Text] {
        &self.rows[0]
    }

    fn columns(&self, available: usize) -> Columns {
        let roomy = Narrowing { gap: GAP, narrowest: SENTENCE_WIDTH, may_overflow: false };

        // Narrower gaps and cells are preferred to a column below its row, which doubles every row for one long word.
        for narrowing in [
            roomy,
            Narrowing { gap: " ", ..roomy },
            Narrowing { gap: " ", narrowest: SENTENCE_WIDTH / 2, ..roomy },
            Narrowing { may_overflow: true, ..roomy },
        ] {
            let widths = self.widths(available, narrowing);
            if widths.len() == self.titles().len() {
                return Columns { gap: narrowing.gap, widths };
            }
        }
        Columns { gap: GAP, widths: self.widths(available, roomy) }
    }

    /// The cells of a row after its first `fitting` columns, each with its title.
    fn cells_below(&self, row: &[Text], fitting: usize) -> Text {
        let mut below = Text::default();
        for (title, cell) in self.titles().iter().zip(row).skip(fitting) {
            if !cell.as_str().is_empty() {
                let link = if below.as_str().is_empty() { GAP.repeat(2) } else { "; ".to_owned() };
                below = below.then(format!("{link}{}: ", title.as_str().to_lowercase())).then(cell);
            }
        }
        below
    }

    /// The widths of the leading columns that fit.
    fn widths(&self, available: usize, Narrowing { gap, narrowest, may_overflow }: Narrowing) -> Vec<usize> {
        let mut ranges = Vec::new();
        let mut used = 0;
        for column in 0..self.titles().len() {
            let mut range = self.width_range(column, narrowest);
            if may_overflow && column + 1 == self.titles().len() {
                range.least = range.least.min(narrowest);
            }

            let needed = if column == 0 { range.least } else { used + gap.len() + range.least };
            if column > 0 && needed > available {
                break;
            }
            used = needed;
            ranges.push(range);
        }

        // The spare room widens the columns from left to right.
        let mut spare = available.saturating_sub(used);
        let mut widths = Vec::new();
        for WidthRange { least, full } in ranges {
            let added = spare.min(full - least);
            spare -= added;
            widths.push(least + added);
        }
        widths
    }

    fn width_range(&self, column: usize, narrowest: usize) -> WidthRange {
        let cells = || self.rows.iter().filter_map(|row| row.get(column));
        let full = cells().map(|cell| display_width(&self.layout.audience.line(cell))).max().unwrap_or_default();
        // Wrapping to no width puts each word on its own line.
        let widest_word = cells()
            .flat_map(|cell| self.layout.wrap(cell, &[0]))
            .map(|word| display_width(&word))
            .max()
            .unwrap_or_default();
        WidthRange { least: widest_word.max(full.min(narrowest)), full }
    }
}

impl Columns {
    /// The lines of a row, with each cell wrapped and padded to its column.
    fn lines(&self, row: &[Text], layout: Layout<'_>) -> Vec<String> {
        let Self { gap, widths } = self;
        let cells: Vec<Vec<String>> =
            row.iter().zip(widths).map(|(cell, width)| layout.wrap(cell, &[*width])).collect();
        let height = cells.iter().map(Vec::len).max().unwrap_or_default();

        let mut lines = Vec::new();
        for index in 0..height {
            let mut line = String::new();
            for (cell, width) in cells.iter().zip(widths) {
                let text = cell.get(index).map_or("", String::as_str);
                // A word that overflows its column starts as far to the right as it can.
                if display_width(text) > *width {
                    if !line.trim().is_empty() {
                        lines.push(line.trim_end().to_owned());
                    }
                    line = " ".repeat(layout.width.saturating_sub(display_width(text)).min(display_width(&line)));
                }

                let padding = " ".repeat(width.saturating_sub(display_width(text)));
                line.push_str(&format!("{text}{padding}{gap}"));
            }
            lines.push(line.trim_end().to_owned());
        }
        lines
    }
}
