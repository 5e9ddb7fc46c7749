//! An independent final check of every call, immediately before it is made. It shares only its input data with
//! [`super::safety`], so that a bug there is caught here.
//!
//! It is deliberately short. A stop requires that:
//!
//! 1. This worker holds the lease, and the stop is its latest intent and still within its window (S4).
//! 2. The instance is the one in the plan, and this worker does not run on it (S5, S9).
//! 3. Every other voter is up, and one of them is the leader (S2, S3).
//! 4. The instance has this update's fencing tag, and no other update's (S9).
//! 5. The intent lists the original type, so that the node can be restored with it (S6).
//! 6. If capacity is reserved, a reservation is free for both the target type and the current type (S6).
//!
//! A call that recovers a node does not require a quorum.

use std::fmt;
use std::time::Duration;

use super::action::{Action, Call, Warrant};
use super::limits::{ACT_WINDOW, RECOVERY_START_AFTER, RECOVERY_START_AFTER_APPENDS_FAIL, TAKE_OVER_QUIET};
use super::observed::{InstanceSeen, Observed};
use super::state::{NodeUpdate, State, Step};
use crate::domain::capacity::Reservation;
use crate::domain::cluster::{MemberEntry, NodeState};
use crate::domain::ids::{InstanceType, NodeName, Revision};
use crate::domain::instance::{FenceValue, InstanceState, is_fence_of};
use crate::domain::time::Moment;
use crate::event::{OnSilentNode, PlannedMember, Role, UpdatePlanned};

/// The maximum age of a description that is used to verify an instance's tag.
const TAG_MAX_AGE: Duration = Duration::from_secs(5);

/// The maximum age of a description of a free capacity reservation. Any instance launch can consume it.
const CAPACITY_MAX_AGE: Duration = Duration::from_secs(8);

/// A rule that the action would violate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The rule, such as `S2`.
    pub rule: &'static str,
    pub found: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.rule, self.found)
    }
}

/// An audit rule. It returns `Err` with the reason if the call must not be made.
type AuditRule = fn(&AuditInput<'_>) -> Result<(), String>;

const STOP_RULES: &[(&str, AuditRule)] = &[
    ("S9", is_another_machine),
    ("S2", another_voter_leads),
    ("S3", every_other_voter_is_up),
    ("S9", carries_our_tag),
    ("S6", can_be_restored),
];

const RESIGNATION_RULES: &[(&str, AuditRule)] = &[("S2", node_is_leader), ("S3", every_other_voter_is_up)];

const REBOOT_RULES: &[(&str, AuditRule)] = &[
    ("S9", is_another_machine),
    ("S6", a_reboot_is_allowed),
    ("S6", instance_is_running),
    ("S6", node_is_unresponsive),
];

/// The inputs of the audit rules.
struct AuditInput<'a> {
    warrant: Warrant,
    /// `None` when the start of a task is audited.
    call: Option<&'a Call>,
    state: &'a State,
    plan: &'a UpdatePlanned,
    current: &'a NodeUpdate,
    /// The plan's entry for the current node.
    member: &'a PlannedMember,
    observed: &'a Observed<'a>,
    now: Moment,
}

/// Audits an action. Returns `Err` with every rule that it would violate.
pub fn audit(action: &Action, state: &State, observed: &Observed<'_>, now: Moment) -> Result<(), Vec<Violation>> {
    let by_warrant: &[(&str, AuditRule)] = match action.warrant {
        Warrant::Intent(_) => &[("S4", is_the_newest_intent)],
        Warrant::RecoveryStart(_) => {
            &[("S4", recovery_start_is_allowed), ("S6", is_described), ("S9", carries_no_other_tag)]
        }
    };
    let by_call: &[(&str, AuditRule)] = match action.call {
        Call::StopInstance { .. } => STOP_RULES,
        Call::Resign { .. } => RESIGNATION_RULES,
        Call::RebootInstance { .. } => REBOOT_RULES,
        Call::SetPriority { .. } => &[("S7", priority_is_known)],
        Call::ModifyType { .. } => &[("S6", type_is_named), ("S6", instance_is_stopped)],
        Call::StartInstance { .. } => &[("S6", instance_is_stopped)],
        Call::Tag { .. } => &[("S4", tag_matches_intent), ("S9", is_described), ("S9", no_other_update_is_running)],
        Call::Untag { .. } => &[("S4", tag_matches_intent)],
    };
    check_rules(&action.node, action.warrant, Some(&action.call), [by_warrant, by_call], state, observed, now)
}

