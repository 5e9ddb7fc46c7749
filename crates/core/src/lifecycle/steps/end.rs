//! Decides when an update ends, and builds its final event.

use std::time::Duration;

use super::parking::parked;
use super::{Proposal, UpdateContext, record};
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::reason::{self, Code};
use crate::domain::time::Moment;
use crate::domain::verdict::{MemberVerdict, Uncertainty};
use crate::domain::watch::Threshold;
use crate::event::*;
use crate::lifecycle::limits::FENCE_UNSEEN_MAX;
use crate::lifecycle::observed::{InstanceSeen, Observed};
use crate::lifecycle::state::{HISTORY_ILLEGAL_REMEDY, NodeUpdate, State, round_ms};
use crate::plan::{unconfirmed_voter, unplanned_voter, was_dropped};

/// The fields common to all final events.
#[derive(Default)]
pub(super) struct Summary {
    /// The time since the update was accepted.
    seconds: f64,
    nodes: Vec<NodeOutcome>,
    elections: u32,
    not_running: Vec<NodeName>,
}

impl Summary {
    /// `UpdateSuperseded` if another update replaces this one, else `UpdateCancelled`.
    pub(super) fn into_cancellation(self, cancel: &CancelRequested) -> Event {
        let Self { seconds, nodes, elections, not_running } = self;
        match cancel.superseded_by {
            Some(superseded_by) => {
                UpdateSuperseded { superseded_by, seconds, nodes, elections, not_running, workloads: None }.into()
            }
            None => UpdateCancelled {
                by: cancel.by.clone(),
                why: cancel.why.clone(),
                seconds,
                nodes,
                elections,
                not_running,
                low_priority_leader: None,
                workloads: None,
            }
            .into(),
        }
    }
}

fn summary(state: &State, observed: &Observed<'_>, now: Moment) -> Summary {
    let took = state.accepted_at.map_or(0.0, |at| observed.wall.duration_since(at).as_secs_f64().max(0.0));
    Summary {
        seconds: round_ms(took),
        nodes: outcomes(state),
        elections: state.elections,
        not_running: not_running(state, observed, now),
    }
}

fn outcomes(state: &State) -> Vec<NodeOutcome> {
    let Some(plan) = &state.plan else { return Vec::new() };
    plan.order.iter().map(|node| outcome_of(state, node)).collect()
}

fn outcome_of(state: &State, node: &NodeName) -> NodeOutcome {
    if let Some(outcome) = state.results.get(node) {
        return NodeOutcome { left_in: state.left_in(&outcome.node), ..outcome.clone() };
    }

    // An update with an invalid history can end while a node is still selected.
    let selected = state.current.as_ref().filter(|current| current.node == *node);
    let left_in = selected.map(|current| current.doing().to_owned());
    NodeOutcome { node: node.clone(), result: NodeResult::Pending, left_in }
}

/// The nodes that are not known to be running: their instance is off, or their server is dead.
pub(super) fn not_running(state: &State, observed: &Observed<'_>, now: Moment) -> Vec<NodeName> {
    let Some(plan) = &state.plan else { return Vec::new() };
    let down = plan.members.iter().filter(|member| !is_running(member, observed, now));
    let mut nodes: Vec<NodeName> = down.map(|member| member.node.clone()).collect();

    if !nodes.iter().any(|node| was_dropped(plan, node)) {
        nodes.extend(unconfirmed_voter(state, observed.watch, now));
    }
    nodes.extend(unplanned_voter(plan, observed.watch, now));
    nodes
}

/// Whether a member is known to be running. If EC2's last description is too old, it counts as running when it responds
/// or its peers report it alive.
fn is_running(member: &PlannedMember, observed: &Observed<'_>, now: Moment) -> bool {
    let is_current =
        |seen: &&InstanceSeen| now.since(seen.at) <= FENCE_UNSEEN_MAX && !observed.is_replaced(member, now);
    let instance_state = observed.instances.get(&member.instance).filter(is_current).map(|seen| seen.instance.state);

    match observed.verdict(member, now) {
        // A server still responds while its instance begins to stop.
        MemberVerdict::Serving | MemberVerdict::Lagging(_) | MemberVerdict::Unreachable => {
            instance_state.is_none_or(|state| state == InstanceState::Running)
        }
        MemberVerdict::Unknown(_) => instance_state == Some(InstanceState::Running),
        MemberVerdict::Down | MemberVerdict::Gone => false,
    }
}

/// The final event for a cancellation.
pub(super) fn cancelled(state: &State, observed: &Observed<'_>, cancel: &CancelRequested, now: Moment) -> Event {
    summary(state, observed, now).into_cancellation(cancel)
}

/// The final event of an update that was cancelled, or whose rollback is complete.
pub(crate) fn unwanted_end(state: &State, observed: &Observed<'_>, now: Moment) -> Option<Event> {
    if let Some(cancel) = &state.cancelled {
        return Some(cancelled(state, observed, cancel, now));
    }

    let rollback = state.rollback.as_ref()?;
    let cancel = CancelRequested { superseded_by: None, by: rollback.by.clone(), why: rollback.why.clone() };
    Some(cancelled(state, observed, &cancel, now))
}

