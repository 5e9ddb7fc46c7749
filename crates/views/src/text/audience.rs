//! Who reads an output. This one value decides which steps a status has, and how a [`Text`] is written.

use jiff::ZonedDateTime;
use jiff::tz::TimeZone;

use crate::domain::ids::UpdateId;
use crate::event::window::date;
use crate::text::line::{Kind, Text};
use crate::text::plain;

const SHORT_ID_LENGTH: usize = 8;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reader {
    /// JSON, alerts, the report and the page. They are passed on, so they assume nothing about who acts on them.
    #[default]
    Program,
    /// It cannot answer a question.
    Script,
    Keyboard,
    /// A person to whom the control commands offer to run an update that has no process.
    KeyboardWithOffers,
    /// It gets no advice, because a command would run on the user's real configuration.
    Rehearsal,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Audience {
    pub reader: Reader,
    /// Whether the event store has denied the reader's login an append to the update.
    pub is_read_only: bool,
    /// A terminal leaves out what only a log needs: further columns, the codes of routine waits, and older commands.
    pub is_brief: bool,
    pub has_short_ids: bool,
    /// The options with which a suggested command reaches the same cluster, each followed by a space.
    pub options: String,
    /// The present time in the reader's zone. Without it, times are in UTC.
    pub local_time: Option<ZonedDateTime>,
}

impl Audience {
    pub const fn of(reader: Reader) -> Self {
        Self {
            reader,
            is_read_only: false,
            is_brief: false,
            has_short_ids: false,
            options: String::new(),
            local_time: None,
        }
    }

    pub fn is_at_keyboard(&self) -> bool {
        matches!(self.reader, Reader::Keyboard | Reader::KeyboardWithOffers)
    }

    pub fn zone(&self) -> TimeZone {
        self.local_time.as_ref().map_or(TimeZone::UTC, |now| now.time_zone().clone())
    }

    pub(crate) fn takes_advice(&self) -> bool {
        self.reader != Reader::Rehearsal
    }

    pub(crate) fn id(&self, update: UpdateId) -> String {
        let mut id = update.to_string();
        if self.has_short_ids {
            id.truncate(SHORT_ID_LENGTH);
        }
        id
    }

    /// The parts of a text as this audience reads them, without control characters.
    pub fn parts<'a>(&self, text: &'a Text) -> impl Iterator<Item = (String, &'a Kind)> {
        text.parts().map(|(written, kind)| {
            let shown = match (kind, &self.local_time) {
                (Kind::Id(update), _) => self.id(*update),
                (Kind::Command(command), _) => command.line(self),
                (Kind::Time(at, Some(format)), _) => at.to_zoned_datetime(self.zone()).strftime(format).to_string(),
                (Kind::Time(at, None), Some(now)) => date(&at.to_zoned_datetime(self.zone()), now.timestamp()),
                _ => written.to_owned(),
            };
            (plain(&shown), kind)
        })
    }

    pub fn line(&self, text: &Text) -> String {
        self.parts(text).map(|(part, _)| part).collect()
    }
}
