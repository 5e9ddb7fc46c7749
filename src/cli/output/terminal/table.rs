//! Fits a table to a terminal. Wide cells wrap between words, and columns that have no room go below their row.

use textwrap::core::display_width;

use super::{Layout, SENTENCE_WIDTH, joined};
use crate::views::screen::{Kind, Part};

const GAP: &str = "  ";

/// The rows of a table, with its titles first.
pub(super) struct Table(pub Vec<Vec<Vec<Part>>>);

impl Table {
    pub fn lines(&self, layout: Layout) -> Vec<String> {
        // Narrower gaps and cells are preferred to a column below its row.
        let fits = |(gap, narrowest)| {
            Some((gap, self.widths(layout.width, gap, narrowest))).filter(|(_, widths)| widths.len() == self.0[0].len())
        };
        let whole =
            [(GAP, SENTENCE_WIDTH), (" ", SENTENCE_WIDTH), (" ", SENTENCE_WIDTH / 2)].into_iter().find_map(fits);
        let (gap, widths) = whole.unwrap_or_else(|| (GAP, self.widths(layout.width, GAP, SENTENCE_WIDTH)));
        let mut lines = Vec::new();
        for (number, row) in self.0.iter().enumerate() {
            let cells: Vec<Vec<String>> = row.iter().zip(&widths).map(|(cell, w)| layout.wrap(cell, &[*w])).collect();
            for line in 0..cells.iter().map(Vec::len).max().unwrap_or_default() {
                let padded = |(cell, width): (&Vec<String>, &usize)| {
                    let text = cell.get(line).map_or("", String::as_str);
                    format!("{text}{}{gap}", " ".repeat(width.saturating_sub(display_width(text))))
                };
                lines.push(cells.iter().zip(&widths).map(padded).collect::<String>().trim_end().to_owned());
            }
            let mut below = Vec::new();
            for (title, cell) in self.0[0].iter().zip(row).skip(widths.len()) {
                if number > 0 && !joined(cell).is_empty() {
                    let link = if below.is_empty() { GAP.repeat(2) } else { "; ".to_owned() };
                    below.push(Part { kind: Kind::Own, text: format!("{link}{}: ", joined(title).to_lowercase()) });
                    below.extend_from_slice(cell);
                }
            }
            if !below.is_empty() {
                lines.extend(layout.sentence(&below));
            }
        }
        lines
    }

    /// The widths of the leading columns that fit.
    fn widths(&self, available: usize, gap: &str, narrowest: usize) -> Vec<usize> {
        let (mut columns, mut used) = (Vec::new(), 0);
        for column in 0..self.0[0].len() {
            let cells = || self.0.iter().filter_map(|row| row.get(column));
            let full = cells().map(|cell| display_width(&joined(cell))).max().unwrap_or_default();
            let word = cells()
                .flat_map(|cell| Layout { width: available, ..Layout::PIPE }.wrap(cell, &[0]))
                .map(|word| display_width(&word))
                .max()
                .unwrap_or_default();
            let least = word.max(full.min(narrowest));
            let needed = if column == 0 { least } else { used + gap.len() + least };
            if column > 0 && needed > available {
                break;
            }
            used = needed;
            columns.push((least, full));
        }
        let mut spare = available.saturating_sub(used);
        let widen = |(least, full): (usize, usize)| {
            let added = spare.min(full - least);
            spare -= added;
            least + added
        };
        columns.into_iter().map(widen).collect()
    }
}
