//! The notices about input that had no effect: unknown fields, unreadable commands, and a probe that could not write.

use std::collections::BTreeSet;

use super::notice::{Notice, Severity};
use crate::domain::reason::Code;
use crate::event::fields::intended_command;
use crate::lifecycle::state::Body;
use crate::update::{History, Update};

pub(crate) fn of(history: &History) -> impl Iterator<Item = Notice> {
    let update = history.update();
    [ignored_fields(update), unreadable_command(history), unmeasured_writes(update)].into_iter().flatten()
}

/// The latest unreadable event that no valid one of its intended type has followed.
fn unreadable_command(history: &History) -> Option<Notice> {
    let mut later = BTreeSet::new();
    // An unreadable request has its rejection.
    for recorded in history.recorded().iter().skip(1).rev() {
        match &recorded.body {
            Body::Event(event) => {
                later.insert(event.type_name());
            }
            Body::Unreadable { type_name, problem }
                if intended_command(type_name).is_none_or(|meant| !later.contains(meant)) =>
            {
                let message = format!("{type_name:?} at revision {} has no effect: {problem}", recorded.revision);
                let remedy = history.state().end.is_none().then(|| "append a corrected command".into());
                return Some(Notice { remedy, ..Notice::new(Severity::Warning, Code::UNREADABLE, None, message) });
            }
            Body::Unreadable { .. } | Body::Newer { .. } => {}
        }
    }
    None
}

fn ignored_fields(update: &Update) -> Option<Notice> {
    let fields = update.ignored_fields();
    if fields.is_empty() {
        return None;
    }

    let names: Vec<String> = fields.iter().map(|field| format!("{:?}", field.path)).collect();
    let severity = if fields.iter().any(|field| field.mistake.is_some()) { Severity::Warning } else { Severity::Info };
    let message = format!("these fields of the request have no effect: {}", names.join(", "));
    Some(Notice::new(severity, Code::FIELDS_IGNORED, None, message))
}

fn unmeasured_writes(update: &Update) -> Option<Notice> {
    let error = update.probe_result()?.writes.connection_error.as_ref()?;
    Some(Notice::new(
        Severity::Warning,
        Code::WRITES_NOT_MEASURED,
        None,
        format!("the probe could not start to write: {error}"),
    ))
}
