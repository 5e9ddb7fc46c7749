//! Restricts a cluster at its first write, and refuses new updates in an event store that stays open.
//!
//! The first write tests the locks, locks the fixed names, verifies that they are unused, and writes the record, the
//! checkpoint and the offer. Each step can be repeated, also by two writers at once. Any user could have written a
//! record before the locks, so it counts only once the checkpoint follows it.

use futures::future::try_join_all;
use uuid::Uuid;

use crate::checkpoint;
use crate::codec::access::{Method, Opening, Restriction, with_random_id};
use crate::domain::ids::{ACCESS_STREAM, ClusterName, StreamName, UpdateId};
use crate::event::Reason;
use crate::lock_test::{self, LockTest};
use crate::locks::{NarrowLock, Usage, append_after_last, has_lock, lock_all, restriction};
use crate::ports::{AppendError, EventLog, ReadError, StoredEvent};
use crate::{index, offer, streams};

/// The stream whose last event selects ACLs or stream policies. Only admins can read it.
pub const POLICY_SETTINGS: &str = "$authorization-policy-settings";

/// The stream of the stream policies. A server writes default ones when it starts to use them.
pub const POLICIES: &str = "$policies";

/// What a cluster's configuration says about an open event store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreTerms {
    pub cluster_has_users: bool,
    pub allows_open_store: bool,
}

/// Who can control a cluster's updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// Operators, according to the record.
    Restricted(Method),
    /// Any user, until the first write.
    Pending,
    Open(Opening),
}

impl Protection {
    pub async fn read(log: &dyn EventLog, cluster: &ClusterName) -> Result<Self, ReadError> {
        if !log.has_users().await {
            return Ok(Self::Open(Opening::NoUsers));
        }
        if let Recorded::Final(protection) = Self::recorded(log, cluster).await? {
            return Ok(protection);
        }

        // Another first writer may finish meanwhile. It uses these streams after its record, so that is read again.
        let shared = streams::shared().into_iter().filter(|stream| stream.as_str() != ACCESS_STREAM);
        let (is_store_used, is_cluster_used) =
            futures::try_join!(is_any_used(log, shared), is_any_used(log, streams::of_cluster(cluster)))?;
        let is_used = match Self::recorded(log, cluster).await? {
            Recorded::Final(protection) => return Ok(protection),
            Recorded::OtherClusters => is_cluster_used,
            Recorded::Nothing => is_cluster_used || is_store_used,
        };
        Ok(if is_used { Self::Open(Opening::History) } else { Self::Pending })
    }

    async fn recorded(log: &dyn EventLog, cluster: &ClusterName) -> Result<Recorded, ReadError> {
        if !checkpoint::is_initialised(log).await? {
            return Ok(Recorded::Nothing);
        }
        let (restriction, is_locked) = futures::join!(restriction(log), are_record_and_index_locked(log));
        let Some(restriction) = restriction? else {
            return Ok(Recorded::Final(Self::Open(Opening::History)));
        };

        // The locks are written before the record, so they count as missing only in a read that follows it.
        if restriction.uses_locks() && !is_locked? && !are_record_and_index_locked(log).await? {
            return Ok(Recorded::Final(Self::Open(Opening::History)));
        }

        Ok(if restriction.clusters.contains(cluster) {
            Recorded::Final(Self::Restricted(restriction.method))
        } else if restriction.uses_locks() {
            Recorded::OtherClusters
        } else {
            Recorded::Final(Self::Open(Opening::NoLocks))
        })
    }

    /// Why no new update of the cluster may run.
    pub fn refusal(self, cluster: &ClusterName, terms: StoreTerms) -> Option<Reason> {
        match self {
            Self::Restricted(_) | Self::Pending => None,
            Self::Open(_) if terms.allows_open_store => None,
            Self::Open(Opening::NoUsers) if !terms.cluster_has_users => None,
            Self::Open(opening) => Some(opening.refusal(cluster)),
        }
    }
}

/// What the record says about a cluster.
enum Recorded {
    Final(Protection),
    /// Locks restrict other clusters.
    OtherClusters,
    /// The event store is not initialised.
    Nothing,
}

/// Without these locks, any user could have written the record, or can list a request.
async fn are_record_and_index_locked(log: &dyn EventLog) -> Result<bool, ReadError> {
    let record = StreamName::from(ACCESS_STREAM);
    let index = index::stream();
    Ok(futures::try_join!(has_lock(log, &record), has_lock(log, &index))? == (true, true))
}

async fn is_any_used(log: &dyn EventLog, streams: impl IntoIterator<Item = StreamName>) -> Result<bool, ReadError> {
    let streams = Vec::from_iter(streams);
    let usages = try_join_all(streams.iter().map(|stream| Usage::read(log, stream))).await?;
    Ok(usages.contains(&Usage::Used))
}

