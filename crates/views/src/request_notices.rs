//! The notices about parts of a request that had no effect: unknown fields, and a probe that could not write.

use super::notice::{Notice, Severity};
use crate::aggregate::Update;
use crate::domain::reason::Code;

pub(crate) fn of(update: &Update) -> impl Iterator<Item = Notice> {
    ignored_fields(update).into_iter().chain(unmeasured_writes(update))
}

fn ignored_fields(update: &Update) -> Option<Notice> {
    let fields = update.ignored_fields();
    let names: Vec<String> = fields.iter().map(|field| format!("{:?}", field.path)).collect();
    let severity = if fields.iter().any(|field| field.mistake.is_some()) { Severity::Warning } else { Severity::Info };
    let message = format!("these fields of the request have no effect: {}", names.join(", "));
    (!names.is_empty()).then(|| Notice::new(severity, Code::FIELDS_IGNORED, None, message))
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
