//! Restricts write access to this program's streams to the operators, over an admin's connection.
//!
//! Every step can be repeated. The restriction is recorded after the locks, so `doctor` fails after an interruption.
//! Whatever the streams contain until then is trusted.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Map, Value};

use super::check::test_append;
use super::rules::{POLICIES, POLICY_UPDATED, SETTINGS, StoredPolicies, mechanisms, read_object, read_policies};
use super::{Grantee, INTERNAL_PREFIX, Need, Permission, Streams, acl, per_cluster};
use crate::app::Warn;
use crate::app::admissions::{admissions, recent_admissions};
use crate::app::failure::Failure;
use crate::app::names::fresh_id;
use crate::app::tracked::Tracked;
use crate::app::waiting_requests::{rejected_requests, unassigned_requests};
use crate::codec::access::{LOCKED_PERMISSIONS, Method, OPERATORS, Restriction, event_after};
use crate::config::Config;
use crate::domain::ids::UpdateId;
use crate::domain::ids::{
    ACCESS_STREAM, CHECKPOINT_STREAM, ClusterName, NEXT_STREAM, RESERVED_STREAM, StreamName, UPDATE_PREFIX,
};
use crate::ports::{AppendError, Clock, EventLog, Expected, ReadError};
use crate::worker::{
    REVIEW_STREAM, WRITES_PREFIX, append_after_last, aws_events_stream, freeze_stream, list_reservation, lock,
    offer_reservation, probe_stream, restriction,
};

/// How many streams are locked at once.
const CONCURRENT_LOCKS: usize = 16;

/// How many of the latest rejected requests are locked. No stream lists them.
const REJECTED_LOCKED: usize = 100;

/// How many of the latest events are searched for the streams of running workers and probes.
const RECENT_EVENTS: usize = 10_000;

/// The users that every event store has, as an admin and in `$ops`.
const BUILT_IN_OPERATORS: [&str; 2] = ["admin", "ops"];

