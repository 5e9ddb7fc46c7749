//! Detects that a write would be this program's first event in a cluster that applications read.
//!
//! That cannot be undone, so it needs consent of its own: `allow_writes` in the cluster's configuration, or an answer
//! at a keyboard. A cluster that already has our events needs none, and neither does a separate event store.

use std::fmt::Display;
use std::sync::Arc;

use futures::stream::FuturesUnordered;
use futures::{StreamExt, future};

use crate::app::failure::Failure;
use crate::app::names::fresh_id;
use crate::app::poll::ClusterClients;
use crate::config::{Config, relative_if_below};
use crate::domain::cluster::View;
use crate::domain::ids::{ADMISSION_PREFIX, Address, CHECKPOINT_STREAM, ClusterName, StreamName, WorkerName};
use crate::ports::{ClusterAdmin, EventLog, ReadError};
use crate::store::streams::{REVIEW_STREAM, freeze_stream, probe_stream};
use crate::worker::{Commands, first_gossip, probe_needs_consent};

/// The prefixes of all streams that this program and its projections write. The filter in
/// docs/how-to/first-resize.md lists them.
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

/// A configured cluster, which may be the event store.
#[derive(Clone)]
pub(crate) struct Candidate<'a> {
    pub name: &'a ClusterName,
    pub seeds: &'a [Address],
    /// `None` if the cluster's settings are invalid, which the commands that need its nodes report.
    pub admin: Option<Arc<dyn ClusterAdmin>>,
    pub allows_writes: bool,
}

pub(crate) fn candidates<'a>(config: &'a Config, clients: &dyn ClusterClients) -> Vec<Candidate<'a>> {
    let clusters = config.clusters.iter().map(|(name, cluster)| Candidate {
        name,
        seeds: &cluster.seeds,
        admin: clients.admin(cluster).ok(),
        allows_writes: cluster.allow_writes,
    });
    clusters.collect()
}

/// A first write that has no consent yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FirstWrite {
    /// The event store is this cluster.
    Store(ClusterName),
    /// No cluster is configured, or the event store's gossip is unreadable, so it may be any cluster.
    UnidentifiedStore,
    /// The write probe writes to this cluster, whatever the event store is.
    Probe(ClusterName),
}

impl FirstWrite {
    pub fn cluster(&self) -> Option<&ClusterName> {
        match self {
            Self::Store(cluster) | Self::Probe(cluster) => Some(cluster),
            Self::UnidentifiedStore => None,
        }
    }

    fn subject(&self) -> String {
        match self {
            Self::Store(cluster) => format!("the first write to cluster {cluster}"),
            Self::UnidentifiedStore => "the first write to this database".to_owned(),
            Self::Probe(cluster) => format!("the probe's first write to cluster {cluster}"),
        }
    }

    /// What the write does to applications, and how to avoid that.
    pub fn consequences(&self) -> String {
        let alternative = match self {
            Self::Store(_) | Self::UnidentifiedStore => "use a separate event store",
            Self::Probe(_) => "do without the probe",
        };
        format!(
            "{} cannot be undone: applications that read $all will receive esdb-rollout's events, and some fail on \
             them. Filter them out, or {alternative} (docs/how-to/first-resize.md)",
            self.subject()
        )
    }

    /// How to consent in the configuration.
    pub fn key(&self, config: &Config) -> String {
        let file = match &config.file {
            Some(file) => relative_if_below(file).display().to_string(),
            None => "the configuration".to_owned(),
        };
        match self.cluster() {
            Some(cluster) => format!("set `allow_writes = true` under [clusters.{cluster}] in {file}"),
            None if config.clusters.is_empty() => {
                "use a configuration (--config FILE) that has `allow_writes = true` under [clusters.NAME]".to_owned()
            }
            None => format!("set `allow_writes = true` under each [clusters.NAME] in {file}"),
        }
    }

    /// The text of a command that only reports the write.
    pub fn notice(&self) -> String {
        format!("{} reaches readers of $all, so it needs consent (docs/how-to/first-resize.md)", self.subject())
    }

    /// The error of a command that cannot ask.
    pub fn refusal(&self, config: &Config) -> Failure {
        Failure::refused(format!("nothing was written, because {}", self.consequences())).with_remedy(format!(
            "to allow it, {}, or run this command once in an interactive shell, without --yes",
            self.key(config)
        ))
    }
}

