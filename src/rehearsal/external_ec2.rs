//! Makes simulated nodes follow the state of instances in an external EC2: an emulator such as moto, or AWS itself.

use std::net::IpAddr;
use std::time::Duration;

use crate::domain::ids::InstanceId;
use crate::ports::{Fleet, Wanted};
use crate::sim::world::SimWorld;

use super::StageError;

/// The polling interval for instances that were found by address. It is short, because an emulator may stop an instance
/// instantly, and the worker may start it again a second later.
const POLL_INTERVAL_BY_ADDRESS: Duration = Duration::from_millis(200);
/// The polling interval for instances that were given by ID. On AWS, the calls count against the account's rate limit.
const POLL_INTERVAL_BY_ID: Duration = Duration::from_secs(1);

/// An EC2 other than the built-in one.
pub struct ExternalEc2 {
    pub fleet: Box<dyn Fleet>,
    pub region: String,
    /// The endpoint, or `None` for that of the AWS SDK.
    pub url: Option<String>,
    /// Each node's instance, or `None` to find them by the nodes' addresses.
    pub instances: Option<Vec<InstanceId>>,
}

impl ExternalEc2 {
    /// Binds each node to its instance. Returns the task that keeps the nodes in the state of their instances.
    pub(super) async fn bind(self, world: &SimWorld) -> Result<impl Future<Output = ()> + use<>, StageError> {
        let (ids, interval) = match self.instances {
            None => (bind_by_address(world, &*self.fleet).await?, POLL_INTERVAL_BY_ADDRESS),
            Some(ids) => {
                bind_by_id(world, &*self.fleet, &ids, &self.region).await?;
                (ids, POLL_INTERVAL_BY_ID)
            }
        };
        Ok(follow(world.clone(), self.fleet, ids, interval))
    }
}

async fn bind_by_id(world: &SimWorld, fleet: &dyn Fleet, ids: &[InstanceId], region: &str) -> Result<(), StageError> {
    let instances = fleet.describe(ids).await?;
    for (node, id) in ids.iter().enumerate() {
        let Some(instance) = instances.iter().find(|instance| instance.id == *id) else {
            return Err(StageError::Instances(format!(
                "there is no instance {id} in {region}; check the ID, --ec2-region and the account of the credentials"
            )));
        };
        if instance.state.is_gone() {
            return Err(StageError::Instances(format!("the instance {id} was terminated; specify another one")));
        }
        world.with(|w| w.follow_instance(node, instance));
    }
    Ok(())
}

/// Finds each node's instance by its private IP address, and binds the simulated node to it.
async fn bind_by_address(world: &SimWorld, fleet: &dyn Fleet) -> Result<Vec<InstanceId>, StageError> {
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
async fn follow(world: SimWorld, fleet: Box<dyn Fleet>, ids: Vec<InstanceId>, interval: Duration) {
    let mut failing = false;
    loop {
        tokio::time::sleep(interval).await;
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
