//! Holds capacity, where the request asks for that: no node is taken, nor stopped, before EC2 has reserved a place for the type that it is to have,
//! and one for the type that it has. Once its turn is over both are cancelled, before the next node is taken and before the update ends.
//!
//! Each call is announced by a fact. If the worker dies, the next one finds the reservations by their tags.

use std::time::Duration;

use tokio::time::timeout;

use super::Driver;
use super::reservations::{Availability, SHOWN_WITHIN};
use crate::domain::ec2::in_its_words;
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::time::Moment;
use crate::perform::ec2;
use crate::update::action::{Again, CallOutcome};
use crate::update::event::{CapacityReleaseRequested, CapacityReleased, CapacityRequested, Event, Evidence};
use crate::update::limits::{
    DELAY_CALLS_AFTER, EC2_CALL_TIMEOUT, LASTING, NODE_TIMEOUT, SETTLE_AFTER, TAKE_OVER_QUIET,
};
use crate::update::react::{Next, types_to_start};
use crate::update::state::{CAPACITY_NOT_HELD, CAPACITY_NOT_RELEASED, round_ms};
use crate::update::task::Task;

/// EC2 is asked again after this.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Rest before a place is asked for again that EC2 refused for want of capacity, or of a right.
const REFUSED_REST: Duration = Duration::from_secs(60);

/// The same where EC2 was only busy, so that no other type is asked for.
const BUSY_REST: Duration = Duration::from_secs(5);

/// What is held for a node that is not taken after all is given up after this.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// A reservation ends by itself so long after its node's time limit.
const OUTLIVES_BY: Duration = Duration::from_secs(2 * 3600);

/// The longest time limit of a node that a reservation is made for.
const LONGEST: Duration = Duration::from_secs(7 * 24 * 3600);

/// Rest before what was not cancelled is cancelled again. It grows with the tries.
const CANCELLED_AGAIN: Duration = Duration::from_secs(10);

/// After so many tries to cancel, a person is called.
const TRIES: u32 = 5;

/// Whether the facts answer a command, or tell of somebody else's change: they wait for nothing.
fn is_answer(facts: &[Event]) -> bool {
    let answers = |fact: &Event| {
        matches!(
            fact,
            Event::CommandRefused(_) | Event::UpdatePaused(_) | Event::UpdateResumed(_) | Event::ForeignChangeSeen(_)
        )
    };
    facts.iter().any(answers)
}

impl Driver {
    /// What is to be done now: `next`, once capacity is held for the node that it takes or stops, and given back where no node needs it.
    pub(super) async fn with_capacity_held(&mut self, next: Next) -> Next {
        if self.work.task != Some(Task::HoldCapacity) {
            return next;
        }
        self.reserve_what_was_announced().await;
        let mut facts = match next {
            Next::Record(facts) => facts,
            Next::Wait(_) if !self.capacity_is_needed() => return self.give_back().await.unwrap_or(next),
            Next::Wait(_) | Next::Act(_) | Next::Done(_) => return next,
        };
        let serves = self.state.in_hand.as_ref().is_none_or(|hand| hand.started_type.is_none());
        for fact in &mut facts {
            if let Event::NodeSelected(taken) = fact {
                let types = types_to_start(&self.state, &self.observed(), &taken.node, self.now()).unwrap_or_default();
                if let Err(next) = self.hold_capacity(&taken.node, &types).await {
                    return next;
                }
            } else if let Event::InstanceStopRequested(stop) = fact
                && serves
            {
                match self.hold_capacity(&stop.node, &stop.return_types).await {
                    // The place that is held is the first that is tried.
                    Ok(held) => stop.return_types.sort_by_key(|t| *t != held),
                    Err(next) => return next,
                }
            }
        }
        let ends = facts.iter().any(Event::ends_the_update);
        if ends || !self.capacity_is_needed() && !is_answer(&facts) {
            return self.give_back().await.unwrap_or(Next::Record(facts));
        }
        Next::Record(facts)
    }

    /// Whether a node is in hand, or was about to be taken a moment ago.
    fn capacity_is_needed(&self) -> bool {
        let wanted = self.reservations.wanted.is_some_and(|at| self.now().since(at) < KEPT_FOR);
        self.state.in_hand.is_some() || wanted
    }

    fn not_held(&self, node: &NodeName, detail: String, delay: bool) -> Next {
        self.waits(Some(node), CAPACITY_NOT_HELD, detail, delay)
    }

