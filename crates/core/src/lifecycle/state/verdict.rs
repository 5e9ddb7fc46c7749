//! The verdict of an update, which JSON output reports as `verdict`.

use serde::Serialize;

use super::{End, State};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    Running,
    /// The update needs an operator.
    Parked,
    Completed,
    Failed,
    /// The update was cancelled or superseded.
    Cancelled,
    Rejected,
}

impl Verdict {
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Parked => "parked",
            Self::Completed => "completed",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::Rejected => "rejected",
        }
    }
}

impl State {
    pub fn verdict(&self) -> Verdict {
        match &self.end {
            Some(End::Completed(_)) => Verdict::Completed,
            Some(End::Failed(_)) => Verdict::Failed,
            Some(End::Cancelled(_) | End::Superseded(_)) => Verdict::Cancelled,
            Some(End::Rejected(_)) => Verdict::Rejected,
            None if self.needs_a_person() => Verdict::Parked,
            None => Verdict::Running,
        }
    }
}
