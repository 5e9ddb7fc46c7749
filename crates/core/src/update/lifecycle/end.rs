//! Decides when an update ends, and builds its final event.

use std::time::Duration;

use super::super::event::*;
use super::super::limits::FENCE_UNSEEN_MAX;
use super::super::observed::Observed;
use super::super::plan::{unconfirmed_voter, unplanned_voter, was_dropped};
use super::super::state::{HISTORY_ILLEGAL_REMEDY, State, round_ms};
use super::parking::parked;
use super::{Proposal, UpdateContext, record};
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::domain::time::Moment;
use crate::domain::verdict::{MemberVerdict, Uncertainty};
use crate::domain::watch::Threshold;

fn outcomes(state: &State) -> Vec<NodeOutcome> {
    let Some(plan) = &state.plan else { return Vec::new() };
    // An update with an invalid history can end while a node is still selected.
    let left_in = |node: &NodeName| state.in_hand.as_ref().filter(|h| h.node == *node).map(|h| h.doing().to_owned());
    let pending =
        |node: &NodeName| NodeOutcome { node: node.clone(), result: NodeResult::Pending, left_in: left_in(node) };
    let done = |outcome: &NodeOutcome| NodeOutcome { left_in: state.left_in(&outcome.node), ..outcome.clone() };
    plan.order.iter().map(|n| state.results.get(n).map_or_else(|| pending(n), done)).collect()
}

/// The fields common to all final events: seconds since acceptance, each node's outcome, the number of elections, and
/// the nodes that are not running.
fn summary(state: &State, observed: &Observed<'_>, now: Moment) -> (f64, Vec<NodeOutcome>, u32, Vec<NodeName>) {
    let took = state.accepted_at.map_or(0.0, |at| observed.wall.duration_since(at).as_secs_f64().max(0.0));
    (round_ms(took), outcomes(state), state.elections, not_running(state, observed, now))
}

/// The nodes that are not known to be running: their instance is off, or their server is dead. If EC2's last
/// description is too old, a node counts as running when it responds or its peers report it alive.
pub(super) fn not_running(state: &State, observed: &Observed<'_>, now: Moment) -> Vec<NodeName> {
    let Some(plan) = &state.plan else { return Vec::new() };
    let runs = |m: &&PlannedMember| {
        let described = observed.instances.get(&m.instance).filter(|s| now.since(s.at) <= FENCE_UNSEEN_MAX);
        let state = described.filter(|_| !observed.is_replaced(m, now)).map(|seen| seen.instance.state);
        match observed.verdict(m, now) {
            // A server still responds while its instance begins to stop.
            MemberVerdict::Serving | MemberVerdict::Lagging(_) | MemberVerdict::Unreachable => {
                state.is_none_or(|state| state == InstanceState::Running)
            }
            MemberVerdict::Unknown(_) => state == Some(InstanceState::Running),
            MemberVerdict::Down | MemberVerdict::Gone => false,
        }
    };
    let mut nodes = Vec::from_iter(plan.members.iter().filter(|m| !runs(m)).map(|m| m.node.clone()));
    if !nodes.iter().any(|node| was_dropped(plan, node)) {
        nodes.extend(unconfirmed_voter(state, observed.watch, now));
    }
    nodes.extend(unplanned_voter(plan, observed.watch, now));
    nodes
}

/// The final event for a cancellation: `UpdateSuperseded` if another update replaces this one, else `UpdateCancelled`.
pub(super) fn cancelled(state: &State, observed: &Observed<'_>, cancel: &CancelRequested, now: Moment) -> Event {
    let (seconds, nodes, elections, not_running) = summary(state, observed, now);
    match cancel.superseded_by {
        Some(superseded_by) => UpdateSuperseded { superseded_by, seconds, nodes, elections, not_running }.into(),
        None => {
            let (by, why) = (cancel.by.clone(), cancel.why.clone());
            UpdateCancelled { by, why, seconds, nodes, elections, not_running }.into()
        }
    }
}

/// The final event of an update that was cancelled, or whose rollback is complete.
pub(crate) fn unwanted_end(state: &State, observed: &Observed<'_>, now: Moment) -> Option<Event> {
    let rollback = state.rollback.clone().map(|r| CancelRequested { superseded_by: None, by: r.by, why: r.why });
    Some(cancelled(state, observed, &state.cancelled.clone().or(rollback)?, now))
}

