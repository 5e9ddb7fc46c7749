//! A simulated EventStoreDB cluster on a simulated EC2.
//!
//! [`world`] is a pure, deterministic model. [`ports`] implements the worker's ports on top of it, in process and in
//! virtual time. The `esdb-rollout-wire` crate serves the same model on loopback ports.
//!
//! The simulator replaces only external systems, never a part of `esdb-rollout` itself.

pub mod model;
pub mod ports;
#[cfg(feature = "projections")]
pub mod projections;
pub mod world;
