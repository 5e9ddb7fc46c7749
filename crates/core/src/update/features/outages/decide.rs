//! Records the outages that the update did not cause.

use std::time::Duration;

use jiff::Timestamp;

use super::fold::Outage;
use super::watch::Observations;
use crate::domain::ids::NodeName;
use crate::domain::instance::InstanceState;
use crate::domain::owner::Owner;
use crate::domain::time::Moment;
use crate::event::{Event, MemberDown, MemberUp, QuorumLost, QuorumRestored};
use crate::update::{Decision, Inputs, Update};

/// A member is flapping if it goes down after this many outages have ended within [`FLAPS_WITHIN`].
const FLAPS: usize = 2;
const FLAPS_WITHIN: Duration = Duration::from_mins(15);

/// The outage of a flapping member ends after it has been up for this long.
const STABLE_AFTER: Duration = Duration::from_mins(5);

/// Orders instance states by their distance from running, so that each is recorded at most once in an outage.
fn rank(state: Option<InstanceState>) -> u8 {
    match state {
        Some(InstanceState::Stopping) => 1,
        Some(InstanceState::Stopped) => 2,
        Some(InstanceState::ShuttingDown) => 3,
        Some(InstanceState::Terminated) => 4,
        _ => 0,
    }
}

impl Update {
    /// Replaces a wait, or the end of the update, with the start or end of an outage that the stream lacks.
    pub(in crate::update) fn with_outage_records(
        &self,
        decision: Decision,
        inputs: &Inputs<'_>,
        now: Moment,
    ) -> Decision {
        let is_due = match &decision {
            // A failing append takes seconds, and would delay the start of a stopped node.
            Decision::Wait(_) => inputs.observed.store.away_since.is_none() && inputs.heartbeats_fail_since.is_none(),
            Decision::Record(entries) => entries.iter().any(Event::ends_the_update),
            _ => false,
        };
        if !is_due || self.state.plan.is_none() || self.state.end.is_some() {
            return decision;
        }
        // An alert about another cluster's nodes would advise starting instances that were retired.
        if matches!(inputs.owner, Owner::AnotherCluster(_)) {
            return decision;
        }

        let is_ending = matches!(decision, Decision::Record(_));
        let is_stable = |up_since| is_ending || now.since(up_since) >= STABLE_AFTER;
        let wall = |moment: Moment| in_milliseconds(inputs.observed.wall - now.since(moment));

        let mut unrecorded: Vec<Event> = Vec::new();
        for (node, observed) in inputs.signals.outages.subjects() {
            if let Some(until) = self.outage_end(node, observed, is_stable) {
                unrecorded.push(match node {
                    Some(node) => MemberUp { node: node.clone(), until: wall(until) }.into(),
                    None => QuorumRestored { until: wall(until) }.into(),
                });
            } else if let Some(start) = self.outage_start(node, observed, wall) {
                unrecorded.push(start);
            }
        }
        if unrecorded.is_empty() { decision } else { Decision::Record(unrecorded) }
    }

    /// When the recorded outage ended, if it has.
    fn outage_end(
        &self,
        node: Option<&NodeName>,
        observed: &Observations,
        is_stable: impl Fn(Moment) -> bool,
    ) -> Option<Moment> {
        let outage = self.open_outage(node)?;
        if outage.is_flapping {
            return observed.up_since.filter(|since| is_stable(*since));
        }
        match observed.periods.front() {
            Some(period) => period.until,
            // Another worker saw the start.
            None => observed.up_since,
        }
    }

    /// The start of the oldest observed outage, unless it is recorded with all that is known about it.
    fn outage_start(
        &self,
        node: Option<&NodeName>,
        observed: &Observations,
        wall: impl Fn(Moment) -> Timestamp,
    ) -> Option<Event> {
        let period = observed.periods.front().filter(|period| period.is_confirmed)?;
        let (since, flapping) = match self.open_outage(node) {
            Some(open) if rank(period.instance_state) > rank(open.instance_state) => (open.since, open.is_flapping),
            Some(_) => return None,
            None => {
                let since = wall(period.since);
                (since, self.is_flapping_at(node, since))
            }
        };

        Some(match node {
            Some(node) => {
                MemberDown { node: node.clone(), since, instance_state: period.instance_state, flapping }.into()
            }
            None => QuorumLost { nodes: period.nodes.clone(), since, flapping }.into(),
        })
    }

    /// Whether an outage that starts at `since` counts as flapping.
    fn is_flapping_at(&self, node: Option<&NodeName>, since: Timestamp) -> bool {
        let ended_recently = |outage: &Outage| {
            outage.until.is_some_and(|until| since.duration_since(until).unsigned_abs() < FLAPS_WITHIN)
        };
        let recent = self.outages().iter().filter(|outage| outage.node.as_ref() == node && ended_recently(outage));
        let was_flapping = self.latest_outage(node).is_some_and(|last| last.is_flapping && ended_recently(last));
        recent.count() >= FLAPS || was_flapping
    }
}

/// Rounds like the timestamps of events.
fn in_milliseconds(at: Timestamp) -> Timestamp {
    Timestamp::from_millisecond(at.as_millisecond()).unwrap_or(at)
}
