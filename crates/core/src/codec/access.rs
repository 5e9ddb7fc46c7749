//! The stored form of write access: locks, the restriction that `init` records, and reservations.
//!
//! Events have no author, and ACLs have no prefixes, so any user can create the stream of an update. A lock on that
//! stream proves nothing either, because the server authorises an append at its first message, which may precede the
//! lock. A request is therefore trusted only if its ID is listed in a stream that only operators can write.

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

/// The groups of operators. A lock names no user, because one who is added later must be able to take over.
pub const OPERATORS: [&str; 3] = ["$admins", "$ops", GROUP];

/// The permissions that only operators have: write, delete, and write metadata.
pub const LOCKED_PERMISSIONS: [&str; 3] = ["$w", "$d", "$mw"];

const RESTRICTED: &str = "AccessRestricted";
const RESERVED: &str = "UpdateReserved";

/// What keeps other users from writing this program's streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Method {
    /// Each stream is locked, and each request needs a reservation.
    StreamAcls,
    StreamPolicies,
    /// The default ACL already admits no other user.
    DefaultAcl,
}

/// The data of `AccessRestricted`. The last such event applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restriction {
    pub method: Method,
    /// The clusters for which an admin has run `init`.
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

    pub fn requires_reservation(&self, cluster: &ClusterName) -> bool {
        self.uses_locks() && self.clusters.contains(cluster)
    }
}

/// A stream's metadata with the lock, and with everything else that it had.
pub fn with_lock(metadata: &Value) -> Value {
    // The server ignores metadata or an ACL that is not an object, so nothing is lost by replacing it.
    let mut fields = metadata.as_object().cloned().unwrap_or_default();
    let mut acl: Map<String, Value> = metadata["$acl"].as_object().cloned().unwrap_or_default();
    for permission in LOCKED_PERMISSIONS {
        acl.insert(permission.to_owned(), json!(OPERATORS));
    }
    fields.insert("$acl".to_owned(), acl.into());
    fields.into()
}

pub fn is_locked(metadata: &Value) -> bool {
    with_lock(metadata) == *metadata
}

/// Whether an update's stream may be reserved. Other metadata could hide another user's events, or expire ours.
pub fn is_reservable(metadata: &Value, has_events: bool) -> bool {
    !has_events && *metadata == with_lock(&Value::Null)
}

/// Encodes `UpdateReserved` for the revision after `last`.
pub fn encode_reservation(update: UpdateId, stream: &StreamName, last: Option<Revision>) -> NewEvent {
    event_after(stream, last, RESERVED, json!({ "update": update }))
}

pub fn decode_reservation(stored: &StoredEvent) -> Option<UpdateId> {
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

/// Why a request without a reservation never runs.
pub fn not_reserved() -> Reason {
    Reason::of(
        Code::NOT_RESERVED,
        "no operator reserved this request's ID, so any database user may have written it",
        "a request under a reserved ID",
        format!(
            "if you made the request, make it again with the current version of esdb-rollout, or append it under the \
             ID in the stream {NEXT_STREAM} (docs/reference/events.md)"
        ),
    )
}
