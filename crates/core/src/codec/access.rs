//! The stored form of write access: locks, the record of a restriction, the entries of the index, and the offer.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::NAMESPACE;
use crate::domain::ids::{ClusterName, NEXT_STREAM, Revision, StreamName, UpdateId};
use crate::domain::reason::Code;
use crate::event::Reason;
use crate::ports::{NewEvent, StoredEvent};

/// The group for operators that are neither admins nor in `$ops`.
pub const GROUP: &str = "esdb-rollout";

pub const ADMINS: &str = "$admins";

/// The groups of operators. A lock names no user, because one who is added later must be able to take over.
pub const OPERATORS: [&str; 3] = [ADMINS, "$ops", GROUP];

/// The permissions that no other user has: write, delete, and write metadata.
pub const LOCKED_PERMISSIONS: [&str; 3] = ["$w", "$d", "$mw"];

/// The command with which an admin restricts write access.
pub const ADMINS_INIT: &str = "`esdb-rollout init --credentials-file ADMIN.cred`";

const RESTRICTED: &str = "AccessRestricted";
const LISTED: &str = "UpdateListed";
/// The event type of an offer. Earlier releases also wrote it to the index, before the request.
const RESERVED: &str = "UpdateReserved";

/// What keeps other users from writing this program's streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Method {
    /// Each stream is locked.
    StreamAcls,
    StreamPolicies,
    /// The default ACL already admits no other user.
    DefaultAcl,
}

/// The data of `AccessRestricted`. The last such event applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restriction {
    pub method: Method,
    pub clusters: BTreeSet<ClusterName>,
}

impl Restriction {
    pub fn decode(stored: &StoredEvent) -> Option<Self> {
        if stored.event_type != RESTRICTED {
            return None;
        }
        Self::deserialize(&stored.data).ok()
    }

    pub fn encode(&self, stream: &StreamName, last: Option<Revision>) -> NewEvent {
        event_after(stream, last, RESTRICTED, json!(self))
    }

    pub fn uses_locks(&self) -> bool {
        self.method == Method::StreamAcls
    }

    /// Whether only the index tells an operator's request for the cluster from another user's.
    pub fn relies_on_the_index(&self, cluster: &ClusterName) -> bool {
        self.uses_locks() && self.clusters.contains(cluster)
    }
}

/// A stream's metadata with the lock, and with everything else of it that the server can read.
pub fn with_lock(metadata: &Value) -> Value {
    let mut acl: Map<String, Value> = metadata["$acl"].as_object().cloned().unwrap_or_default();
    acl.retain(|permission, roles| is_valid_permission(permission, roles));
    acl.insert("$w".to_owned(), json!(OPERATORS));
    acl.insert("$d".to_owned(), json!([ADMINS]));
    acl.insert("$mw".to_owned(), json!(OPERATORS));

    let mut fields = metadata.as_object().cloned().unwrap_or_default();
    fields.retain(|key, value| is_valid_field(key, value));
    fields.insert("$acl".to_owned(), acl.into());
    fields.into()
}

/// The server ignores all of a stream's metadata, including its ACL, if a key that it knows has another type.
fn is_valid_field(key: &str, value: &Value) -> bool {
    match key {
        "$maxCount" | "$maxAge" | "$tb" | "$cacheControl" => value.is_i64(),
        "$tmp" => value.is_boolean(),
        _ => true,
    }
}

fn is_valid_permission(permission: &str, roles: &Value) -> bool {
    let are_names = roles.is_string() || roles.as_array().is_some_and(|roles| roles.iter().all(Value::is_string));
    ["$r", "$w", "$d", "$mr", "$mw"].contains(&permission) && are_names
}

/// The roles to which a stream's ACL gives a permission, or `None` if it leaves that to the default ACL.
fn roles<'a>(metadata: &'a Value, permission: &str) -> Option<BTreeSet<&'a str>> {
    match &metadata["$acl"][permission] {
        Value::Array(roles) => roles.iter().map(Value::as_str).collect(),
        role => Some([role.as_str()?].into()),
    }
}

