//! The verdict of a plan, as a type. Its released field is a string, in which a typo would compile.

use super::PlanView;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanVerdict {
    Ready,
    ReadyWithWarnings,
    Refused,
    /// Another program has set the field to a value of its own.
    Other,
}

impl PlanVerdict {
    pub(crate) const READY: &str = "ready";
    pub(crate) const READY_WITH_WARNINGS: &str = "readyWithWarnings";
    pub(crate) const REFUSED: &str = "refused";
}

impl PlanView {
    pub fn verdict(&self) -> PlanVerdict {
        match self.verdict {
            PlanVerdict::READY => PlanVerdict::Ready,
            PlanVerdict::READY_WITH_WARNINGS => PlanVerdict::ReadyWithWarnings,
            PlanVerdict::REFUSED => PlanVerdict::Refused,
            _ => PlanVerdict::Other,
        }
    }

    pub fn is_refused(&self) -> bool {
        self.verdict() == PlanVerdict::Refused
    }
}
