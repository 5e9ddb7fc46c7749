//! Lines and tables as data. A terminal lays them out without parsing them, and `Display` gives the text of a pipe.

use std::fmt;

use crate::text::audience::Audience;
use crate::text::line::Text;
use crate::text::plain;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Block {
    Line(Text),
    /// The rows, with the titles first.
    Table(Vec<Vec<Text>>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Screen(Vec<Block>);

impl Screen {
    pub fn of_lines(lines: impl IntoIterator<Item = impl Into<Text>>) -> Self {
        Self(lines.into_iter().map(|line| Block::Line(line.into())).collect())
    }

    pub fn of_table(titles: &[&str], rows: impl IntoIterator<Item = Vec<impl Into<Text>>>) -> Self {
        let mut table = vec![Vec::from_iter(titles.iter().copied().map(Text::from))];
        table.extend(rows.into_iter().map(|row| Vec::from_iter(row.into_iter().map(Into::into))));
        Self(vec![Block::Table(table)])
    }

    pub fn push(&mut self, line: impl Into<Text>) {
        self.0.push(Block::Line(line.into()));
    }

    pub fn push_all(&mut self, lines: impl IntoIterator<Item = impl Into<Text>>) {
        self.append(Self::of_lines(lines));
    }

    pub fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Continues the last line with the first of `more`.
    #[must_use]
    pub fn then(mut self, more: impl Into<Self>) -> Self {
        let mut more = more.into().0.into_iter().peekable();
        if let Some(Block::Line(last)) = self.0.last_mut()
            && let Some(Block::Line(first)) = more.next_if(|block| matches!(block, Block::Line(_)))
        {
            last.push(first);
        }
        self.0.extend(more);
        self
    }

    pub fn blocks(&self) -> &[Block] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The text of a pipe.
    pub fn text(&self, audience: &Audience) -> String {
        let mut text = String::new();
        for block in &self.0 {
            match block {
                Block::Line(line) => text += &(audience.line(line) + "\n"),
                Block::Table(rows) => {
                    let row = |row: &Vec<Text>| Vec::from_iter(row.iter().map(|cell| audience.line(cell).into()));
                    text.extend(
                        aligned("", &Vec::from_iter(rows.iter().map(row))).iter().map(|line| format!("{line}\n")),
                    );
                }
            }
        }
        text
    }
}

impl From<Text> for Screen {
    fn from(line: Text) -> Self {
        Self::of_lines([line])
    }
}

impl From<Vec<Text>> for Screen {
    fn from(lines: Vec<Text>) -> Self {
        Self::of_lines(lines)
    }
}

impl From<&str> for Screen {
    fn from(lines: &str) -> Self {
        Self::of_lines(lines.split('\n'))
    }
}

impl From<String> for Screen {
    fn from(lines: String) -> Self {
        lines.as_str().into()
    }
}

impl fmt::Display for Screen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(&Audience::default()))
    }
}

/// Aligns rows without titles, as lines that start with `indent`. A column that is empty in every row is left out.
pub fn aligned(indent: &str, rows: &[Vec<Text>]) -> Vec<Text> {
    let width = |cell: &Text| plain(cell.as_str()).chars().count();
    let widest = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(width).max().unwrap_or_default();
    let widths = Vec::from_iter((0..rows.iter().map(Vec::len).max().unwrap_or_default()).map(widest));

    let mut lines = Vec::new();
    for row in rows {
        let mut line = Text::default();
        let mut gap = indent.to_owned();
        for (cell, widest) in row.iter().zip(&widths).filter(|(_, widest)| **widest > 0) {
            if width(cell) > 0 {
                line = line.then(std::mem::take(&mut gap)).then(cell);
            }
            gap += &" ".repeat(widest - width(cell) + 2);
        }
        lines.push(line);
    }
    lines
}

/// A duration in its largest unit: `3h`.
pub(crate) fn roughly(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// How long ago something happened: `3h ago`.
pub fn ago(at: jiff::Timestamp, now: jiff::Timestamp) -> String {
    match u64::try_from(now.duration_since(at).as_secs()) {
        Ok(seconds @ 60..) => format!("{} ago", roughly(seconds)),
        _ => "just now".to_owned(),
    }
}
