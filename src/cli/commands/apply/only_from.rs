//! `apply --only-from`: refuses a plan that would change a node of an unexpected instance type.
//!
//! The request does not store the option. Its plan digest covers every node's type, so a worker rejects it if a type
//! changes after this check.

use crate::app::failure::Failure;
use crate::domain::reason::Code;
use crate::event::{Reason, UpdateRequested};
use crate::views::plan::PlanView;

/// Refuses the option for a request that is planned later, and so gets no digest.
pub(super) fn require_a_digest(types: &[String], request: &UpdateRequested) -> Result<(), Failure> {
    if types.is_empty() || (request.not_before.is_none() && request.supersedes.is_none()) {
        return Ok(());
    }
    Err(Failure::usage("--only-from cannot check a request with --not-before or --supersede, which is planned later")
        .with_remedy("omit one of them"))
}

/// An empty list allows every type.
pub(super) fn refusal(types: &[String], plan: &PlanView) -> Option<Reason> {
    if types.is_empty() {
        return None;
    }

    let changed = plan.steps.iter().filter(|step| step.already.is_none());
    let is_listed = |name: &str| types.iter().any(|listed| listed.trim().eq_ignore_ascii_case(name));
    let unexpected = changed.filter(|step| !is_listed(step.from_type.as_str()));
    let found = Vec::from_iter(unexpected.map(|step| format!("{} has the type {}", step.node, step.from_type)));
    if found.is_empty() {
        return None;
    }

    let remedy = "find out who changed the type; to update that node anyway, add its type to --only-from";
    Some(Reason::of(Code::TYPE_NOT_EXPECTED, found.join(", "), types.join(" or "), remedy))
}
