//! The released entry points of the node lifecycle. They know only [`State`], so they plan a resize or a restart.

use std::time::Duration;

use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::reason::Code;
use crate::domain::time::Moment;
use crate::update::action::Action;
use crate::update::event::Number;
use crate::update::event::{CancelRequested, Event, Reason};
use crate::update::lifecycle::{
    AddedFacts, Proposal, Restarts, Verdict, Waiting, describe_change, disrupts_a_node, held_by_checks_for,
    node_and_step, propose, start_types,
};
use crate::update::observed::Observed;
use crate::update::old_streams::refusal_by_text;
use crate::update::plan::ResolvedSpec;
use crate::update::spec::Spec;
use crate::update::state::{State, Step};

/// The next step. Every state has one.
#[derive(Clone, Debug, PartialEq)]
#[must_use = "a decision that is not carried out is lost"]
pub enum Next {
    /// Make this call, if it passes the audit.
    Act(Action),
    /// Append these events, conditional on the revision that was folded.
    Record(Vec<Event>),
    /// Wait, for the given reason.
    Wait(Waiting),
    /// Stop: the update has ended, or another worker holds its lease.
    Done(Verdict),
}

fn released(proposal: Proposal) -> Next {
    match proposal {
        Proposal::Act(action) => Next::Act(action),
        Proposal::Record(events, _) => Next::Record(events),
        Proposal::Wait(w) | Proposal::TaskRuns(w) | Proposal::Halted(_, w) | Proposal::CanaryDue(w) => Next::Wait(w),
        Proposal::Done(verdict) => Next::Done(verdict),
    }
}

fn spec(state: &State) -> ResolvedSpec {
    state.request.as_ref().map(|request| Spec::from(request.strategy).into()).unwrap_or_default()
}

/// Estimates the restarts, which [`State`] does not count, from the failed attempts to restore the original type.
fn restarts(state: &State) -> Restarts {
    let Some(current) = &state.in_hand else { return Restarts::default() };
    let failures = &current.failed_starts;
    if current.started_type.is_none() {
        return Restarts { count: 0, failures_since_stop: failures.len() };
    }

    let is_after_a_failure = matches!(current.step, Step::StartFailed | Step::Starting);
    Restarts {
        count: failures.iter().filter(|failed| failed.instance_type == current.old_type).count(),
        failures_since_stop: if is_after_a_failure { failures.len() } else { 0 },
    }
}

/// Decides the next step.
pub fn react(state: &State, observed: &Observed<'_>, now: Moment) -> Next {
    let added = AddedFacts { restarts: restarts(state), ..AddedFacts::default() };
    released(propose(state, &spec(state), added, observed, now))
}

/// Whether `next` selects, tags, demotes or stops a node that is in service.
pub fn touches_a_node(state: &State, next: &Next) -> bool {
    matches!(next, Next::Record(facts) if disrupts_a_node(state, facts))
}

/// Returns the wait that the preflight checks impose before a node is disrupted, or `None` if they pass.
///
/// `observed.survey` holds EC2's responses from the last minute. `unanswered_for` is how long some of the queries have
/// gone without a response.
pub fn held_by_checks(state: &State, observed: &Observed<'_>, unanswered_for: Duration, now: Moment) -> Option<Next> {
    held_by_checks_for(state, &spec(state), observed, unanswered_for, now).map(released)
}

/// The types to try, in order, if `node` were selected now. Its current type is last. Returns `None` until EC2 has
/// described its instance.
pub fn types_to_start(
    state: &State,
    observed: &Observed<'_>,
    node: &NodeName,
    now: Moment,
) -> Option<Vec<InstanceType>> {
    start_types(state, spec(state).operation(), observed, node, now)
}

/// Describes the `ForeignChangeSeen` event that has this `what` and `found`.
pub fn change_in_words(what: &str, found: &str) -> String {
    refusal_by_text(found).describe(what).unwrap_or_else(|| describe_change(what, found))
}

/// The reason with which earlier releases rejected a request that was cancelled before it had a plan.
pub fn not_wanted(cancel: &CancelRequested) -> Reason {
    let who = cancel.by.as_deref().unwrap_or("somebody");
    let wanted = "a request that nobody has cancelled";
    match cancel.superseded_by {
        Some(new) => {
            let follow = format!("follow that one: `esdb-rollout watch {new}`");
            Reason::of(Code::SUPERSEDED, format!("{who} asked for {new} in its place"), wanted, follow)
        }
        None => Reason::of(
            Code::CANCELLED,
            format!("{who} cancelled it before it began"),
            wanted,
            "nothing needs to be done",
        ),
    }
}

/// Builds a [`Waiting`] for the current node and step.
pub fn waiting(state: &State, code: &'static str, detail: String, numbers: Vec<Number>, delay: bool) -> Waiting {
    let (node, step) = node_and_step(state);
    Waiting { code, detail, numbers, node, step, delay, for_another: false }
}
