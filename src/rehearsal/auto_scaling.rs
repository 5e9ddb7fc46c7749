//! The Auto Scaling group of `sim --auto-scaling-group` and `rehearse --auto-scaling-group`.

use super::{CLUSTER, Stage};

impl Stage {
    /// Puts every node into one group, which terminates a member that stops or fails its load balancer's health check.
    pub(crate) fn add_auto_scaling_group(&self) {
        self.world.with(|world| {
            let nodes = 0..world.node_count();
            world.add_to_group(CLUSTER, nodes).load_balancer = true;
        });
    }

    /// Describes what the group has terminated and what is still suspended. Returns `None` if there is no group.
    pub(super) fn auto_scaling_remark(&self) -> Option<String> {
        self.world.with(|world| {
            let group = world.groups().get(CLUSTER)?;
            let suspended = Vec::from_iter(group.suspended.iter().map(String::as_str));
            let terminated =
                Vec::from_iter(world.terminated_by_groups().iter().map(|node| world.instance_of(*node).as_str()));

            let terminated = if terminated.is_empty() { "no instance".to_owned() } else { terminated.join(", ") };
            let suspended = if suspended.is_empty() { "none".to_owned() } else { suspended.join(", ") };
            Some(format!("the Auto Scaling group terminated {terminated}; suspended processes at the end: {suspended}"))
        })
    }
}
