//! The last look at a call, just before it is made. It shares nothing with [`super::safety`] but the data: whoever errs there is stopped here.
//!
//! It is short on purpose. For a stop it asks:
//!
//! 1. This worker holds the update, and the stop is its newest intent, still within its window (S4).
//! 2. The instance is the one that the plan names, and this worker does not run on it (S5, S9).
//! 3. Every other voter is up, and one of them leads (S2, S3).
//! 4. The instance carries this update's tag, and no other update's (S9).
//! 5. The intent names the old type, so that the node can come back with it (S6).
//!
//! 6. Where capacity is held, a place is free for the type that it is to have, and one for the type that it has (S6).
//!
//! A call that brings a node back needs no quorum.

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

/// What was said longer ago than this of an instance's tag proves nothing.
const FENCE_LOOK: Duration = Duration::from_secs(5);

/// The same of a place that was free: whoever launches an instance may have taken it.
const CAPACITY_LOOK: Duration = Duration::from_secs(8);

/// A rule that the action would break.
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

/// A rule: `Err` with what speaks against the call.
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

/// Everything that a rule may look at.
struct LastLook<'a> {
    warrant: Warrant,
    /// `None`: the start of a task.
    call: Option<&'a Call>,
    state: &'a State,
    plan: &'a UpdatePlanned,
    hand: &'a InHand,
    /// The node in hand, as planned.
    member: &'a PlannedMember,
    observed: &'a Observed<'a>,
    now: Moment,
}

/// Judges an action. `Err` with every rule that it would break.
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

/// Judges the start of a reboot, command or scavenge. It may take the node out of service, so the rules of a stop apply.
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
        return Err(vec![Violation { rule: "S5", found: format!("{node} is not the node in hand") }]);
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
    ensure(mine && look.state.end.is_none(), "this worker does not hold the update, or it has ended")
}

