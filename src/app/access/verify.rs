//! Checks that a recorded restriction is in effect. An admin reads the rules, and any other user tests the locks.

use futures::future::try_join_all;

use super::restrict::{is_admin, restricted_streams};
use super::rules::{SETTINGS, mechanisms, read_object};
use super::{ALL, acl};
use crate::app::admissions::recent_admissions;
use crate::app::failure::Failure;
use crate::codec::access::{LOCKED_PERMISSIONS, Method};
use crate::config::Config;
use crate::domain::ids::{StreamName, UPDATE_PREFIX};
use crate::ports::EventLog;
use crate::store::lock_test::{self, LockTest};
use crate::store::locks::has_lock;
use crate::store::streams;

pub(crate) enum Verdict {
    InEffect,
    /// This login cannot test it.
    Unverified,
    /// This stream has no lock that the server reads.
    Unlocked(StreamName),
    /// The event store's rules let other users write.
    Void,
}

pub(crate) async fn verify(
    log: &dyn EventLog,
    config: &Config,
    method: Method,
    supports_policies: bool,
) -> Result<Verdict, Failure> {
    let mut tested = LockTest::Unknown;
    if method == Method::StreamAcls {
        let (unlocked, test) = tokio::join!(first_unlocked(log, config), lock_test::run(log));
        if let Some(stream) = unlocked? {
            return Ok(Verdict::Unlocked(stream));
        }
        tested = test?;
    }

    match tested {
        LockTest::Works => Ok(Verdict::InEffect),
        LockTest::Denied => Ok(Verdict::Unverified),
        _ if is_admin(log).await? => read_rules(log, config, method, supports_policies).await,
        LockTest::Unrestricted => Ok(Verdict::Void),
        LockTest::Unknown => Ok(Verdict::Unverified),
    }
}

/// Searches the streams that control the configured clusters' updates.
async fn first_unlocked(log: &dyn EventLog, config: &Config) -> Result<Option<StreamName>, Failure> {
    let mut controlling = Vec::from(streams::shared());
    for cluster in config.clusters.keys() {
        controlling.extend(streams::of_cluster(cluster));
        controlling.extend(recent_admissions(log, cluster, 1).await?.active.map(|update| update.stream()));
    }

    let locks = try_join_all(controlling.iter().map(|stream| has_lock(log, stream))).await?;
    Ok(locks.iter().position(|is_locked| !is_locked).map(|position| controlling[position].clone()))
}

async fn read_rules(
    admin: &dyn EventLog,
    config: &Config,
    method: Method,
    supports_policies: bool,
) -> Result<Verdict, Failure> {
    let mechanisms = mechanisms(admin, supports_policies).await?;
    if let Some(mut stored) = mechanisms.policies
        && restricted_streams(config).iter().any(|streams| stored.policies.restrict(streams))
    {
        return Ok(Verdict::Void);
    }

    if mechanisms.acls_apply && method != Method::StreamAcls {
        let (settings, _) = read_object(admin, SETTINGS).await?;
        let mut roles = LOCKED_PERMISSIONS.iter().flat_map(|key| acl::default_roles(&settings, UPDATE_PREFIX, key));
        if roles.any(|role| role == ALL) {
            return Ok(Verdict::Void);
        }
    }
    Ok(Verdict::InEffect)
}
