//! Repeats the preflight checks whose result can change during an update, before a node is disrupted. A failure that
//! would reject a plan blocks the update instead.

use std::time::Duration;

use super::super::event::{Event, TagRequested, UpdateRequested};
use super::super::limits::{LASTING, SURVEY_TIMEOUT};
use super::super::observed::Observed;
use super::super::plan::{self, ResolvedSpec};
use super::super::state::{State, Step};
use super::parking::parked;
use super::{Proposal, delayed, wait};
use crate::domain::reason::{self, Code};
use crate::domain::time::Moment;

/// Whether `facts` select, tag, demote or stop a node that is in service.
pub(crate) fn disrupts_a_node(state: &State, facts: &[Event]) -> bool {
    let serves = state.in_hand.as_ref().is_none_or(|h| !h.step.out_of_service() && !h.rolling_back);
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
    let taken = state.in_hand.iter().filter(|current| current.step < Step::Stopping).map(|current| &current.node);
    let nodes = state.remaining().chain(taken).cloned().collect();
    // The checks run again before the following node, so their results only need to stay valid for one node update.
    let (window, gates, dwell_seconds) = (None, None, None);
    Some(UpdateRequested { nodes: Some(nodes), window, gates, dwell_seconds, ..state.request.clone()? })
}

/// Returns the wait that the preflight checks of `spec` impose before a node is disrupted, or `None` if they pass.
///
/// `observed.survey` holds EC2's responses from the last minute. `unanswered_for` is how long some of the queries have
/// gone without a response.
pub(crate) fn held_by_checks_for(
    state: &State,
    spec: &ResolvedSpec,
    observed: &Observed<'_>,
    unanswered_for: Duration,
    now: Moment,
) -> Option<Proposal> {
    let request = left_to_do(state)?;
    let Some(survey) = observed.survey else {
        return Some(wait(
            state,
            Code::SURVEYING,
            "repeating the preflight checks before the next change to a node",
            vec![],
        ));
    };
    let (request, survey) = plan::without_down_replicas((request, survey), state.plan.as_ref()?, observed.watch, now);
    let (reasons, unanswered) = plan::check_again_for(spec, &request, &survey, &state.waivers, observed, now);
    let is_recorded = |code: &str| state.delayed.as_ref().is_some_and(|delayed| delayed.reason == code);
    if let Some((first, check)) = reasons.iter().find_map(|r| Some((r, plan::find(&r.code)?))) {
        let others: Vec<&str> = reasons.iter().filter(|r| *r != first).map(|r| r.code.as_str()).collect();
        let others = if others.is_empty() { String::new() } else { format!(" (and {})", others.join(", ")) };
        let found = format!("a preflight check now fails: {}; expected {}{others}", first.found, first.wanted);
        // Wait before parking, because some failures clear quickly: expired credentials are renewed, for example.
        if !is_recorded(check.code) || state.delayed_seen.is_none_or(|at| now.since(at) <= LASTING) {
            return Some(delayed(state, check.id, found, vec![]));
        }
        let or_waive = if check.waivable {
            format!(", and start a new update for the remaining nodes with --waive {}", check.code)
        } else {
            String::new()
        };
        let remedy = format!(
            "{}; the update then continues automatically; or cancel it: `esdb-rollout cancel {}`{or_waive}",
            first.remedy, observed.update
        );
        return Some(parked(state, check.id, found, &remedy));
    }
    // As in a plan, a check that gets no response counts as unknown. The delay is recorded first, so that the history
    // shows which checks were unknown when the node was selected.
    let timed_out = unanswered_for > SURVEY_TIMEOUT && (state.in_hand.is_some() || is_recorded(reason::SURVEYING));
    let detail = || format!("waiting up to a minute for EC2, then continuing without: {}", unanswered.join(", "));
    (!unanswered.is_empty() && !timed_out).then(|| delayed(state, Code::SURVEYING, detail(), vec![]))
}