/// The call follows its intent within seconds, once: the append of the intent is what tells two workers apart.
fn is_the_newest_intent(look: &LastLook<'_>) -> Result<(), String> {
    let newest = look.hand.intent.as_ref().map(|open| open.revision);
    let mine = look.observed.intent.filter(|i| Some(i.revision) == newest);
    let Some(mine) = mine.filter(|i| look.warrant == Warrant::Intent(i.revision)) else {
        return Err("it is not the newest intent, or another worker's".into());
    };
    ensure(mine.called.is_none(), "its call was made already")?;
    ensure(mine.acknowledged.is_some(), "the store has not acknowledged the intent")?;
    let age = look.now.since(mine.first_sent);
    ensure(age <= ACT_WINDOW, format!("the intent is {:.1} s old", age.as_secs_f64()))?;
    // A call of the worker before may still be under way; only the return of the node in hand does not wait for it.
    let returns = matches!(look.call, Some(Call::ModifyType { .. } | Call::StartInstance { .. }));
    let is_quiet = look.observed.took_over_at.is_none_or(|at| look.now.since(at) >= TAKE_OVER_QUIET);
    ensure(returns || is_quiet, "the update was taken over a moment ago")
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
    ensure(named && planned.count() == 1, format!("the call is not about {} alone", look.member.node))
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

    /// What a node says of itself now.
    fn own(&self, node: &NodeName) -> Option<&MemberEntry> {
        self.observed.watch.node(node)?.own(self.now)
    }

    /// Whether the cluster has fewer voters than a majority can spare one of, and the request accepts that it takes no writes for a while.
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

/// Exactly one of them says that it leads, and the others say that they follow, in the same epoch.
fn another_voter_leads(look: &LastLook<'_>) -> Result<(), String> {
    let own = look.own(&look.member.node);
    let leads = own.is_some_and(|own| matches!(own.state, NodeState::Leader | NodeState::PreLeader));
    if look.may_lose_its_quorum() {
        // The one that leads is made to resign first, where there is another.
        return ensure(!leads || look.plan.voters.0 == 1, "it leads");
    }
    ensure(!leads, "it leads, or is about to")?;
    let voters: Vec<&MemberEntry> = look.other_voters().filter_map(|node| look.own(node)).collect();
    let leaders: Vec<i32> = voters.iter().filter(|own| own.state == NodeState::Leader).map(|own| own.epoch).collect();
    match leaders[..] {
        [epoch] => ensure(voters.iter().all(|own| own.epoch == epoch), "another voter does not follow in its epoch"),
        [] => Err("no other voter leads".into()),
        [_, _, ..] => Err("several voters say that they lead".into()),
    }
}

/// By their own, fresh words they lead, or follow and have caught up. Together they are a majority.
fn every_other_voter_is_up(look: &LastLook<'_>) -> Result<(), String> {
    let max_delay = look.observed.policy.max_replication_delay;
    let has_caught_up = |node: &NodeName| {
        let delay = look.observed.watch.node(node).and_then(|track| track.refreshes.back()?.delay);
        delay.is_some_and(|delay| delay.replication.within(max_delay) && delay.index.within(max_delay))
    };
    let is_up = |node: &NodeName| {
        // With the node in hand down, the other one of two has nobody to lead.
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
    ensure(up > voters / 2 || look.may_lose_its_quorum(), format!("{up} of {voters} voters are no majority"))
}

fn it_leads(look: &LastLook<'_>) -> Result<(), String> {
    let leads = look.own(&look.member.node).is_some_and(|own| own.state == NodeState::Leader);
    let others = look.other_voters().any(|node| look.own(node).is_some_and(|own| own.state == NodeState::Leader));
    ensure(leads && !others, "it does not lead, or another says so as well")
}

/// EC2 says of an instance what was true a while ago.
fn is_described(look: &LastLook<'_>) -> Result<(), String> {
    let is_fresh = look.seen().is_some_and(|seen| look.now.since(seen.at) <= FENCE_LOOK);
    ensure(is_fresh, format!("{} has not been described for a while", look.member.instance))
}

fn carries_our_tag(look: &LastLook<'_>) -> Result<(), String> {
    if !look.observed.policy.fence {
        return Ok(());
    }
    is_described(look)?;
    let tag = look.seen().and_then(|seen| seen.instance.fence());
    let ours = tag.is_some_and(|tag| is_fence_of(tag, look.observed.update));
    ensure(ours, format!("{} does not carry this update's tag", look.member.instance))
}

/// The tag on a member's instance that is neither this update's nor one that a person took for left behind.
fn anothers_tag<'a>(look: &'a LastLook<'_>, member: &PlannedMember) -> Option<&'a str> {
    let tag = look.observed.instances.get(&member.instance)?.instance.fence()?;
    (!is_fence_of(tag, look.observed.update) && member.stale_fence.as_deref() != Some(tag)).then_some(tag)
}

fn carries_no_other_tag(look: &LastLook<'_>) -> Result<(), String> {
    let another = anothers_tag(look, look.member).filter(|_| look.observed.policy.fence);
    ensure(another.is_none(), format!("{} carries another's tag", look.member.instance))
}

fn nobody_else_is_at_work(look: &LastLook<'_>) -> Result<(), String> {
    let another = look.plan.members.iter().find(|member| anothers_tag(look, member).is_some());
    let on = another.map_or(String::new(), |member| format!("{} carries another's tag", member.instance));
    ensure(another.is_none(), on)
}

/// The type that it had surely starts. One that was stopped before is stopped again only to be as it was.
fn can_come_back(look: &LastLook<'_>) -> Result<(), String> {
    ensure(look.state.broken.is_none(), "the history cannot be trusted")?;
    if look.hand.has_a_task() {
        // It keeps its type, and its instance runs on.
        return ensure(look.hand.started_type.is_none(), "it had its task done");
    }
    let names_it = look.hand.return_types.last() == Some(&look.hand.old_type);
    ensure(
        names_it && look.hand.step == Step::Stopping,
        "the intent does not name the old type as the last to return with",
    )?;
    let is_unwanted = look.state.cancelled.is_some() || look.state.rollback.is_some() || look.state.failure.is_some();
    ensure(look.hand.started_type.is_none() || is_unwanted, "nobody wants it as it was")
}

fn priority_is_known(look: &LastLook<'_>) -> Result<(), String> {
    let Some(&Call::SetPriority { priority, .. }) = look.call else { return Ok(()) };
    let known = look.hand.lowered.is_some_and(|l| l.to == priority || l.original == priority);
    ensure(known, format!("priority {priority} is neither the lowered nor the original one"))
}

fn type_is_named(look: &LastLook<'_>) -> Result<(), String> {
    let Some(Call::ModifyType { to, .. }) = look.call else { return Ok(()) };
    ensure(look.hand.return_types.contains(to), format!("the intent to stop it does not name {to}"))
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
        // The cluster's name may follow.
        let by_this_intent = format!("{}@{revision}", look.observed.update);
        let says_so = value.split(' ').next() == Some(&by_this_intent);
        look.hand.step == Step::Tagging && look.observed.policy.fence && says_so
    } else {
        false
    };
    ensure(asked_for, "the intent does not ask for this tag, or for its removal")
}

fn a_reboot_is_allowed(look: &LastLook<'_>) -> Result<(), String> {
    let asked = look.state.request.as_ref().and_then(|r| r.on_silent_node) == Some(OnSilentNode::Reboot);
    ensure(asked && look.hand.step == Step::Rebooting, "nobody allowed a reboot")
}

/// It has been silent for long while others answered, and none of them sees it alive: it is not just this worker that does not reach it.
fn it_is_silent(look: &LastLook<'_>) -> Result<(), String> {
    let (watch, node) = (look.observed.watch, &look.member.node);
    ensure(look.own(node).is_none(), "the node answers")?;
    let silent = watch.silent_for(node, look.now);
    let is_long = silent >= look.observed.policy.first_answer_timeout;
    ensure(is_long, format!("it has been silent for {} s while others answered", silent.as_secs()))?;
    let mut views =
        watch.nodes().filter(|(name, _)| *name != node).filter_map(|(_, t)| t.fresh_view(look.now)).peekable();
    ensure(views.peek().is_some() || look.plan.members.len() == 1, "no other node answers either")?;
    let is_alive = views.flat_map(|view| &view.members).any(|m| m.is_alive && m.address == look.member.address);
    ensure(!is_alive, "another member sees it alive")
}

/// The return ticket: the store is gone, and the last intent to stop the node is the right to start it as it is.
fn ticket_is_open(look: &LastLook<'_>) -> Result<(), String> {
    let observed = look.observed;
    let starts = matches!(look.call, Some(Call::StartInstance { .. }));
    ensure(starts, "a return ticket starts a node as it is, and does nothing else")?;
    let is_last = look.hand.ticket.is_some_and(|ticket| look.warrant == Warrant::ReturnTicket(ticket));
    ensure(is_last, "the ticket is not the last stop's")?;
    ensure(!observed.ticket_spent, "the node has been back since its stop")?;
    let lasts = |since: Option<Moment>, needed| since.is_some_and(|since| look.now.since(since) >= needed);
    let leaderless = lasts(observed.store.away_since, TICKET_AFTER) && observed.store.leader_reported == Some(false);
    let takes_nothing = lasts(observed.appends_fail_since, TICKET_AFTER_APPENDS_FAIL);
    ensure(leaderless || takes_nothing, "the store may have a leader, or has not been away for long enough")
}

/// Judges a stop where capacity is held, by what EC2 said of the reservations, and when. Whoever did not come back with the new type is stopped once more
/// to be as it was, whatever is free.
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
    let lacking = needed.filter(|t| !is_free(t)).map(|t| format!("no place is free for {t}"));
    let found: Vec<Violation> = lacking.map(|found| Violation { rule: "S6", found }).collect();
    if found.is_empty() { Ok(()) } else { Err(found) }
}