/// Whether a connection is an admin's, without which the rules cannot be read.
pub(crate) async fn is_admin(log: &dyn EventLog) -> Result<bool, Failure> {
    match test_append(log, &SETTINGS.into()).await {
        Ok(()) => Ok(true),
        Err(AppendError::Denied { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// How the configured clusters will be restricted.
pub(crate) struct Restricting<'a> {
    admin: &'a dyn EventLog,
    config: &'a Config,
    pub method: Method,
    /// Whether the server may use stream policies. It may not reveal that, and then the streams are locked too.
    has_policies: bool,
    settings: Map<String, Value>,
    /// The clusters that are already restricted in this way.
    restricted: BTreeSet<ClusterName>,
}

impl<'a> Restricting<'a> {
    /// Chooses the method from the event store's rules. Writes nothing.
    pub async fn plan(
        admin: &'a dyn EventLog,
        config: &'a Config,
        worker_user: &str,
        supports_policies: bool,
    ) -> Result<Self, Failure> {
        let mechanisms = mechanisms(admin, supports_policies).await?;
        let (settings, _) = read_object(admin, SETTINGS).await?;
        let recorded = restriction(admin).await?;

        // Existing locks override the default ACL, so they stay in use.
        let has_locks = recorded.as_ref().is_some_and(Restriction::uses_locks);
        let has_policies = mechanisms.policies.is_some();
        let method = if mechanisms.acls_apply && (has_locks || !admits_only_operators(&settings, worker_user)) {
            Method::StreamAcls
        } else if has_policies {
            Method::StreamPolicies
        } else {
            Method::DefaultAcl
        };

        let restricted = match recorded {
            Some(recorded) if recorded.method == method => recorded.clusters,
            Some(_) | None => BTreeSet::new(),
        };
        Ok(Self { admin, config, method, has_policies, settings, restricted })
    }

    /// The configured clusters that are not restricted yet.
    pub fn new_clusters(&self) -> Vec<ClusterName> {
        self.config.clusters.keys().filter(|cluster| !self.restricted.contains(cluster)).cloned().collect()
    }

    /// The permissions that locking a new stream needs, and that the default ACL is not known to give a user.
    pub fn lacking_for_locks(&self, user: &Grantee<'_>) -> Vec<Need> {
        if self.method != Method::StreamAcls || self.has_policies || user.is_admin() {
            return Vec::new();
        }

        let mut lacking = Vec::new();
        for permission in [Permission::ReadMetadata, Permission::WriteMetadata] {
            if !acl::includes(&acl::default_roles(&self.settings, UPDATE_PREFIX, permission.key()), user) {
                lacking.push(Need { streams: Streams::Prefixed(UPDATE_PREFIX.into()), permission });
            }
        }
        lacking
    }

    /// Restricts only the list of reservations, on which no update depends yet. An append then shows who is an operator.
    pub async fn restrict_the_list(&self) -> Result<(), Failure> {
        self.restrict(&[Streams::Named(RESERVED_STREAM.into())]).await
    }

    /// The unfinished and waiting updates that get a reservation, so that they still run.
    pub async fn updates_to_reserve(&self, clock: &dyn Clock, warn: Warn) -> Result<Vec<Tracked>, Failure> {
        // Once a cluster is restricted, a request without a reservation is another user's.
        let clusters = self.new_clusters();
        if self.method != Method::StreamAcls || clusters.is_empty() {
            return Ok(Vec::new());
        }

        let mut updates = unassigned_requests(self.admin, clock, &clusters, warn).await?;
        for cluster in &clusters {
            let Some(active) = recent_admissions(self.admin, cluster, 1).await?.active else { continue };
            if updates.iter().all(|waiting| waiting.update != active) {
                updates.push(Tracked::read_if_any(self.admin, clock, active).await?);
            }
        }
        updates.retain(|tracked| !tracked.is_empty() && tracked.state().end.is_none());
        Ok(updates)
    }

    /// Restricts this program's streams and `others`, reserves `updates`, and records the restriction.
    pub async fn execute(
        &self,
        others: Vec<StreamName>,
        updates: &[Tracked],
        clock: &dyn Clock,
        warn: Warn,
    ) -> Result<(), Failure> {
        self.restrict(&self.streams()).await?;
        if self.method != Method::StreamAcls {
            return self.record().await;
        }

        self.lock_all(others).await?;
        self.lock_all(self.unlisted_streams(clock, warn).await?).await?;
        self.lock_histories(usize::MAX).await?;
        for tracked in updates {
            lock(self.admin, &tracked.update.stream()).await?;
            list_reservation(self.admin, tracked.update).await?;
        }
        self.record().await?;

        // Until now, a worker may have admitted another update without a reservation.
        self.lock_histories(1).await?;
        match offer_reservation(self.admin, UpdateId(fresh_id())).await {
            // After a conflict, a worker has made the offer.
            Ok(()) | Err(AppendError::Conflict { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Every stream of this program and the configured clusters. A prefix precedes the names that it covers.
    fn streams(&self) -> Vec<Streams> {
        let prefixes = [UPDATE_PREFIX, INTERNAL_PREFIX, WRITES_PREFIX];
        let names = [ACCESS_STREAM, RESERVED_STREAM, NEXT_STREAM, CHECKPOINT_STREAM, REVIEW_STREAM];

        let mut streams = Vec::from(prefixes.map(|prefix| Streams::Prefixed(prefix.into())));
        streams.extend(names.map(|name| Streams::Named(name.into())));
        for stream in [ClusterName::admission_stream, freeze_stream, probe_stream, aws_events_stream] {
            streams.extend(per_cluster(self.config, stream));
        }
        streams
    }

    /// Restricts these streams in the policies, and locks those that have a name.
    async fn restrict(&self, streams: &[Streams]) -> Result<(), Failure> {
        if self.has_policies
            && let Some(StoredPolicies { revision, mut policies }) = read_policies(self.admin).await?
        {
            let mut is_changed = false;
            for streams in streams {
                is_changed |= policies.restrict(streams);
            }
            if is_changed {
                let data = serde_json::to_value(policies).map_err(Failure::other)?;
                let event = event_after(&POLICIES.into(), Some(revision), POLICY_UPDATED, data);
                self.admin.append(&POLICIES.into(), Expected::Exact(revision), vec![event]).await?;
            }
        }

        if self.method == Method::StreamAcls {
            let named = streams.iter().filter(|streams| matches!(streams, Streams::Named(_)));
            self.lock_all(named.map(|named| named.prefix().into())).await?;
        }
        Ok(())
    }

    /// The recently written streams that no other stream lists: those of workers, probes and rejected requests.
    async fn unlisted_streams(&self, clock: &dyn Clock, warn: Warn) -> Result<BTreeSet<StreamName>, Failure> {
        let clusters = self.new_clusters();
        if clusters.is_empty() {
            return Ok(BTreeSet::new());
        }

        let (events, _) = self.admin.read_back(&[INTERNAL_PREFIX, WRITES_PREFIX], RECENT_EVENTS, RECENT_EVENTS).await?;
        let rejected = rejected_requests(self.admin, clock, &clusters, REJECTED_LOCKED, warn).await?;
        let mut streams: BTreeSet<StreamName> = events.into_iter().map(|event| event.stream).collect();
        streams.extend(rejected.iter().map(|tracked| tracked.update.stream()));
        Ok(streams)
    }

    /// Locks the streams of each cluster's `latest` admitted updates.
    async fn lock_histories(&self, latest: usize) -> Result<(), Failure> {
        for cluster in self.config.clusters.keys() {
            let admitted = admissions(self.admin, cluster).await?.ever;
            self.lock_all(admitted.iter().rev().take(latest).map(|update| update.stream())).await?;
        }
        Ok(())
    }

    async fn lock_all(&self, streams: impl IntoIterator<Item = StreamName>) -> Result<(), Failure> {
        let locking = |stream: StreamName| async move {
            match lock(self.admin, &stream).await {
                // Nobody can write to a hard-deleted stream.
                Err(AppendError::Refused { .. }) if self.is_hard_deleted(&stream).await => Ok(()),
                result => result.map_err(|error| Failure::from(error).during(format!("locking {stream}"))),
            }
        };
        stream::iter(Vec::from_iter(streams)).map(locking).buffered(CONCURRENT_LOCKS).try_collect().await
    }

    async fn is_hard_deleted(&self, stream: &StreamName) -> bool {
        matches!(self.admin.read_last(stream).await, Err(ReadError::Refused { .. }))
    }

    /// Adds the configured clusters to the recorded ones.
    async fn record(&self) -> Result<(), Failure> {
        let stream = StreamName::from(ACCESS_STREAM);
        let recording = append_after_last(self.admin, &stream, |last, revision| {
            let recorded = last.and_then(Restriction::decode).filter(|recorded| recorded.method == self.method);
            let mut clusters = recorded.as_ref().map(|recorded| recorded.clusters.clone()).unwrap_or_default();
            clusters.extend(self.config.clusters.keys().cloned());

            let restriction = Restriction { method: self.method, clusters };
            if recorded.as_ref() == Some(&restriction) {
                return None;
            }
            Some(restriction.encode(&stream, revision))
        });
        Ok(recording.await?)
    }
}

/// Whether the default ACL lets only operators and the worker's user change an ordinary stream.
fn admits_only_operators(settings: &Map<String, Value>, worker_user: &str) -> bool {
    let is_trusted =
        |role: &str| role == worker_user || OPERATORS.contains(&role) || BUILT_IN_OPERATORS.contains(&role);
    let mut roles = LOCKED_PERMISSIONS.iter().flat_map(|key| acl::default_roles(settings, UPDATE_PREFIX, key));
    roles.all(|role| is_trusted(&role))
}
