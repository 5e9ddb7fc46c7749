//! Text as data: lines and tables, with users' words apart from ours. A terminal lays it out without parsing it, and
//! `Display` gives the text of a pipe.
//!
//! The plan, `status`, `list`, `history` and the tables are each a [`Screen`]. A terminal colours our words and
//! completes the commands in them. Pass users' words as [`Text::quoted`], so that they are only wrapped.

use std::fmt;

use crate::domain::ids::UpdateId;
use crate::text::{columns, plain};

/// How much a screen shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// For a pipe: every column and detail.
    Full,
    /// For a terminal: the result, the nodes and the next step.
    Short,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Our words, which may suggest a command.
    Own,
    /// A user's words, which are only wrapped.
    Quoted,
    /// An update's id, which a terminal may abbreviate.
    Id,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    pub kind: Kind,
    pub text: String,
}

/// A line or a cell. It has no control characters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Text(Vec<Part>);

impl Text {
    pub fn quoted(text: &str) -> Self {
        Self::of(Kind::Quoted, text)
    }

    pub fn id(update: UpdateId) -> Self {
        Self::of(Kind::Id, &update.to_string())
    }

    fn of(kind: Kind, text: &str) -> Self {
        Self(vec![Part { kind, text: plain(text) }])
    }

    #[must_use]
    pub fn then(mut self, more: impl Into<Self>) -> Self {
        for part in more.into().0 {
            match self.0.last_mut() {
                Some(last) if last.kind == Kind::Own && part.kind == Kind::Own => last.text.push_str(&part.text),
                _ => self.0.push(part),
            }
        }
        self
    }

    pub fn parts(&self) -> &[Part] {
        &self.0
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self::of(Kind::Own, text)
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self::of(Kind::Own, &text)
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|part| f.write_str(&part.text))
    }
}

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

    pub fn blocks(&self) -> &[Block] {
        &self.0
    }
}

impl fmt::Display for Screen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for block in &self.0 {
            match block {
                Block::Line(line) => writeln!(f, "{line}")?,
                Block::Table(rows) => {
                    let rows = rows.iter().map(|row| row.iter().map(Text::to_string).collect());
                    f.write_str(&columns(&Vec::from_iter(rows)))?;
                }
            }
        }
        Ok(())
    }
}

/// Formats one indented line for each node, without titles. A column that is empty in every row is left out.
pub fn node_lines(rows: &[Vec<String>]) -> Vec<String> {
    let is_used = |column: usize| rows.iter().any(|row| row.get(column).is_some_and(|cell| !cell.is_empty()));
    let mut kept = Vec::new();
    for row in rows {
        let cells = row.iter().enumerate().filter(|(column, _)| is_used(*column));
        kept.push(Vec::from_iter(cells.map(|(_, cell)| cell.clone())));
    }
    columns(&kept).lines().map(|line| format!("  {line}")).collect()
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
