//! The canary leader: its measurements and verdict, and the election and priority change that are in progress.

use std::collections::BTreeSet;

use jiff::Timestamp;

use crate::aggregate::fold::{Folded, IntentRecord};
use crate::aggregate::{
    CanaryFailed, CanaryReplaced, CanarySelected, CanaryStarted, ElectionPurpose, ElectionRequested, Extension,
    GateName, LeaderMeasured, Outcome, Update,
};
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::time::Moment;
use crate::update::event::{Event, NodeResult, PlannedMember, Role};
use crate::update::limits::CANARY_RESIGNATIONS_MAX;
use crate::update::state::State;

/// A voter that is tried as the leader.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Canary {
    pub selected: CanarySelected,
    /// The leader that the canary is compared with.
    pub baseline: Option<LeaderMeasured>,
    /// Present from when the canary leads, until the update makes it resign or is paused.
    pub started: Option<CanaryStarted>,
    /// The canary's measurement with the highest median.
    pub slowest: Option<LeaderMeasured>,
    /// The canary's last measurement, which may be provisional.
    pub latest: Option<LeaderMeasured>,
    pub measured_seconds: f64,
    /// Whether it has won the update's last election.
    pub is_elected: bool,
    /// When the last event that starts a measurement was written.
    pub measuring_since: Timestamp,
    pub has_passed: bool,
    pub failed: Option<CanaryFailed>,
    pub replaced: Option<CanaryReplaced>,
    /// The leadership that a pause has interrupted, until the canary is watched again or an election starts.
    pub(super) interrupted: Option<CanaryStarted>,
    /// When this process first saw the last event that starts a measurement.
    pub(super) measuring_seen: Moment,
    pub(super) failed_at: Timestamp,
    /// How the write gap limit was violated while the canary led.
    pub(in crate::aggregate) violation: Option<String>,
}

/// A resignation without a recorded outcome.
#[derive(Clone, Debug)]
pub(in crate::aggregate) struct Election {
    pub intent: IntentRecord,
    pub requested: ElectionRequested,
}

/// A priority that may differ from the original one.
#[derive(Clone, Debug)]
pub(in crate::aggregate) struct PriorityChange {
    pub node: NodeName,
    pub original: i32,
    /// The latest intent, and its priority.
    pub intent: IntentRecord,
    pub priority: i32,
    /// Every priority that was requested for an election.
    pub requested: BTreeSet<i32>,
    /// How often the original priority has been requested since.
    pub restorations: u32,
}

#[derive(Clone, Debug, Default)]
pub(in crate::aggregate) struct CanaryState {
    pub latest: Option<Canary>,
    pub priority: Option<PriorityChange>,
    pub election: Option<Election>,
    /// The last resignation's intent.
    pub last_election: Option<IntentRecord>,
    /// The consecutive resignations with one purpose.
    resignations: Option<(ElectionPurpose, u32)>,
    passed: BTreeSet<InstanceType>,
}

impl CanaryState {
    /// Folds one event. `state` must already include it.
    pub fn evolve(&mut self, folded: Folded<'_>, state: &State, retried: Option<GateName>) {
        if retried == Some(GateName::Canary) {
            self.resignations = None;
        }
        // A retry of an update that is on hold clears its failure.
        self.latest.take_if(|canary| canary.failed.is_some() && state.failure.is_none());
        self.evolve_election(folded);
        let (at, seen) = (folded.recorded.at, folded.recorded.seen);
        if let Some(Extension::CanarySelected(selected)) = folded.extension {
            self.resignations = None;
            self.latest = Some(Canary {
                selected: selected.clone(),
                baseline: None,
                started: None,
                interrupted: None,
                slowest: None,
                latest: None,
                measured_seconds: 0.0,
                is_elected: false,
                measuring_since: at,
                has_passed: false,
                failed: None,
                replaced: None,
                measuring_seen: seen,
                failed_at: at,
                violation: None,
            });
        }
        let Some(canary) = &mut self.latest else { return };
        match (folded.event, folded.extension) {
            (Some(Event::WritesProbed(probed)), _) if canary.started.is_some() => {
                canary.violation = probed.too_much().or(canary.violation.take());
            }
            (_, Some(Extension::LeaderMeasured(measured))) if measured.provisional => {
                canary.latest = Some(measured.clone())
            }
            (_, Some(Extension::LeaderMeasured(measured))) => {
                (canary.measuring_since, canary.measuring_seen) = (at, seen);
                canary.add(measured);
            }
            (Some(Event::UpdatePaused(_)), _) if canary.is_undecided() && canary.started.is_some() => {
                (canary.interrupted, canary.is_elected) = (canary.started.take(), true);
            }
            (_, Some(Extension::CanaryStarted(started))) => {
                if canary.interrupted.take().as_ref() != Some(started) {
                    canary.start_over();
                }
                (canary.measuring_since, canary.measuring_seen) = (at, seen);
                (canary.started, self.resignations) = (Some(started.clone()), None);
            }
            (_, Some(Extension::ElectionRequested(e))) if e.purpose != ElectionPurpose::Recovery => {
                canary.baseline.take_if(|_| e.purpose == ElectionPurpose::Baseline);
                canary.start_over();
            }
            (_, Some(Extension::ElectionEnded(ended))) => canary.is_elected = ended.node == canary.selected.node,
            (_, Some(Extension::CanaryPassed(_))) => {
                canary.has_passed = true;
                self.passed.insert(canary.selected.instance_type.clone());
            }
            (_, Some(Extension::CanaryFailed(failed))) => {
                (canary.failed, canary.failed_at) = (Some(failed.clone()), at);
            }
            (_, Some(Extension::CanaryReplaced(replaced))) => canary.replaced = Some(replaced.clone()),
            _ => {}
        }
    }

