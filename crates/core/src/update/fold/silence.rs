//! Since when the stream has reported that the current node does not respond.

use jiff::Timestamp;

use super::Folded;
use crate::event::Event;
use crate::update::current_node::means_down;

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct RecordedSilence {
    since: Option<Timestamp>,
    /// Whether a delay for another reason has followed, so that the next report begins a new period.
    is_interrupted: bool,
}

impl RecordedSilence {
    pub fn since(&self) -> Option<Timestamp> {
        self.since
    }

    pub fn evolve(&mut self, folded: Folded<'_>) {
        match folded.event {
            Some(Event::StepDelayed(delay)) if means_down(&delay.reason) => self.report(folded.recorded.at),
            Some(Event::UpdateParked(parked)) if means_down(&parked.code) => self.report(folded.recorded.at),
            Some(Event::StepDelayed(_)) => self.is_interrupted = true,
            Some(event) if event.node_in_turn().is_some() => self.since = None,
            Some(Event::RestartAwaited(_) | Event::RestartSeen(_) | Event::ScavengeStarted(_)) => {
                self.since = None;
            }
            _ => {}
        }
    }

    fn report(&mut self, at: Timestamp) {
        if self.since.is_none() || self.is_interrupted {
            self.since = Some(at);
        }
        self.is_interrupted = false;
    }
}
