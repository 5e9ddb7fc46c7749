//! The write probe: when it runs, when its measurements are recorded, and the gate that blocks after a write gap.
//!
//! With a canary, no node is stopped before the probe's first write succeeds.

use std::time::Duration;

use crate::domain::reason::{self, Code};
use crate::domain::time::lasting;
use crate::event::{Event, GateName, WritesProbed};
use crate::lifecycle::limits::PERSON_AFTER;
use crate::update::decide::DecisionContext;
use crate::update::decide::gates::Gates;
use crate::update::fold::duration;
use crate::update::{Decision, ProbeRate, ProbeStatus};

/// The probe counts as failing if its first write is not acknowledged within this time.
const FIRST_WRITE_WITHIN: Duration = Duration::from_secs(30);

/// The probe stops when no node has been selected for this long, because a pause may last for days.
const IDLE_AFTER: Duration = Duration::from_mins(1);

/// A growing write gap is recorded again after this interval or after a quarter of the gap, whichever is longer.
const RECORD_EVERY: Duration = Duration::from_secs(1);

impl DecisionContext<'_> {
    pub(in crate::update) fn probe_rate(&self, gates: &Gates<'_>) -> Option<ProbeRate> {
        self.update.spec.probe?;

        let is_canary_running = self.update.due_canary().is_some() && self.state.paused.is_none();
        if is_canary_running || self.update.failed_canary().is_some() {
            let is_delayed = self.state.delayed.as_ref().is_some_and(|delay| delay.reason != reason::CANARY);
            let waits = self.state.parked.is_some() || self.state.awaited.is_some() || is_delayed;
            return Some(if waits { ProbeRate::Reduced } else { ProbeRate::Normal });
        }
        if self.state.current.is_some() {
            return Some(ProbeRate::Normal);
        }

        let follows_a_node = self.state.turn_ended.is_some_and(|at| self.now.since(at) < IDLE_AFTER);
        let precedes_a_node = gates.node.is_some() && !gates.is_frozen();
        if !follows_a_node && !precedes_a_node {
            return None;
        }
        Some(if self.state.parked.is_some() { ProbeRate::Reduced } else { ProbeRate::Normal })
    }

    pub(in crate::update) fn unrecorded_writes(&self) -> Option<Event> {
        let probed = self.signals.probe.unrecorded.clone()?;
        Some(self.with_probe_interval(probed))
    }

    /// The measurement of a canary's election. It is reported, but the write gap limit does not apply to it.
    pub(in crate::update) fn writes_during_election(&self) -> Option<Event> {
        let mut probed = self.signals.probe.unrecorded.clone()?;
        if probed.writes.harm().is_none() {
            probed.limit_seconds = None;
        }
        Some(self.with_probe_interval(probed))
    }

    fn with_probe_interval(&self, probed: WritesProbed) -> Event {
        WritesProbed { interval: self.signals.probe.interval, ..probed }.into()
    }

    /// Whether the unrecorded measurement is worse than all recorded ones.
    fn is_worse(&self, probed: &WritesProbed) -> bool {
        let longest = self.update.probe.result.writes.longest_gap_seconds;
        probed.writes.longest_gap_seconds > longest || probed.writes.harm().is_some()
    }

    /// A violation is recorded as soon as the store accepts it, so that a crash cannot lose it.
    pub(in crate::update) fn write_gap_violation(&self) -> Option<Event> {
        let probed = self.signals.probe.unrecorded.as_ref()?;
        if self.update.canary.election.is_some() || probed.too_much().is_none() {
            return None;
        }

        let recorded = &self.update.probe;
        let is_first = recorded.violation.is_none();
        let interval = RECORD_EVERY.max(duration(recorded.result.writes.longest_gap_seconds / 4.0));
        let is_due = recorded.recorded_at.is_none_or(|at| self.now.since(at) >= interval);
        if is_first || (is_due && self.is_worse(probed)) { self.unrecorded_writes() } else { None }
    }

    /// The measurement to record together with the proposal. One is due when a node's update ends, and when the whole
    /// update ends.
    pub(in crate::update) fn probe_measurement(&self) -> Option<Event> {
        let probed = self.signals.probe.unrecorded.as_ref()?;
        let ends = self.ends_the_update() && (self.state.current.is_some() || self.is_worse(probed));
        // Record an overridden violation before the selection, so that it does not also block the following node.
        let is_overridden = self.selected_node().is_some() && self.is_overridden(GateName::WriteGap);
        if ends || self.ends_the_node_update() || is_overridden { self.unrecorded_writes() } else { None }
    }

    /// Parks a canary whose probe has stopped writing.
    pub(in crate::update) fn probe_failure(&self) -> Option<Decision> {
        let waiting_since = self.signals.canary.waiting_since?;
        if self.now.since(waiting_since) <= PERSON_AFTER {
            return None;
        }
        Some(self.park_unmeasured_canary())
    }

    /// No `retry` overrides this park, because a canary cannot pass without the probe.
    fn park_unmeasured_canary(&self) -> Decision {
        let error = match &self.signals.probe.status {
            ProbeStatus::Starting { error: Some(error), .. } => format!(": {error}"),
            _ => String::new(),
        };
        let found = format!("the canary cannot be measured, because the probe's writes are not acknowledged{error}");
        let remedy = format!(
            "the worker's user must be allowed to write the cluster's streams `probeWrites-*`, and each node's \
             certificate must cover its advertised address; the update then continues automatically; or end it: \
             `esdb-rollout cancel {}`",
            self.observed.update
        );
        self.park(None, Code::CANARY_NOT_MEASURED, found, remedy)
    }

    /// No node is resized for a canary that could not be measured. Once it is selected, its own measurements wait.
    fn first_write(&self) -> Option<Decision> {
        if self.update.spec.canary.is_none() || self.update.canary().is_some() || self.update.is_rollback() {
            return None;
        }

        match &self.signals.probe.status {
            ProbeStatus::Writing | ProbeStatus::Unresponsive { .. } => None,
            ProbeStatus::Starting { since, .. } if self.now.since(*since) >= FIRST_WRITE_WITHIN => {
                Some(self.park_unmeasured_canary())
            }
            ProbeStatus::Starting { .. } | ProbeStatus::Off => {
                Some(self.wait(None, Code::CANARY, "the canary needs a first write of the probe".into()))
            }
        }
    }

    /// The write gap gate. It does not block a rollback.
    pub(in crate::update) fn write_gap(&self) -> Option<Decision> {
        self.first_write().or_else(|| self.write_gap_limit())
    }

    fn write_gap_limit(&self) -> Option<Decision> {
        let has_limit = self.update.spec.probe.is_some_and(|probe| probe.max_write_gap_seconds.is_some());
        if !has_limit || self.state.goes_back() || self.is_overridden(GateName::WriteGap) {
            return None;
        }

        let unrecorded = self.signals.probe.unrecorded.as_ref().and_then(WritesProbed::too_much);
        if let Some(violation) = self.update.probe.violation.clone().or(unrecorded) {
            return Some(self.park_for_write_gap(violation));
        }

        match &self.signals.probe.status {
            ProbeStatus::Writing => None,
            ProbeStatus::Off => Some(self.wait(None, Code::WRITE_GAP, "the probe is starting".into())),
            ProbeStatus::Starting { name, since, error } => {
                let error = error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
                let found = format!("no write of probe {name} was acknowledged yet{error}");
                if self.now.since(*since) < FIRST_WRITE_WITHIN {
                    return Some(self.wait(None, Code::WRITE_GAP, found));
                }
                Some(self.park_for_write_gap(found))
            }
            ProbeStatus::Unresponsive { name, duration } => {
                let found = format!("probe {name} has reported nothing for {}", lasting(*duration));
                Some(self.park_for_write_gap(found))
            }
        }
    }

    fn park_for_write_gap(&self, found: String) -> Decision {
        let id = self.observed.update;
        let remedy = format!(
            "find out why, then continue with the next node: `esdb-rollout retry {id}`; or end the update: `esdb-rollout cancel {id}`"
        );
        self.park(Some(GateName::WriteGap), Code::WRITE_GAP, found, remedy)
    }
}
