//! What a kind of task has to say of itself. The order of nodes, the checks, the events and what follows a crash are the same for all.

use std::time::Duration;

use tokio::sync::oneshot;
use uuid::Uuid;

use crate::commands::{RunResult, Running};
use crate::domain::cluster::MemberEntry;
use crate::domain::ids::NodeName;
use crate::driver::Driver;
use crate::update::event::{PlannedMember, Reason};
use crate::update::limits::{EC2_CALL_TIMEOUT, SETTLE_AFTER};

/// A kind of task. The defaults are those of a single call that may take the node out of service.
pub(super) trait Upkeep: Sync {
    /// Begins the run with that id on a node. A run that can be taken up again ends when `put_off` says so.
    fn begin(&self, driver: &Driver, member: &PlannedMember, id: Uuid, put_off: oneshot::Receiver<()>) -> Running;

    /// For how long a run may outlive the worker that began it. `Err`: this worker cannot do the task.
    fn lives_for(&self, _: &Driver) -> Result<Duration, Reason> {
        Ok(EC2_CALL_TIMEOUT + SETTLE_AFTER)
    }

    /// For how long the node's restart is waited for after a run that ended so.
    fn restarts_within(&self, _: &Driver, _: &RunResult) -> Duration {
        Duration::ZERO
    }

    /// Why the task has failed, if the node did not restart.
    fn missed_restart(&self, _: &NodeName) -> Option<String> {
        None
    }

    /// Why the task has failed, by what the node says of itself once it has caught up.
    fn missed_effect(&self, _: &MemberEntry) -> Option<String> {
        None
    }

    /// Whether the node serves meanwhile, and goes on with the task by itself if this worker is gone.
    fn leaves_the_node_serving(&self) -> bool {
        false
    }
}