/// Audits the start of a reboot, command or scavenge. These can take the node out of service, so the rules for a stop
/// apply.
pub(crate) fn audit_task(
    node: &NodeName,
    intent: Revision,
    state: &State,
    observed: &Observed<'_>,
    now: Moment,
) -> Result<(), Vec<Violation>> {
    let rules: [&[(&str, AuditRule)]; 2] = [&[("S4", is_the_newest_intent)], STOP_RULES];
    check_rules(node, Warrant::Intent(intent), None, rules, state, observed, now)
}

fn check_rules(
    node: &NodeName,
    warrant: Warrant,
    call: Option<&Call>,
    rules: [&[(&'static str, AuditRule)]; 2],
    state: &State,
    observed: &Observed<'_>,
    now: Moment,
) -> Result<(), Vec<Violation>> {
    let current = state.current.as_ref().filter(|current| current.node == *node);
    let (Some(plan), Some(current), Some(member)) = (&state.plan, current, state.member(node)) else {
        return Err(vec![Violation { rule: "S5", found: format!("{node} is not the current node") }]);
    };
    let input = AuditInput { warrant, call, state, plan, current, member, observed, now };

    let common: &[(&str, AuditRule)] = &[("S4", holds_the_lease), ("S5", targets_planned_node)];
    let mut violations = Vec::new();
    for (rule, check) in common.iter().chain(rules.into_iter().flatten()) {
        if let Err(found) = check(&input) {
            violations.push(Violation { rule, found });
        }
    }
    if violations.is_empty() { Ok(()) } else { Err(violations) }
}

fn ensure(holds: bool, found: impl Into<String>) -> Result<(), String> {
    if holds { Ok(()) } else { Err(found.into()) }
}

fn holds_the_lease(input: &AuditInput<'_>) -> Result<(), String> {
    let is_holder = input.state.holder.as_ref().is_some_and(|holder| holder.incarnation == input.observed.me);
    ensure(is_holder && input.state.end.is_none(), "this worker does not hold the lease, or the update has ended")
}

/// A call is made once, within seconds of its intent. The conditional append of the intent is what prevents two workers
/// from both acting.
fn is_the_newest_intent(input: &AuditInput<'_>) -> Result<(), String> {
    let newest = input.current.intent.as_ref().map(|open| open.revision);
    let intent = match input.observed.intent {
        Some(intent) if Some(intent.revision) == newest && input.warrant == Warrant::Intent(intent.revision) => intent,
        Some(_) | None => return Err("the intent is not the latest, or belongs to another worker".into()),
    };
    ensure(intent.called.is_none(), "the intent's call has already been made")?;
    ensure(intent.acknowledged.is_some(), "the event store has not acknowledged the intent")?;

    let age = input.now.since(intent.first_sent);
    ensure(age <= ACT_WINDOW, format!("the intent is {:.1} s old", age.as_secs_f64()))?;

    // A call by the previous worker may still be in flight. Calls that recover the current node do not wait for it.
    let recovers_node = matches!(input.call, Some(Call::ModifyType { .. } | Call::StartInstance { .. }));
    let quiet_period_is_over = input.observed.took_over_at.is_none_or(|at| input.now.since(at) >= TAKE_OVER_QUIET);
    ensure(recovers_node || quiet_period_is_over, "the update was taken over too recently")
}

fn targets_planned_node(input: &AuditInput<'_>) -> Result<(), String> {
    let targets_member = input.call.is_none_or(|call| match call {
        Call::SetPriority { address, .. } | Call::Resign { address } => address == &input.member.address,
        Call::StopInstance { instance }
        | Call::ModifyType { instance, .. }
        | Call::StartInstance { instance }
        | Call::RebootInstance { instance }
        | Call::Tag { instance, .. }
        | Call::Untag { instance, .. } => instance == &input.member.instance,
    });

    let plan_entries =
        input.plan.members.iter().filter(|m| m.instance == input.member.instance || m.node == input.member.node);
    ensure(
        targets_member && plan_entries.count() == 1,
        format!("the call does not target exactly {}", input.member.node),
    )
}

fn is_another_machine(input: &AuditInput<'_>) -> Result<(), String> {
    let is_own_machine = input.observed.own_instance == Some(&input.member.instance);
    ensure(!is_own_machine, format!("this worker runs on {}", input.member.instance))
}

impl AuditInput<'_> {
    fn is_voter(&self, member: &PlannedMember) -> bool {
        match self.observed.watch.node(&member.node).and_then(|track| track.last_own()) {
            Some(own) => !own.is_read_only_replica,
            None => member.role != Role::ReadOnlyReplica,
        }
    }

    fn other_voters(&self) -> impl Iterator<Item = &NodeName> {
        self.plan.members.iter().filter(|m| m.node != self.member.node && self.is_voter(m)).map(|m| &m.node)
    }

    /// A node's own gossip entry, if it is recent.
    fn own_entry(&self, node: &NodeName) -> Option<&MemberEntry> {
        self.observed.watch.node(node)?.own(self.now)
    }

    fn reports_itself_leader(&self, node: &NodeName) -> bool {
        self.own_entry(node).is_some_and(|entry| entry.state == NodeState::Leader)
    }

    /// Whether the node's last measured replication lag and index lag are both within the limit.
    fn has_caught_up(&self, node: &NodeName) -> bool {
        let max_delay = self.observed.policy.max_replication_delay;
        let last_refresh = self.observed.watch.node(node).and_then(|track| track.refreshes.back());
        let delay = last_refresh.and_then(|refresh| refresh.delay);
        delay.is_some_and(|delay| delay.replication.within(max_delay) && delay.index.within(max_delay))
    }

    fn is_up(&self, voter: &NodeName) -> bool {
        let Some(entry) = self.own_entry(voter) else { return false };
        if entry.state == NodeState::Follower {
            return self.has_caught_up(voter);
        }

        // In a cluster of two, the other voter cannot be the leader while the current node is down.
        entry.state == NodeState::Leader || self.may_lose_its_quorum()
    }

    /// Whether the cluster has too few voters to keep a quorum without one, and the request accepts downtime.
    fn may_lose_its_quorum(&self) -> bool {
        let accepts_downtime = self.state.request.as_ref().is_some_and(|request| request.accept_downtime == Some(true));
        self.plan.voters.0 < 3 && accepts_downtime
    }

    fn seen(&self) -> Option<&InstanceSeen> {
        self.observed.instances.get(&self.member.instance)
    }

    fn is_in_state(&self, state: InstanceState) -> Result<(), String> {
        let found = self.seen().map(|seen| seen.instance.state);
        ensure(found == Some(state), format!("{} is not {state}", self.member.instance))
    }
}

/// Exactly one other voter reports that it is the leader, and the others are in the same epoch.
fn another_voter_leads(input: &AuditInput<'_>) -> Result<(), String> {
    let node_entry = input.own_entry(&input.member.node);
    let node_leads = node_entry.is_some_and(|entry| matches!(entry.state, NodeState::Leader | NodeState::PreLeader));
    if input.may_lose_its_quorum() {
        // The leader must still resign first, unless it is the only voter.
        return ensure(!node_leads || input.plan.voters.0 == 1, "the node is the leader");
    }
    ensure(!node_leads, "the node is the leader, or is about to become it")?;

    let others: Vec<&MemberEntry> = input.other_voters().filter_map(|node| input.own_entry(node)).collect();
    let leader_epochs: Vec<i32> =
        others.iter().filter(|voter| voter.state == NodeState::Leader).map(|leader| leader.epoch).collect();
    match leader_epochs[..] {
        [epoch] => {
            ensure(others.iter().all(|voter| voter.epoch == epoch), "another voter is not in the leader's epoch")
        }
        [] => Err("no other voter is the leader".into()),
        [_, _, ..] => Err("several voters report that they are the leader".into()),
    }
}

/// Every other voter has recently reported that it is either the leader or a caught-up follower. Together, those voters
/// form a majority.
fn every_other_voter_is_up(input: &AuditInput<'_>) -> Result<(), String> {
    if !input.is_voter(input.member) {
        return Ok(());
    }

    let up = input.other_voters().filter(|voter| input.is_up(voter)).count();
    let voters = input.plan.voters.0 as usize;
    ensure(up + 1 == voters, format!("{up} of {} other voters are up", voters.saturating_sub(1)))?;
    ensure(up > voters / 2 || input.may_lose_its_quorum(), format!("{up} of {voters} voters are not a majority"))
}

fn node_is_leader(input: &AuditInput<'_>) -> Result<(), String> {
    let node_leads = input.reports_itself_leader(&input.member.node);
    let another_leads = input.other_voters().any(|voter| input.reports_itself_leader(voter));
    ensure(node_leads && !another_leads, "the node is not the leader, or another node also reports that it is")
}

/// The instance's description is recent. An older one may no longer be true.
fn is_described(input: &AuditInput<'_>) -> Result<(), String> {
    let is_fresh = input.seen().is_some_and(|seen| input.now.since(seen.at) <= TAG_MAX_AGE);
    ensure(is_fresh, format!("{} has not been described recently", input.member.instance))
}

fn carries_our_tag(input: &AuditInput<'_>) -> Result<(), String> {
    if !input.observed.policy.fence {
        return Ok(());
    }
    is_described(input)?;

    let tag = input.seen().and_then(|seen| seen.instance.fence());
    let is_ours = tag.is_some_and(|tag| is_fence_of(tag, input.observed.update));
    ensure(is_ours, format!("{} does not have this update's tag", input.member.instance))
}

/// A member's instance has no fencing tag, unless it belongs to this update or an operator declared it stale.
fn ensure_no_other_tag(input: &AuditInput<'_>, member: &PlannedMember) -> Result<(), String> {
    let seen = input.observed.instances.get(&member.instance);
    let Some(tag) = seen.and_then(|seen| seen.instance.fence()) else { return Ok(()) };

    let is_ours = is_fence_of(tag, input.observed.update);
    let is_stale = member.stale_fence.as_deref() == Some(tag);
    ensure(is_ours || is_stale, format!("{} has another update's tag", member.instance))
}

fn carries_no_other_tag(input: &AuditInput<'_>) -> Result<(), String> {
    if !input.observed.policy.fence {
        return Ok(());
    }
    ensure_no_other_tag(input, input.member)
}

fn no_other_update_is_running(input: &AuditInput<'_>) -> Result<(), String> {
    for member in &input.plan.members {
        ensure_no_other_tag(input, member)?;
    }
    Ok(())
}

/// The node can be restored with its original type, which is known to start. A second stop is allowed only as part of
/// such a restoration.
fn can_be_restored(input: &AuditInput<'_>) -> Result<(), String> {
    ensure(input.state.broken.is_none(), "the update's history is invalid")?;
    if input.current.step == Step::Task {
        // A task neither changes the type nor stops the instance.
        return ensure(input.current.started_type.is_none(), "the node's task has already run");
    }

    let ends_with_old_type = input.current.return_types.last() == Some(&input.current.old_type);
    ensure(
        ends_with_old_type && input.current.step == Step::Stopping,
        "the intent does not list the original type as the last fallback",
    )?;

    let is_first_stop = input.current.started_type.is_none();
    let is_abandoned =
        input.state.cancelled.is_some() || input.state.rollback.is_some() || input.state.failure.is_some();
    ensure(is_first_stop || is_abandoned, "a second stop requires a cancellation, rollback or failure")
}

fn priority_is_known(input: &AuditInput<'_>) -> Result<(), String> {
    let Some(&Call::SetPriority { priority, .. }) = input.call else { return Ok(()) };
    let known = input.current.lowered.is_some_and(|l| l.to == priority || l.original == priority);
    ensure(known, format!("priority {priority} is neither the lowered nor the original one"))
}

fn type_is_named(input: &AuditInput<'_>) -> Result<(), String> {
    let Some(Call::ModifyType { to, .. }) = input.call else { return Ok(()) };
    ensure(input.current.return_types.contains(to), format!("the stop intent does not list {to}"))
}

fn instance_is_stopped(input: &AuditInput<'_>) -> Result<(), String> {
    input.is_in_state(InstanceState::Stopped)
}

fn instance_is_running(input: &AuditInput<'_>) -> Result<(), String> {
    input.is_in_state(InstanceState::Running)
}

fn tag_matches_intent(input: &AuditInput<'_>) -> Result<(), String> {
    let is_requested = if let Some(Call::Untag { value, .. }) = input.call {
        let to_remove = input.current.fence.as_ref().and_then(|fence| fence.remove.as_ref());
        to_remove == Some(value) && is_fence_of(value, input.observed.update) && !input.current.step.out_of_service()
    } else if let (Some(Call::Tag { value, .. }), Warrant::Intent(revision)) = (input.call, input.warrant) {
        let value = FenceValue::parse(value);
        let matches_intent = value.update == Some(input.observed.update) && value.revision == Some(revision);
        input.current.step == Step::Tagging && input.observed.policy.fence && matches_intent
    } else {
        false
    };
    ensure(is_requested, "the intent does not request this tag or its removal")
}

fn a_reboot_is_allowed(input: &AuditInput<'_>) -> Result<(), String> {
    let is_allowed = input.state.request.as_ref().and_then(|r| r.on_silent_node) == Some(OnSilentNode::Reboot);
    ensure(is_allowed && input.current.step == Step::Rebooting, "the request does not allow a reboot")
}

/// The node has been unresponsive for the whole timeout while other nodes responded, and none of those nodes reports it
/// as alive. This rules out a problem with this worker's own connection.
fn node_is_unresponsive(input: &AuditInput<'_>) -> Result<(), String> {
    let watch = input.observed.watch;
    let node = &input.member.node;
    ensure(input.own_entry(node).is_none(), "the node is responding")?;

    let unresponsive_for = watch.silent_for(node, input.now);
    ensure(
        unresponsive_for >= input.observed.policy.first_answer_timeout,
        format!("the node has been unresponsive for only {} s while others responded", unresponsive_for.as_secs()),
    )?;

    let peers = watch.nodes().filter(|(name, _)| *name != node);
    let peer_views: Vec<_> = peers.filter_map(|(_, track)| track.fresh_view(input.now)).collect();
    ensure(!peer_views.is_empty() || input.plan.members.len() == 1, "no other node is responding either")?;

    let mut entries = peer_views.iter().flat_map(|view| &view.members);
    let is_reported_alive = entries.any(|entry| entry.is_alive && entry.address == input.member.address);
    ensure(!is_reported_alive, "another member reports the node as alive")
}

/// A recovery start is allowed: the event store is unavailable, and the latest stop intent authorizes starting the
/// instance unchanged.
fn recovery_start_is_allowed(input: &AuditInput<'_>) -> Result<(), String> {
    let observed = input.observed;
    let is_start = matches!(input.call, Some(Call::StartInstance { .. }));
    ensure(is_start, "a recovery start can only start an instance unchanged")?;

    let is_of_latest_stop =
        input.current.recovery_start.is_some_and(|stop| input.warrant == Warrant::RecoveryStart(stop));
    ensure(is_of_latest_stop, "the recovery start does not refer to the latest stop")?;
    ensure(!observed.recovery_start_spent, "the node has already recovered since its stop")?;

    let has_lasted = |since: Option<Moment>, needed| since.is_some_and(|since| input.now.since(since) >= needed);
    let is_leaderless =
        has_lasted(observed.store.away_since, RECOVERY_START_AFTER) && observed.store.leader_reported == Some(false);
    let appends_fail = has_lasted(observed.appends_fail_since, RECOVERY_START_AFTER_APPENDS_FAIL);
    ensure(
        is_leaderless || appends_fail,
        "the event store may have a leader, or has not been unavailable for long enough",
    )
}

/// Audits a stop against `reserved`: the capacity reservations that EC2 reported, with the time of that report. A node
/// that failed to rejoin with its new type may be stopped again to restore it, even if no reservation is free.
pub fn audit_capacity(
    action: &Action,
    state: &State,
    reserved: Option<(Moment, &[Reservation])>,
    now: Moment,
) -> Result<(), Vec<Violation>> {
    let Some(current) = &state.current else { return Ok(()) };
    let is_first_stop = matches!(action.call, Call::StopInstance { .. }) && current.started_type.is_none();
    if !is_first_stop {
        return Ok(());
    }

    let zone = state.member(&current.node).and_then(|member| member.zone.as_ref());
    let reservations = match reserved {
        Some((reported_at, reservations)) if now.since(reported_at) <= CAPACITY_MAX_AGE => reservations,
        Some(_) | None => &[],
    };
    let has_free_reservation = |instance_type: &InstanceType| {
        reservations.iter().any(|r| r.is_free && r.instance_type == *instance_type && r.zone.as_ref() == zone)
    };

    let target_type = current.return_types.first();
    let mut violations = Vec::new();
    for needed in [target_type, Some(&current.old_type)].into_iter().flatten() {
        if !has_free_reservation(needed) {
            violations.push(Violation { rule: "S6", found: format!("no capacity reservation is free for {needed}") });
        }
    }
    if violations.is_empty() { Ok(()) } else { Err(violations) }
}
