//! The operation that an update performs on each node. Those that stop the instance each have a file.

mod resize;
mod restart;
mod target_types;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::target_types::{wanted_text, wanted_types};
use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::instance::{Instance, InstanceState};
use crate::domain::scavenge::Scavenge;
use crate::event::{Reason, Run, UpdateRequested};

/// The default node timeout. It covers the stop, the start, the first response and a long catch-up. Its expiry never
/// stops a node that is making progress.
pub const NODE_TIMEOUT: Duration = Duration::from_hours(4);

/// The default node timeout for a scavenge: one night and the following day.
pub(crate) const SCAVENGE_TIMEOUT: Duration = Duration::from_hours(36);

/// The operation to perform on each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "name", rename_all = "camelCase")]
pub enum Operation {
    /// Stop the instance, change its type, and start it. The request specifies the types.
    #[default]
    Resize,
    /// Stop the instance and start it, which moves it to another host.
    Restart,
    /// Reboot the instance.
    Reboot,
    /// Run a command that is defined in the worker's configuration.
    #[serde(rename = "command")]
    Run(Run),
    /// Scavenge the node's database.
    Scavenge(Scavenge),
}

impl Operation {
    /// Every operation, without arguments.
    pub(crate) fn all() -> [Self; 5] {
        [Self::Resize, Self::Restart, Self::Reboot, Self::Run(Run::default()), Self::Scavenge(Scavenge::default())]
    }

    /// The operation's name in JSON and in metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Resize => "resize",
            Self::Restart => "restart",
            Self::Reboot => "reboot",
            Self::Run(_) => "command",
            Self::Scavenge(_) => "scavenge",
        }
    }

    /// The `strategy` of a request for this operation, without option suffixes.
    pub fn strategy_name(&self) -> &'static str {
        match self {
            Self::Resize => "Ec2InstanceTypeUpdate",
            Self::Restart => "Ec2InstanceRestart",
            Self::Reboot => "Ec2InstanceReboot",
            Self::Run(_) => "Command",
            Self::Scavenge(_) => "Scavenge",
        }
    }

    /// The `task` field of the operation's `TaskStarted` events. `None` for an operation that stops the instance.
    pub fn task_name(&self) -> Option<&str> {
        match self {
            Self::Resize | Self::Restart => None,
            Self::Reboot | Self::Scavenge(_) => Some(self.name()),
            Self::Run(run) => Some(&run.command),
        }
    }

    /// Whether the worker stops and starts each instance.
    pub fn stops_the_instance(&self) -> bool {
        matches!(self, Self::Resize | Self::Restart)
    }

    /// Whether the node stays in service throughout, and continues the operation without a worker.
    pub fn leaves_the_node_serving(&self) -> bool {
        matches!(self, Self::Scavenge(_))
    }

    /// Whether a rollback can undo the operation.
    pub fn is_reversible(&self) -> bool {
        matches!(self, Self::Resize)
    }

    /// Whether the operation may put a node's database on another disk on purpose.
    pub(crate) fn may_move_the_database(&self) -> bool {
        matches!(self, Self::Run(_))
    }

    /// The node timeout if the request does not set one.
    pub fn default_node_timeout(&self) -> Duration {
        if matches!(self, Self::Scavenge(_)) { SCAVENGE_TIMEOUT } else { NODE_TIMEOUT }
    }

    /// Validates the instance types of a request. Only a resize has any.
    pub fn check_types(&self, request: &UpdateRequested) -> Vec<Reason> {
        if *self == Self::Resize { resize::check(request) } else { restart::check(request) }
    }

    /// The change for a node's instance, whose type before the change is `old_type`.
    pub fn change(
        &self,
        request: &UpdateRequested,
        node: &NodeName,
        instance: &Instance,
        old_type: &InstanceType,
    ) -> NodeChange {
        let is_done = match self {
            Self::Resize => return resize::change(request, node, instance, old_type),
            Self::Restart => return restart::change(request, node, old_type),
            Self::Reboot | Self::Run(_) => request.resumed(node).is_some_and(|resumed| resumed.done),
            // An earlier scavenge reached only a point that is older than this request.
            Self::Scavenge(_) => false,
        };
        let already = is_done.then(|| "the previous update already finished it".to_owned());
        NodeChange { new_type: old_type.clone(), return_types: vec![old_type.clone()], already }
    }

    /// Whether a node will be updated: the request selects it, and it is not already running in the desired state.
    pub fn updates(&self, request: &UpdateRequested, node: &NodeName, instance: &Instance) -> bool {
        let is_done = self.change(request, node, instance, &instance.instance_type).already.is_some();
        request.selects(node) && !(is_done && instance.state == InstanceState::Running)
    }
}

/// The change that an operation makes to one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeChange {
    pub new_type: InstanceType,
    /// The types to start the instance with, in order. Its current type is last.
    pub return_types: Vec<InstanceType>,
    /// The reason to skip the node, if there is one. It is skipped only if it is running and has caught up.
    pub already: Option<String>,
}

impl NodeChange {
    /// The rollback of a finished node: back to its type at planning time (`had`), with its current type (`has`) as the
    /// fallback.
    pub fn rollback(instance: &Instance, had: &InstanceType, has: &InstanceType) -> Self {
        let already = (&instance.instance_type == had).then(|| format!("its type is already back to {had}"));
        Self { new_type: had.clone(), return_types: vec![had.clone(), has.clone()], already }
    }
}