    /// Holds a place for each type that the node may need: the one that it has is the last. Gives the one with which it is to be started, or what comes
    /// next until a place is free.
    async fn hold_capacity(&mut self, node: &NodeName, types: &[InstanceType]) -> Result<InstanceType, Next> {
        self.reservations.wanted = Some(self.now());
        if self.reservations.node.as_ref().is_some_and(|other| other != node)
            && let Some(next) = self.give_back().await
        {
            return Err(next);
        }
        self.look_at_reservations().await;
        let now = self.now();
        let waits = |detail, delay| Err(self.not_held(node, detail, delay));
        if self.reservations.fresh(now).is_none() {
            let trouble = self.reservations.trouble();
            let why = trouble.map(|why| format!(": {why}")).unwrap_or_default();
            return waits(format!("EC2 has yet to say what is reserved for {node}{why}"), trouble.is_some());
        }
        let Some((has, onwards)) = types.split_last() else {
            return waits(format!("EC2 has not described the instance of {node} yet"), false);
        };
        // The way back first: without it nothing else is wanted.
        let back = self.held_among(node, std::slice::from_ref(has), now)?;
        if onwards.is_empty() { Ok(back) } else { self.held_among(node, onwards, now) }
    }

    /// The first of these types for which a place is held, or what comes next until there is one. A type for which there is no place gives way to the
    /// next.
    fn held_among(&self, node: &NodeName, types: &[InstanceType], now: Moment) -> Result<InstanceType, Next> {
        let most = self.shared.commands.reserved_places(&self.cluster);
        let standing = |t: &InstanceType| self.reservations.standing(t, most, now);
        if let Some(held) = types.iter().find(|t| matches!(standing(t), Availability::Held)) {
            return Ok(held.clone());
        }
        let mut lacking = Vec::new();
        for t in types {
            match standing(t) {
                Availability::Held | Availability::Awaited => {
                    let detail = format!("a place for {node} as {t} is being reserved");
                    return Err(self.not_held(node, detail, false));
                }
                Availability::ToAsk => return Err(self.ask_for_a_place(node, t)),
                Availability::Lacking(why) => lacking.push(format!("none for {t}: {why}")),
            }
        }
        Err(self.capacity_lacks(node, &lacking.join("; ")))
    }

    fn ask_for_a_place(&self, node: &NodeName, t: &InstanceType) -> Next {
        let Some(member) = self.state.member(node) else {
            return self.not_held(node, format!("the plan does not know {node}"), true);
        };
        let places = self.reservations.places(t) + 1;
        let asked = CapacityRequested {
            node: node.clone(),
            attempt: places,
            instance: member.instance.clone(),
            instance_type: t.clone(),
            places,
            until: self.worker.clock.wall() + self.node_limit().unwrap_or(NODE_TIMEOUT).min(LONGEST) + OUTLIVES_BY,
            observed: self.said_by_ec2(format!("{} places are reserved for {t}, and none is free", places - 1)),
        };
        Next::Record(vec![asked.into()])
    }

    fn said_by_ec2(&self, what: String) -> Vec<Evidence> {
        let age = self.reservations.shown().map(|(at, _)| self.now().since(at).as_secs_f64());
        age.into_iter()
            .map(|age| Evidence { what: what.clone(), by: "ec2".into(), age_seconds: round_ms(age) })
            .collect()
    }

    /// There is no place, and the node goes on serving. People are told at once, and called where it lasts.
    fn capacity_lacks(&self, node: &NodeName, why: &str) -> Next {
        let found = format!("{node} is not stopped, since EC2 holds no place for it; {why}");
        if !self.has_lasted(CAPACITY_NOT_HELD, DELAY_CALLS_AFTER) {
            return self.not_held(node, found, true);
        }
        let id = self.update;
        let remedy = format!(
            "every node serves, and the update goes on by itself once there is capacity; or end it: esdb-rollout cancel {id}; then ask for another type, or \
             without held capacity"
        );
        self.parked(CAPACITY_NOT_HELD, found, remedy)
    }

