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
const AGAIN_AFTER: Duration = Duration::from_millis(700);

/// Maximum age of a snapshot that is served without waiting. It is generous, because a stopped node delays every poll.
const FRESH: Duration = Duration::from_secs(5);

/// Time after which a node counts as unresponsive. A stopped instance never responds, not even with an error.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Time that a request waits for a poll, such as when the page is first opened.
pub(super) const PATIENCE: Duration = Duration::from_millis(1500);

/// Maximum number of discovered nodes to poll in addition to the seeds. No real cluster has this many.
const MOST: usize = 32;

/// The result of polling one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeStatus {
    pub address: Address,
    /// The state that the node reports, or `None` if it does not respond.
    pub state: Option<NodeState>,
    /// The TLS error, if that is why the poll failed.
    pub tls_error: Option<String>,
    /// The time of the first of the consecutive failed polls.
    pub unresponsive_since: Option<jiff::Timestamp>,
}

/// Starts the task that polls the seeds, and the members that their gossip lists.
pub(super) fn watch(
    seeds: Vec<Address>,
    admin: Arc<dyn ClusterAdmin>,
    clock: Arc<dyn Clock>,
) -> OnDemand<Vec<NodeStatus>> {
    let (looker, nodes) = on_demand(AGAIN_AFTER, FRESH, clock.clone());
    tokio::spawn(async move {
        let mut named: BTreeSet<Address> = BTreeSet::new();
        // Maps each polled address to the address that the node advertises.
        let mut own: BTreeMap<Address, Address> = BTreeMap::new();
        let mut unresponsive: BTreeMap<Address, jiff::Timestamp> = BTreeMap::new();
        loop {
            looker.asked().await;
            let began = clock.now();
            let known: BTreeSet<Address> = seeds.iter().chain(&named).cloned().collect();
            let answers = join_all(known.into_iter().map(|asked| async {
                match timeout(ANSWER_WITHIN, admin.gossip(&asked)).await {
                    Ok(Ok(view)) => (asked, Some(view), None),
                    Ok(Err(error @ NodeError::Tls { .. })) => (asked, None, Some(error.to_string())),
                    Ok(Err(_)) | Err(_) => (asked, None, None),
                }
            }));
            let mut seen: BTreeMap<Address, (Option<NodeState>, Option<String>)> = BTreeMap::new();
            let mut told: BTreeSet<Address> = BTreeSet::new();
            for (asked, view, tls_error) in answers.await {
                if let Some(itself) = view.as_ref().and_then(View::own) {
                    own.insert(asked.clone(), itself.address.clone());
                }
                let state = view.as_ref().and_then(View::own).map(|itself| itself.state);
                let shown = seen.entry(own.get(&asked).unwrap_or(&asked).clone()).or_default();
                *shown = (shown.0.or(state), shown.1.take().or(tls_error));
                let members = view.into_iter().flat_map(|view| view.members);
                told.extend(members.filter(|m| m.state != NodeState::Manager).map(|m| m.address).take(MOST));
            }
            if !told.is_empty() {
                named = told.into_iter().take(MOST).collect();
            }
            let silent = seen.iter().filter(|(_, (state, _))| state.is_none()).map(|(address, _)| address);
            let since = |address| unresponsive.get(address).copied().unwrap_or_else(|| clock.wall());
            unresponsive = silent.map(|address| (address.clone(), since(address))).collect();
            let statuses = seen.into_iter().map(|(address, (state, tls_error))| NodeStatus {
                unresponsive_since: unresponsive.get(&address).copied(),
                address,
                state,
                tls_error: tls_error.filter(|_| state.is_none()),
            });
            looker.show(began, statuses.collect());
        }
    });
    nodes
}
