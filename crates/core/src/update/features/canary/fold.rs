//! The canary leader: its measurements and verdict, and the election and priority change that are in progress.

use std::collections::BTreeSet;

use jiff::Timestamp;

use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::time::Moment;
use crate::event::{
    CanaryFailed, CanaryReplaced, CanarySelected, CanaryStarted, ElectionPurpose, ElectionRequested, Event, GateName,
    LeaderMeasured, NodeResult, Outcome, PlannedMember, Role, UpdatePlanned,
};
use crate::lifecycle::limits::CANARY_RESIGNATIONS_MAX;
use crate::lifecycle::state::State;
use crate::update::Update;
use crate::update::fold::{Folded, IntentRecord};

/// A voter that is tried as the leader.
#[derive(Clone, Debug)]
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
    pub(in crate::update) violation: Option<String>,
}

/// A resignation without a recorded outcome.
#[derive(Clone, Debug)]
pub(in crate::update) struct Election {
    pub intent: IntentRecord,
    pub requested: ElectionRequested,
}

/// A priority that may differ from the original one.
#[derive(Clone, Debug)]
pub(in crate::update) struct PriorityChange {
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
pub(in crate::update) struct CanaryState {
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
        self.evolve_canary(folded);
    }

    fn evolve_canary(&mut self, folded: Folded<'_>) {
        let at = folded.recorded.at;
        let seen = folded.recorded.seen;
        if let Some(Event::CanarySelected(selected)) = folded.event {
            self.resignations = None;
            self.latest = Some(Canary::new(selected.clone(), at, seen));
        }

        let Some(canary) = &mut self.latest else { return };
        match folded.event {
            Some(Event::WritesProbed(probed)) if canary.started.is_some() => {
                if let Some(violation) = probed.too_much() {
                    canary.violation = Some(violation);
                }
            }
            Some(Event::LeaderMeasured(measured)) if measured.provisional => canary.latest = Some(measured.clone()),
            Some(Event::LeaderMeasured(measured)) => {
                canary.start_measurement(at, seen);
                canary.add(measured);
            }
            Some(Event::UpdatePaused(_)) if canary.is_undecided() && canary.started.is_some() => {
                canary.interrupted = canary.started.take();
                canary.is_elected = true;
            }
            Some(Event::CanaryStarted(started)) => {
                let interrupted = canary.interrupted.take();
                if interrupted.as_ref() != Some(started) {
                    canary.start_over();
                }
                canary.start_measurement(at, seen);
                canary.started = Some(started.clone());
                self.resignations = None;
            }
            Some(Event::ElectionRequested(e)) if e.purpose != ElectionPurpose::Recovery => {
                if e.purpose == ElectionPurpose::Baseline {
                    canary.baseline = None;
                }
                canary.start_over();
            }
            Some(Event::ElectionEnded(ended)) => canary.is_elected = ended.node == canary.selected.node,
            Some(Event::CanaryPassed(_)) => {
                canary.has_passed = true;
                self.passed.insert(canary.selected.instance_type.clone());
            }
            Some(Event::CanaryFailed(failed)) => {
                canary.failed = Some(failed.clone());
                canary.failed_at = at;
            }
            Some(Event::CanaryReplaced(replaced)) => canary.replaced = Some(replaced.clone()),
            _ => {}
        }
    }

    fn evolve_election(&mut self, folded: Folded<'_>) {
        let intent = folded.intent_record();
        match folded.event {
            Some(Event::ElectionPriorityRequested(e)) => {
                let mut change = PriorityChange {
                    node: e.node.clone(),
                    original: e.original,
                    intent,
                    priority: e.priority,
                    requested: BTreeSet::new(),
                    restorations: 0,
                };
                if let Some(earlier) = self.priority.take() {
                    change.requested = earlier.requested;
                    change.restorations = earlier.restorations;
                }

                if e.priority == e.original {
                    change.restorations = change.restorations.saturating_add(1);
                } else {
                    change.requested.insert(e.priority);
                    change.restorations = 0;
                }
                self.priority = Some(change);
            }
            Some(Event::ElectionPriorityRestored(_)) => self.priority = None,
            Some(Event::ElectionRequested(requested)) => {
                self.election = Some(Election { intent, requested: requested.clone() });
                self.last_election = Some(intent);
            }
            Some(Event::ElectionEnded(ended)) => {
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
        match self.resignations {
            Some((counted_purpose, count)) if counted_purpose == purpose => count,
            _ => 0,
        }
    }
}

impl Canary {
    fn new(selected: CanarySelected, at: Timestamp, seen: Moment) -> Self {
        Self {
            selected,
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
        }
    }

    fn start_measurement(&mut self, at: Timestamp, seen: Moment) {
        self.measuring_since = at;
        self.measuring_seen = seen;
    }

    /// Discards the measurements of an earlier leadership.
    fn start_over(&mut self) {
        self.started = None;
        self.interrupted = None;
        self.slowest = None;
        self.latest = None;
        self.measured_seconds = 0.0;
        self.violation = None;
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
        let state = &self.state;
        let plan = state.plan.as_ref()?;
        let is_unwanted = state.failure.is_some() || state.cancelled.is_some() || state.rollback.is_some();
        let is_between_nodes = state.current.is_none() && state.end.is_none() && state.broken.is_none();
        if self.spec.canary.is_none() || is_unwanted || !is_between_nodes {
            return None;
        }

        if let Some(canary) = self.canary()
            && canary.is_undecided()
        {
            return Some(&canary.selected.node);
        }

        let selected = state.order.iter().filter_map(|node| state.member(node)).filter(|member| is_voter(member));
        // A leader would first have to resign, to measure the baseline.
        let followers = voters(plan).filter(|member| member.role != Role::Leader);
        let mut by_preference = selected.chain(followers).chain(voters(plan));
        let canary = by_preference.find(|voter| self.is_canary_candidate(voter, plan))?;
        Some(&canary.node)
    }

    /// Whether the voter has a new type that has not passed, while another voter has a different type.
    fn is_canary_candidate(&self, voter: &PlannedMember, plan: &UpdatePlanned) -> bool {
        let state = &self.state;
        let Some(current_type) = state.types.get(&voter.node) else { return false };

        let is_target_type = voters(plan).any(|member| {
            plan.order.contains(&member.node) && member.new_type == *current_type && member.old_type != *current_type
        });
        let is_updated = state.results.get(&voter.node).is_some_and(|done| done.result == NodeResult::Updated);
        let is_new_type = is_target_type || (is_updated && *current_type != voter.old_type);

        is_new_type
            && !self.canary.passed.contains(current_type)
            && voters(plan).any(|other| state.types.get(&other.node) != Some(current_type))
    }

    /// The canary that has failed and must be replaced as the leader. A cancellation changes no leader.
    pub fn failed_canary(&self) -> Option<&Canary> {
        let state = &self.state;
        if state.cancelled.is_some() || state.broken.is_some() || state.end.is_some() {
            return None;
        }
        if self.canary.resignations(ElectionPurpose::Recovery) >= CANARY_RESIGNATIONS_MAX {
            return None;
        }
        self.canary().filter(|canary| canary.failed.is_some() && canary.replaced.is_none())
    }
}

fn is_voter(member: &PlannedMember) -> bool {
    member.role != Role::ReadOnlyReplica
}

fn voters(plan: &UpdatePlanned) -> impl Iterator<Item = &PlannedMember> {
    plan.members.iter().filter(|member| is_voter(member))
}
