//! The canary option of a resize: the first resized voter is tried as the leader while the others have their old type.
//!
//! Like the other options, it adds a suffix to the strategy name, so that an older worker rejects the request.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::probing::take_suffix;

const WITH_CANARY: &str = "WithCanary";

/// The request field that holds the options.
const FIELD: &str = "canary";

/// A median is taken over this time, unless the canary's duration is shorter.
const MEDIAN_OVER: Duration = Duration::from_secs(60);

/// The options of a canary.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CanarySpec {
    /// How long the canary must be measured as the leader, in seconds: from 5 to 86400.
    pub seconds: f64,
}

impl CanarySpec {
    /// A canary that is measured for `duration`.
    ///
    /// # Errors
    /// Returns the allowed range if the duration is outside it.
    pub fn new(duration: Duration) -> Result<Self, String> {
        Self { seconds: duration.as_secs_f64() }.validated()
    }

    /// Five seconds give a median of 50 writes. A day covers the busy hours, and adds 1,440 events to the stream.
    fn validated(self) -> Result<Self, String> {
        let is_valid = (5.0..=86_400.0).contains(&self.seconds);
        if is_valid { Ok(self) } else { Err(format!("expected 5 seconds to 24 hours, found {} s", self.seconds)) }
    }

    /// How long the canary must be measured as the leader.
    pub fn duration(self) -> Duration {
        Duration::try_from_secs_f64(self.seconds).unwrap_or_default()
    }

    /// The time over which each median is taken.
    #[doc(hidden)]
    pub fn period(self) -> Duration {
        self.duration().min(MEDIAN_OVER)
    }

    /// Removes the option from a request's JSON. The `canary` field enables it even without the strategy suffix.
    pub(super) fn take(data: &mut Value) -> Result<Option<Self>, String> {
        let Some(fields) = data.as_object_mut() else { return Ok(None) };
        let has_suffix = take_suffix(fields, WITH_CANARY);

        let expected = r#"expected an object, such as {"seconds": 600}"#;
        let spec = match fields.remove(FIELD).unwrap_or_default() {
            Value::Null if !has_suffix => return Ok(None),
            Value::Null => Err(format!("the field is missing; {expected}")),
            other @ (Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_)) => {
                Err(format!("found {other}; {expected}"))
            }
            options @ Value::Object(_) => Self::deserialize(options).map_err(|error| error.to_string()),
        };
        spec.and_then(Self::validated).map(Some).map_err(|problem| format!("`{FIELD}`: {problem}"))
    }

    /// Writes the option into a request's JSON, which must have a strategy.
    pub(super) fn put(self, data: &mut Value) {
        data["strategy"] = json!(format!("{}{WITH_CANARY}", data["strategy"].as_str().unwrap_or_default()));
        data[FIELD] = json!(self);
    }
}
