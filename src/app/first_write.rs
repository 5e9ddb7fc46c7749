//! Detects that the next append would be this program's first event in a cluster that applications read.

use std::sync::Arc;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, future};

use crate::domain::cluster::{NodeState, View};
use crate::domain::ids::{ADMISSION_PREFIX, Address, CHECKPOINT_STREAM, ClusterName, StreamName};
use crate::ports::{ClusterAdmin, EventLog};
use crate::worker::{REVIEW_STREAM, freeze_stream, probe_stream};

/// The prefixes of all streams that this program and its projections write. The filter in
/// docs/how-to/prepare-applications.md lists them.
const STREAM_PREFIXES: [&str; 7] = [
    "clusterUpdate",
    ADMISSION_PREFIX,
    "updateWorker",
    REVIEW_STREAM,
    "frozenCluster-",
    "probeWrites-",
    "probedCluster-",
];

/// How many of the latest events are searched for the streams that have no fixed name.
const LOOK_BACK: usize = 200;

/// A configured cluster, its seeds, and the client for its nodes.
pub(crate) type Candidate<'a> = (&'a ClusterName, &'a [Address], Arc<dyn ClusterAdmin>);

/// What readers of `$all` will see, and how to avoid it.
pub(crate) const CONSEQUENCES: &str = "applications that read $all will receive esdb-rollout's events, which cannot be \
    undone; avoiding that takes a second database, given with --store (docs/how-to/prepare-applications.md)";

/// The cluster that is the event store, if none of this program's events is found there. An initialised event store
/// costs one read, and `clusters` is then not used.
pub(crate) async fn untouched_cluster<'a>(
    log: &dyn EventLog,
    clusters: impl Iterator<Item = Candidate<'a>>,
) -> Option<&'a ClusterName> {
    // Without a leader nothing is written, and the read would only delay the command.
    let has_leader =
        |view: &View| view.members.iter().any(|member| member.is_alive && member.state == NodeState::Leader);
    let store = log.membership().map(|view| view.filter(has_leader).ok_or(()));
    let uninitialised = exists(log, CHECKPOINT_STREAM.into()).map(|exists| if exists { Err(()) } else { Ok(()) });
    // Either `Err` ends the wait for the other read.
    let (store, ()) = future::try_join(store, uninitialised).await.ok()?;
    let cluster = cluster_of(&store, clusters).await?;

    let named_streams =
        [cluster.admission_stream(), freeze_stream(cluster), probe_stream(cluster), REVIEW_STREAM.into()];
    let read_named = future::join_all(named_streams.map(|stream| exists(log, stream)));
    let (named_exist, recent) = future::join(read_named, log.read_back(&STREAM_PREFIXES, 1, LOOK_BACK)).await;
    let has_events = named_exist.contains(&true) || recent.is_ok_and(|(events, _)| !events.is_empty());
    if has_events { None } else { Some(cluster) }
}

/// An unreadable stream counts as missing, because a user who still needs a grant is about to make the first write.
async fn exists(log: &dyn EventLog, stream: StreamName) -> bool {
    log.read_last(&stream).await.is_ok_and(|last| last.is_some())
}

/// Compares gossip, because the connection string may name the nodes differently than the seeds do. The seeds count
/// only for a cluster whose gossip cannot be read.
pub(crate) async fn cluster_of<'a>(
    store: &View,
    clusters: impl Iterator<Item = Candidate<'a>>,
) -> Option<&'a ClusterName> {
    let mut answers = FuturesUnordered::new();
    for (name, seeds, admin) in clusters.filter(|(_, seeds, _)| !seeds.is_empty()) {
        answers.push(async move {
            let is_store = match future::select_ok(seeds.iter().map(|seed| admin.gossip(seed))).await {
                Ok((view, _)) => view.shares_a_process_with(store),
                Err(_) => store.members.iter().any(|member| seeds.contains(&member.address)),
            };
            is_store.then_some(name)
        });
    }

    while let Some(answer) = answers.next().await {
        if let Some(name) = answer {
            return Some(name);
        }
    }
    None
}