/// Whether only operators can change the stream. The lock may be narrower than ours, and exclude some of them.
pub fn is_locked(metadata: &Value) -> bool {
    let Some(fields) = metadata.as_object() else { return false };
    let Some(acl) = metadata["$acl"].as_object() else { return false };
    let is_valid = fields.iter().all(|(key, value)| is_valid_field(key, value))
        && acl.iter().all(|(permission, roles)| is_valid_permission(permission, roles));

    let operators = BTreeSet::from(OPERATORS);
    let is_restricted = |permission| roles(metadata, permission).is_some_and(|roles| roles.is_subset(&operators));
    is_valid && LOCKED_PERMISSIONS.into_iter().all(is_restricted)
}

/// Whether the metadata has a lock under which every operator can write the stream and its metadata.
pub fn is_full_lock(metadata: &Value) -> bool {
    let operators = Some(BTreeSet::from(OPERATORS));
    is_locked(metadata) && roles(metadata, "$w") == operators && roles(metadata, "$mw") == operators
}

/// Whether the metadata is a full lock and nothing else.
pub fn is_bare_lock(metadata: &Value) -> bool {
    is_full_lock(metadata) && with_lock(metadata) == with_lock(&Value::Null)
}

/// An entry of the index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    pub update: UpdateId,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterName>,
}

impl Listing {
    pub fn decode(stored: &StoredEvent) -> Option<Self> {
        if ![LISTED, RESERVED].contains(&stored.event_type.as_str()) {
            return None;
        }
        Self::deserialize(&stored.data).ok()
    }

    pub fn encode(&self, stream: &StreamName, last: Option<Revision>) -> NewEvent {
        event_after(stream, last, LISTED, json!(self))
    }
}

pub fn encode_offer(update: UpdateId, stream: &StreamName, last: Option<Revision>) -> NewEvent {
    event_after(stream, last, RESERVED, json!({ "update": update }))
}

pub fn decode_offer(stored: &StoredEvent) -> Option<UpdateId> {
    if stored.event_type != RESERVED {
        return None;
    }
    UpdateId::deserialize(&stored.data["update"]).ok()
}

/// An event whose ID is derived from its place and content, so that identical concurrent appends are idempotent.
pub fn event_after(stream: &StreamName, last: Option<Revision>, event_type: &str, data: Value) -> NewEvent {
    let id = Uuid::new_v5(&NAMESPACE, format!("{stream} {last:?} {data}").as_bytes());
    NewEvent { id, event_type: event_type.to_owned(), data, metadata: Value::Null }
}

/// Gives an event an ID that none has had, and that does not reveal the `random` one. After a soft delete, the server
/// acknowledges the ID of the hidden first event, and stores nothing.
pub fn with_random_id(event: NewEvent, random: Uuid) -> NewEvent {
    NewEvent { id: Uuid::new_v5(&random, event.id.as_bytes()), ..event }
}

/// Why an unlisted request never runs.
pub fn not_listed() -> Reason {
    Reason::of(
        Code::NOT_RESERVED,
        "no operator has listed this request, so any database user may have written it, or its requester was interrupted",
        "a listed request",
        format!(
            "if you made the request, make it again with the current version of esdb-rollout, or append it under the \
             ID in the stream {NEXT_STREAM} (docs/reference/events.md)"
        ),
    )
}

/// Why others than operators can control a cluster's updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opening {
    NoUsers,
    /// The streams were used before they were locked, or have lost their locks.
    History,
    /// Locks cannot restrict it.
    NoLocks,
}

impl Opening {
    pub fn found(self, cluster: &ClusterName) -> String {
        match self {
            Self::NoUsers => {
                format!("the event store has no users, so any client can control the updates of {cluster}")
            }
            Self::History | Self::NoLocks => {
                format!("write access is not restricted, so any database user may control the updates of {cluster}")
            }
        }
    }

    pub fn remedy(self, cluster: &ClusterName) -> String {
        let fix = match self {
            Self::NoUsers => "use an event store with TLS and users",
            Self::History => "restrict it once: `esdb-rollout init`",
            Self::NoLocks => &format!("let an admin restrict it once: {ADMINS_INIT}"),
        };
        format!("{fix}; or accept that with `allow_open_store = true` under [clusters.{cluster}]")
    }

    pub fn refusal(self, cluster: &ClusterName) -> Reason {
        let wanted = "an event store in which only operators can control updates";
        Reason::of(Code::STORE_OPEN, self.found(cluster), wanted, self.remedy(cluster))
    }
}
