//! Event-sourced rolling changes of an EventStoreDB (KurrentDB) cluster on AWS EC2, without downtime.
//!
//! Pure inside, I/O at the rim; dependencies point inwards. `ARCHITECTURE.md` has the map, `tests/world/architecture.rs` keeps it true.

use esdb_rollout_core::aggregate;
pub use esdb_rollout_core::{codec, domain, lease, ports, update};
#[cfg(feature = "ec2")]
pub use esdb_rollout_ec2 as ec2;
#[cfg(feature = "store")]
pub use esdb_rollout_esdb as esdb;
pub use esdb_rollout_views as views;
pub use esdb_rollout_worker as worker;

/// A simulated EventStoreDB cluster on a simulated EC2.
pub mod sim {
    pub use esdb_rollout_sim::*;
    #[cfg(feature = "store")]
    pub use esdb_rollout_wire as wire;
}

mod app;
pub mod cli;
pub mod config;
pub mod exit;
#[cfg(feature = "store")]
pub mod notify;
#[cfg(feature = "store")]
pub mod rehearsal;
#[cfg(feature = "store")]
pub mod report;
mod runner;
#[cfg(feature = "store")]
pub mod serve;
