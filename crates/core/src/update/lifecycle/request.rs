//! Plans or rejects a new request.

use super::super::event::*;
use super::super::limits::SURVEY_TIMEOUT;
use super::super::observed::Observed;
use super::super::plan::{self, Planning, ResolvedSpec};
use super::super::state::State;
use super::{Proposal, record, record_all, wait};
use crate::domain::reason::Code;
use crate::domain::time::Moment;

/// The final event of an update that was cancelled before it had a plan. It lists no nodes.
pub fn cancelled_before_plan(cancel: &CancelRequested) -> Event {
    let (seconds, nodes, elections, not_running) = (0.0, Vec::new(), 0, Vec::new());
    let (by, why) = (cancel.by.clone(), cancel.why.clone());
    match cancel.superseded_by {
        Some(superseded_by) => UpdateSuperseded { superseded_by, seconds, nodes, elections, not_running }.into(),
        None => UpdateCancelled { by, why, seconds, nodes, elections, not_running }.into(),
    }
}

pub(super) fn before_plan(state: &State, spec: &ResolvedSpec, observed: &Observed<'_>, now: Moment) -> Proposal {
    let reject = |reasons: Vec<Reason>| record(UpdateRejected { reasons });
    let Some(request) = &state.request else {
        return reject(state.bad_request.clone().into_iter().collect());
    };
    if let Some(cancel) = &state.cancelled {
        return record(cancelled_before_plan(cancel));
    }
    let reasons = spec.validate(request, &observed.policy.allowed_types);
    if !reasons.is_empty() {
        return reject(reasons);
    }
    if let Some(at) = request.not_before.filter(|at| *at > observed.wall) {
        return wait(state, Code::NOT_BEFORE, format!("not before {at}"), vec![]);
    }
    let taken = state.holder.as_ref().map_or(now, |h| h.seen);
    let Some(survey) = observed.survey else {
        return wait(state, Code::SURVEYING, "inspecting the cluster and its instances", vec![]);
    };
    // For a scheduled update, the timeout of the inspection counts from `notBefore`.
    let since = request.not_before.map_or(taken, |at| {
        let due_for = observed.wall.duration_since(at).unsigned_abs();
        taken.max(now.before(due_for))
    });
    match plan::plan_for(spec, request, survey, &state.waivers, observed, since, now) {
        Planning::Ready(plan, cluster_id) => {
            // The request may already be accepted without a plan, because a store that loses its leader may keep only
            // the first event of an append.
            let accepted = state.accepted_at.is_none().then(|| UpdateAccepted { request: request.clone(), cluster_id });
            record_all(accepted.map(Event::from).into_iter().chain([(*plan).into()]))
        }
        Planning::Refused(reasons) => reject(reasons),
        Planning::Incomplete(missing) if now.since(since) > SURVEY_TIMEOUT => {
            reject(vec![plan::failed_check(Code::CLUSTER_NOT_OBSERVABLE, missing.join(", "))])
        }
        Planning::Incomplete(missing) => wait(state, Code::SURVEYING, missing.join(", "), vec![]),
    }
}
