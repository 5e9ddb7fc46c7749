//! The EventStoreDB adapter: the only place that says `eventstore`, and the nodes' HTTP calls.
//!
//! [`EventStoreLog`] is the store of events, over the `eventstore` crate; [`HttpAdmin`] asks and tells single nodes, over plain
//! HTTP. The crate keeps a client that died, enforces no deadline, can spin and can panic: [`generation`] and
//! [`subscription`] are built around that, and nothing of it leaves this module.
//!
//! This module never installs a process-wide rustls provider: the crate does so itself, once, and fails for good if somebody
//! was faster.

mod admin;
mod clients;
mod cluster_admin;
mod config;
mod connection;
mod diagnosis;
mod error;
mod events;
mod everywhere;
mod generation;
mod gossip;
mod probe;
mod projections;
mod runtime;
mod scavenge;
mod seeds;
mod store;
mod subscription;
mod tls;
mod unary;
mod users;

pub use admin::{AdminConfig, HttpAdmin};
pub use config::{ClientConfigError, Credentials};
pub use connection::StoreConfig;
pub use probe::{PROBE_EVENT, ProbeError, ProbeEvent, Seen, WriteProbe, probe_id};
pub use projections::{ProjectionStatus, ProjectionText, Projections, ProjectionsError, ProjectionsLeader};
pub use store::EventStoreLog;

// As it was released.
#[doc(hidden)]
pub use self::ClientConfigError as ConfigError;
