//! When delays were last recorded, to limit how often each is repeated.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Folded, advances_the_node, ends_a_node_update};
use crate::domain::ids::{NodeName, Revision};
use crate::domain::reason::{self, Code};
use crate::domain::time::Moment;
use crate::event::Event;
use crate::lifecycle::state::State;
use crate::lifecycle::steps::Waiting;

/// The minimum interval between records of the same delay, unless the update has progressed. Without it, two
/// alternating delays would flood the stream.
const RECORD_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct RecordedDelays {
    /// The code and node of the delays since the last progress or takeover, and when each was seen.
    recent: BTreeMap<(String, Option<NodeName>), Moment>,
    /// When the record of the last event store outage was seen.
    pub outage_seen: Option<Moment>,
    /// The change freeze that the current delay reports, by its revision in the freeze stream.
    pub freeze: Option<Revision>,
    /// The last delay since a node's last step, and when it was seen.
    last: Option<(String, Moment)>,
    /// The delay that the closing of the window has interrupted since that step, and when it was first seen.
    pub interrupted: Option<(String, Moment)>,
}

impl RecordedDelays {
    /// Folds one event. `state` must already include it.
    pub fn evolve(&mut self, folded: Folded<'_>, state: &State) {
        let seen = folded.recorded.seen;
        // A new lease holder has only just seen the earlier delays, however old they are.
        if state.delayed.is_none() || matches!(folded.event, Some(Event::WorkerAssigned(_))) {
            self.recent.clear();
        }
        if state.delayed.is_none() {
            self.freeze = None;
        }
        if folded.event.is_some_and(|event| advances_the_node(event) || ends_a_node_update(event)) {
            self.last = None;
            self.interrupted = None;
        }

        let Some(Event::StepDelayed(delay)) = folded.event else { return };
        match delay.reason.as_str() {
            reason::WINDOW_CLOSED => self.interrupt_last(),
            reason::DWELLING | reason::FROZEN => self.last = None,
            _ => self.last = Some((delay.reason.clone(), seen)),
        }

        self.freeze = delay.freeze_revision;
        self.recent.retain(|_, at| seen.since(*at) < RECORD_INTERVAL);
        self.recent.insert((delay.reason.clone(), delay.node.clone()), seen);
        if delay.reason == reason::STORE_AWAY {
            self.outage_seen = Some(seen);
        }
    }

    /// Notes that the window has closed during the last delay. One that was interrupted before keeps its first time.
    fn interrupt_last(&mut self) {
        let Some((code, seen)) = self.last.take() else { return };
        let is_repeated = self.interrupted.as_ref().is_some_and(|(earlier_code, _)| *earlier_code == code);
        if !is_repeated {
            self.interrupted = Some((code, seen));
        }
    }

    /// When this wait was recorded, if it is the last delay and no work is in progress during it.
    pub fn blocked_since(&self, waiting: &Waiting) -> Option<Moment> {
        let (code, since) = self.last.as_ref()?;
        if code != waiting.code || Code::parse(code).is_some_and(Code::is_work_in_progress) {
            return None;
        }
        Some(*since)
    }

    /// Whether this wait was recorded so recently that it must not be recorded again yet.
    pub fn is_recent(&self, waiting: &Waiting, now: Moment) -> bool {
        let at = self.recent.get(&(waiting.code.to_owned(), waiting.node.clone()));
        at.is_some_and(|at| now.since(*at) < RECORD_INTERVAL)
    }
}
