//! A line of text whose commands, IDs and times are values, so that each audience gets them in its own form.
//!
//! As a string, and in JSON, it has the form for a program. Formatting it into another string loses those values, so
//! combine texts with [`text!`](crate::text!).

use std::cell::RefCell;
use std::fmt::{self, Write};
use std::ops::Deref;

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use serde::{Serialize, Serializer};

use crate::domain::ids::UpdateId;
use crate::event::window::date;
use crate::text::suggestion::Suggestion;

/// Like `format!`, for a [`Text`]. Each `{}` takes an argument that converts into a text, and keeps its values.
#[macro_export]
macro_rules! text {
    ($format:literal $(, $part:expr)* $(,)?) => {{
        let builder = $crate::TextBuilder::default();
        builder.build(format_args!($format $(, builder.slot($part))*))
    }};
}

/// The colour of a state, in a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    Good,
    Waiting,
    Bad,
}

impl Tone {
    pub fn of(self, words: &str) -> Text {
        Text::of(Kind::Toned(self), words)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Our words. Code is in backticks.
    Own,
    Toned(Tone),
    /// A user's words, which are only wrapped.
    Quoted,
    Id(UpdateId),
    /// A time, with its `strftime` format unless it is a date and a time of day.
    Time(Timestamp, Option<&'static str>),
    Command(Suggestion),
}

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Text {
    written: String,
    /// Each part, with its length in `written`.
    parts: Vec<(usize, Kind)>,
}

impl Text {
    fn of(kind: Kind, written: &str) -> Self {
        let parts = if written.is_empty() { Vec::new() } else { vec![(written.len(), kind)] };
        Self { written: written.to_owned(), parts }
    }

    pub fn quoted(text: &str) -> Self {
        Self::of(Kind::Quoted, text)
    }

    pub fn time(at: Timestamp) -> Self {
        Self::of(Kind::Time(at, None), &format!("{at:.0}"))
    }

    /// The same with a weekday, for prose.
    pub fn date(at: &ZonedDateTime, now: Timestamp) -> Self {
        Self::of(Kind::Time(at.timestamp(), None), &date(at, now))
    }

    pub fn time_as(at: Timestamp, format: &'static str) -> Self {
        Self::of(Kind::Time(at, Some(format)), &at.to_zoned_datetime(TimeZone::UTC).strftime(format).to_string())
    }

    pub fn warning(text: impl Into<Self>) -> Self {
        Tone::Waiting.of("WARNING").then(": ").then(text)
    }

    /// A warning of lesser weight.
    pub fn caution(text: impl Into<Self>) -> Self {
        Tone::Waiting.of("warning").then(": ").then(text)
    }

    /// Reads the prose of a stored type, which has its commands in backticks.
    pub fn stored(prose: &str) -> Self {
        let mut text = Self::default();
        let mut rest = prose;
        while let Some((before, after)) = rest.split_once('`')
            && let Some((code, after)) = after.split_once('`')
        {
            let code = Suggestion::stored(code).map_or_else(|| Self::from(code), Self::from);
            text = text.then(before).then("`").then(code).then("`");
            rest = after;
        }
        text.then(rest)
    }

    pub fn join(texts: impl IntoIterator<Item = impl Into<Self>>, separator: &str) -> Self {
        texts.into_iter().map(Into::into).reduce(|joined, text| joined.then(separator).then(text)).unwrap_or_default()
    }

    #[must_use]
    pub fn then(mut self, more: impl Into<Self>) -> Self {
        self.push(more);
        self
    }

    pub fn push(&mut self, more: impl Into<Self>) {
        let Self { written, parts } = more.into();
        self.written += &written;
        for (length, kind) in parts {
            match self.parts.last_mut() {
                Some((last_length, Kind::Own)) if kind == Kind::Own => *last_length += length,
                _ => self.parts.push((length, kind)),
            }
        }
    }

    pub fn as_str(&self) -> &str {
        &self.written
    }

    pub fn parts(&self) -> impl Iterator<Item = (&str, &Kind)> {
        let mut start = 0;
        self.parts.iter().map(move |(length, kind)| {
            start += length;
            (&self.written[start - length..start], kind)
        })
    }

    /// Whether one of its parts is this command.
    pub(crate) fn suggests(&self, command: &Self) -> bool {
        self.parts().any(|(written, kind)| matches!(kind, Kind::Command(_)) && written == command.written)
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

impl From<UpdateId> for Text {
    fn from(update: UpdateId) -> Self {
        Self::of(Kind::Id(update), &update.to_string())
    }
}

impl From<Suggestion> for Text {
    fn from(command: Suggestion) -> Self {
        let written = command.to_string();
        Self::of(Kind::Command(command), &written)
    }
}

impl<T: Clone + Into<Self>> From<&T> for Text {
    fn from(part: &T) -> Self {
        part.clone().into()
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        &self.written
    }
}

impl<T: AsRef<str>> PartialEq<T> for Text {
    fn eq(&self, other: &T) -> bool {
        self.written == other.as_ref()
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.written)
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.written, f)
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.written)
    }
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for Text {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        String::schema_name()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        String::json_schema(generator)
    }
}

/// Collects the pieces of [`text!`](crate::text!) in the order in which they are formatted.
#[derive(Default)]
pub struct TextBuilder(RefCell<Text>);

impl TextBuilder {
    pub fn slot(&self, part: impl Into<Text>) -> impl fmt::Display {
        let part = part.into();
        fmt::from_fn(move |_| {
            self.0.borrow_mut().push(&part);
            Ok(())
        })
    }

    pub fn build(mut self: &Self, pieces: fmt::Arguments<'_>) -> Text {
        self.write_fmt(pieces).expect("no piece fails, as in `format!`");
        self.0.take()
    }
}

impl Write for &TextBuilder {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        self.0.borrow_mut().push(piece);
        Ok(())
    }
}
