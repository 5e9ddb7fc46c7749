//! Plans or rejects a new request.

use super::end::Summary;
use super::{Proposal, record, record_all, wait};
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::event::Spec;
use crate::event::*;
use crate::lifecycle::limits::SURVEY_TIMEOUT;
use crate::lifecycle::observed::Observed;
use crate::lifecycle::state::State;
use crate::plan::{self, Planning, ResolvedSpec};

/// The final event of an update that was cancelled before it had a plan. It lists no nodes.
pub fn cancelled_before_plan(cancel: &CancelRequested) -> Event {
    Summary::default().into_cancellation(cancel)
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

    if let Some(at) = request.not_before
        && at > observed.wall
    {
        return wait(state, Code::NOT_BEFORE, format!("not before {at}"), vec![]);
    }
    let Some(survey) = observed.survey else {
        return wait(state, Code::SURVEYING, "inspecting the cluster and its instances", vec![]);
    };

    let since = inspection_start(state, request, observed, now);
    match spec.assess(request, survey, &state.waivers, observed, since, now).into_planning() {
        Planning::Ready(plan, cluster_id) => {
            // The request may already be accepted without a plan, because a store that loses its leader may keep only
            // the first event of an append.
            if state.accepted_at.is_some() {
                return record(*plan);
            }
            // The options are stored beside this copy of the request.
            let spec = Spec::new(request.spec.operation.clone());
            let accepted =
                UpdateAccepted { request: UpdateRequested { spec, ..request.clone() }, cluster_id, spec: None };
            record_all([accepted.into(), (*plan).into()])
        }
        Planning::Refused(reasons) => reject(reasons),
        Planning::Incomplete(missing) if now.since(since) > SURVEY_TIMEOUT => {
            reject(vec![plan::failed_check(Code::CLUSTER_NOT_OBSERVABLE, missing.join(", "))])
        }
        Planning::Incomplete(missing) => wait(state, Code::SURVEYING, missing.join(", "), vec![]),
    }
}

/// When the timeout of the inspection starts to count: at the assignment, or at `notBefore` if that is later.
fn inspection_start(state: &State, request: &UpdateRequested, observed: &Observed<'_>, now: Moment) -> Moment {
    let assigned_at = state.holder.as_ref().map_or(now, |holder| holder.seen);
    let Some(not_before) = request.not_before else { return assigned_at };

    let due_for = observed.wall.duration_since(not_before).unsigned_abs();
    assigned_at.max(now.before(due_for))
}
