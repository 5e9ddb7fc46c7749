//! Detects instances that the cluster being updated shares with another configured cluster.

use std::collections::{BTreeMap, BTreeSet};

use tokio::task::JoinSet;

use super::ClusterHandle;
use super::perform::query_node;
use crate::domain::ids::{Address, ClusterName};
use crate::domain::reason::Code;
use crate::event::Reason;
use crate::lifecycle::observed::Survey;
use crate::plan::failed_check;

/// The configured node addresses of each of the other clusters.
pub type Neighbours = BTreeMap<ClusterName, BTreeSet<Address>>;

/// Collects the configured addresses of every cluster except `of`.
pub fn neighbours(clusters: &BTreeMap<ClusterName, ClusterHandle>, of: &ClusterName) -> Neighbours {
    let addresses = |handle: &ClusterHandle| {
        let named = handle.nodes.values().filter_map(|node| node.address.clone());
        handle.seeds.iter().cloned().chain(named).collect()
    };
    clusters.iter().filter(|(name, _)| *name != of).map(|(name, handle)| (name.clone(), addresses(handle))).collect()
}

/// Finds instances that also run a node of another cluster. Stopping such an instance would take a node from both
/// clusters, but the pre-stop checks cover only the cluster being updated. A cluster that is merely configured under
/// two names is left to the check `otherName`.
pub(super) async fn shared_instances(cluster: &ClusterHandle, neighbours: &Neighbours, survey: &Survey) -> Vec<Reason> {
    let mut lookups = JoinSet::new();
    for (name, addresses) in neighbours {
        for address in addresses {
            if survey.members.values().any(|member| member.address == *address) {
                continue;
            }
            let admin = cluster.admin.clone();
            let name = name.clone();
            let address = address.clone();
            lookups.spawn(async move {
                let ips = query_node(&address, admin.resolve(&address.host)).await?;
                Some((name, ips, address))
            });
        }
    }

    let mut findings = BTreeSet::new();
    while let Some(lookup) = lookups.join_next().await {
        let Ok(Some((name, ips, address))) = lookup else { continue };
        for (node, member) in &survey.members {
            let belongs_to_member = |ip| member.resolved.contains(ip) || member.instance.has_address(*ip);
            if ips.iter().filter(|ip| !ip.is_loopback()).any(belongs_to_member) {
                findings
                    .insert(format!("{node} runs on {}, and so does {address} of cluster {name}", member.instance.id));
            }
        }
    }
    findings.into_iter().map(|finding| failed_check(Code::SHARED_MACHINE, finding)).collect()
}
