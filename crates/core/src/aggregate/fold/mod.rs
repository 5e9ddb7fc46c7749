//! The parts of an update's state beside the node lifecycle. Each is a function of the stream alone.

mod capacity;
mod hooks;
mod overrides;
mod probe;
mod task;

use std::time::Duration;

pub(super) use capacity::*;
pub(super) use hooks::*;
pub(super) use overrides::*;
pub(super) use probe::*;
pub(super) use task::*;

use super::Extension;
use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::update::event::Event;
use crate::update::state::Recorded;

/// No stored duration is longer. It keeps a forged number from overflowing a sum of times.
const DURATION_MAX: Duration = Duration::from_secs(366 * 24 * 3600);

/// The event that is being folded.
#[derive(Clone, Copy)]
pub(super) struct Folded<'a> {
    pub recorded: &'a Recorded,
    pub event: Option<&'a Event>,
    pub extension: Option<&'a Extension>,
}

/// Where and when an intent was recorded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Announcement {
    pub revision: Revision,
    /// By this process's monotonic clock.
    pub seen: Moment,
    /// By its writer's wall clock.
    pub at: jiff::Timestamp,
}

impl Folded<'_> {
    fn announcement(&self) -> Announcement {
        let Recorded { revision, seen, at, .. } = *self.recorded;
        Announcement { revision, seen, at }
    }
}

/// Whether an event ends the turn of a node.
pub(super) fn ends_a_turn(event: &Event) -> bool {
    matches!(event, Event::NodeUpdated(_) | Event::NodeRolledBack(_) | Event::NodeFailed(_))
}

/// A stored number of seconds.
pub(super) fn duration(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds.max(0.0)).map_or(DURATION_MAX, |duration| duration.min(DURATION_MAX))
}
