//! Decides when any worker starts an instance that an update left stopped, while the event store accepts no writes.
//! The decision rests on the fencing tag, because the update's stream may be unreadable. The start is not recorded.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::domain::ids::InstanceId;
use crate::domain::instance::{Instance, InstanceState};
use crate::domain::time::Moment;
use crate::event::Event;
use crate::lifecycle::limits::{EC2_CALL_TIMEOUT, RECOVERY_START_AFTER_REPLACEMENT};
use crate::lifecycle::state::{Body, Recorded};

/// Whether the last intent for this instance was to remove the tag that it still has. The update has then finished
/// with the instance, and somebody else stopped it.
///
/// `history` may be a node's outdated copy. Each tag has a unique value, so an earlier removal never matches it.
pub fn has_leftover_tag(instance: &Instance, history: &[Recorded]) -> bool {
    for recorded in history.iter().rev() {
        let Body::Event(event) = &recorded.body else { continue };
        match &**event {
            Event::TagRequested(tag) if tag.instance == instance.id => {
                return tag.remove && instance.fence() == Some(&tag.value);
            }
            Event::InstanceStopRequested(stop) if stop.instance == instance.id => return false,
            _ => {}
        }
    }
    false
}

/// The tagged instances that are stopped, and when EC2 first reported each as stopped.
#[derive(Debug, Default)]
pub struct StoppedInstances(BTreeMap<InstanceId, Moment>);

impl StoppedInstances {
    /// Notes the description of a tagged instance, which was requested at `asked`. Returns whether to start it now.
    ///
    /// `is_driven` says that this worker holds the lease of the tag's update, and `writes_fail_for` is how long its
    /// heartbeats have been failing or late.
    pub fn should_start(
        &mut self,
        instance: &Instance,
        is_driven: bool,
        writes_fail_for: Duration,
        asked: Moment,
        now: Moment,
    ) -> bool {
        // An operator can tag an instance to keep it stopped.
        if instance.state != InstanceState::Stopped || instance.is_held() || is_driven {
            self.0.remove(&instance.id);
            return false;
        }

        let stopped_since = *self.0.entry(instance.id.clone()).or_insert(now);
        let stopped_for = now.since(stopped_since);
        let is_fresh = now.since(asked) <= EC2_CALL_TIMEOUT;
        let is_due = is_fresh && stopped_for.min(writes_fail_for) >= RECOVERY_START_AFTER_REPLACEMENT;
        if is_due {
            // If the instance stays stopped, the next attempt follows in a minute.
            self.0.remove(&instance.id);
        }
        is_due
    }

    /// Notes that a start which was due has not been attempted, so that it needs no further minute.
    pub fn keep_due(&mut self, instance: &InstanceId) {
        // The instance then counts as stopped for as long as this process has run.
        let process_start = Moment::default();
        self.0.insert(instance.clone(), process_start);
    }
}
