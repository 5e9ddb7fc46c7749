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
use super::event::{OnSilentNode, PlannedMember, Role, UpdatePlanned};
use super::limits::{ACT_WINDOW, TAKE_OVER_QUIET, TICKET_AFTER, TICKET_AFTER_APPENDS_FAIL, TICKET_AFTER_REPLACEMENT};
use super::observed::{InstanceSeen, Observed};
use super::state::{InHand, State, Step};
use crate::domain::capacity::Reservation;
use crate::domain::cluster::{MemberEntry, NodeState};
use crate::domain::ids::{InstanceType, NodeName, Revision};
use crate::domain::instance::{InstanceState, is_fence_of};
use crate::domain::time::Moment;

/// The maximum age of a description that is used to verify an instance's tag.
const FENCE_LOOK: Duration = Duration::from_secs(5);

/// The maximum age of a description of a free capacity reservation. Any instance launch can consume it.
const CAPACITY_LOOK: Duration = Duration::from_secs(8);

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
type AuditRule = fn(&LastLook<'_>) -> Result<(), String>;

const BEFORE_A_STOP: &[(&str, AuditRule)] = &[
    ("S9", is_another_machine),
    ("S2", another_voter_leads),
    ("S3", every_other_voter_is_up),
    ("S9", carries_our_tag),
    ("S6", can_come_back),
];

const BEFORE_A_RESIGNATION: &[(&str, AuditRule)] = &[("S2", it_leads), ("S3", every_other_voter_is_up)];

const BEFORE_A_REBOOT: &[(&str, AuditRule)] =
    &[("S9", is_another_machine), ("S6", a_reboot_is_allowed), ("S6", it_runs), ("S6", it_is_silent)];

/// The inputs of the audit rules.
struct LastLook<'a> {
    warrant: Warrant,
    /// `None` when the start of a task is audited.
    call: Option<&'a Call>,
    state: &'a State,
    plan: &'a UpdatePlanned,
    hand: &'a InHand,
    /// The plan's entry for the current node.
    member: &'a PlannedMember,
    observed: &'a Observed<'a>,
    now: Moment,
}

/// Audits an action. Returns `Err` with every rule that it would violate.
pub fn audit(action: &Action, state: &State, observed: &Observed<'_>, now: Moment) -> Result<(), Vec<Violation>> {
    let by_warrant: &[(&str, AuditRule)] = match action.warrant {
        Warrant::Intent(_) => &[("S4", is_the_newest_intent)],
        Warrant::ReturnTicket(_) => &[("S4", ticket_is_open), ("S6", is_described), ("S9", carries_no_other_tag)],
    };
    let by_call: &[(&str, AuditRule)] = match action.call {
        Call::StopInstance { .. } => BEFORE_A_STOP,
        Call::Resign { .. } => BEFORE_A_RESIGNATION,
        Call::RebootInstance { .. } => BEFORE_A_REBOOT,
        Call::SetPriority { .. } => &[("S7", priority_is_known)],
        Call::ModifyType { .. } => &[("S6", type_is_named), ("S6", it_is_stopped)],
        Call::StartInstance { .. } => &[("S6", it_is_stopped)],
        Call::Tag { .. } => &[("S4", tag_is_asked_for), ("S9", is_described), ("S9", nobody_else_is_at_work)],
        Call::Untag { .. } => &[("S4", tag_is_asked_for)],
    };
    judge(&action.node, action.warrant, Some(&action.call), [by_warrant, by_call], state, observed, now)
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
    let rules: [&[(&str, AuditRule)]; 2] = [&[("S4", is_the_newest_intent)], BEFORE_A_STOP];
    judge(node, Warrant::Intent(intent), None, rules, state, observed, now)
}

