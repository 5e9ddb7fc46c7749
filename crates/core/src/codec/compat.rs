//! Released items that the program itself no longer uses.

use crate::domain::ids::Revision;
use crate::ports::StoredEvent;
use crate::update::task::Task;

/// Returns the task of a reboot, command or scavenge request. [`decode`](super::decode) reads such a request as a restart.
pub fn task_of(stored: &StoredEvent) -> Option<Task> {
    let is_request = stored.event_type == "UpdateRequested" && stored.revision == Revision(0);
    if !is_request {
        return None;
    }
    Task::take(&mut stored.data.clone()).ok().flatten()
}