    /// Makes the call that the last fact has announced, within its window, once.
    async fn reserve_what_was_announced(&mut self) {
        let Some(place) = self.reservations.take_place(self.now()) else { return };
        tracing::info!(instance = %place.instance, instance_type = %place.instance_type, "reserving a place");
        let (appears_within, refused) = match ec2(self.handle.fleet.reserve(&place)).await {
            CallOutcome::Accepted { .. } => (SETTLE_AFTER, None),
            CallOutcome::Unknown { .. } => (EC2_CALL_TIMEOUT + SHOWN_WITHIN, None),
            // That says nothing of the type.
            CallOutcome::Refused { again: Again::Soon, .. } => (BUSY_REST, None),
            CallOutcome::Refused { code, message, .. } => {
                let why = in_its_words(&code, &message);
                tracing::warn!(instance_type = %place.instance_type, why, "EC2 reserves no place");
                (Duration::ZERO, Some((why, self.now().after(REFUSED_REST))))
            }
        };
        self.reservations.came_of(&place, self.now().after(appears_within), refused);
    }

    /// Asks EC2 what is reserved, unless that was asked just now.
    async fn look_at_reservations(&mut self) {
        let now = self.now();
        if self.reservations.looked.as_ref().is_some_and(|(at, _)| now.since(*at) < LOOK_EVERY) {
            return;
        }
        let trouble = match timeout(EC2_CALL_TIMEOUT, self.handle.fleet.reserved(self.update)).await {
            Ok(Ok(there)) => {
                self.reservations.show(now, there);
                None
            }
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some("it does not answer".into()),
        };
        self.reservations.looked = Some((now, trouble));
    }

    /// What comes next until nothing is reserved any more. `None`: nothing is.
    async fn give_back(&mut self) -> Option<Next> {
        let node = self.reservations.node.clone()?;
        let waits = |this: &Self, detail, delay| Some(this.waits(Some(&node), CAPACITY_NOT_RELEASED, detail, delay));
        if self.holding.took_over_at().is_some_and(|at| self.now().since(at) < TAKE_OVER_QUIET) {
            return waits(self, "a call that the worker before this one made may still take effect".into(), false);
        }
        self.look_at_reservations().await;
        let now = self.now();
        let attempt = self.reservations.release.map_or(0, |(_, attempt, _)| attempt);
        if self.reservations.are_gone(now) {
            let observed = self.said_by_ec2("nothing is reserved".into());
            return Some(Next::Record(vec![CapacityReleased { node, attempt: attempt.max(1), observed }.into()]));
        }
        let refused = match self.reservations.take_release() {
            Some(until) => self.cancel_all(until).await,
            None => None,
        };
        let left = self.reservations.left();
        let waited = self.reservations.release.map(|(_, _, seen)| now.since(seen));
        if !left.is_empty() && waited.is_none_or(|waited| waited >= CANCELLED_AGAIN * attempt.min(30)) {
            let ids: Vec<&str> = left.iter().map(|reservation| reservation.id.as_str()).collect();
            let ids = ids.join(", ");
            if attempt >= TRIES && self.state.parked.is_none() {
                let found = format!("what is reserved for {node} could not be cancelled, and costs money: {ids}");
                let remedy = format!(
                    "every node serves, and the update goes on by itself once this is done, for each of them: aws ec2 cancel-capacity-reservation \
                     --capacity-reservation-id {}",
                    left[0].id
                );
                return Some(self.parked(CAPACITY_NOT_RELEASED, found, remedy));
            }
            let observed = self.said_by_ec2(format!("reserved: {ids}"));
            let release = CapacityReleaseRequested { node, attempt: attempt + 1, observed };
            return Some(Next::Record(vec![release.into()]));
        }
        let trouble = refused.as_deref().or(self.reservations.trouble());
        let why = trouble.map(|why| format!(": {why}")).unwrap_or_default();
        let lasts = !why.is_empty() || waited.is_some_and(|waited| waited > LASTING);
        waits(self, format!("what was reserved for {node} is being cancelled{why}"), lasts)
    }

    /// Cancels all that is there, unless that takes too long. Gives what went wrong.
    async fn cancel_all(&mut self, until: Moment) -> Option<String> {
        let mut trouble = None;
        for reservation in self.reservations.left() {
            if self.now() > until {
                return Some("EC2 is slow".into());
            }
            match ec2(self.handle.fleet.cancel_reservation(&reservation.id)).await {
                CallOutcome::Accepted { .. } => {
                    tracing::info!(reservation = reservation.id, "cancelled");
                    self.reservations.cancelled(&reservation);
                }
                CallOutcome::Refused { message, .. } | CallOutcome::Unknown { message } => trouble = Some(message),
            }
        }
        trouble
    }
}
