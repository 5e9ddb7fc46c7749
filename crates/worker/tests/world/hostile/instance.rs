//! Builds an `Instance` for tests that depend only on its type and state.

use esdb_rollout_core::domain::ids::{InstanceId, InstanceType};
use esdb_rollout_core::domain::instance::{Instance, InstanceDetails, InstanceState};

pub fn instance(id: InstanceId, instance_type: InstanceType, state: InstanceState) -> Instance {
    Instance {
        id,
        instance_type,
        state,
        state_reason: None,
        transition_reason: None,
        private_ip: None,
        private_dns: None,
        zone: None,
        name_tag: None,
        root_device: None,
        lifecycle: None,
        architecture: None,
        auto_scaling_group: None,
        hibernation: false,
        details: InstanceDetails::default(),
    }
}