/// Restricts a cluster if this is its first write, which must have consent. Returns why no new update of it may run.
/// If one may, an event store with users is now initialised. `fresh` is a random ID for the offer.
///
/// # Errors
/// Returns a denial if this login cannot restrict the cluster, unless the terms allow an open event store.
pub async fn protect(
    log: &dyn EventLog,
    cluster: &ClusterName,
    terms: StoreTerms,
    fresh: UpdateId,
) -> Result<Option<Reason>, AppendError> {
    let restricting = async {
        match Protection::read(log, cluster).await? {
            Protection::Pending => restrict(log, cluster, fresh).await,
            protection => Ok(protection),
        }
    };
    let protection = match restricting.await {
        Err(error @ (AppendError::Denied { .. } | AppendError::Refused { .. })) if terms.allows_open_store => {
            tracing::debug!(%error, %cluster, "cannot restrict write access");
            Protection::Open(Opening::NoLocks)
        }
        result => result?,
    };

    let refusal = protection.refusal(cluster, terms);
    if refusal.is_none() && matches!(protection, Protection::Open(Opening::History | Opening::NoLocks)) {
        initialise(log, fresh).await?;
    }
    Ok(refusal)
}

async fn restrict(log: &dyn EventLog, cluster: &ClusterName, fresh: UpdateId) -> Result<Protection, AppendError> {
    if !do_locks_work(log).await? {
        return Ok(Protection::Open(Opening::NoLocks));
    }
    lock_all(log, streams::all([cluster]), NarrowLock::Keep).await?;

    // Another user may have written before the locks.
    let protection = Protection::read(log, cluster).await?;
    if protection != Protection::Pending {
        return Ok(protection);
    }

    record(log, Method::StreamAcls, std::slice::from_ref(cluster), fresh.0).await?;
    initialise(log, fresh).await?;
    Ok(Protection::Restricted(Method::StreamAcls))
}

/// Prepares and runs the [lock test](lock_test).
///
/// # Errors
/// Returns a denial if this login is no operator, or may not write metadata.
pub async fn do_locks_work(log: &dyn EventLog) -> Result<bool, AppendError> {
    lock_test::prepare(log).await?;
    let stream = StreamName::from(lock_test::STREAM);
    match lock_test::run(log).await? {
        LockTest::Works => Ok(true),
        LockTest::Unrestricted => Ok(is_known_to_use_acls(log).await?),
        LockTest::Denied => {
            Err(AppendError::Denied { stream, found: "this user is no operator, or a policy denies it".to_owned() })
        }
        LockTest::Unknown => {
            Err(AppendError::Unavailable { stream, found: "the test of locks has no clear result".to_owned() })
        }
    }
}

/// Reads the rules, which only an admin can.
async fn is_known_to_use_acls(log: &dyn EventLog) -> Result<bool, ReadError> {
    match log.read_last(&POLICY_SETTINGS.into()).await {
        Ok(Some(settings)) => Ok(settings.data["streamAccessPolicyType"] == "acl"),
        Ok(None) => Ok(log.read_last(&POLICIES.into()).await?.is_none()),
        Err(ReadError::Denied { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Adds clusters to the recorded ones. Before the checkpoint, a record that precedes its lock is replaced instead.
pub async fn record(
    log: &dyn EventLog,
    method: Method,
    clusters: &[ClusterName],
    random: Uuid,
) -> Result<(), AppendError> {
    let stream = StreamName::from(ACCESS_STREAM);
    let is_initialised = checkpoint::is_initialised(log).await?;
    let locked_at = log.read_last(&stream.metadata_stream()).await?.and_then(|lock| lock.position);
    let is_credible = |last: &&StoredEvent| is_initialised || (locked_at.is_some() && last.position > locked_at);

    let recording = |last: Option<&StoredEvent>, revision| {
        let recorded = last.filter(is_credible).and_then(Restriction::decode);
        let mut restriction = match &recorded {
            Some(recorded) if recorded.method == method => recorded.clone(),
            Some(_) | None => Restriction { method, clusters: Default::default() },
        };
        restriction.clusters.extend(clusters.iter().cloned());
        if recorded.as_ref() == Some(&restriction) {
            return None;
        }
        Some(with_random_id(restriction.encode(&stream, revision), random))
    };
    append_after_last(log, &stream, recording).await
}

/// Writes the first checkpoint and the first offer.
async fn initialise(log: &dyn EventLog, fresh: UpdateId) -> Result<(), AppendError> {
    if checkpoint::initialise(log, fresh.0).await?.is_none() {
        return Ok(());
    }

    // No request depends on these, and a worker repeats the offer.
    if let Err(error) = checkpoint::limit(log).await {
        tracing::debug!(%error, "cannot limit the checkpoint's stream");
    }
    if let Err(error) = offer::renew(log, fresh).await {
        tracing::debug!(%error, "cannot offer an ID");
    }
    Ok(())
}