/// Handles an update with an invalid history: it stays parked until an operator cancels it. The final event lists the
/// nodes that are not running, because an event that could not be applied may have stopped one.
pub(super) fn after_illegal_history(state: &State, observed: &Observed<'_>, why: &str, now: Moment) -> Proposal {
    match &state.cancelled {
        Some(cancel) => record(cancelled(state, observed, cancel, now)),
        None => parked(state, Code::HISTORY_ILLEGAL, why.to_owned(), HISTORY_ILLEGAL_REMEDY),
    }
}

/// The final event, if no node is left to update or roll back.
pub(super) fn end(state: &State, observed: &Observed<'_>, now: Moment) -> Option<Event> {
    if !state.has_no_node_left() {
        return None;
    }
    if let Some(failure) = state.failure.as_ref().filter(|_| !state.held()) {
        return Some(failure_end(state, observed, &failure.code, &failure.remedy, now));
    }
    if let Some(end) = unwanted_end(state, observed, now) {
        return Some(end);
    }
    let (seconds, nodes, elections, not_running) = summary(state, observed, now);
    Some(UpdateCompleted { seconds, nodes, elections, not_running }.into())
}

/// Delays a final event, or the park after a failure, until EC2 has described every instance, because both report which
/// nodes are running. The wait is limited: EC2 stops describing an instance an hour after its termination.
pub(super) fn await_descriptions_before_end(next: Proposal, at: &UpdateContext<'_>) -> Proposal {
    let reports_node_states = |f: &Event| {
        f.ends_the_update() || matches!(f, Event::UpdateParked(parked) if parked.code == reason::HELD_AFTER_FAILURE)
    };
    let waited = at.state.last_seen.map_or(Duration::ZERO, |last| at.now.since(last));
    if !matches!(&next, Proposal::Record(facts, _) if facts.iter().any(reports_node_states))
        || waited > FENCE_UNSEEN_MAX
    {
        return next;
    }
    let mut known =
        at.cluster.plan.members.iter().filter(|m| m.instance.is_known() && at.cluster.absent_replica(m).is_none());
    let described = known.all(|m| at.observed.instances.contains_key(&m.instance) || at.observed.is_gone(m));
    let trouble = at.observed.fleet_trouble.map(|trouble| &*trouble.why);
    match trouble.or((!described).then_some("EC2 has not described every instance yet")) {
        Some(why) => at.wait(Code::DESCRIBING_INSTANCES, why, vec![]),
        None if next.events().iter().any(Event::ends_the_update) => await_members(at).unwrap_or(next),
        None => next,
    }
}

/// Waits until each member on a running instance has responded, or counts as down or unreachable. A member whose instance
/// is gone must have missed a poll, or count as replaced.
fn await_members(at: &UpdateContext<'_>) -> Option<Proposal> {
    let is_in_doubt = |m: &&PlannedMember| {
        let state = at.observed.instances.get(&m.instance).map(|seen| seen.instance.state);
        if state == Some(InstanceState::Terminated) || at.observed.is_gone(m) {
            let may_respond = !at.cluster.verdict_after(Threshold::OnePoll, &m.node).is_unresponsive();
            return may_respond && !at.observed.is_replaced(m, at.now);
        }
        state == Some(InstanceState::Running)
            && matches!(
                at.cluster.verdict(&m.node),
                MemberVerdict::Unknown(Uncertainty::TooEarly | Uncertainty::StillListed)
            )
    };
    let node = &at.cluster.plan.members.iter().find(is_in_doubt)?.node;
    Some(at.wait(Code::ANSWER_AWAITED, format!("waiting for {node} to respond before the update ends"), vec![]))
}

pub(super) fn failure_end(state: &State, observed: &Observed<'_>, code: &str, remedy: &str, now: Moment) -> Event {
    let (code, remedy) = (code.to_owned(), remedy.to_owned());
    let (seconds, nodes, elections, not_running) = summary(state, observed, now);
    UpdateFailed { code, remedy, seconds, nodes, elections, not_running }.into()
}