    fn evolve_election(&mut self, folded: Folded<'_>) {
        let intent = folded.intent_record();
        match folded.extension {
            Some(Extension::ElectionPriorityRequested(e)) => {
                let (mut requested, mut restorations) =
                    self.priority.take().map(|change| (change.requested, change.restorations)).unwrap_or_default();
                if e.priority == e.original {
                    restorations = restorations.saturating_add(1);
                } else {
                    requested.insert(e.priority);
                    restorations = 0;
                }
                let (node, original, priority) = (e.node.clone(), e.original, e.priority);
                self.priority = Some(PriorityChange { node, original, intent, priority, requested, restorations });
            }
            Some(Extension::ElectionPriorityRestored(_)) => self.priority = None,
            Some(Extension::ElectionRequested(requested)) => {
                self.election = Some(Election { intent, requested: requested.clone() });
                self.last_election = Some(intent);
            }
            Some(Extension::ElectionEnded(ended)) => {
                if let Some(Election { requested, .. }) = self.election.take()
                    && ended.outcome != Outcome::NotStarted
                {
                    self.resignations = Some((requested.purpose, requested.attempt));
                }
            }
            _ => {}
        }
    }

    /// How many resignations have been made for this purpose.
    pub fn resignations(&self, purpose: ElectionPurpose) -> u32 {
        self.resignations.filter(|(of, _)| *of == purpose).map_or(0, |(_, count)| count)
    }
}

impl Canary {
    /// Discards the measurements of an earlier leadership.
    fn start_over(&mut self) {
        (self.started, self.interrupted, self.slowest, self.latest) = (None, None, None, None);
        (self.measured_seconds, self.violation) = (0.0, None);
    }

    fn add(&mut self, measured: &LeaderMeasured) {
        if measured.node != self.selected.node {
            self.baseline = Some(measured.clone());
            return;
        }
        self.latest = Some(measured.clone());
        self.measured_seconds += measured.seconds;
        if self.slowest.as_ref().is_none_or(|slowest| measured.median_seconds >= slowest.median_seconds) {
            self.slowest = Some(measured.clone());
        }
    }

    /// Whether it has neither passed nor failed.
    pub fn is_undecided(&self) -> bool {
        !self.has_passed && self.failed.is_none()
    }
}

#[doc(hidden)]
impl Update {
    /// The latest canary.
    pub fn canary(&self) -> Option<&Canary> {
        self.canary.latest.as_ref()
    }

    /// The resignation that has no outcome yet.
    pub fn canary_election(&self) -> Option<&ElectionRequested> {
        self.canary.election.as_ref().map(|election| &election.requested)
    }

    /// The voter that must pass as the leader before another voter is selected, and before the update completes.
    ///
    /// That is the first voter with a new type that has not passed, while another voter has a different type. A
    /// fallback type is therefore tried too.
    pub fn due_canary(&self) -> Option<&NodeName> {
        let (state, plan) = (&self.state, self.state.plan.as_ref()?);
        let is_unwanted = state.failure.is_some() || state.cancelled.is_some() || state.rollback.is_some();
        let is_between_nodes = state.in_hand.is_none() && state.end.is_none() && state.broken.is_none();
        if self.spec.canary.is_none() || is_unwanted || !is_between_nodes {
            return None;
        }
        if let Some(canary) = self.canary().filter(|canary| canary.is_undecided()) {
            return Some(&canary.selected.node);
        }
        let is_voter = |member: &&PlannedMember| member.role != Role::ReadOnlyReplica;
        let voters = || plan.members.iter().filter(is_voter);
        let is_target = |t: &InstanceType| {
            voters().any(|member| plan.order.contains(&member.node) && member.new_type == *t && member.old_type != *t)
        };
        let is_candidate = |member: &&PlannedMember| {
            let is_updated = state.results.get(&member.node).is_some_and(|done| done.result == NodeResult::Updated);
            state.types.get(&member.node).is_some_and(|t| {
                (is_target(t) || is_updated && *t != member.old_type)
                    && !self.canary.passed.contains(t)
                    && voters().any(|other| state.types.get(&other.node) != Some(t))
            })
        };
        let selected = state.order.iter().filter_map(|node| state.member(node)).filter(is_voter);
        // A leader would first have to resign, to measure the baseline.
        let followers = voters().filter(|member| member.role != Role::Leader);
        selected.chain(followers).chain(voters()).find(is_candidate).map(|member| &member.node)
    }

    /// The canary that has failed and must be replaced as the leader. A cancellation changes no leader.
    pub fn failed_canary(&self) -> Option<&Canary> {
        let has_attempts = self.canary.resignations(ElectionPurpose::Recovery) < CANARY_RESIGNATIONS_MAX;
        let state = &self.state;
        let is_free = state.cancelled.is_none() && state.broken.is_none() && state.end.is_none();
        self.canary().filter(|canary| canary.failed.is_some() && canary.replaced.is_none() && has_attempts && is_free)
    }
}
