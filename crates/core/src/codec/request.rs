//! The one reader of a request's JSON, whether it was appended, posted or read from a file.

use serde_json::Value;

use super::{REQUEST_MAX, check_size, read_meant};
use crate::event::fields::UnusedField;
use crate::event::{Spec, UpdateRequested, WITH_OPTIONS, forbids_unknown_fields};

/// Everything that a request's JSON contains.
#[derive(Debug)]
pub struct ParsedRequest {
    pub request: UpdateRequested,
    /// These are no error here, unless the strategy forbids them. An update that was accepted with them must stay readable.
    pub unused: Vec<UnusedField>,
}

impl ParsedRequest {
    /// Parses a request leniently.
    ///
    /// # Errors
    /// Returns a message that names the invalid field.
    pub fn read(mut data: Value) -> Result<Self, String> {
        if let Some(fields) = data.as_object() {
            check_size(fields, REQUEST_MAX)?;
        }
        remove_nulls(&mut data);

        let is_strict = forbids_unknown_fields(&data);
        let spec = data.as_object_mut().map_or(Ok(Spec::default()), Spec::take);
        let unused = UnusedField::all_in(&data);

        let spec = spec.map_err(|problem| with_mistakes(&problem, &unused))?;
        if is_strict && let Some(UnusedField { path, .. }) = unused.first() {
            let problem = format!(
                "this version would ignore `{path}`, which the suffix {WITH_OPTIONS} forbids; remove that field, or \
                 upgrade esdb-rollout"
            );
            return Err(with_mistakes(&problem, &unused));
        }

        let request = read_meant(data).map_err(|problem| with_mistakes(&problem, &unused))?;
        Ok(Self { request: UpdateRequested { spec, ..request }, unused })
    }
}

/// Adds the unused fields' mistakes to an error. A required field is often missing only because it is misspelt.
fn with_mistakes(problem: &str, unused: &[UnusedField]) -> String {
    let mistakes = unused.iter().filter_map(|field| field.mistake.as_ref());
    let mut messages = vec![problem];
    messages.extend(mistakes.map(|mistake| mistake.found.as_str()));
    messages.join("; ")
}

/// Many serializers write an unset field as `null`.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
