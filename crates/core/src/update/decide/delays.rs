//! Decides which waits are recorded as `StepDelayed`, and parks for a delay that nothing else would report.

use std::time::Duration;

use crate::domain::reason::{self, Code};
use crate::domain::time::Moment;
use crate::event::{StepDelayed, UpdateParked};
use crate::lifecycle::limits::{DELAY_CALLS_AFTER, HOLD_CALLS_AFTER, SETTLE_AFTER};
use crate::lifecycle::measurement::Measurement;
use crate::lifecycle::steps::{Waiting, waiting_for};
use crate::update::{Decision, Inputs, Update};

/// An audit violation that lasts this long is reported as a delay. By then the nodes have been polled several times.
const REPORT_VIOLATION_AFTER: Duration = Duration::from_secs(3);

impl Update {
    /// Replaces a wait with its record if that is due, and adds the unresponsive nodes to a delay or park.
    pub(super) fn with_delay_records(&self, decision: Decision, inputs: &Inputs<'_>, now: Moment) -> Decision {
        // A failing append takes seconds, and would delay the start of a stopped node.
        let can_record = inputs.observed.store.away_since.is_none();
        let decision = match decision {
            Decision::Wait(waiting) if can_record => self.record_wait_if_due(waiting, inputs, now),
            decision => decision,
        };

        let Decision::Record(entries) = decision else { return decision };
        let complete = |entry| self.with_unresponsive_nodes(entry, inputs.observed.watch);
        Decision::Record(entries.into_iter().map(complete).collect())
    }

    fn record_wait_if_due(&self, waiting: Waiting, inputs: &Inputs<'_>, now: Moment) -> Decision {
        if let Some(outage) = self.unrecorded_outage(&waiting, inputs, now) {
            return Decision::record_event(outage);
        }
        if !waiting.delay {
            return Decision::Wait(waiting);
        }
        if self.is_unrecorded_delay(&waiting, now) {
            return Decision::record_event(StepDelayed::from(waiting));
        }

        if self.outlasts_the_window(&waiting, now) {
            return Decision::record_event(UpdateParked {
                code: waiting.code.into(),
                found: format!("the update was also blocked when its window last closed: {}", waiting.detail),
                remedy: "fix the cause, and the update continues automatically in its window".into(),
                gate: None,
                unresponsive: Vec::new(),
            });
        }
        if self.is_overdue(&waiting, now) {
            return Decision::record_event(UpdateParked {
                code: waiting.code.into(),
                found: format!("the update has been waiting for over an hour: {}", waiting.detail),
                remedy: "fix the cause, and the update continues automatically".into(),
                gate: None,
                unresponsive: Vec::new(),
            });
        }
        Decision::Wait(waiting)
    }

    /// Whether an old delay has returned with the window. A short window would otherwise end it before it parks.
    fn outlasts_the_window(&self, waiting: &Waiting, now: Moment) -> bool {
        let Some((interrupted_code, first_seen)) = &self.delays.interrupted else { return false };
        let is_old = interrupted_code == waiting.code && now.since(*first_seen) > DELAY_CALLS_AFTER;

        let is_recorded = self.state.delayed.as_ref().is_some_and(|delay| delay.reason == waiting.code);
        let lasts = is_recorded && self.state.delayed_seen.is_some_and(|at| now.since(at) > SETTLE_AFTER);

        is_old && lasts && self.state.parked.is_none()
    }

    /// Whether this delay has blocked the update for [`HOLD_CALLS_AFTER`].
    fn is_overdue(&self, waiting: &Waiting, now: Moment) -> bool {
        let may_park = self.state.plan.is_some() && self.state.parked.is_none();
        may_park && self.delays.blocked_since(waiting).is_some_and(|at| now.since(at) > HOLD_CALLS_AFTER)
    }

    fn is_unrecorded_delay(&self, waiting: &Waiting, now: Moment) -> bool {
        let is_recorded =
            self.state.delayed.as_ref().is_some_and(|delay| delay.reason == waiting.code && delay.node == waiting.node);
        !is_recorded && !self.delays.is_recent(waiting, now)
    }

    /// The record of an event store outage that has ended, unless the stream has it.
    fn unrecorded_outage(&self, waiting: &Waiting, inputs: &Inputs<'_>, now: Moment) -> Option<StepDelayed> {
        if inputs.heartbeats_fail_since.is_some() {
            return None;
        }
        let (from, to) = inputs.store_outage?;
        if self.delays.outage_seen.is_some_and(|seen| seen >= to) {
            return None;
        }

        let at = |moment| (inputs.observed.wall - now.since(moment)).strftime("%H:%M:%S");
        Some(StepDelayed {
            reason: reason::STORE_AWAY.into(),
            detail: format!("the worker could not write to the event store from {} to {} UTC", at(from), at(to)),
            numbers: vec![Measurement::Seconds.of(to.since(from).as_secs_f64())],
            ..waiting.clone().into()
        })
    }

    /// The decision after [`Update::audit`] has blocked `action` because of `violations`. Most violations clear with
    /// the next observation, so only a lasting one is recorded.
    pub fn after_failed_audit(&self, action: &str, violations: &str, inputs: &Inputs<'_>, now: Moment) -> Decision {
        let lasts = inputs.observed.intent.is_some_and(|intent| now.since(intent.first_sent) >= REPORT_VIOLATION_AFTER);
        let detail = format!("the final safety check blocked the call to {action}: {violations}");
        let wait = Decision::Wait(waiting_for(&self.state, Code::LAST_LOOK_OBJECTS, detail, vec![], true));
        if lasts { self.with_delay_records(wait, inputs, now) } else { wait }
    }
}
