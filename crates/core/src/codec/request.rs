//! The one reader of a request's JSON, whether it was appended, posted or read from a file.

use serde_json::Value;

use super::{REQUEST_MAX, check_size, read_meant};
use crate::update::event::UpdateRequested;
use crate::update::fields::UnusedField;
use crate::update::spec::Spec;

/// Everything that a request's JSON contains.
#[derive(Debug)]
pub struct ParsedRequest {
    pub request: UpdateRequested,
    pub spec: Spec,
    /// These are no error here, because an update that was accepted with them must stay readable.
    pub unused: Vec<UnusedField>,
}

impl ParsedRequest {
    /// Parses a request leniently.
    ///
    /// # Errors
    /// Returns a message that names the invalid field.
    pub fn read(mut data: Value) -> Result<Self, String> {
        data.as_object().map_or(Ok(()), |fields| check_size(fields, REQUEST_MAX))?;
        remove_nulls(&mut data);
        let spec = Spec::take(&mut data);
        if spec.is_err() {
            // The options of the operation may not have been taken yet, so they are not known to be unused.
            data.as_object_mut()
                .into_iter()
                .for_each(|fields| fields.retain(|name, _| name != "run" && name != "scavenge"));
        }
        let unused = UnusedField::all_in(&data);
        match spec.and_then(|spec| Ok((read_meant(data)?, spec))) {
            Ok((request, spec)) => Ok(Self { request, spec, unused }),
            // A required field is often missing only because it is misspelt.
            Err(problem) => {
                let mistakes = unused.into_iter().filter_map(|field| Some(field.mistake?.found));
                Err(std::iter::once(problem).chain(mistakes).collect::<Vec<_>>().join("; "))
            }
        }
    }
}

/// Many serializers write an unset field as `null`.
fn remove_nulls(value: &mut Value) {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
        fields.values_mut().for_each(remove_nulls);
    }
    value.as_array_mut().into_iter().flatten().for_each(remove_nulls);
}
