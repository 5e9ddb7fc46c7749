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
            let suspended = Vec::from_iter(world.groups().get(CLUSTER)?.suspended.iter().map(String::as_str));
            let terminated =
                Vec::from_iter(world.terminated_by_groups().iter().map(|n| world.instance_of(*n).as_str()));
            let or = |names: Vec<&str>, none: &str| if names.is_empty() { none.to_owned() } else { names.join(", ") };
            let (terminated, suspended) = (or(terminated, "no instance"), or(suspended, "none"));
            Some(format!("the Auto Scaling group terminated {terminated}; suspended processes at the end: {suspended}"))
        })
    }
}
