//! Preflight checks of the process that plans: its AWS account and its clock. Neither is in the digest.

use super::check::CheckInput;
use super::finding::Finding;
use crate::event::UpdateRequested;

/// Whether the wall clock decides when this request's nodes are updated.
pub(crate) fn is_scheduled(request: &UpdateRequested) -> bool {
    request.window.is_some() || request.not_before.is_some()
}

/// Shows the account. The survey refuses a wrong one, because no instance is described then.
pub(super) fn account(input: &CheckInput<'_>) -> Finding {
    let Some(environment) = input.spec.environment() else { return Finding::NOT_APPLICABLE };
    match &environment.account.found {
        Some(account) if environment.account.mismatch().is_none() => Finding::passed(account.clone()),
        Some(_) | None => Finding::NOT_APPLICABLE,
    }
}

pub(super) fn clock(input: &CheckInput<'_>) -> Finding {
    let Some(environment) = input.spec.environment() else { return Finding::NOT_APPLICABLE };
    let Some(offset) = environment.clock else {
        return Finding::unknown("no response of AWS or a node had a Date header to compare the clock with".into());
    };

    let found = format!("this machine's clock is {offset}");
    let depends_on_clock = is_scheduled(input.request) && !input.is_rollback();
    if depends_on_clock {
        Finding::failed_if(offset.is_excessive(), found)
    } else if offset.is_excessive() {
        Finding::warned(found)
    } else {
        Finding::NOT_APPLICABLE
    }
}
