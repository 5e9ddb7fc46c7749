//! The recorded measurements of the write probes, and the time during node updates that no probe measured.

use jiff::Timestamp;

use crate::domain::time::Moment;
use crate::event::Event;
use crate::lifecycle::state::round_ms;
use crate::update::ProbeResult;
use crate::update::fold::{Folded, ends_a_node_update};

/// Gaps between measured intervals are ignored if they are shorter than this, because appending a result takes time.
const GAP_MIN_SECONDS: f64 = 1.0;

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct ProbeState {
    pub result: ProbeResult,
    /// Describes how the request's write gap limit was violated since the last node was selected, if it was.
    pub violation: Option<String>,
    /// When this process first saw the last `WritesProbed`.
    pub recorded_at: Option<Moment>,
    /// The time up to which the current node's update has been counted as measured or unmeasured.
    covered_until: Option<Timestamp>,
}

impl ProbeState {
    pub fn evolve(&mut self, folded: Folded<'_>) {
        let at = folded.recorded.at;
        // A violation that has failed the canary does not also block its retry.
        if let Some(Event::CanaryFailed(_)) = folded.event {
            self.violation = None;
        }

        match folded.event {
            Some(Event::NodeSelected(_)) => {
                self.violation = None;
                self.covered_until = Some(at);
            }
            Some(Event::WritesProbed(probed)) => {
                self.recorded_at = Some(folded.recorded.seen);
                self.result.writes.add(&probed.writes);
                if let Some(violation) = probed.too_much() {
                    self.violation = Some(violation);
                }

                let until = if let Some(interval) = probed.interval {
                    self.unmeasured_until(interval.measured_from);
                    interval.measured_until
                } else {
                    // Older workers recorded no interval.
                    at
                };
                self.covered_until = self.covered_until.map(|covered| covered.max(until));
            }
            Some(event) if ends_a_node_update(event) || event.ends_the_update() => {
                self.unmeasured_until(at);
                self.covered_until = None;
            }
            _ => {}
        }
    }

    fn unmeasured_until(&mut self, until: Timestamp) {
        let gap = self.covered_until.map_or(0.0, |covered| until.duration_since(covered).as_secs_f64());
        if gap >= GAP_MIN_SECONDS {
            self.result.unmeasured_seconds = round_ms(self.result.unmeasured_seconds + gap);
        }
    }
}