/// What a worker that does not hold the update knows of a node that is down while the store takes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stranded {
    /// For how long nothing could be written to the store, as far as this process knows.
    pub away_for: Duration,
    /// How often in a row EC2 said `stopped`.
    pub stopped_times: u32,
    /// For how long it has said so.
    pub stopped_for: Duration,
    /// Whether the store has a leader, asked just now, which takes nothing that this worker sends.
    pub leads: bool,
    /// Whether the instance carries the tag of another update.
    pub anothers: bool,
}

/// Judges a start by a worker that does not hold the update, while nothing can be written to the store: as it is, of the instance that the last stop
/// intent names, after a minute. Where the store leads, the holder may be at it, and is left a minute as well. The program's own workers do so by the
/// instance's tag, without the history.
pub fn audit_rescue(action: &Action, state: &State, scene: &Stranded) -> Result<(), Vec<Violation>> {
    let is_open = state.end.is_none() && state.broken.is_none();
    let hand = state.in_hand.as_ref().filter(|hand| is_open && hand.step.out_of_service());
    let start = hand.and_then(|hand| {
        let call = Call::StartInstance { instance: hand.instance.clone() };
        Some(Action { node: hand.node.clone(), call, warrant: Warrant::ReturnTicket(hand.ticket?) })
    });
    let is_left_alone = !scene.leads || scene.stopped_for >= TICKET_AFTER_APPENDS_FAIL;
    let rules = [
        ("S4", start.as_ref() == Some(action), "it is not the start of a node that this update left down"),
        ("S4", scene.away_for >= TICKET_AFTER_REPLACEMENT, "the store has not been away for a minute"),
        ("S4", is_left_alone, "the store may have a leader, and the node somebody who brings it back"),
        ("S9", !scene.anothers, "the instance carries another's tag"),
        ("S6", scene.stopped_times >= 2, "EC2 has not said twice that it is stopped"),
    ];
    let broken = rules.into_iter().filter(|(_, holds, _)| !holds);
    let found: Vec<Violation> = broken.map(|(rule, _, found)| Violation { rule, found: found.into() }).collect();
    if found.is_empty() { Ok(()) } else { Err(found) }
}
