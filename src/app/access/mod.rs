//! The event store permissions that running updates requires: which they are, which a user lacks, how an admin grants
//! them, and how it takes them from every other user.

mod acl;
pub(crate) mod check;
pub(crate) mod fixed_streams;
pub(crate) mod grant;
mod policy;
pub(crate) mod restrict;
mod rules;
pub(crate) mod verify;

use std::fmt;

use crate::codec::access::{GROUP, LOCKED_PERMISSIONS, OPERATORS};
use crate::config::Config;
use crate::domain::ids::NEXT_STREAM;
use crate::domain::ids::{
    ACCESS_STREAM, CHECKPOINT_STREAM, ClusterName, INDEX_STREAM, StreamName, UPDATE_PREFIX, WORKER_PREFIX,
};
use crate::store::streams::{REVIEW_STREAM, freeze_stream, probe_stream};
use crate::worker::WRITES_PREFIX;

/// The role that means every user.
const ALL: &str = "$all";

/// The prefix of the heartbeats, and of every other stream that is internal to workers.
const INTERNAL_PREFIX: &str = "updateWorker";

/// A permission on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    Read,
    Write,
    ReadMetadata,
    WriteMetadata,
}

impl Permission {
    /// The permission's key in an ACL or a policy.
    fn key(self) -> &'static str {
        match self {
            Self::Read => "$r",
            Self::Write => "$w",
            Self::ReadMetadata => "$mr",
            Self::WriteMetadata => "$mw",
        }
    }

    fn is_locked(self) -> bool {
        LOCKED_PERMISSIONS.contains(&self.key())
    }

    fn verb(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::ReadMetadata => "read the metadata of",
            Self::WriteMetadata => "write the metadata of",
        }
    }

    fn holders(self) -> &'static str {
        match self {
            Self::Read => "readers",
            Self::Write => "writers",
            Self::ReadMetadata => "metadata readers",
            Self::WriteMetadata => "metadata writers",
        }
    }
}

/// One stream, or all streams with a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Streams {
    Named(String),
    /// Streams whose names are not known in advance, so they cannot have ACLs of their own.
    Prefixed(String),
}

impl Streams {
    /// The text with which the name of each of these streams starts.
    fn prefix(&self) -> &str {
        let (Self::Named(text) | Self::Prefixed(text)) = self;
        text
    }
}

impl fmt::Display for Streams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(name) => f.write_str(name),
            Self::Prefixed(prefix) => write!(f, "{prefix}*"),
        }
    }
}

/// A permission that the user of a worker needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Need {
    pub streams: Streams,
    pub permission: Permission,
}

impl Need {
    /// Whether updates cannot run without it. Without access to metadata, old heartbeats only accumulate.
    pub fn is_essential(&self) -> bool {
        matches!(self.permission, Permission::Read | Permission::Write)
    }

    /// Whether only operators have it, once write access is restricted.
    pub fn is_of_operators(&self) -> bool {
        self.permission == Permission::Write && self.streams == Streams::Named(INDEX_STREAM.into())
    }

    /// Whether planning alone requires it: `plan` reads ordinary streams.
    pub fn is_used_by_plan(&self) -> bool {
        self.permission == Permission::Read
    }
}

const READ: &[Permission] = &[Permission::Read];
const APPEND: &[Permission] = &[Permission::Read, Permission::Write];
/// For streams on which a worker also sets `$maxCount`.
const APPEND_AND_LIMIT: &[Permission] =
    &[Permission::Read, Permission::Write, Permission::ReadMetadata, Permission::WriteMetadata];

