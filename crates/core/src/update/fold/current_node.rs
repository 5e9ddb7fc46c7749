//! The facts about the current node that the lifecycle gets from `Update`.

use super::Folded;
use crate::domain::disk::Disk;
use crate::domain::ids::NodeName;
use crate::domain::reason;
use crate::event::old_streams::disk_by_text;
use crate::event::{Event, ForeignChangeSeen, Hook, InstanceStopRequested, Refusal, TaskStarted};
use crate::lifecycle::state::{State, Step};
use crate::lifecycle::steps::Restarts;
use crate::update::Update;

#[derive(Clone, Debug, Default)]
pub(in crate::update) struct CurrentNodeFacts {
    /// Why the instance was last not stopped or not tagged, unless an older worker recorded it.
    pub refusal: Option<Refusal>,
    pub restarts: Restarts,
    disk_before: Option<(NodeName, Disk)>,
    /// Whether the node's drain or reservation was undone while the update waited, so that it must pass those gates
    /// again.
    pub is_unprepared: bool,
}

impl Update {
    /// The node that was selected last, and the disk that held its database before its stop or task.
    pub fn disk_before(&self) -> Option<(&NodeName, &Disk)> {
        self.current.disk_before.as_ref().map(|(node, disk)| (node, disk))
    }
}

impl CurrentNodeFacts {
    /// Folds one event. `state` must already include it.
    pub fn evolve(&mut self, folded: Folded<'_>, state: &State) {
        let is_before_the_stop = state.current.as_ref().is_some_and(|current| current.step < Step::Stopping);
        if !is_before_the_stop || folded.event.is_some_and(super::advances_the_node) {
            self.is_unprepared = false;
        } else if undoes_the_preparation(folded) {
            self.is_unprepared = true;
        }
        self.count_restarts(folded, state);

        match folded.event {
            Some(Event::NodeSelected(_)) => *self = Self::default(),
            Some(Event::ForeignChangeSeen(ForeignChangeSeen { refusal: Some(refusal), .. })) => {
                self.refusal = Some(refusal.clone())
            }
            Some(Event::ForeignChangeSeen(e)) if Refusal::is_reported_as(&e.what) => self.refusal = None,
            // The first disk counts, because a repeated task may start on a node that has already lost its volume.
            Some(
                Event::InstanceStopRequested(InstanceStopRequested { node, observed, disk, .. })
                | Event::TaskStarted(TaskStarted { node, observed, disk, .. }),
            ) if self.disk_before.is_none() => {
                let disk = disk.clone().or_else(|| disk_by_text(node, observed));
                self.disk_before = disk.map(|disk| (node.clone(), disk));
            }
            _ => {}
        }
    }

    fn count_restarts(&mut self, folded: Folded<'_>, state: &State) {
        let has_run = state.current.as_ref().is_some_and(|current| current.started_type.is_some());
        let restarts = &mut self.restarts;

        match folded.event {
            Some(Event::InstanceStartFailed(_)) => restarts.failures_since_stop += 1,
            Some(Event::InstanceStopped(_)) if has_run => {
                restarts.count += 1;
                restarts.failures_since_stop = 0;
            }
            // The instance may have been stopped and started between two polls. Any other refusal disrupts nothing.
            Some(Event::ForeignChangeSeen(ForeignChangeSeen { refusal: Some(refusal), .. }))
                if has_run && refusal.code == reason::UNANSWERED =>
            {
                restarts.count += 1;
            }
            Some(Event::ForeignChangeSeen(e)) if has_run && e.what == reason::INSTANCE_STOPPED => {
                restarts.failures_since_stop = 0;
            }
            Some(Event::RetryRequested(_)) if state.granting.contains(&folded.recorded.revision) => {
                *restarts = Restarts::default();
            }
            _ => {}
        }
    }
}

/// Whether an event undoes a node's reservation or drain.
fn undoes_the_preparation(folded: Folded<'_>) -> bool {
    matches!(folded.event, Some(Event::CapacityReleaseRequested(_) | Event::CapacityReleased(_)))
        || matches!(folded.event, Some(Event::HookStarted(started)) if started.hook == Hook::AfterNode)
}
