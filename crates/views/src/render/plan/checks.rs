//! Decides the status of each check's result, which results belong together, and which need `--verbose`.

use super::PlanView;
use crate::domain::reason;
use crate::event::{CheckOutcome, PlannedCheck, Severity};
use crate::recorded::drift::is_accepted_by_tag;

/// The status of a check in the output, in display order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CheckStatus {
    Refused,
    /// The update would be accepted, and would then wait.
    Blocked,
    Warning,
    Waived,
    Note,
    Passed,
}

/// Whether a check is shown as passed. The prescribed tag is no exception that anybody has to notice.
pub fn has_passed(check: &PlannedCheck) -> bool {
    check.outcome.is_none_or(|outcome| outcome == CheckOutcome::Passed) || is_accepted_by_tag(check)
}

impl CheckStatus {
    pub(super) fn of(check: &PlannedCheck) -> Self {
        if has_passed(check) {
            return Self::Passed;
        }
        if check.waived_by.is_some() {
            return Self::Waived;
        }
        match check.severity {
            Some(Severity::Refuse) => Self::Refused,
            Some(Severity::Warn) | None => Self::Warning,
            Some(Severity::Info) => Self::Note,
        }
    }
}

/// The checks whose subject no API reports, so that they are unknown even on a healthy cluster.
const NEVER_EVALUATED: [&str; 2] = [reason::RESTART_POLICY, reason::VCPU_QUOTA];

/// Whether two results are the same problem on different nodes, and are therefore shown together.
pub(super) fn are_alike(a: &&PlannedCheck, b: &&PlannedCheck) -> bool {
    let status = CheckStatus::of(a);
    status != CheckStatus::Passed
        && status == CheckStatus::of(b)
        && a.code == b.code
        && a.remedy == b.remedy
        && a.waived_by == b.waived_by
        && a.why == b.why
}

/// Whether a result is to be expected on a healthy cluster.
fn is_routine(check: &PlannedCheck) -> bool {
    match CheckStatus::of(check) {
        CheckStatus::Passed => true,
        CheckStatus::Note => NEVER_EVALUATED.contains(&check.code.as_str()),
        CheckStatus::Refused | CheckStatus::Blocked | CheckStatus::Warning | CheckStatus::Waived => false,
    }
}

impl PlanView {
    /// Whether a check gets its own lines only with `verbose`.
    pub(super) fn needs_verbose(&self, check: &PlannedCheck) -> bool {
        // The estimated time out of service is shown below the steps.
        is_routine(check) || check.code == reason::EXPOSURE || self.is_moot(check) || self.needs_a_down_member(check)
    }

    /// A refusal often makes other checks unknown, for example if the target type does not exist. Their details are
    /// hidden until the refusal is fixed.
    pub(super) fn is_moot(&self, check: &PlannedCheck) -> bool {
        let is_hindered = self.needs_a_fix() || self.only_lacks_node_access();
        is_hindered && check.outcome == Some(CheckOutcome::Unknown) && check.waived_by.is_none()
    }

    /// Whether a check is unknown on a member that is down. Such checks are listed under that member's warning.
    pub(super) fn needs_a_down_member(&self, check: &PlannedCheck) -> bool {
        check.code != reason::MEMBER_DOWN
            && check.outcome == Some(CheckOutcome::Unknown)
            && CheckStatus::of(check) == CheckStatus::Warning
            && check.node.is_some()
            && self.checks.iter().any(|down| down.code == reason::MEMBER_DOWN && down.node == check.node)
    }
}