fn needs(table: impl IntoIterator<Item = (Streams, &'static [Permission])>) -> Vec<Need> {
    let mut needs = Vec::new();
    for (streams, permissions) in table {
        needs.extend(permissions.iter().map(|&permission| Need { streams: streams.clone(), permission }));
    }
    needs
}

/// The stream of each configured cluster, or of any cluster if none is configured.
fn per_cluster(config: &Config, stream: fn(&ClusterName) -> StreamName) -> Vec<Streams> {
    if config.clusters.is_empty() {
        return vec![Streams::Prefixed(stream(&ClusterName::from("")).0)];
    }
    config.clusters.keys().map(|cluster| Streams::Named(stream(cluster).0)).collect()
}

/// The permissions that every update uses.
fn needs_of_updates(config: &Config) -> Vec<Need> {
    let shared = [
        (Streams::Prefixed(UPDATE_PREFIX.into()), APPEND),
        (Streams::Prefixed(WORKER_PREFIX.into()), APPEND_AND_LIMIT),
        (Streams::Named(CHECKPOINT_STREAM.into()), APPEND),
        (Streams::Named(ACCESS_STREAM.into()), READ),
        (Streams::Named(INDEX_STREAM.into()), APPEND),
        (Streams::Named(NEXT_STREAM.into()), APPEND),
    ];
    let admissions = per_cluster(config, ClusterName::admission_stream).into_iter().map(|streams| (streams, APPEND));
    let freezes = per_cluster(config, freeze_stream).into_iter().map(|streams| (streams, READ));
    needs(shared.into_iter().chain(admissions).chain(freezes))
}

/// The permissions that optional features use. With ACLs, whoever can run updates has them too.
fn needs_of_features(config: &Config) -> Vec<Need> {
    let shared = [
        // Notifications and scheduled AWS events.
        (Streams::Prefixed(INTERNAL_PREFIX.into()), APPEND_AND_LIMIT),
        (Streams::Named(REVIEW_STREAM.into()), APPEND),
        (Streams::Prefixed(WRITES_PREFIX.into()), APPEND_AND_LIMIT),
        (Streams::Prefixed("$scavenges-".into()), READ),
    ];
    let freezes = per_cluster(config, freeze_stream).into_iter().map(|streams| (streams, APPEND));
    let probes = per_cluster(config, probe_stream).into_iter().map(|streams| (streams, APPEND_AND_LIMIT));
    needs(shared.into_iter().chain(freezes).chain(probes))
}

/// Describes needs as in "read frozenCluster-prod, or write clusterUpdate-*, updateWorker-*". Long lists are abbreviated.
pub(crate) fn describe(needs: &[Need]) -> String {
    const SHOWN: usize = 2;
    let mut clauses = Vec::new();
    for &permission in APPEND_AND_LIMIT {
        let with_permission = needs.iter().filter(|need| need.permission == permission);
        let streams: Vec<String> = with_permission.map(|need| need.streams.to_string()).collect();
        if streams.is_empty() {
            continue;
        }

        let shown = streams[..streams.len().min(SHOWN)].join(", ");
        let more = if streams.len() > SHOWN { format!(" and {} more", streams.len() - SHOWN) } else { String::new() };
        clauses.push(format!("{} {shown}{more}", permission.verb()));
    }
    clauses.join(", or ")
}

/// The user who is to get permissions.
pub(crate) struct Grantee<'a> {
    pub name: &'a str,
    /// `None` if the event store does not reveal them, as with external authentication.
    pub groups: Option<&'a [String]>,
}

impl Grantee<'_> {
    /// Whether the user is known to have this role, as its name or as one of its groups.
    fn has_role(&self, role: &str) -> bool {
        self.name == role || self.groups.is_some_and(|groups| groups.iter().any(|group| group == role))
    }

    /// Admins bypass ACLs and policies.
    fn is_admin(&self) -> bool {
        self.name == "admin" || self.has_role("$admins")
    }

    /// `None` if the user's groups are unknown.
    pub fn is_operator(&self) -> Option<bool> {
        if self.is_admin() || OPERATORS.iter().any(|group| self.has_role(group)) {
            return Some(true);
        }
        self.groups.map(|_| false)
    }
}

/// The remedy for a user that is no operator.
pub(crate) fn join_the_operators(user: &str) -> String {
    format!("an admin must add user `{user}` to the group {GROUP} (docs/how-to/database-user.md)")
}
