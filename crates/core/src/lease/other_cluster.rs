//! Recognises an update of another cluster. A copy that is restored from a backup has the original's unfinished update,
//! whose lease seems to have expired, and whose plan names the original's instances.

use crate::domain::ids::InstanceId;
use crate::domain::instance::{Instance, InstanceState};

/// Whether an update belongs to other machines than the worker's cluster. `own` are the instances of all members that
/// respond to the worker, and `planned` is EC2's description of the plan's instances.
///
/// If none of those runs, the cluster may have been rebuilt. Its worker must then take over, in order to end the update.
pub fn is_of_another_cluster(own: &[InstanceId], planned: &[Instance]) -> bool {
    let shares_an_instance = planned.iter().any(|instance| own.contains(&instance.id));
    let is_running = planned.iter().any(|instance| instance.state == InstanceState::Running);
    !own.is_empty() && !shares_an_instance && is_running
}
