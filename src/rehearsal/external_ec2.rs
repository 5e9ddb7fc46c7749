//! Makes simulated nodes follow the state of instances in an external EC2 emulator, such as moto or LocalStack.

use std::net::IpAddr;
use std::time::Duration;

use crate::domain::ids::InstanceId;
use crate::ports::{Fleet, Wanted};
use crate::sim::world::SimWorld;

use super::StageError;

/// The polling interval. It is short, because an emulator may stop an instance instantly, and the worker may start it
/// again a second later.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Finds each node's instance by its private IP address, and binds the simulated node to it.
pub(super) async fn instances(world: &SimWorld, fleet: &dyn Fleet) -> Result<Vec<InstanceId>, StageError> {
    let addresses = world.with(|w| (0..w.node_count()).map(|n| w.address(n).clone()).collect::<Vec<_>>());
    let mut ips: Vec<IpAddr> = Vec::new();
    for address in &addresses {
        let ip = address.host.parse().map_err(|_| {
            StageError::Instances(format!("a node's address: expected an IP address, found `{}`", address.host))
        })?;
        ips.push(ip);
    }

    let instances = fleet.find(&Wanted::PrivateIps(ips.clone())).await?;
    let mut ids = Vec::new();
    for (node, ip) in ips.iter().enumerate() {
        let matching: Vec<_> = instances.iter().filter(|instance| instance.private_ip == Some(*ip)).collect();
        let [instance] = matching.as_slice() else {
            let shown: Vec<&str> = matching.iter().map(|instance| instance.id.as_str()).collect();
            let shown = if shown.is_empty() { "none".to_owned() } else { shown.join(", ") };
            return Err(StageError::Instances(format!(
                "the instance of the node at {ip}: expected one with this private address, found {shown}; create it \
                 first with RunInstances and PrivateIpAddress, in the configured region"
            )));
        };
        world.with(|w| w.follow_instance(node, instance));
        ids.push(instance.id.clone());
    }
    Ok(ids)
}

/// Polls the instances until the task is dropped, and starts or stops each node's process with its instance.
pub(super) async fn follow(world: SimWorld, fleet: Box<dyn Fleet>, ids: Vec<InstanceId>) {
    let mut failing = false;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        match fleet.describe(&ids).await {
            Ok(instances) => {
                failing = false;
                world.with(|w| {
                    for (node, id) in ids.iter().enumerate() {
                        if let Some(instance) = instances.iter().find(|instance| instance.id == *id) {
                            w.follow_instance(node, instance);
                        }
                    }
                });
            }
            Err(error) => {
                if !failing {
                    tracing::warn!(%error, "cannot describe the instances; the nodes keep their state until EC2 responds");
                }
                failing = true;
            }
        }
    }
}
