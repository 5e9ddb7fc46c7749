//! Repeats the preflight checks whose result can change during an update, before a node is disrupted. A failure that
//! would reject a plan blocks the update instead.

use std::time::Duration;

use super::parking::{is_delayed_for, parked};
use super::{Proposal, delayed, wait};
use crate::domain::reason::{self, Code};
use crate::domain::time::Moment;
use crate::event::{Event, Reason, TagRequested, UpdateRequested};
use crate::lifecycle::limits::{LASTING, SURVEY_TIMEOUT};
use crate::lifecycle::observed::Observed;
use crate::lifecycle::state::{State, Step};
use crate::plan::{self, ResolvedSpec};

/// Whether `facts` select, tag, demote or stop a node that is in service.
pub(crate) fn disrupts_a_node(state: &State, facts: &[Event]) -> bool {
    let serves = state.current.as_ref().is_none_or(|current| !current.step.out_of_service() && !current.rolling_back);
    let touches = |fact: &Event| {
        matches!(
            fact,
            Event::NodeSelected(_)
                | Event::PriorityLoweringRequested(_)
                | Event::ResignationRequested(_)
                | Event::TagRequested(TagRequested { remove: false, .. })
                | Event::InstanceStopRequested(_)
        )
    };
    serves && !state.goes_back() && facts.iter().any(touches)
}

/// The request, restricted to the nodes that have not been updated yet.
pub fn left_to_do(state: &State) -> Option<UpdateRequested> {
    let request = state.request.clone()?;
    let mut nodes: Vec<_> = state.remaining().cloned().collect();
    if let Some(current) = &state.current
        && current.step < Step::Stopping
    {
        nodes.push(current.node.clone());
    }

    // The checks run again before the following node, so their results only need to stay valid for one node update.
    Some(UpdateRequested { nodes: Some(nodes), window: None, gates: None, dwell_seconds: None, ..request })
}

/// Returns the wait that the preflight checks of `spec` impose before a node is disrupted, or `None` if they pass.
///
/// `observed.survey` holds EC2's responses from the last minute. `unanswered_for` is how long some of the queries have
/// gone without a response.
pub fn held_by_checks(
    state: &State,
    spec: &ResolvedSpec,
    observed: &Observed<'_>,
    unanswered_for: Duration,
    now: Moment,
) -> Option<Proposal> {
    let request = left_to_do(state)?;
    let Some(survey) = observed.survey else {
        let detail = "repeating the preflight checks before the next change to a node";
        return Some(wait(state, Code::SURVEYING, detail, vec![]));
    };
    let planned = state.plan.as_ref()?;

    let (request, survey) = plan::without_down_replicas(request, survey, planned, observed.watch, now);
    let (reasons, unanswered) = plan::check_again(spec, &request, &survey, &state.waivers, observed, now);
    if let Some(next) = blocked_by_failed_check(state, observed, &reasons, now) {
        return Some(next);
    }
    if unanswered.is_empty() {
        return None;
    }

    // As in a plan, a check that gets no response counts as unknown. The delay is recorded first, so that the history
    // shows which checks were unknown when the node was selected.
    let may_continue = state.current.is_some() || is_delayed_for(state, reason::SURVEYING);
    if unanswered_for > SURVEY_TIMEOUT && may_continue {
        return None;
    }
    let detail = format!("waiting up to a minute for EC2, then continuing without: {}", unanswered.join(", "));
    Some(delayed(state, Code::SURVEYING, detail, vec![]))
}

/// Delays, and later parks, for the first of the `reasons` that is a check in the catalogue.
fn blocked_by_failed_check(
    state: &State,
    observed: &Observed<'_>,
    reasons: &[Reason],
    now: Moment,
) -> Option<Proposal> {
    let (first, check) = reasons.iter().find_map(|reason| plan::find(&reason.code).map(|check| (reason, check)))?;
    let others: Vec<&str> = reasons.iter().filter(|other| *other != first).map(|other| other.code.as_str()).collect();
    let others = if others.is_empty() { String::new() } else { format!(" (and {})", others.join(", ")) };
    let found = format!("a preflight check now fails: {}; expected {}{others}", first.found, first.wanted);

    // Wait before parking, because some failures clear quickly: expired credentials are renewed, for example.
    let has_lasted = is_delayed_for(state, check.code) && state.delayed_seen.is_some_and(|at| now.since(at) > LASTING);
    if !has_lasted {
        return Some(delayed(state, check.id, found, vec![]));
    }

    let or_waive = if check.waivable {
        format!(", and start a new update for the remaining nodes with --waive {} --why REASON", check.code)
    } else {
        String::new()
    };
    let remedy = format!(
        "{}; the update then continues automatically; or cancel it: `esdb-rollout cancel {}`{or_waive}",
        first.remedy, observed.update
    );
    Some(parked(state, check.id, found, &remedy))
}
