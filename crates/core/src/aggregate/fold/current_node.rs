//! The facts about the current node that the released `State` has no fields for.

use super::Folded;
use crate::aggregate::{Extension, Refusal, StopFields, TaskFields, Update};
use crate::domain::disk::Disk;
use crate::domain::ids::NodeName;
use crate::update::event::{Event, InstanceStopRequested, TaskStarted};
use crate::update::old_streams::disk_by_text;

#[derive(Clone, Debug, Default)]
pub(in crate::aggregate) struct CurrentNodeFacts {
    /// Why the instance was last not stopped or not tagged, unless an older worker recorded it.
    pub refusal: Option<Refusal>,
    disk_before: Option<(NodeName, Disk)>,
}

impl Update {
    /// The node that was selected last, and the disk that held its database before its stop or task.
    pub fn disk_before(&self) -> Option<(&NodeName, &Disk)> {
        self.current.disk_before.as_ref().map(|(node, disk)| (node, disk))
    }
}

impl CurrentNodeFacts {
    pub fn evolve(&mut self, folded: Folded<'_>) {
        match (folded.event, folded.extension) {
            (Some(Event::NodeSelected(_)), _) => *self = Self::default(),
            (_, Some(Extension::Refused(refusal))) => self.refusal = Some(refusal.clone()),
            (Some(Event::ForeignChangeSeen(e)), _) if Refusal::is_reported_as(&e.what) => self.refusal = None,
            // The first disk counts, because a repeated task may start on a node that has already lost its volume.
            (
                Some(
                    Event::InstanceStopRequested(InstanceStopRequested { node, observed, .. })
                    | Event::TaskStarted(TaskStarted { node, observed, .. }),
                ),
                extension,
            ) if self.disk_before.is_none() => {
                let disk = match extension {
                    Some(
                        Extension::StopRequested(StopFields { disk })
                        | Extension::TaskStarted(TaskFields { disk: Some(disk), .. }),
                    ) => Some(disk.clone()),
                    _ => disk_by_text(node, observed),
                };
                self.disk_before = disk.map(|disk| (node.clone(), disk));
            }
            _ => {}
        }
    }
}