fn judge(
    node: &NodeName,
    warrant: Warrant,
    call: Option<&Call>,
    rules: [&[(&'static str, AuditRule)]; 2],
    state: &State,
    observed: &Observed<'_>,
    now: Moment,
) -> Result<(), Vec<Violation>> {
    let hand = state.in_hand.as_ref().filter(|hand| hand.node == *node);
    let (Some(plan), Some(hand), Some(member)) = (&state.plan, hand, state.member(node)) else {
        return Err(vec![Violation { rule: "S5", found: format!("{node} is not the current node") }]);
    };
    let look = LastLook { warrant, call, state, plan, hand, member, observed, now };
    let of_all: &[(&str, AuditRule)] = &[("S4", holds_the_update), ("S5", is_the_planned_one)];
    let rules = of_all.iter().chain(rules.into_iter().flatten());
    let found: Vec<Violation> =
        rules.filter_map(|(rule, holds)| Some(Violation { rule, found: holds(&look).err()? })).collect();
    if found.is_empty() { Ok(()) } else { Err(found) }
}

fn ensure(holds: bool, found: impl Into<String>) -> Result<(), String> {
    if holds { Ok(()) } else { Err(found.into()) }
}

fn holds_the_update(look: &LastLook<'_>) -> Result<(), String> {
    let mine = look.state.holder.as_ref().is_some_and(|holder| holder.incarnation == look.observed.me);
    ensure(mine && look.state.end.is_none(), "this worker does not hold the lease, or the update has ended")
}

/// A call is made once, within seconds of its intent. The conditional append of the intent is what prevents two workers
/// from both acting.
fn is_the_newest_intent(look: &LastLook<'_>) -> Result<(), String> {
    let newest = look.hand.intent.as_ref().map(|open| open.revision);
    let mine = look.observed.intent.filter(|i| Some(i.revision) == newest);
    let Some(mine) = mine.filter(|i| look.warrant == Warrant::Intent(i.revision)) else {
        return Err("the intent is not the latest, or belongs to another worker".into());
    };
    ensure(mine.called.is_none(), "the intent's call has already been made")?;
    ensure(mine.acknowledged.is_some(), "the event store has not acknowledged the intent")?;
    let age = look.now.since(mine.first_sent);
    ensure(age <= ACT_WINDOW, format!("the intent is {:.1} s old", age.as_secs_f64()))?;
    // A call by the previous worker may still be in flight. Only the recovery of the current node does not wait for it.
    let returns = matches!(look.call, Some(Call::ModifyType { .. } | Call::StartInstance { .. }));
    let is_quiet = look.observed.took_over_at.is_none_or(|at| look.now.since(at) >= TAKE_OVER_QUIET);
    ensure(returns || is_quiet, "the update was taken over too recently")
}

fn is_the_planned_one(look: &LastLook<'_>) -> Result<(), String> {
    let named = look.call.is_none_or(|call| match call {
        Call::SetPriority { address, .. } | Call::Resign { address } => address == &look.member.address,
        Call::StopInstance { instance }
        | Call::ModifyType { instance, .. }
        | Call::StartInstance { instance }
        | Call::RebootInstance { instance }
        | Call::Tag { instance, .. }
        | Call::Untag { instance, .. } => instance == &look.member.instance,
    });
    let planned = look.plan.members.iter().filter(|m| m.instance == look.member.instance || m.node == look.member.node);
    ensure(named && planned.count() == 1, format!("the call does not target exactly {}", look.member.node))
}

fn is_another_machine(look: &LastLook<'_>) -> Result<(), String> {
    let own = look.observed.own_instance == Some(&look.member.instance);
    ensure(!own, format!("this worker runs on {}", look.member.instance))
}

impl LastLook<'_> {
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
    fn own(&self, node: &NodeName) -> Option<&MemberEntry> {
        self.observed.watch.node(node)?.own(self.now)
    }

    /// Whether the cluster has too few voters to keep a quorum without one, and the request accepts downtime.
    fn may_lose_its_quorum(&self) -> bool {
        self.plan.voters.0 < 3 && self.state.request.as_ref().is_some_and(|r| r.accept_downtime == Some(true))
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
fn another_voter_leads(look: &LastLook<'_>) -> Result<(), String> {
    let own = look.own(&look.member.node);
    let leads = own.is_some_and(|own| matches!(own.state, NodeState::Leader | NodeState::PreLeader));
    if look.may_lose_its_quorum() {
        // The leader must still resign first, unless it is the only voter.
        return ensure(!leads || look.plan.voters.0 == 1, "the node is the leader");
    }
    ensure(!leads, "the node is the leader, or is about to become it")?;
    let voters: Vec<&MemberEntry> = look.other_voters().filter_map(|node| look.own(node)).collect();
    let leaders: Vec<i32> = voters.iter().filter(|own| own.state == NodeState::Leader).map(|own| own.epoch).collect();
    match leaders[..] {
        [epoch] => ensure(voters.iter().all(|own| own.epoch == epoch), "another voter is not in the leader's epoch"),
        [] => Err("no other voter is the leader".into()),
        [_, _, ..] => Err("several voters report that they are the leader".into()),
    }
}

/// Every other voter has recently reported that it is the leader or a follower that has caught up, and together they
/// form a majority.
fn every_other_voter_is_up(look: &LastLook<'_>) -> Result<(), String> {
    let max_delay = look.observed.policy.max_replication_delay;
    let has_caught_up = |node: &NodeName| {
        let delay = look.observed.watch.node(node).and_then(|track| track.refreshes.back()?.delay);
        delay.is_some_and(|delay| delay.replication.within(max_delay) && delay.index.within(max_delay))
    };
    let is_up = |node: &NodeName| {
        // In a cluster of two, the other voter cannot be the leader while the current node is down.
        let is_enough = |own: &MemberEntry| match own.state == NodeState::Follower {
            true => has_caught_up(node),
            false => own.state == NodeState::Leader || look.may_lose_its_quorum(),
        };
        look.own(node).is_some_and(is_enough)
    };
    if !look.is_voter(look.member) {
        return Ok(());
    }
    let (up, voters) = (look.other_voters().filter(|node| is_up(node)).count(), look.plan.voters.0 as usize);
    ensure(up + 1 == voters, format!("{up} of {} other voters are up", voters.saturating_sub(1)))?;
    ensure(up > voters / 2 || look.may_lose_its_quorum(), format!("{up} of {voters} voters are not a majority"))
}

fn it_leads(look: &LastLook<'_>) -> Result<(), String> {
    let leads = look.own(&look.member.node).is_some_and(|own| own.state == NodeState::Leader);
    let others = look.other_voters().any(|node| look.own(node).is_some_and(|own| own.state == NodeState::Leader));
    ensure(leads && !others, "the node is not the leader, or another node also reports that it is")
}

/// The instance's description is recent. An older one may no longer be true.
fn is_described(look: &LastLook<'_>) -> Result<(), String> {
    let is_fresh = look.seen().is_some_and(|seen| look.now.since(seen.at) <= FENCE_LOOK);
    ensure(is_fresh, format!("{} has not been described recently", look.member.instance))
}

fn carries_our_tag(look: &LastLook<'_>) -> Result<(), String> {
    if !look.observed.policy.fence {
        return Ok(());
    }
    is_described(look)?;
    let tag = look.seen().and_then(|seen| seen.instance.fence());
    let ours = tag.is_some_and(|tag| is_fence_of(tag, look.observed.update));
    ensure(ours, format!("{} does not have this update's tag", look.member.instance))
}

/// The fencing tag on a member's instance, unless it belongs to this update or an operator declared it stale.
fn anothers_tag<'a>(look: &'a LastLook<'_>, member: &PlannedMember) -> Option<&'a str> {
    let tag = look.observed.instances.get(&member.instance)?.instance.fence()?;
    (!is_fence_of(tag, look.observed.update) && member.stale_fence.as_deref() != Some(tag)).then_some(tag)
}

fn carries_no_other_tag(look: &LastLook<'_>) -> Result<(), String> {
    let another = anothers_tag(look, look.member).filter(|_| look.observed.policy.fence);
    ensure(another.is_none(), format!("{} has another update's tag", look.member.instance))
}

fn nobody_else_is_at_work(look: &LastLook<'_>) -> Result<(), String> {
    let another = look.plan.members.iter().find(|member| anothers_tag(look, member).is_some());
    let on = another.map_or(String::new(), |member| format!("{} has another update's tag", member.instance));
    ensure(another.is_none(), on)
}

/// The node can be restored with its original type, which is known to start. A second stop is allowed only to restore
/// it.
fn can_come_back(look: &LastLook<'_>) -> Result<(), String> {
    ensure(look.state.broken.is_none(), "the update's history is invalid")?;
    if look.hand.has_a_task() {
        // A task neither changes the type nor stops the instance.
        return ensure(look.hand.started_type.is_none(), "the node's task has already run");
    }
    let names_it = look.hand.return_types.last() == Some(&look.hand.old_type);
    ensure(
        names_it && look.hand.step == Step::Stopping,
        "the intent does not list the original type as the last fallback",
    )?;
    let is_unwanted = look.state.cancelled.is_some() || look.state.rollback.is_some() || look.state.failure.is_some();
    ensure(
        look.hand.started_type.is_none() || is_unwanted,
        "a second stop requires a cancellation, rollback or failure",
    )
}

fn priority_is_known(look: &LastLook<'_>) -> Result<(), String> {
    let Some(&Call::SetPriority { priority, .. }) = look.call else { return Ok(()) };
    let known = look.hand.lowered.is_some_and(|l| l.to == priority || l.original == priority);
    ensure(known, format!("priority {priority} is neither the lowered nor the original one"))
}

fn type_is_named(look: &LastLook<'_>) -> Result<(), String> {
    let Some(Call::ModifyType { to, .. }) = look.call else { return Ok(()) };
    ensure(look.hand.return_types.contains(to), format!("the stop intent does not list {to}"))
}

fn it_is_stopped(look: &LastLook<'_>) -> Result<(), String> {
    look.is_in_state(InstanceState::Stopped)
}

fn it_runs(look: &LastLook<'_>) -> Result<(), String> {
    look.is_in_state(InstanceState::Running)
}

fn tag_is_asked_for(look: &LastLook<'_>) -> Result<(), String> {
    let asked_for = if let Some(Call::Untag { value, .. }) = look.call {
        let asked = look.hand.fence.as_ref().and_then(|fence| fence.remove.as_ref());
        asked == Some(value) && is_fence_of(value, look.observed.update) && !look.hand.step.out_of_service()
    } else if let (Some(Call::Tag { value, .. }), Warrant::Intent(revision)) = (look.call, look.warrant) {
        // The cluster name may follow this prefix.
        let by_this_intent = format!("{}@{revision}", look.observed.update);
        let says_so = value.split(' ').next() == Some(&by_this_intent);
        look.hand.step == Step::Tagging && look.observed.policy.fence && says_so
    } else {
        false
    };
    ensure(asked_for, "the intent does not request this tag or its removal")
}

fn a_reboot_is_allowed(look: &LastLook<'_>) -> Result<(), String> {
    let asked = look.state.request.as_ref().and_then(|r| r.on_silent_node) == Some(OnSilentNode::Reboot);
    ensure(asked && look.hand.step == Step::Rebooting, "the request does not allow a reboot")
}

/// The node has been unresponsive for the whole timeout while others responded, and none of them reports it alive. This
/// rules out a connection problem of this worker.
fn it_is_silent(look: &LastLook<'_>) -> Result<(), String> {
    let (watch, node) = (look.observed.watch, &look.member.node);
    ensure(look.own(node).is_none(), "the node is responding")?;
    let silent = watch.silent_for(node, look.now);
    let is_long = silent >= look.observed.policy.first_answer_timeout;
    ensure(is_long, format!("the node has been unresponsive for only {} s while others responded", silent.as_secs()))?;
    let mut views =
        watch.nodes().filter(|(name, _)| *name != node).filter_map(|(_, t)| t.fresh_view(look.now)).peekable();
    ensure(views.peek().is_some() || look.plan.members.len() == 1, "no other node is responding either")?;
    let is_alive = views.flat_map(|view| &view.members).any(|m| m.is_alive && m.address == look.member.address);
    ensure(!is_alive, "another member reports the node as alive")
}

/// A recovery start is allowed: the event store is unavailable, and the latest stop intent authorizes starting the
/// instance unchanged.
fn ticket_is_open(look: &LastLook<'_>) -> Result<(), String> {
    let observed = look.observed;
    let starts = matches!(look.call, Some(Call::StartInstance { .. }));
    ensure(starts, "a recovery start can only start an instance unchanged")?;
    let is_last = look.hand.ticket.is_some_and(|ticket| look.warrant == Warrant::ReturnTicket(ticket));
    ensure(is_last, "the recovery start does not refer to the latest stop")?;
    ensure(!observed.ticket_spent, "the node has already recovered since its stop")?;
    let lasts = |since: Option<Moment>, needed| since.is_some_and(|since| look.now.since(since) >= needed);
    let leaderless = lasts(observed.store.away_since, TICKET_AFTER) && observed.store.leader_reported == Some(false);
    let takes_nothing = lasts(observed.appends_fail_since, TICKET_AFTER_APPENDS_FAIL);
    ensure(
        leaderless || takes_nothing,
        "the event store may have a leader, or has not been unavailable for long enough",
    )
}

/// Audits a stop against the capacity reservations that EC2 reported, and the time of that report. A node that failed
/// to rejoin with its new type may be stopped again to restore it, even if no reservation is free.
pub fn audit_capacity(
    action: &Action,
    state: &State,
    reserved: Option<(Moment, &[Reservation])>,
    now: Moment,
) -> Result<(), Vec<Violation>> {
    let serves = state.in_hand.as_ref().filter(|hand| hand.started_type.is_none());
    let (Call::StopInstance { .. }, Some(hand)) = (&action.call, serves) else { return Ok(()) };
    let zone = state.member(&hand.node).and_then(|member| member.zone.as_ref());
    let fresh = reserved.filter(|(at, _)| now.since(*at) <= CAPACITY_LOOK).map_or(&[][..], |(_, there)| there);
    let is_free =
        |t: &&InstanceType| fresh.iter().any(|r| r.is_free && r.instance_type == **t && r.zone.as_ref() == zone);
    let needed = [hand.return_types.first(), Some(&hand.old_type)].into_iter().flatten();
    let lacking = needed.filter(|t| !is_free(t)).map(|t| format!("no capacity reservation is free for {t}"));
    let found: Vec<Violation> = lacking.map(|found| Violation { rule: "S6", found }).collect();
    if found.is_empty() { Ok(()) } else { Err(found) }
}

/// The observations of a worker without the lease about a node that is down while the event store accepts no writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stranded {
    /// How long the event store has not accepted writes, as far as this process knows.
    pub away_for: Duration,
    /// The number of consecutive descriptions in which the instance was `stopped`.
    pub stopped_times: u32,
    /// How long EC2 has reported it as `stopped`.
    pub stopped_for: Duration,
    /// Whether the event store currently reports a leader, although it accepts no writes from this worker.
    pub leads: bool,
    /// Whether the instance has another update's tag.
    pub anothers: bool,
}

/// Audits a recovery start by a worker that does not hold the lease. After the event store has accepted no writes for a
/// minute, that worker may start the instance of the latest stop intent, unchanged. If the store has a leader, the
/// lease holder may still be active, so the instance must also have been stopped for a minute.
///
/// The built-in workers do not use the history for this: they find the instance by its tag.
pub fn audit_rescue(action: &Action, state: &State, scene: &Stranded) -> Result<(), Vec<Violation>> {
    let is_open = state.end.is_none() && state.broken.is_none();
    let hand = state.in_hand.as_ref().filter(|hand| is_open && hand.step.out_of_service());
    let start = hand.and_then(|hand| {
        let call = Call::StartInstance { instance: hand.instance.clone() };
        Some(Action { node: hand.node.clone(), call, warrant: Warrant::ReturnTicket(hand.ticket?) })
    });
    let is_left_alone = !scene.leads || scene.stopped_for >= TICKET_AFTER_APPENDS_FAIL;
    let rules = [
        ("S4", start.as_ref() == Some(action), "the action is not the start of a node that this update stopped"),
        (
            "S4",
            scene.away_for >= TICKET_AFTER_REPLACEMENT,
            "the event store has been unavailable for less than a minute",
        ),
        ("S4", is_left_alone, "the event store may have a leader, so the lease holder may still recover the node"),
        ("S9", !scene.anothers, "the instance has another update's tag"),
        ("S6", scene.stopped_times >= 2, "EC2 has not confirmed twice that the instance is stopped"),
    ];
    let broken = rules.into_iter().filter(|(_, holds, _)| !holds);
    let found: Vec<Violation> = broken.map(|(rule, _, found)| Violation { rule, found: found.into() }).collect();
    if found.is_empty() { Ok(()) } else { Err(found) }
}
