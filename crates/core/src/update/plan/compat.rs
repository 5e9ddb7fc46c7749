//! Released items that the program itself no longer uses.

use super::{Assessment, Planning, ResolvedSpec, Waiver, check_again_for, check_request_for, plan_for};
use crate::domain::ids::NodeName;
use crate::domain::instance::Instance;
use crate::domain::time::Moment;
use crate::update::event::{Reason, UpdateRequested};
use crate::update::observed::{Observed, Survey};
use crate::update::spec::Spec;

/// The resize or restart that a request names by its released strategy.
fn spec(request: &UpdateRequested) -> ResolvedSpec {
    Spec::from(request.strategy).into()
}

/// Returns the reasons why a request is invalid regardless of the cluster's state.
pub fn check_request(request: &UpdateRequested, allowed_types: &[String]) -> Vec<Reason> {
    check_request_for(spec(request).operation(), request, allowed_types)
}

/// Plans a resize or a restart. `since` is when observation of the cluster started.
pub fn plan(
    request: &UpdateRequested,
    survey: &Survey,
    waivers: &[Waiver],
    observed: &Observed<'_>,
    since: Moment,
    now: Moment,
) -> Planning {
    plan_for(&spec(request), request, survey, waivers, observed, since, now)
}

/// Runs all preflight checks for a resize or a restart.
pub fn assess(
    request: &UpdateRequested,
    survey: &Survey,
    waivers: &[Waiver],
    observed: &Observed<'_>,
    since: Moment,
    now: Moment,
) -> Assessment {
    spec(request).assess(request, survey, waivers, observed, since, now)
}

/// Repeats the checks that can start to fail during an update. Returns the reasons that block the next node, and the
/// observations that are still missing.
pub fn check_again(
    request: &UpdateRequested,
    survey: &Survey,
    waivers: &[Waiver],
    observed: &Observed<'_>,
    now: Moment,
) -> (Vec<Reason>, Vec<String>) {
    check_again_for(&spec(request), request, survey, waivers, observed, now)
}

/// Whether a resize or restart will update a node: the request selects it, and it is not already running in the desired
/// state.
pub fn to_be_done(request: &UpdateRequested, node: &NodeName, instance: &Instance) -> bool {
    spec(request).operation().updates(request, node, instance)
}
