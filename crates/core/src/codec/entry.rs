//! Converts between the aggregate's entries and stored events: the released encoding plus the added fields and types.

use serde_json::Value;

use super::members::read_members;
use super::{EncodeError, ParsedRequest, Writer, decode, encode_chain, event_data};
use crate::aggregate::{Entry, Extension, NewEntry, WorkloadFields};
use crate::domain::ids::{Revision, UpdateId};
use crate::domain::time::Moment;
use crate::ports::{NewEvent, StoredEvent};
use crate::update::event::Event;
use crate::update::state::{Body, Recorded};

impl Entry {
    /// Decodes an event of an update's stream that was first read at `seen`. Never fails: [`Body`] marks an event that
    /// cannot be decoded.
    pub fn decode(stored: &StoredEvent, seen: Moment) -> Self {
        let recorded = decode(stored, seen);
        let mut entry =
            Self { recorded, extension: None, unused_fields: Vec::new(), members: Vec::new(), workloads: None };
        if matches!(entry.recorded.body, Body::Unreadable { .. }) {
            return entry;
        }

        let StoredEvent { event_type, data, .. } = stored;
        let extension = Extension::read(event_type, data);
        let workloads = WorkloadFields::read(event_type, data);
        let (Ok(extension), Ok(workloads)) = (extension, workloads) else {
            entry.recorded.body = Body::Newer { type_name: format!("a variant of {}", stored.event_type) };
            return entry;
        };
        entry.extension = extension;
        entry.workloads = workloads;

        let is_request =
            matches!(&entry.recorded.body, Body::Event(event) if matches!(**event, Event::UpdateRequested(_)));
        if is_request && stored.revision == Revision(0) {
            // This cannot fail, because `decode` has already parsed the same data.
            if let Ok(parsed) = ParsedRequest::read(data.clone()) {
                entry.unused_fields = parsed.unused;
                entry.members = read_members(&stored.metadata);
            }
        }
        entry
    }

    /// Creates the entry for a fact that this process has just appended.
    pub fn appended(fact: NewEntry, revision: Revision, id: uuid::Uuid, at: jiff::Timestamp, seen: Moment) -> Self {
        let (body, extension) = match fact {
            NewEntry::Released(event, extension) => (Body::Event(event), extension),
            NewEntry::Added(added) => (Body::Newer { type_name: added.type_name().to_owned() }, Some(added)),
            NewEntry::WithWorkloads(fact, workloads) => {
                return Self { workloads: Some(workloads), ..Self::appended(*fact, revision, id, at, seen) };
            }
        };
        Self {
            recorded: Recorded { revision, id, at, seen, body },
            extension,
            unused_fields: Vec::new(),
            members: Vec::new(),
            workloads: None,
        }
    }
}

impl NewEntry {
    /// Returns the entry's data in its stored form.
    ///
    /// # Errors
    /// Fails if the entry cannot be serialized as JSON.
    pub fn data(&self) -> Result<Value, EncodeError> {
        let mut data = match self.event() {
            Some(event) => event_data(event)?,
            None => Value::Object(Default::default()),
        };
        let failed = |source| EncodeError { what: self.type_name().to_owned(), source };
        if let Self::WithWorkloads(_, workloads) = self {
            data["workloads"] = serde_json::to_value(workloads).map_err(failed)?;
        }

        let Some(extension) = self.extension() else { return Ok(data) };
        let added = extension.data().map_err(failed)?;
        if let (Value::Object(data), Value::Object(added)) = (&mut data, added) {
            data.extend(added);
        }
        Ok(data)
    }

    /// Encodes facts for the revisions that follow `last`.
    ///
    /// # Errors
    /// Fails if a fact cannot be serialized as JSON.
    pub fn encode_all(
        update: UpdateId,
        facts: &[NewEntry],
        last: Option<(Revision, uuid::Uuid)>,
        writer: &Writer,
        at: jiff::Timestamp,
    ) -> Result<Vec<NewEvent>, EncodeError> {
        encode_chain(update, facts.iter().map(|fact| (fact.type_name(), fact.data())), last, writer, at)
    }
}
