//! The spec of an update: the operation to perform on each node, and its options.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::domain::ids::{InstanceType, UpdateId};
use crate::domain::stored::stored;
use crate::event::{CanarySpec, Operation};

/// The write probe: a client that writes to the cluster during the update.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields, expecting = "an object, such as {}")]
pub struct ProbeSpec {
    /// The longest allowed write gap, in seconds. A longer gap blocks the next node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_write_gap_seconds: Option<f64>,
}

impl ProbeSpec {
    /// Creates a probe with an optional limit on the write gap.
    pub fn new(max_write_gap: Option<Duration>) -> Self {
        Self { max_write_gap_seconds: max_write_gap.map(|gap| gap.as_secs_f64()) }
    }

    /// The longest allowed write gap. A longer gap blocks the next node.
    pub fn max_write_gap(&self) -> Option<Duration> {
        self.max_write_gap_seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
    }

    fn validated(self) -> Result<Self, String> {
        let Some(seconds) = self.max_write_gap_seconds else { return Ok(self) };
        if !(0.1..=3600.0).contains(&seconds) {
            return Err(format!("maxWriteGapSeconds is {seconds}, but must be from 0.1 to 3600"));
        }
        Ok(Self::new(Some(Duration::from_secs_f64(seconds))))
    }
}

// Every field but the first is an option. A request, its schema, the help and the status document take them from here.
stored! {
    /// The operation of an update, and its options.
    #[derive(Default)]
    struct Spec {
        /// The operation to perform on each node.
        operation: Operation,
        /// Whether capacity is reserved before each stop of a resize or a restart.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        hold_capacity: bool,
        /// Measure write availability, with any operation.
        probe?: ProbeSpec,
        /// Try the first resized voter as the leader before resizing the others. Implies `probe`.
        canary?: CanarySpec,
        /// The finished update that this one rolls back. A change freeze does not block a rollback.
        rollback_of?: UpdateId,
        /// The request is rejected if a node that it would change has none of these instance types.
        only_from?: Vec<InstanceType>,
        /// Wait for a busy cluster. The request is rejected unless a worker is assigned within this many seconds of
        /// `notBefore`, or else of the request. Without this field, the limit is a day.
        start_within_seconds?: f64,
    }
}

impl Spec {
    /// Creates a spec without options.
    pub fn new(operation: Operation) -> Self {
        Self { operation, ..Self::default() }
    }

    /// A sample for tests, in which every option is set. It names each field, so that a new one must be added here.
    pub fn with_every_option() -> Self {
        Self {
            operation: Operation::Resize,
            hold_capacity: true,
            probe: Some(ProbeSpec { max_write_gap_seconds: Some(2.5) }),
            canary: Some(CanarySpec { seconds: 90.0 }),
            rollback_of: Some(UpdateId(uuid::Uuid::from_u128(7))),
            only_from: Some(vec!["m6i.large".into(), "m5.large".into()]),
            start_within_seconds: Some(7200.0),
        }
    }

    /// Checks and normalizes the options of a request.
    pub(super) fn validated(mut self) -> Result<Self, String> {
        if self.hold_capacity && !self.operation.stops_the_instance() {
            return Err(format!(
                "`holdCapacity` applies only to a resize or a restart, not to a {}",
                self.operation.name()
            ));
        }

        // A worker needs a few seconds for an assignment, so a shorter limit would reject the request by chance.
        if let Some(seconds) = self.start_within_seconds
            && !(10.0..=1e7).contains(&seconds)
        {
            return Err(format!("`startWithinSeconds` is {seconds}: expected a number from 10 to 10000000"));
        }

        if self.only_from.as_ref().is_some_and(Vec::is_empty) {
            return Err(r#"`onlyFrom` is []: expected a list of types, such as ["m6i.large"]"#.into());
        }
        // EC2 spells types in lower case.
        for expected in self.only_from.iter_mut().flatten() {
            expected.0 = expected.0.trim().to_lowercase();
        }

        self.probe = self.probe.map(ProbeSpec::validated).transpose().map_err(|error| format!("`probe`: {error}"))?;
        let canary =
            self.canary.map(CanarySpec::validated).transpose().map_err(|error| format!("`canary`: {error}"))?;
        self.with_canary(canary)
    }

    /// Omits `onlyFrom` and `startWithinSeconds`, which decide whether an update starts, not what it does.
    #[must_use]
    pub fn without_conditions(&self) -> Self {
        Self { only_from: None, start_within_seconds: None, ..self.clone() }
    }

    /// What a rollback inherits from this spec. It names each field, so that a new one must be decided here.
    pub(crate) fn inherited_by_rollback(&self) -> Self {
        Self {
            operation: self.operation.clone(),
            hold_capacity: self.hold_capacity,
            probe: self.probe,
            // The previous types have served, so they need no trial as the leader.
            canary: None,
            rollback_of: None,
            only_from: None,
            start_within_seconds: None,
        }
    }

    /// Adds a canary, if one is given, and the probe that it needs.
    ///
    /// # Errors
    /// Only a resize can have a canary.
    pub fn with_canary(self, canary: Option<CanarySpec>) -> Result<Self, String> {
        match canary {
            None => Ok(self),
            Some(_) if self.operation == Operation::Resize => {
                Ok(Self { canary, probe: Some(self.probe.unwrap_or_default()), ..self })
            }
            Some(_) => Err(format!("`canary` applies only to a resize, not to a {}", self.operation.name())),
        }
    }
}
