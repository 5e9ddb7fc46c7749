//! Fits a table to a terminal. Wide cells wrap between words, and columns that have no room go below their row.

use std::iter::Peekable;

use textwrap::core::display_width;

use super::{Layout, SENTENCE_WIDTH};

const GAP: &str = "  ";

/// The rows of a table, with its titles first.
pub(super) struct Table(Vec<Vec<String>>);

impl Table {
    /// Reads what [`crate::views::columns`] has written, if `titles` is a row of upper-case titles.
    pub fn read<'a>(titles: &str, lines: &mut Peekable<impl Iterator<Item = &'a str>>) -> Option<Self> {
        if !titles.is_ascii() || titles.contains(char::is_lowercase) || titles.starts_with(' ') {
            return None;
        }
        let is_start = |at: &usize| titles[..*at].ends_with(GAP) && !titles[*at..].starts_with(' ');
        let starts: Vec<usize> = (0..titles.len()).filter(is_start).collect();
        let mut rows = vec![cells(titles, &starts)?];
        while let Some(row) = lines.peek().and_then(|line| cells(line, &starts)) {
            rows.push(row);
            lines.next();
        }
        Some(Self(rows))
    }

    /// The number of rows below the titles.
    pub fn rows(&self) -> usize {
        self.0.len() - 1
    }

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
            let rest = self.0[0].iter().zip(row).skip(widths.len()).filter(|(_, cell)| !cell.is_empty());
            let rest: Vec<String> = rest.map(|(title, cell)| format!("{}: {cell}", title.to_lowercase())).collect();
            if number > 0 && !rest.is_empty() {
                lines.extend(layout.sentence(&format!("{GAP}{GAP}{}", rest.join("; "))));
            }
        }
        lines
    }

    /// The widths of the leading columns that fit.
    fn widths(&self, available: usize, gap: &str, narrowest: usize) -> Vec<usize> {
        let (mut columns, mut used) = (Vec::new(), 0);
        for column in 0..self.0[0].len() {
            let cells = || self.0.iter().map(|row| row[column].as_str());
            let full = cells().map(display_width).max().unwrap_or_default();
            let word = cells()
                .flat_map(|cell| Layout { width: available, has_colour: false }.wrap(cell, &[0]))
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

/// Splits a line where the second and later columns start. Returns `None` if it is not aligned with them.
fn cells(line: &str, starts: &[usize]) -> Option<Vec<String>> {
    let chars: Vec<char> = line.chars().collect();
    let is_aligned = |start: &usize| *start >= chars.len() || chars[..*start].ends_with(&[' ', ' ']);
    if *starts.first()? >= chars.len() || !starts.iter().all(is_aligned) {
        return None;
    }
    let bounds: Vec<usize> = [0].iter().chain(starts).chain(&[usize::MAX]).map(|at| chars.len().min(*at)).collect();
    Some(bounds.windows(2).map(|cell| String::from_iter(&chars[cell[0]..cell[1]]).trim_end().to_owned()).collect())
}
