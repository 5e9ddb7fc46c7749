//! Names and IDs. Each has its own type, so that they cannot be mixed up.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

macro_rules! text_ids {
    ($( $(#[$doc:meta])* $name:ident; )*) => { $(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(transparent)]
        pub struct $name(pub String);

        impl $name {
            /// Returns the value as a string slice.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self(text.to_owned())
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }
    )* };
}

macro_rules! uuid_ids {
    ($( $(#[$doc:meta])* $name:ident; )*) => { $(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(transparent)]
        pub struct $name(pub Uuid);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    )* };
}

text_ids! {
    /// The name of a cluster in the configuration.
    ClusterName;
    /// The name of a node: its configured name, its instance's `Name` tag, or its host and port.
    NodeName;
    /// An EC2 instance id, such as `i-0abc`.
    InstanceId;
    /// An EC2 instance type, such as `m6i.large`.
    InstanceType;
    /// The name of a worker, chosen by the operator.
    WorkerName;
    /// The name of a stream in the event store.
    StreamName;
}

uuid_ids! {
    /// The ID of an update, which is one rolling change of one cluster.
    UpdateId;
    /// The ID of a server process: the `instanceId` of its gossip entry, which changes at every start.
    ProcessId;
    /// The ID of one run of a worker process, which changes at every start.
    Incarnation;
}

/// The prefix of the update streams, one per update.
pub const UPDATE_PREFIX: &str = "clusterUpdate-";
/// The prefix of the admission streams, one per cluster.
pub const ADMISSION_PREFIX: &str = "updatedCluster-";
/// The prefix of the heartbeat streams, one per worker.
pub const WORKER_PREFIX: &str = "updateWorker-";
/// The stream of the discovery checkpoint.
pub const CHECKPOINT_STREAM: &str = "updateWorkerCheckpoint";
/// The stream that records how write access is restricted.
pub const ACCESS_STREAM: &str = "updateWorkerAccess";
/// The index of requests.
pub const INDEX_STREAM: &str = "updateWorkerReserved";
/// The stream whose last event offers an unused ID to other clients.
pub const NEXT_STREAM: &str = "updateWorkerNext";

impl UpdateId {
    /// The stream of this update.
    pub fn stream(self) -> StreamName {
        StreamName(format!("{UPDATE_PREFIX}{}", self.0))
    }

    /// Parses the name of an update stream. Stream names are case-sensitive, so only the canonical UUID form is
    /// accepted.
    pub fn from_stream(stream: &StreamName) -> Option<UpdateId> {
        let id = stream.0.strip_prefix(UPDATE_PREFIX)?;
        let update = UpdateId(Uuid::parse_str(id).ok()?);
        (update.stream() == *stream).then_some(update)
    }
}

impl ClusterName {
    /// The cluster's admission stream, which records the active update.
    pub fn admission_stream(&self) -> StreamName {
        StreamName(format!("{ADMISSION_PREFIX}{}", self.0))
    }
}

impl StreamName {
    /// The stream that holds this stream's metadata.
    pub fn metadata_stream(&self) -> StreamName {
        StreamName(format!("$${}", self.0))
    }
}

impl WorkerName {
    /// The stream of this worker's heartbeats.
    pub fn stream(&self) -> StreamName {
        StreamName(format!("{WORKER_PREFIX}{}", self.0))
    }
}

/// The zero-based number of an event in its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Revision(pub u64);

impl Revision {
    pub fn next(self) -> Revision {
        Revision(self.0 + 1)
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Host (name or IP address) and port.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Address {
    /// Host name or IP address.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

impl Address {
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self { host: host.into(), port }
    }

    /// The host without the trailing dot of an absolute name.
    pub fn bare_host(&self) -> &str {
        without_trailing_dot(&self.host)
    }

    /// Whether `name` is this host, in any letter case, and with or without a trailing dot.
    pub fn has_host(&self, name: &str) -> bool {
        self.bare_host().eq_ignore_ascii_case(without_trailing_dot(name))
    }

    /// The bytes of the host, for ordering.
    fn lowercase_host(&self) -> impl Iterator<Item = u8> {
        self.bare_host().bytes().map(|byte| byte.to_ascii_lowercase())
    }
}

/// Every poll compares many addresses, and `strip_suffix` is slow without full optimisation.
fn without_trailing_dot(name: &str) -> &str {
    match name.as_bytes() {
        [rest @ .., b'.'] => &name[..rest.len()],
        _ => name,
    }
}

/// Letter case and a trailing dot are ignored, because the configuration and gossip may differ in them.
impl PartialEq for Address {
    fn eq(&self, other: &Self) -> bool {
        self.port == other.port && self.has_host(&other.host)
    }
}

impl Eq for Address {}

impl Ord for Address {
    fn cmp(&self, other: &Self) -> Ordering {
        self.lowercase_host().cmp(other.lowercase_host()).then(self.port.cmp(&other.port))
    }
}

impl PartialOrd for Address {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for Address {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.bare_host().to_ascii_lowercase(), self.port).hash(state);
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl std::str::FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bad = || format!("expected host:port, found `{text}`");
        let (host, port) = text.rsplit_once(':').ok_or_else(bad)?;
        let port: u16 = port.parse().map_err(|_| bad())?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if host.is_empty() {
            return Err(bad());
        }
        Ok(Address::new(host, port))
    }
}

/// An instance type for each of some nodes.
pub type NodeTypes = std::collections::BTreeMap<NodeName, InstanceType>;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

    use super::*;

    #[test]
    fn host_names_ignore_case_and_a_trailing_dot() {
        let typed: Address = "ESDB-1.Example.com:2113".parse().unwrap();
        let gossiped = Address::new("esdb-1.example.com.", 2113);
        assert_eq!(typed, gossiped);
        assert_eq!(BTreeSet::from([typed.clone(), gossiped.clone()]).len(), 1);
        let hash = |address: &Address| BuildHasherDefault::<DefaultHasher>::default().hash_one(address);
        assert_eq!(hash(&typed), hash(&gossiped));
        assert_eq!(typed.to_string(), "ESDB-1.Example.com:2113", "the original case is preserved");
        for other in [Address::new("esdb-1.example.com", 2114), Address::new("esdb-1.example.co", 2113)] {
            assert!(typed != other && typed.cmp(&other) != Ordering::Equal, "{other}");
        }
    }
}
