//! How to bring back nodes that are down.

use crate::domain::availability::ClusterPoll;
use crate::domain::ids::{InstanceId, NodeName};
use crate::domain::instance::InstanceState;
use crate::lifecycle::state::State;
use crate::text;
use crate::text::commands::start_command;
use crate::text::line::Text;

/// A node that is down, with what is known about its instance.
pub(crate) struct DownNode<'a> {
    pub name: &'a NodeName,
    pub instance: Option<&'a InstanceId>,
    pub instance_state: Option<InstanceState>,
}

impl DownNode<'_> {
    fn is_stopped(&self) -> bool {
        matches!(self.instance_state, Some(InstanceState::Stopped | InstanceState::Stopping))
    }

    fn is_terminated(&self) -> bool {
        matches!(self.instance_state, Some(InstanceState::Terminated | InstanceState::ShuttingDown))
    }
}

/// How to bring back nodes that are down.
pub(crate) struct Repair {
    pub remedy: Text,
    pub command: Option<Text>,
}

pub(crate) fn repair(down: &[DownNode<'_>], poll: Option<&ClusterPoll>, state: &State) -> Repair {
    if down.iter().any(DownNode::is_stopped) {
        // EC2 may not have been asked about the others yet, and starting a running instance does nothing.
        let to_start = down.iter().filter(|node| node.is_stopped() || node.instance_state.is_none());
        let instances: Vec<&str> = to_start.filter_map(|node| node.instance.map(InstanceId::as_str)).collect();
        if instances.is_empty() {
            return Repair { remedy: "start the instance".into(), command: None };
        }

        let command = start_command(poll, state, &instances);
        let them = if instances.len() == 1 { "it" } else { "them" };
        return Repair { remedy: text!("start {them}: `{}`", &command), command: Some(command.into()) };
    }

    let remedy = if let Some(terminated) = down.iter().find(|node| node.is_terminated()) {
        format!("a terminated instance cannot be started, so replace {}", terminated.name)
    } else if !down.is_empty() && down.iter().all(|node| node.instance_state == Some(InstanceState::Pending)) {
        "wait for EC2 to finish the start".to_owned()
    } else {
        "check that the instance and the server's service are running, and read the node's log".to_owned()
    };
    Repair { remedy: remedy.into(), command: None }
}
