//! Released items that the program itself no longer uses.

use super::InstanceStopRequested;
use crate::domain::disk::Disk;
use crate::update::old_streams::disk_by_text;

impl InstanceStopRequested {
    /// The disk that held the node's database at the time of the stop, if the node reported it.
    pub fn disk(&self) -> Option<Disk> {
        disk_by_text(&self.node, &self.observed)
    }
}
