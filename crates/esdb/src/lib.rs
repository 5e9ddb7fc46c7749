//! The EventStoreDB adapter: the only crate that uses the `eventstore` client library or calls the nodes' HTTP API.
//!
//! [`EventStoreLog`] implements the event store with that library, and [`HttpAdmin`] queries and controls individual
//! nodes. The library keeps dead connections, enforces no deadlines, and can spin or panic. [`renewable_client`] and
//! [`subscription`] work around those faults, so that callers never see them.
//!
//! This crate never installs a process-wide rustls provider. The library installs one itself, and fails permanently if
//! one is already installed.

mod admin;
mod clients;
mod cluster_admin;
mod config;
mod connect_time;
mod connection;
mod connection_string;
mod diagnosis;
mod error;
mod events;
pub mod file;
mod gossip;
mod leader_search;
mod login;
mod metrics;
mod node_reads;
mod probe_result;
mod projections;
mod renewable_client;
mod runtime;
mod scavenge;
mod seeds;
mod store;
mod subscription;
mod subscription_groups;
mod tls;
mod transport;
mod unary;
mod users;
mod verifier;

pub use admin::{AdminConfig, HttpAdmin};
pub use config::{ClientConfigError, Credentials};
pub use connection::StoreConfig;
pub use connection_string::ConnectionString;
pub use probe_result::{ProbeError, Seen};
pub use projections::{ProjectionStatus, ProjectionText, Projections, ProjectionsError, ProjectionsLeader};
pub use store::EventStoreLog;
pub use transport::{CertificateRejection, Transport, TransportProbe};
pub use users::Account;
