//! Queries the event store's nodes individually, which works without a leader. The recovery start depends on this.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use eventstore::{Client, ReadStreamOptions, StreamPosition};
use futures::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::connection::ConnectTo;
use super::events::{stream_options, to_crate, to_stored_event};
use super::runtime::SideRuntime;
use super::seeds::Seeds;
use esdb_rollout_core::domain::cluster::{NodeState, View};
use esdb_rollout_core::domain::ids::{Address, StreamName};
use esdb_rollout_core::ports::{ClusterAdmin, LocalRead, StoreProbe, StoredEvent};

/// The time for reading a whole stream, besides the time for connecting.
const READ_TIME: Duration = Duration::from_millis(1500);

/// The limits on events and data bytes read from each node. An update has a few hundred events of about a kilobyte, so
/// a stream beyond these limits was flooded.
const EVENTS_MAX: usize = 100_000;
const BYTES_MAX: usize = 64 << 20;

/// The last known membership of the event store.
#[derive(Clone, Debug, Default)]
pub(super) struct Known {
    /// Every member seen, and whether it votes.
    members: BTreeMap<Address, bool>,
    /// The last `ClusterSize` that a node reported.
    cluster_size: Option<u32>,
    /// The greatest number of voting members in one view.
    most_voters: usize,
}

/// The result of a probe, with the addresses of the responding voters.
pub(super) struct Probed {
    pub(super) probe: StoreProbe,
    /// The address at which each responding voter was reached.
    reached: Vec<Address>,
}

/// Reads from individual nodes. It caches the membership, which is still needed when the nodes that reported it are
/// down.
pub(super) struct NodeReader {
    seeds: Arc<Seeds>,
    known: Mutex<Known>,
}

impl NodeReader {
    pub(super) fn new(seeds: Arc<Seeds>) -> Self {
        Self { seeds, known: Mutex::default() }
    }

    /// Queries every node in the connection string and in gossip. Read-only replicas are not counted.
    ///
    /// If no node reports `ClusterSize`, the number of voters is the larger of two estimates: the voters in the largest
    /// view, and the configured hosts that are not known to be replicas. An overestimate is safe, because it only
    /// raises the number of nodes needed for a majority.
    pub(super) async fn probe(&self) -> Probed {
        let nodes = self.seeds.nodes();
        let hosts = &self.seeds.target().hosts;
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // Include discovered members, because the configuration may have a single name for all nodes, and that name's
        // first address may be a dead node.
        let members = self.seeds.members();

        let mut queried: BTreeSet<Address> = BTreeSet::new();
        let mut views: Vec<(Address, View)> = Vec::new();
        // The second round queries the members that the first one discovered.
        for _ in 0..2 {
            let all = hosts.iter().chain(&members).chain(known.members.keys());
            let next: BTreeSet<Address> = all.filter(|a| !queried.contains(*a)).cloned().collect();
            if next.is_empty() {
                break;
            }

            let responses = join_all(next.iter().map(|node| async move {
                let (view, size) = tokio::join!(nodes.gossip(node), nodes.cluster_size(node));
                (node.clone(), view, size)
            }));
            for (node, view, size) in responses.await {
                match view {
                    Ok(view) if self.seeds.is_detached(&node, &view) => continue,
                    Ok(view) => {
                        known.learn(&view);
                        views.push((node.clone(), view));
                    }
                    Err(error) => tracing::debug!(%node, %error, "an event store node did not respond"),
                }
                match size {
                    Ok(Some(size)) => known.cluster_size = Some(size),
                    Ok(None) => {}
                    Err(error) => {
                        tracing::debug!(%node, %error, "cannot read the cluster size from an event store node")
                    }
                }
            }
            queried.extend(next);
        }

        *self.known.lock().unwrap_or_else(PoisonError::into_inner) = known.clone();
        evaluate(&known, hosts, &views)
    }

    /// Reads the stream from all responding voters concurrently. A node that does not return the whole stream in time
    /// is omitted, because a partial history is misleading.
    pub(super) async fn read(&self, stream: &StreamName) -> Vec<LocalRead> {
        let nodes = self.probe().await.reached;
        let connect_timeout = self.seeds.connect_timeout();
        let deadline = Instant::now() + connect_timeout + READ_TIME;

        // The clients leak tasks. Dropping this runtime discards them, even if the caller is cancelled.
        let runtime = match SideRuntime::new("esdb-nodes") {
            Ok(runtime) => runtime,
            Err(error) => {
                tracing::warn!(%error, "cannot start a runtime to read from individual event store nodes");
                return Vec::new();
            }
        };

        let mut tasks = JoinSet::new();
        for node in nodes {
            let settings = match self.seeds.target().settings(ConnectTo::Node(&node), connect_timeout) {
                Ok(settings) => settings,
                Err(error) => {
                    tracing::warn!(%node, %error, "cannot create a client for an event store node");
                    continue;
                }
            };
            let options = stream_options(
                StreamPosition::Start,
                usize::MAX,
                self.seeds.target().credentials.as_ref().map(to_crate),
            );
            let stream = stream.0.clone();
            let handle = runtime.handle.clone();
            let reading = async move {
                let read = async {
                    let client = Client::with_runtime_handle(handle, settings)?;
                    read_whole(&client, &stream, &options).await
                };
                let read = timeout_at(deadline, read).await;
                (node, read)
            };
            tasks.spawn_on(reading, &runtime.handle);
        }

        let mut reads = Vec::new();
        while let Ok(Some(ended)) = timeout_at(deadline, tasks.join_next()).await {
            let (node, read) = match ended {
                Ok(ended) => ended,
                Err(error) => {
                    tracing::warn!(%error, "the client library failed while reading from an event store node");
                    continue;
                }
            };
            match read {
                Ok(Ok(Some(events))) => reads.push(LocalRead { node, events }),
                Ok(Ok(None)) => {
                    tracing::warn!(%node, "the stream exceeds the limit for reading from an individual node")
                }
                Ok(Err(error)) => tracing::debug!(%node, %error, "cannot read the stream from an event store node"),
                Err(_) => tracing::debug!(%node, "timed out reading the stream from an event store node"),
            }
        }

        reads.sort_by(|a, b| a.node.cmp(&b.node));
        reads
    }
}

