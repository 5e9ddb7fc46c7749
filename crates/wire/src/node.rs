//! The per-node state that the HTTP and gRPC handlers share.

use std::io;
use std::sync::Arc;
#[cfg(feature = "projections")]
use std::sync::Mutex;

use tokio_rustls::TlsAcceptor;
use tonic::metadata::MetadataMap;

use super::accounts::Accounts;
use super::security::Security;
use super::tls::Certificates;
use esdb_rollout_sim::model::NodeIx;
#[cfg(feature = "projections")]
use esdb_rollout_sim::projections::Catalog;
use esdb_rollout_sim::world::SimWorld;

/// The maximum size of an append, in bytes (`MaxAppendSize`).
pub(super) const MAX_APPEND_SIZE: u32 = 1024 * 1024;

/// A handle to one simulated node, with its server options.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) world: SimWorld,
    pub(super) n: NodeIx,
    pub(super) version: Version,
    pub(super) security: Option<Arc<Security>>,
    pub(super) accounts: Accounts,
    pub(super) atom_pub: bool,
    #[cfg(feature = "projections")]
    pub(super) projections: Shared,
}

impl Node {
    /// Returns the TLS acceptor for a process that starts now, using the node's latest certificate.
    pub(super) fn tls(&self) -> io::Result<Option<TlsAcceptor>> {
        self.certificates().map(|certificates| certificates.acceptor(self.n)).transpose()
    }

    pub(super) fn uses_tls(&self) -> bool {
        self.certificates().is_some()
    }

    fn certificates(&self) -> Option<&Certificates> {
        self.security.as_ref()?.certificates.as_ref()
    }

    pub(super) fn generation(&self) -> u64 {
        self.world.with(|w| w.process_generation(self.n))
    }

    pub(super) fn is_read_only_replica(&self) -> bool {
        self.world.with(|w| self.n >= w.config().voters)
    }
}

/// The projections of a cluster.
#[cfg(feature = "projections")]
#[derive(Clone, Debug, Default)]
pub(super) struct Shared {
    pub(super) catalog: Arc<Mutex<Catalog>>,
}

/// The server version. Some responses depend on it.
#[derive(Clone, Debug)]
pub(super) struct Version {
    pub(super) text: String,
    pub(super) major: u32,
    pub(super) minor: u32,
}

impl Version {
    pub(super) fn parse(text: &str) -> Version {
        let mut parts = text.split('.').map(|part| part.parse().unwrap_or(0));
        let major = parts.next().unwrap_or(0);
        let minor = parts.next().unwrap_or(0);
        Version { text: text.to_owned(), major, minor }
    }

    pub(super) fn at_least(&self, major: u32, minor: u32) -> bool {
        (self.major, self.minor) >= (major, minor)
    }
}

/// Returns whether the request has the `requires-leader` header set.
pub(super) fn requires_leader(metadata: &MetadataMap) -> bool {
    metadata.get("requires-leader").is_some_and(|v| v.as_bytes().eq_ignore_ascii_case(b"true"))
}
