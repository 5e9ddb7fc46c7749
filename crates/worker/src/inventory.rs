//! Reads what runs where in a cluster, for `nodes`. A read that fails leaves only its own values unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::concurrent::{describe_each, read_each};
use crate::domain::availability::ClusterPoll;
use crate::domain::cluster::View;
use crate::domain::ids::{Address, ClusterName};
use crate::ports::{Clock, ClusterAdmin, NodeError};
use crate::survey::{read_membership, survey_instances};
use crate::views::inventory::{Instances, Inventory, NodeStatistics};
use crate::{ClusterHandle, ClusterPoller};

/// `ec2` is the cluster with its EC2 client, or the reason why there is none.
pub async fn read_inventory(
    name: &ClusterName,
    mut poller: ClusterPoller,
    admin: &dyn ClusterAdmin,
    ec2: Result<&ClusterHandle, String>,
    clock: &dyn Clock,
) -> Inventory {
    let seeds: &[Address] = match &ec2 {
        Ok(cluster) => &cluster.seeds,
        Err(_) => &[],
    };
    let (poll, (membership, _)) = tokio::join!(poller.poll(&[], clock), read_membership(admin, seeds));

    let instances = async {
        let cluster = match ec2 {
            Ok(cluster) => cluster,
            Err(problem) => return Instances { problems: vec![problem], ..Instances::default() },
        };

        let addresses = poll.nodes.iter().chain(&poll.absent).map(|node| &node.address);
        let survey = survey_instances(cluster, &membership, addresses.collect()).await;
        let mut instances = Instances { members: survey.members, problems: survey.missing, ..Instances::default() };
        // Without gossip, an address that matches no instance may be only a seed.
        if poll.has_a_response() {
            instances.problems.extend(survey.reasons.into_iter().map(|reason| reason.found));
        }
        add_types(cluster, &mut instances).await;
        instances
    };
    let (instances, statistics) = tokio::join!(instances, statistics(admin, poll, clock));
    Inventory::of(name, poll.clone(), &instances, &statistics, clock.wall())
}

/// A server's own `totalMem` may be its heap limit, so the machine's size comes from EC2.
async fn add_types(cluster: &ClusterHandle, instances: &mut Instances) {
    let types = BTreeSet::from_iter(instances.members.values().map(|member| &member.instance.instance_type));
    let mut problem = None;
    for (instance_type, info) in describe_each(types, |instance_type| cluster.fleet.type_info(instance_type)).await {
        match info {
            Ok(Some(info)) if info.details.vcpus.is_some() && info.details.memory_mib.is_some() => {
                instances.types.insert(instance_type.clone(), info.details);
            }
            Ok(_) => problem = Some(format!("the size of {instance_type} is not reported")),
            Err(error) => problem = Some(error.to_string()),
        }
    }
    instances.problems.extend(problem);
}

async fn statistics(
    admin: &dyn ClusterAdmin,
    poll: &ClusterPoll,
    clock: &dyn Clock,
) -> BTreeMap<Address, NodeStatistics> {
    let responding = Vec::from_iter(poll.nodes.iter().filter(|node| node.state.is_some()).map(|node| &node.address));
    let read = read_each(responding, |node| async move {
        let (started, usage, disk, gossip) =
            tokio::join!(admin.process_start(node), admin.usage(node), admin.disk(node), admin.gossip(node));
        // The start time is by the node's clock, which its gossip shows over HTTP.
        let own_entry = gossip.as_ref().ok().and_then(View::own);
        let now = own_entry.and_then(|entry| entry.time_stamp.parse().ok()).unwrap_or_else(|| clock.wall());

        let errors = [started.as_ref().err(), usage.as_ref().err(), disk.as_ref().err()];
        let first_error = errors.into_iter().flatten().next().map(NodeError::to_string);
        let usage = usage.ok().flatten().unwrap_or_default();
        NodeStatistics {
            error: first_error,
            uptime: started.ok().flatten().map(|at| Duration::try_from(at.duration_until(now)).unwrap_or_default()),
            load: usage.load,
            memory_bytes: usage.process_memory,
            disk: disk.ok().flatten(),
        }
    });
    read.await.into_iter().map(|(node, statistics)| (node.clone(), statistics)).collect()
}
