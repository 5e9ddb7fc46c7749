//! Polls the nodes of a cluster for their state, while clients request it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;

use super::on_demand::{OnDemand, on_demand};
use crate::domain::cluster::{NodeState, View};
use crate::domain::ids::Address;
use crate::ports::{Clock, ClusterAdmin, NodeError};

/// Minimum interval between polls. It is short enough to show a leader election, which takes one or two seconds.
const REFRESH_INTERVAL: Duration = Duration::from_millis(700);

/// Maximum age of a snapshot that is served without waiting. It is generous, because a stopped node delays every poll.
const MAX_AGE: Duration = Duration::from_secs(5);

/// Time after which a node counts as unresponsive. A stopped instance never responds, not even with an error.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(1);

/// Time that a request waits for a poll, such as when the page is first opened.
pub(super) const MAX_WAIT: Duration = Duration::from_millis(1500);

/// Maximum number of discovered nodes to poll in addition to the seeds. No real cluster has this many.
const MAX_DISCOVERED: usize = 32;

/// The result of polling one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeStatus {
    pub address: Address,
    /// The state that the node reports, or `None` if it does not respond.
    pub state: Option<NodeState>,
    /// The TLS error, if that is why the poll failed.
    pub tls_error: Option<String>,
    /// When the current run of failed polls began.
    pub unresponsive_since: Option<jiff::Timestamp>,
}

/// Starts the task that polls the seeds, and the members that their gossip lists.
pub(super) fn watch(
    seeds: Vec<Address>,
    admin: Arc<dyn ClusterAdmin>,
    clock: Arc<dyn Clock>,
) -> OnDemand<Vec<NodeStatus>> {
    let (publisher, nodes) = on_demand(REFRESH_INTERVAL, MAX_AGE, clock.clone());
    tokio::spawn(async move {
        let mut discovered: BTreeSet<Address> = BTreeSet::new();
        // Maps each polled address to the address that the node advertises.
        let mut own: BTreeMap<Address, Address> = BTreeMap::new();
        let mut unresponsive: BTreeMap<Address, jiff::Timestamp> = BTreeMap::new();
        loop {
            publisher.requested().await;
            let started = clock.now();
            let known: BTreeSet<Address> = seeds.iter().chain(&discovered).cloned().collect();
            let responses = join_all(known.into_iter().map(|polled| async {
                match timeout(GOSSIP_TIMEOUT, admin.gossip(&polled)).await {
                    Ok(Ok(view)) => (polled, Some(view), None),
                    Ok(Err(error @ NodeError::Tls { .. })) => (polled, None, Some(error.to_string())),
                    Ok(Err(_)) | Err(_) => (polled, None, None),
                }
            }));
            let mut seen: BTreeMap<Address, (Option<NodeState>, Option<String>)> = BTreeMap::new();
            let mut gossiped: BTreeSet<Address> = BTreeSet::new();
            for (polled, view, tls_error) in responses.await {
                if let Some(itself) = view.as_ref().and_then(View::own) {
                    own.insert(polled.clone(), itself.address.clone());
                }
                let state = view.as_ref().and_then(View::own).map(|itself| itself.state);
                let entry = seen.entry(own.get(&polled).unwrap_or(&polled).clone()).or_default();
                *entry = (entry.0.or(state), entry.1.take().or(tls_error));
                let members = view.into_iter().flat_map(|view| view.members);
                gossiped.extend(members.map(|m| m.address).take(MAX_DISCOVERED));
            }
            if !gossiped.is_empty() {
                discovered = gossiped.into_iter().take(MAX_DISCOVERED).collect();
            }
            let failed = seen.iter().filter(|(_, (state, _))| state.is_none()).map(|(address, _)| address);
            let since = |address| unresponsive.get(address).copied().unwrap_or_else(|| clock.wall());
            unresponsive = failed.map(|address| (address.clone(), since(address))).collect();
            let statuses = seen.into_iter().map(|(address, (state, tls_error))| NodeStatus {
                unresponsive_since: unresponsive.get(&address).copied(),
                address,
                state,
                tls_error: tls_error.filter(|_| state.is_none()),
            });
            publisher.publish(started, statuses.collect());
        }
    });
    nodes
}