impl Known {
    fn learn(&mut self, view: &View) {
        for member in &view.members {
            self.members.insert(member.address.clone(), !member.is_read_only_replica);
        }

        let voters = view.members.iter().filter(|member| !member.is_read_only_replica).count();
        self.most_voters = self.most_voters.max(voters);
    }

    /// Whether the node has been seen as a read-only replica.
    fn is_replica(&self, node: &Address) -> bool {
        self.members.get(node) == Some(&false)
    }
}

fn evaluate(known: &Known, hosts: &[Address], views: &[(Address, View)]) -> Probed {
    let mut members = views.iter().flat_map(|(_, view)| &view.members);
    let leader_reported = members.any(|member| member.is_alive && member.state == NodeState::Leader);

    // Use the node's own address as the key, so that a node counts once even if it was reached under two names.
    let mut answered: BTreeMap<Address, Address> = BTreeMap::new();
    for (reached, view) in views {
        let reports_itself_as_voter = view.own().is_some_and(|own| !own.is_read_only_replica);
        if !reports_itself_as_voter {
            continue;
        }
        // Prefer the node's own address. An alias may cover several nodes, and the client uses only the first.
        if *reached == view.server || !answered.contains_key(&view.server) {
            answered.insert(view.server.clone(), reached.clone());
        }
    }

    let voting_hosts = hosts.iter().filter(|host| !known.is_replica(host)).count();
    let estimated = known.most_voters.max(voting_hosts);
    let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    let probe = StoreProbe {
        voters: known.cluster_size.unwrap_or_else(|| count(estimated)),
        answered: count(answered.len()),
        leader_reported,
    };
    Probed { probe, reached: answered.into_values().collect() }
}

/// Reads the whole stream. Returns `None` if it exceeds the limits.
async fn read_whole(
    client: &Client,
    stream: &str,
    options: &ReadStreamOptions,
) -> eventstore::Result<Option<Vec<StoredEvent>>> {
    // A node without the stream returns "not found" in place of the first event.
    let mut reading = client.read_stream(stream, options).await?;
    let mut events = Vec::new();
    let mut bytes = 0;
    loop {
        let event = match reading.next().await {
            Ok(Some(event)) => event,
            Ok(None) | Err(eventstore::Error::ResourceNotFound) => return Ok(Some(events)),
            Err(error) => return Err(error),
        };

        bytes += event.get_original_event().data.len();
        if bytes > BYTES_MAX || events.len() >= EVENTS_MAX {
            return Ok(None);
        }
        if let Some(event) = to_stored_event(event) {
            events.push(event);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use esdb_rollout_core::domain::cluster::MemberEntry;
    use esdb_rollout_core::domain::ids::ProcessId;
    use uuid::Uuid;

    /// The cluster's shared name may sort before or after the node's own address.
    #[test]
    fn prefers_a_nodes_own_address_to_an_alias() {
        let own = MemberEntry {
            process: ProcessId(Uuid::from_u128(5)),
            time_stamp: "1".into(),
            state: NodeState::Unknown,
            is_alive: true,
            address: Address::new("10.0.0.1", 5),
            replication: Address::new("10.0.0.1", 1005),
            last_commit: 10,
            writer: 10,
            chaser: 10,
            epoch_position: 0,
            epoch: 1,
            epoch_id: Uuid::nil(),
            priority: 0,
            is_read_only_replica: false,
            version: None,
        };
        let view = View { server: own.address.clone(), members: vec![own.clone()] };
        let name = |name: &str| Address::new(name, 5);
        for names in [["a.name", "10.0.0.1"], ["10.0.0.1", "z.name"]] {
            let views = names.map(|reached| (name(reached), view.clone()));
            let found = evaluate(&Known::default(), &[name("a.name")], &views);
            assert_eq!((found.reached, found.probe.answered), (vec![own.address.clone()], 1), "{names:?}");
        }
        let found = evaluate(&Known::default(), &[], &[(name("a.name"), view)]);
        assert_eq!(found.reached, [name("a.name")], "NAT hides the node's own address");
    }
}
