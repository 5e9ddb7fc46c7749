//! Before a node is touched the plan's checks are made again, those that may fail while an update runs. What refuses a plan then holds the update.

use std::time::Duration;

use super::super::event::{Event, TagRequested, UpdateRequested};
use super::super::limits::{LASTING, SURVEY_TIMEOUT};
use super::super::observed::Observed;
use super::super::plan::{self, ResolvedSpec};
use super::super::state::{State, Step};
use super::person::parked;
use super::{Next, delayed, wait};
use crate::domain::time::Moment;

/// Whether a node that serves is touched by what comes next: taken in hand, tagged, made to follow, or stopped.
pub fn touches_a_node(state: &State, next: &Next) -> bool {
    let serves = state.in_hand.as_ref().is_none_or(|h| !h.step.out_of_service() && !h.rolling_back);
    let Next::Record(facts) = next else { return false };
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

/// The request, as far as it is still to be carried out.
pub fn left_to_do(state: &State) -> Option<UpdateRequested> {
    let taken = state.in_hand.iter().filter(|hand| hand.step < Step::Stopping).map(|hand| &hand.node);
    let nodes = state.remaining().chain(taken).cloned().collect();
    // After the next node the checks are made once more: nothing need hold for longer than that one takes.
    let (window, gates, dwell_seconds) = (None, None, None);
    Some(UpdateRequested { nodes: Some(nodes), window, gates, dwell_seconds, ..state.request.clone()? })
}

/// What the update waits for before it touches a node. `None`: the checks pass. `observed.survey` is what EC2 said within the last minute, and
/// `asked_for` is for how long it has left some of it unanswered.
pub fn held_by_checks(state: &State, observed: &Observed<'_>, asked_for: Duration, now: Moment) -> Option<Next> {
    held_by_checks_for(state, &super::released_spec(state), observed, asked_for, now)
}

/// The same, with the checks of this spec.
pub(crate) fn held_by_checks_for(
    state: &State,
    spec: &ResolvedSpec,
    observed: &Observed<'_>,
    asked_for: Duration,
    now: Moment,
) -> Option<Next> {
    let request = left_to_do(state)?;
    let Some(survey) = observed.survey else {
        return Some(wait(state, "surveying", "the plan's checks are made again before a node is touched", vec![]));
    };
    let (reasons, unanswered) = plan::check_again_for(spec, &request, survey, &state.waivers, observed, now);
    let told_of = |code: &str| state.delayed.as_ref().is_some_and(|delayed| delayed.reason == code);
    if let Some((first, check)) = reasons.iter().find_map(|r| Some((r, plan::find(&r.code)?))) {
        let others: Vec<&str> = reasons.iter().filter(|r| *r != first).map(|r| r.code.as_str()).collect();
        let others = if others.is_empty() { String::new() } else { format!(" (and {})", others.join(", ")) };
        let found =
            format!("since the update was planned this has changed: {}, wanted: {}{others}", first.found, first.wanted);
        // Credentials that have just expired, say, are there again a moment later.
        if !told_of(check.code) || state.delayed_seen.is_none_or(|at| now.since(at) <= LASTING) {
            return Some(delayed(state, check.code, found, vec![]));
        }
        let or_waive =
            if check.waivable { format!(", and start the rest with --waive {}", check.code) } else { String::new() };
        let remedy = format!(
            "{}; the update then goes on by itself; or end it: esdb-rollout cancel {}{or_waive}",
            first.remedy, observed.update
        );
        return Some(parked(state, check.code, found, &remedy));
    }
    // What stays unanswered is unknown, as in a plan. The history says so before the node is taken.
    let goes_on = asked_for > SURVEY_TIMEOUT && (state.in_hand.is_some() || told_of("surveying"));
    let detail =
        || format!("EC2 is asked for a minute, and then the update goes on without: {}", unanswered.join(", "));
    (!unanswered.is_empty() && !goes_on).then(|| delayed(state, "surveying", detail(), vec![]))
}
