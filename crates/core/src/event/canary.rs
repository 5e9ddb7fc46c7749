//! The canary option of a resize: the first resized voter is tried as the leader while the others have their old type.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A median is taken over this time, unless the canary's duration is shorter.
const MEDIAN_OVER: Duration = Duration::from_mins(1);

/// The options of a canary.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = r#"an object, such as {"seconds": 600}"#)]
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
    pub(super) fn validated(self) -> Result<Self, String> {
        let is_valid = (5.0..=86_400.0).contains(&self.seconds);
        if is_valid { Ok(self) } else { Err(format!("expected 5 seconds to 24 hours, found {} s", self.seconds)) }
    }

    /// How long the canary must be measured as the leader.
    pub fn duration(self) -> Duration {
        Duration::try_from_secs_f64(self.seconds).unwrap_or_default()
    }

    /// The time over which each median is taken.
    pub fn period(self) -> Duration {
        self.duration().min(MEDIAN_OVER)
    }
}
