//! Recognises an update of another cluster. A copy that is restored from a backup has the original's unfinished update,
//! whose lease seems to have expired, and whose plan names the original's instances.

use crate::domain::ids::InstanceId;
use crate::domain::instance::{Instance, InstanceState};

/// The cluster that an update belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    ThisCluster,
    /// This cluster's responding members run on these instances instead.
    AnotherCluster(Vec<InstanceId>),
    Unknown,
}

impl Owner {
    /// `own` are the instances of all members that respond to the worker, and `has_leader` is whether one of them leads.
    /// `planned` is EC2's description of the plan's instances.
    pub fn of(own: Vec<InstanceId>, has_leader: bool, planned: &[Instance]) -> Self {
        let shares_an_instance = planned.iter().any(|instance| own.contains(&instance.id));
        // The worker of a rebuilt cluster must take over, in order to end the update.
        let is_rebuilt = planned.iter().all(|instance| instance.state.is_gone());
        if shares_an_instance || is_rebuilt {
            return Self::ThisCluster;
        }

        if own.is_empty() {
            return Self::Unknown;
        }

        // A cluster without a leader may be waiting for one of the stopped instances.
        let is_running = planned.iter().any(|instance| instance.state == InstanceState::Running);
        if !is_running && !has_leader {
            return Self::Unknown;
        }
        Self::AnotherCluster(own)
    }
}