/// The first write to the event store, if it needs consent. That takes no read if every cluster allows writes, and
/// one if the event store is initialised.
///
/// # Errors
/// Fails if the answer depends on a read that has failed.
pub(crate) async fn to_store(log: &dyn EventLog, clusters: &[Candidate<'_>]) -> Result<Option<FirstWrite>, ReadError> {
    if !clusters.is_empty() && clusters.iter().all(|cluster| cluster.allows_writes) {
        return Ok(None);
    }

    // A denial is no error yet, because a separate event store needs no consent.
    let checkpoint = match log.read_last(&CHECKPOINT_STREAM.into()).await {
        Ok(Some(_)) => return Ok(None),
        Err(error @ ReadError::Unavailable { .. }) => return Err(error),
        read => read,
    };

    let Some(write) = unless_allowed(log, clusters).await else { return Ok(None) };
    if has_events(log, write.cluster()).await? {
        return Ok(None);
    }
    checkpoint?;
    Ok(Some(write))
}

/// The first write of the probe of `worker` to `cluster`, if it needs consent.
///
/// # Errors
/// Fails if the cluster cannot be read.
pub(crate) async fn of_probe(
    cluster: &ClusterName,
    worker: &WorkerName,
    commands: &dyn Commands,
) -> Result<Option<FirstWrite>, ReadError> {
    let Some(client) = commands.client(cluster) else { return Ok(None) };
    if commands.may_write_to(cluster) || !probe_needs_consent(&*client, cluster, worker).await? {
        return Ok(None);
    }
    // An event store may have our events before it is initialised, such as a freeze.
    if has_events(&*client, Some(cluster)).await? {
        return Ok(None);
    }
    Ok(Some(FirstWrite::Probe(cluster.clone())))
}

/// The first writes of a command that uses the event store, and may run a probe against the cluster `probed`. A
/// cluster that gets both needs one consent.
///
/// # Errors
/// Fails if the answer depends on a read that has failed.
pub(crate) async fn of_command(
    log: &dyn EventLog,
    clusters: &[Candidate<'_>],
    probed: Option<&ClusterName>,
    commands: &dyn Commands,
) -> Result<Vec<FirstWrite>, ReadError> {
    let mut writes = Vec::from_iter(to_store(log, clusters).await?);
    if let Some(cluster) = probed
        && writes.iter().all(|write| write.cluster() != Some(cluster))
    {
        // Each worker of `apply` has a new name, and so no earlier stream of its own.
        let worker = WorkerName(fresh_id().to_string());
        writes.extend(of_probe(cluster, &worker, commands).await?);
    }
    Ok(writes)
}

/// What a command that writes nothing reports about the first writes.
pub(crate) fn warnings(writes: Result<Vec<FirstWrite>, impl Display>) -> Vec<String> {
    match writes {
        Ok(writes) => writes.iter().map(FirstWrite::notice).collect(),
        Err(error) => vec![format!("cannot check whether the first write needs `allow_writes = true`: {error}")],
    }
}

/// The write to the event store, unless that is a separate one or a cluster that allows writes.
async fn unless_allowed(log: &dyn EventLog, clusters: &[Candidate<'_>]) -> Option<FirstWrite> {
    if clusters.is_empty() {
        return Some(FirstWrite::UnidentifiedStore);
    }
    let Some(store) = log.membership().await else { return Some(FirstWrite::UnidentifiedStore) };

    // Two sections may describe the same nodes, and then the key in either counts.
    let (with_key, without_key): (Vec<_>, Vec<_>) = clusters.iter().cloned().partition(|cluster| cluster.allows_writes);
    let cluster = cluster_of(&store, &without_key).await?;
    if cluster_of(&store, &with_key).await.is_some() {
        return None;
    }
    Some(FirstWrite::Store(cluster.clone()))
}

/// Whether a database without a checkpoint has any of this program's events.
async fn has_events(log: &dyn EventLog, cluster: Option<&ClusterName>) -> Result<bool, ReadError> {
    let mut streams = vec![StreamName::from(REVIEW_STREAM)];
    if let Some(cluster) = cluster {
        streams.extend([cluster.admission_stream(), freeze_stream(cluster), probe_stream(cluster)]);
    }
    let read_named = future::join_all(streams.iter().map(|stream| log.read_last(stream)));
    let (named, recent) = future::join(read_named, log.read_back(&STREAM_PREFIXES, 1, LOOK_BACK)).await;

    let mut findings: Vec<Result<bool, ReadError>> =
        named.into_iter().map(|read| read.map(|last| last.is_some())).collect();
    match recent {
        // Only admins may read `$all` by default, so the named streams decide.
        Err(ReadError::Denied { .. }) => {}
        read => findings.push(read.map(|(events, _)| !events.is_empty())),
    }

    if findings.contains(&Ok(true)) {
        return Ok(true);
    }
    findings.into_iter().find(Result::is_err).unwrap_or(Ok(false))
}

/// Compares gossip, because the connection string may name the nodes differently than the seeds do. The seeds count
/// only for a cluster whose gossip cannot be read.
pub(crate) async fn cluster_of<'a>(store: &View, clusters: &[Candidate<'a>]) -> Option<&'a ClusterName> {
    let mut answers = FuturesUnordered::new();
    for cluster in clusters {
        answers.push(async move { is_store(cluster, store).await.then_some(cluster.name) });
    }

    while let Some(answer) = answers.next().await {
        if let Some(name) = answer {
            return Some(name);
        }
    }
    None
}

async fn is_store(cluster: &Candidate<'_>, store: &View) -> bool {
    if let Some(admin) = &cluster.admin
        && let Ok((_, gossip)) = first_gossip(&**admin, cluster.seeds).await
    {
        return gossip.view.shares_a_process_with(store);
    }
    store.members.iter().any(|member| cluster.seeds.contains(&member.address))
}
