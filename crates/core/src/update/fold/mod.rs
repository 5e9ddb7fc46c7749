//! The parts of an update's state that belong to no single feature. Each part depends only on the stream.

mod current_node;
mod data_loss;
mod delays;
mod down_members;
mod failover;
mod overrides;
mod server;
mod silence;
mod task;

use std::time::Duration;

pub(super) use current_node::*;
pub(super) use data_loss::*;
pub(super) use delays::*;
pub(super) use down_members::*;
pub(super) use failover::*;
pub(super) use overrides::*;
pub(super) use server::*;
pub(super) use silence::*;
pub(super) use task::*;

use crate::domain::ids::Revision;
use crate::domain::time::Moment;
use crate::event::{Event, TagRequested};
use crate::lifecycle::state::Recorded;

/// Upper limit for stored durations, so that a forged number cannot overflow a sum of times.
const DURATION_MAX: Duration = Duration::from_hours(8784);

/// The event that is being folded.
#[derive(Clone, Copy)]
pub(super) struct Folded<'a> {
    pub recorded: &'a Recorded,
    pub event: Option<&'a Event>,
}

/// Where and when an intent was recorded.
#[derive(Clone, Copy, Debug)]
pub(super) struct IntentRecord {
    pub revision: Revision,
    /// When this process first saw the intent, by its monotonic clock.
    pub seen: Moment,
    /// When the intent was written, by the writer's wall clock.
    pub at: jiff::Timestamp,
}

impl Folded<'_> {
    pub fn intent_record(&self) -> IntentRecord {
        let Recorded { revision, seen, at, .. } = *self.recorded;
        IntentRecord { revision, seen, at }
    }
}

/// Whether an event ends the update of a node.
pub(super) fn ends_a_node_update(event: &Event) -> bool {
    matches!(event, Event::NodeUpdated(_) | Event::NodeRolledBack(_) | Event::NodeFailed(_))
}

/// Whether an event is an intent that leads to the current node's stop or task.
pub(super) fn advances_the_node(event: &Event) -> bool {
    matches!(
        event,
        Event::TagRequested(TagRequested { remove: false, .. })
            | Event::PriorityLoweringRequested(_)
            | Event::ResignationRequested(_)
            | Event::InstanceStopRequested(_)
            | Event::TaskStarted(_)
    )
}

/// Converts stored seconds to a duration between zero and [`DURATION_MAX`].
pub(super) fn duration(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds.max(0.0)).map_or(DURATION_MAX, |duration| duration.min(DURATION_MAX))
}
