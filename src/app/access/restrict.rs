//! Restricts write access to this program's streams to the operators, in an event store that may have a history.
//!
//! Every step can be repeated. The restriction is recorded after the locks, so `doctor` fails after an interruption.
//! Whatever the streams contain until then is trusted.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::rules::{POLICY_UPDATED, SETTINGS, StoredPolicies, mechanisms, read_object, read_policies};
use super::{Grantee, INTERNAL_PREFIX, Need, Permission, Streams, acl, fixed_streams, per_cluster};
use crate::app::Warn;
use crate::app::admissions::{admissions, recent_admissions};
use crate::app::failure::Failure;
use crate::app::names::fresh_id;
use crate::app::waiting_requests::{unassigned_requests, with_warnings};
use crate::codec::access::{ADMINS_INIT, LOCKED_PERMISSIONS, Method, OPERATORS, Restriction, event_after};
use crate::config::Config;
use crate::domain::ids::{
    ACCESS_STREAM, CHECKPOINT_STREAM, ClusterName, INDEX_STREAM, StreamName, UPDATE_PREFIX, UpdateId,
};
use crate::ports::{AppendError, Clock, EventLog, Expected, Position, ReadError};
use crate::store::checkpoint::Checkpoint;
use crate::store::checkpoint::is_initialised;
use crate::store::locks::{NarrowLock, lock_all, restriction, test_append};
use crate::store::protection::{self, POLICIES, Protection, do_locks_work};
use crate::store::streams::{self, aws_events_stream, freeze_stream, probe_stream};
use crate::store::tracked::Tracked;
use crate::store::waiting::requests_in_log;
use crate::store::{index, lock_test, offer};
use crate::views::{Text, text};
use crate::worker::WRITES_PREFIX;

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
    pub log: &'a dyn EventLog,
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

        // Existing locks override the default ACL, so they stay in use.
        let has_locks = restriction(admin).await?.as_ref().is_some_and(Restriction::uses_locks);
        let has_policies = mechanisms.policies.is_some();
        let method = if mechanisms.acls_apply && (has_locks || !admits_only_operators(&settings, worker_user)) {
            Method::StreamAcls
        } else if has_policies {
            Method::StreamPolicies
        } else {
            Method::DefaultAcl
        };

        let restricted = restricted_clusters(admin, config, method).await?;
        Ok(Self { log: admin, config, method, has_policies, settings, restricted })
    }

    /// Chooses the method without the rules. `None` if only an admin can restrict the clusters. Unless this is a dry run,
    /// it prepares the test of locks.
    pub async fn plan_as_operator(
        log: &'a dyn EventLog,
        config: &'a Config,
        dry_run: bool,
    ) -> Result<Option<Self>, Failure> {
        let recorded = restriction(log).await?.map_or(Method::StreamAcls, |recorded| recorded.method);
        let restricted = restricted_clusters(log, config, recorded).await?;
        let mut restricting =
            Self { log, config, method: recorded, has_policies: false, settings: Map::new(), restricted };
        if recorded != Method::StreamAcls && is_initialised(log).await? {
            return Ok(restricting.new_clusters().is_empty().then_some(restricting));
        }

        restricting.method = Method::StreamAcls;
        let do_locks_work = if dry_run { Ok(true) } else { do_locks_work(log).await };
        match do_locks_work {
            Ok(true) => Ok(Some(restricting)),
            Ok(false) | Err(AppendError::Denied { .. }) => Ok(None),
            Err(error) => Err(Failure::from(error).during("testing locks")),
        }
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

    /// The streams of applications, to which they would lose their write access.
    pub async fn foreign_streams(&self) -> Result<Vec<StreamName>, Failure> {
        let adds_policies = self.method == Method::StreamPolicies && !self.new_clusters().is_empty();
        if self.method != Method::StreamAcls && !adds_policies {
            return Ok(Vec::new());
        }
        Ok(fixed_streams::of_applications(self.log, self.config).await?)
    }

    /// Restricts only the index. An append then shows who is an operator.
    pub async fn restrict_the_index(&self) -> Result<(), Failure> {
        self.restrict(&[Streams::Named(INDEX_STREAM.into())]).await
    }

    /// The unfinished and waiting updates that are locked and listed, so that they still run.
    pub async fn updates_to_keep(&self, clock: &dyn Clock, warn: Warn) -> Result<Vec<Tracked>, Failure> {
        // Once a cluster is restricted, an unlisted request is another user's.
        let clusters = self.new_clusters();
        if clusters.is_empty() {
            return Ok(Vec::new());
        }

        let mut updates = unassigned_requests(self.log, clock, &clusters, warn).await?;
        updates.extend(self.unlisted_requests(&clusters, clock, warn).await?);
        for cluster in &clusters {
            if let Some(active) = recent_admissions(self.log, cluster, 1).await?.active {
                updates.push(Tracked::read_if_any(self.log, clock, active).await?);
            }
        }

        let mut seen = BTreeSet::new();
        updates.retain(|tracked| !tracked.is_empty() && tracked.state().end.is_none() && seen.insert(tracked.update));
        Ok(updates)
    }

    /// The waiting requests of an earlier release, which only `$all` has.
    async fn unlisted_requests(
        &self,
        clusters: &[ClusterName],
        clock: &dyn Clock,
        warn: Warn,
    ) -> Result<Vec<Tracked>, Failure> {
        let position = Checkpoint::read(self.log).await?.record.unwrap_or_default().position();
        if position == Position::START {
            return Ok(Vec::new());
        }

        match self.log.end_of_log().await {
            Ok(_) => {
                with_warnings(requests_in_log(self.log, position).await.read(self.log, clock, clusters).await, warn)
            }
            Err(ReadError::Denied { .. }) => {
                warn("If a request of an earlier version is still waiting for a worker, make it again.");
                Ok(Vec::new())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Restricts this program's streams and `others`, lists `updates`, and records the restriction.
    pub async fn execute(
        &self,
        others: Vec<StreamName>,
        updates: &[Tracked],
        clock: &dyn Clock,
    ) -> Result<(), Failure> {
        let uses_locks = self.method == Method::StreamAcls;
        self.restrict(&restricted_streams(self.config)).await?;
        if uses_locks {
            self.lock([streams::all(self.config.clusters.keys()), others].concat()).await?;
            self.lock_histories(usize::MAX).await?;
            if self.has_policies {
                lock_test::disable(self.log).await?;
            } else {
                lock_test::prepare(self.log).await?;
            }
        }

        for tracked in updates {
            if uses_locks {
                self.lock(vec![tracked.update.stream()]).await?;
            }
            index::list(self.log, tracked.update, tracked.cluster()).await?;
        }
        let clusters = Vec::from_iter(self.config.clusters.keys().cloned());
        protection::record(self.log, self.method, &clusters, fresh_id()).await?;

        // Until now, a worker may have admitted another update without a lock.
        if uses_locks {
            self.lock_histories(1).await?;
            self.lock_lease_holders(clock).await?;
        }
        match offer::renew(self.log, UpdateId(fresh_id())).await {
            // After a conflict, a worker has made the offer.
            Ok(_) | Err(AppendError::Conflict { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Fails unless the restriction reads as a worker needs it. An acknowledged append does not prove that.
    pub async fn read_back(&self) -> Result<(), Failure> {
        if restricted_clusters(self.log, self.config, self.method).await?.len() == self.config.clusters.len() {
            return Ok(());
        }
        let found = anyhow::anyhow!("write access is not restricted, because the record of that cannot be read back");
        Err(Failure::other(found).with_remedy(format!(
            "remove any $maxAge and $tb from the metadata of {ACCESS_STREAM} and {CHECKPOINT_STREAM}, and repeat this \
             command"
        )))
    }

    async fn lock(&self, streams: Vec<StreamName>) -> Result<(), Failure> {
        match lock_all(self.log, streams, NarrowLock::Widen).await {
            Err(error @ AppendError::Denied { .. }) => {
                Err(Failure::other(error).with_remedy(text!("let an admin run {}", Text::stored(ADMINS_INIT))))
            }
            result => Ok(result?),
        }
    }

    /// Restricts these streams in the policies, and locks those that have a name.
    async fn restrict(&self, streams: &[Streams]) -> Result<(), Failure> {
        if self.has_policies
            && let Some(StoredPolicies { revision, mut policies }) = read_policies(self.log).await?
        {
            let mut is_changed = false;
            for streams in streams {
                is_changed |= policies.restrict(streams);
            }
            if is_changed {
                let data = serde_json::to_value(policies).map_err(Failure::other)?;
                let event = event_after(&POLICIES.into(), Some(revision), POLICY_UPDATED, data);
                self.log.append(&POLICIES.into(), Expected::Exact(revision), vec![event]).await?;
            }
        }

        if self.method == Method::StreamAcls {
            let named = streams.iter().filter(|streams| matches!(streams, Streams::Named(_)));
            self.lock(named.map(|named| named.prefix().into()).collect()).await?;
        }
        Ok(())
    }

    /// Locks the streams of each cluster's `latest` admitted updates.
    async fn lock_histories(&self, latest: usize) -> Result<(), Failure> {
        for cluster in self.config.clusters.keys() {
            let admitted = admissions(self.log, cluster).await?.ever;
            self.lock(admitted.iter().rev().take(latest).map(|update| update.stream()).collect()).await?;
        }
        Ok(())
    }

    /// A dead lease holder cannot lock its own heartbeats, and forged ones would prevent a takeover.
    async fn lock_lease_holders(&self, clock: &dyn Clock) -> Result<(), Failure> {
        for cluster in self.config.clusters.keys() {
            let Some(active) = recent_admissions(self.log, cluster, 1).await?.active else { continue };
            if let Some(holder) = &Tracked::read_if_any(self.log, clock, active).await?.state().holder {
                self.lock(vec![holder.worker.stream()]).await?;
            }
        }
        Ok(())
    }
}

/// The configured clusters that this method already restricts.
async fn restricted_clusters(
    log: &dyn EventLog,
    config: &Config,
    method: Method,
) -> Result<BTreeSet<ClusterName>, Failure> {
    let mut restricted = BTreeSet::new();
    for cluster in config.clusters.keys() {
        if Protection::read(log, cluster).await? == Protection::Restricted(method) {
            restricted.insert(cluster.clone());
        }
    }
    Ok(restricted)
}

/// Every stream of this program and the configured clusters. A prefix precedes the names that it covers.
pub(super) fn restricted_streams(config: &Config) -> Vec<Streams> {
    let prefixes = [UPDATE_PREFIX, INTERNAL_PREFIX, WRITES_PREFIX];
    let mut restricted = Vec::from(prefixes.map(|prefix| Streams::Prefixed(prefix.into())));
    restricted.extend(streams::shared().map(|stream| Streams::Named(stream.0)));
    for stream in [ClusterName::admission_stream, freeze_stream, probe_stream, aws_events_stream] {
        restricted.extend(per_cluster(config, stream));
    }
    restricted
}

/// Whether the default ACL lets only operators and the worker's user change an ordinary stream.
fn admits_only_operators(settings: &Map<String, Value>, worker_user: &str) -> bool {
    let is_trusted =
        |role: &str| role == worker_user || OPERATORS.contains(&role) || BUILT_IN_OPERATORS.contains(&role);
    let mut roles = LOCKED_PERMISSIONS.iter().flat_map(|key| acl::default_roles(settings, UPDATE_PREFIX, key));
    roles.all(|role| is_trusted(&role))
}
