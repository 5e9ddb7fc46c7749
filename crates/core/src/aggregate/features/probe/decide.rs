//! The write probe: when it runs, when its measurements are recorded, and the gate that blocks after a write gap.
//!
//! With a canary, no node is stopped before the probe's first write succeeds.

use std::time::Duration;

use crate::aggregate::decide::DecisionContext;
use crate::aggregate::decide::gates::Gates;
use crate::aggregate::fold::duration;
use crate::aggregate::{Decision, Extension, GateName, NewEntry, ProbeRate, ProbeStatus};
use crate::domain::reason::{self, Code};
use crate::domain::time::lasting;
use crate::update::event::WritesProbed;
use crate::update::limits::PERSON_AFTER;

/// The probe counts as failing if its first write is not acknowledged within this time.
const FIRST_WRITE_WITHIN: Duration = Duration::from_secs(30);

/// The probe stops when no node has been selected for this long, because a pause may last for days.
const IDLE_AFTER: Duration = Duration::from_secs(60);

/// A growing write gap is recorded again after this interval or after a quarter of the gap, whichever is longer.
const RECORD_EVERY: Duration = Duration::from_secs(1);

impl DecisionContext<'_> {
    pub(in crate::aggregate) fn probe_rate(&self, gates: &Gates<'_>) -> Option<ProbeRate> {
        self.update.spec.probe?;
        if self.update.due_canary().is_some() && self.state.paused.is_none() || self.update.failed_canary().is_some() {
            let is_delayed = self.state.delayed.as_ref().is_some_and(|delay| delay.reason != reason::CANARY);
            let waits = self.state.parked.is_some() || self.state.awaited.is_some() || is_delayed;
            return Some(if waits { ProbeRate::Reduced } else { ProbeRate::Normal });
        }
        let is_recent = self.state.turn_ended.is_some_and(|at| self.now.since(at) < IDLE_AFTER);
        let is_active = self.state.in_hand.is_some() || is_recent || gates.node.is_some() && !gates.is_frozen();
        let is_parked = self.state.in_hand.is_none() && self.state.parked.is_some();
        is_active.then_some(if is_parked { ProbeRate::Reduced } else { ProbeRate::Normal })
    }

    pub(in crate::aggregate) fn unrecorded_writes(&self) -> Option<NewEntry> {
        let probe = &self.signals.probe;
        Some(NewEntry::Released(Box::new(probe.unrecorded.clone()?.into()), probe.interval.map(Extension::Probed)))
    }

    /// The measurement of a canary's election. It is reported, but the write gap limit does not apply to it.
    pub(in crate::aggregate) fn writes_during_election(&self) -> Option<NewEntry> {
        let (mut probed, interval) = (self.signals.probe.unrecorded.clone()?, self.signals.probe.interval);
        probed.limit_seconds.take_if(|_| probed.writes.harm().is_none());
        Some(NewEntry::Released(Box::new(probed.into()), interval.map(Extension::Probed)))
    }

    /// Whether the unrecorded measurement is worse than all recorded ones.
    fn is_worse(&self, probed: &WritesProbed) -> bool {
        let longest = self.update.probe.result.writes.longest_gap_seconds;
        probed.writes.longest_gap_seconds > longest || probed.writes.harm().is_some()
    }

    /// A violation is recorded as soon as the store accepts it, so that a crash cannot lose it.
    pub(in crate::aggregate) fn write_gap_violation(&self) -> Option<NewEntry> {
        let probed = self.signals.probe.unrecorded.as_ref().filter(|_| self.update.canary.election.is_none());
        let probed = probed.filter(|probed| probed.too_much().is_some())?;
        let recorded = &self.update.probe;
        let interval = RECORD_EVERY.max(duration(recorded.result.writes.longest_gap_seconds / 4.0));
        let is_due = recorded.recorded_at.is_none_or(|at| self.now.since(at) >= interval);
        (recorded.violation.is_none() || is_due && self.is_worse(probed)).then(|| self.unrecorded_writes())?
    }

    /// The measurement to record together with the proposal. One is due when a node's update ends, and when the whole
    /// update ends.
    pub(in crate::aggregate) fn probe_measurement(&self) -> Option<NewEntry> {
        let probed = self.signals.probe.unrecorded.as_ref()?;
        let ends = self.ends_the_update() && (self.state.in_hand.is_some() || self.is_worse(probed));
        // Record an overridden violation before the selection, so that it does not also block the following node.
        let is_overridden = self.selected_node().is_some() && self.is_overridden(GateName::WriteGap);
        (ends || self.ends_the_node_update() || is_overridden).then(|| self.unrecorded_writes())?
    }

    /// Parks a canary whose probe has stopped writing.
    pub(in crate::aggregate) fn probe_failure(&self) -> Option<Decision> {
        (self.now.since(self.signals.canary.waiting_since?) > PERSON_AFTER).then(|| self.park_unmeasured_canary())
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
        self.update.spec.canary.filter(|_| self.update.canary().is_none() && !self.update.is_rollback())?;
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
    pub(in crate::aggregate) fn write_gap(&self) -> Option<Decision> {
        self.first_write().or_else(|| self.write_gap_limit())
    }

    fn write_gap_limit(&self) -> Option<Decision> {
        self.update.spec.probe?.max_write_gap_seconds?;
        if self.state.goes_back() || self.is_overridden(GateName::WriteGap) {
            return None;
        }
        let unrecorded = self.signals.probe.unrecorded.as_ref().and_then(WritesProbed::too_much);
        let found = match (self.update.probe.violation.clone().or(unrecorded), &self.signals.probe.status) {
            (Some(violation), _) => violation,
            (None, ProbeStatus::Writing) => return None,
            (None, ProbeStatus::Off) => return Some(self.wait(None, Code::WRITE_GAP, "the probe is starting".into())),
            (None, ProbeStatus::Starting { name, since, error }) => {
                let error = error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
                let found = format!("no write of probe {name} was acknowledged yet{error}");
                if self.now.since(*since) < FIRST_WRITE_WITHIN {
                    return Some(self.wait(None, Code::WRITE_GAP, found));
                }
                found
            }
            (None, ProbeStatus::Unresponsive { name, duration }) => {
                format!("probe {name} has reported nothing for {}", lasting(*duration))
            }
        };
        let id = self.observed.update;
        let remedy = format!(
            "find out why, then continue with the next node: `esdb-rollout retry {id}`; or end the update: `esdb-rollout cancel {id}`"
        );
        Some(self.park(Some(GateName::WriteGap), Code::WRITE_GAP, found, remedy))
    }
}
