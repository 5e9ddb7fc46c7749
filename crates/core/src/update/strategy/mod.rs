//! The strategies that stop and start an instance. Each has its own file, and this module dispatches to them.

mod instance_restart;
mod instance_type;
mod target_types;

use serde::{Deserialize, Serialize};

use super::event::{Reason, UpdateRequested};
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::instance::Instance;

pub use target_types::{wanted_text, wanted_types};

/// The operation to perform on each node, by its stored name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum Strategy {
    /// Stop the instance, change its type, and start it.
    #[default]
    Ec2InstanceTypeUpdate,
    /// Stop the instance and start it.
    Ec2InstanceRestart,
}

/// The change that a strategy makes to one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeChange {
    pub new_type: InstanceType,
    /// The types to start the instance with, in order. Its current type is last.
    pub return_types: Vec<InstanceType>,
    /// The reason to skip the node, if there is one. It is skipped only if it is running and has caught up.
    pub already: Option<String>,
}

impl Strategy {
    /// The names of the strategies, for messages.
    pub const NAMES: &'static [&'static str] = &["Ec2InstanceTypeUpdate", "Ec2InstanceRestart"];

    /// Validates the parts of a request that are specific to this strategy.
    pub fn check(self, request: &UpdateRequested) -> Vec<Reason> {
        match self {
            Strategy::Ec2InstanceTypeUpdate => instance_type::check(request),
            Strategy::Ec2InstanceRestart => instance_restart::check(request),
        }
    }

    /// The change for this node's instance, whose type before the change is `old_type`.
    pub fn change(
        self,
        request: &UpdateRequested,
        node: &NodeName,
        instance: &Instance,
        old_type: &InstanceType,
    ) -> NodeChange {
        match self {
            Strategy::Ec2InstanceTypeUpdate => instance_type::change(request, node, instance, old_type),
            Strategy::Ec2InstanceRestart => instance_restart::change(request, node, old_type),
        }
    }

    /// The rollback of a finished node, for any strategy: back to its type at planning time (`had`), with its current
    /// type (`has`) as the fallback.
    pub fn way_back(instance: &Instance, had: &InstanceType, has: &InstanceType) -> NodeChange {
        let already = (&instance.instance_type == had).then(|| format!("its type is already back to {had}"));
        NodeChange { new_type: had.clone(), return_types: vec![had.clone(), has.clone()], already }
    }
}