impl UpdateContext<'_> {
    /// The final event of a cancelled update. If its rollback was cancelled, it ends with its original failure.
    pub(super) fn end_after_cancel(&self, cancel: &CancelRequested) -> Event {
        match &self.state.failure {
            Some(failure) => failure_end(self.state, self.observed, &failure.code, &failure.remedy, self.now),
            None => cancelled(self.state, self.observed, cancel, self.now),
        }
    }

    /// Ends the update if it is cancelled.
    pub(crate) fn end_cancelled(&self) -> Option<Proposal> {
        let cancel = self.state.cancelled.as_ref()?;
        Some(self.propose_end(self.end_after_cancel(cancel)))
    }

    /// Records a final event, once it is known which nodes are running.
    pub(crate) fn propose_end(&self, end: Event) -> Proposal {
        await_descriptions_before_end(record(end), self)
    }

    /// Gives up the current node as it is, without a call.
    pub(crate) fn leave_node(&self, current: &NodeUpdate, code: Code, why: &str) -> Proposal {
        let NodeUpdate { node, instance, .. } = current;
        let mut remedy = format!("{why}; if {instance} is still in use, check that {node} serves");
        if current.fence.is_some() {
            remedy += ", and remove its tag as the next plan says";
        }
        if let Some(lowered) = current.lowered {
            remedy += &format!(", and check that its priority is {}", lowered.original);
        }

        record(NodeFailed {
            node: node.clone(),
            attempt: 1,
            code: code.into(),
            remedy,
            left_in: format!("left at the step \"{}\"", current.doing()),
            observed: Vec::new(),
        })
    }
}

/// Handles an update with an invalid history: it stays parked until an operator cancels it. The final event lists the
/// nodes that are not running, because an event that could not be applied may have stopped one.
pub(super) fn park_or_cancel_illegal_history(
    state: &State,
    observed: &Observed<'_>,
    why: &str,
    now: Moment,
) -> Proposal {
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

    if let Some(failure) = &state.failure
        && !state.held()
    {
        return Some(failure_end(state, observed, &failure.code, &failure.remedy, now));
    }
    if let Some(end) = unwanted_end(state, observed, now) {
        return Some(end);
    }

    let Summary { seconds, nodes, elections, not_running } = summary(state, observed, now);
    Some(UpdateCompleted { seconds, nodes, elections, not_running, low_priority_leader: None, workloads: None }.into())
}

/// Delays a final event, or the park after a failure, until EC2 has described every instance, because both report which
/// nodes are running.
pub(super) fn await_descriptions_before_end(next: Proposal, update: &UpdateContext<'_>) -> Proposal {
    if !next.events().iter().any(reports_node_states) {
        return next;
    }

    // The wait is limited: EC2 stops describing an instance an hour after its termination.
    let waited = update.state.last_seen.map_or(Duration::ZERO, |last| update.now.since(last));
    if waited > FENCE_UNSEEN_MAX {
        return next;
    }

    if let Some(trouble) = update.observed.fleet_trouble {
        return update.wait(Code::DESCRIBING_INSTANCES, &trouble.why, vec![]);
    }
    if !is_every_instance_described(update) {
        return update.wait(Code::DESCRIBING_INSTANCES, "EC2 has not described every instance yet", vec![]);
    }
    if next.events().iter().any(Event::ends_the_update)
        && let Some(wait) = await_members(update)
    {
        return wait;
    }
    next
}

fn reports_node_states(event: &Event) -> bool {
    event.ends_the_update() || matches!(event, Event::UpdateParked(parked) if parked.code == reason::HELD_AFTER_FAILURE)
}

/// Whether every known instance, except that of an absent replica, is described or gone.
fn is_every_instance_described(update: &UpdateContext<'_>) -> bool {
    let UpdateContext { cluster, observed, .. } = update;
    let members = cluster.plan.members.iter();
    members
        .filter(|member| member.instance.is_known() && cluster.absent_replica(member).is_none())
        .all(|member| observed.instances.contains_key(&member.instance) || observed.is_gone(member))
}

/// Waits until it is known of each member whether it is running.
fn await_members(update: &UpdateContext<'_>) -> Option<Proposal> {
    let PlannedMember { node, .. } = update.cluster.plan.members.iter().find(|member| is_in_doubt(member, update))?;
    Some(update.wait(Code::ANSWER_AWAITED, format!("waiting for {node} to respond before the update ends"), vec![]))
}

fn is_in_doubt(member: &PlannedMember, update: &UpdateContext<'_>) -> bool {
    let UpdateContext { cluster, observed, .. } = update;
    let instance_state = observed.instances.get(&member.instance).map(|seen| seen.instance.state);

    // A member whose instance is gone must have missed a poll, or count as replaced.
    if instance_state == Some(InstanceState::Terminated) || observed.is_gone(member) {
        let may_respond = !cluster.verdict_after(Threshold::OnePoll, &member.node).is_unresponsive();
        return may_respond && !observed.is_replaced(member, update.now);
    }

    // A member on a running instance must have responded, or count as down or unreachable.
    instance_state == Some(InstanceState::Running)
        && matches!(
            cluster.verdict(&member.node),
            MemberVerdict::Unknown(Uncertainty::TooEarly | Uncertainty::StillListed)
        )
}

pub(super) fn failure_end(state: &State, observed: &Observed<'_>, code: &str, remedy: &str, now: Moment) -> Event {
    let Summary { seconds, nodes, elections, not_running } = summary(state, observed, now);
    UpdateFailed {
        code: code.to_owned(),
        remedy: remedy.to_owned(),
        seconds,
        nodes,
        elections,
        not_running,
        low_priority_leader: None,
        workloads: None,
    }
    .into()
}
