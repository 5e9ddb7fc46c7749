//! Event-sourced rolling changes of an EventStoreDB (KurrentDB) cluster on AWS EC2, without downtime.
//!
//! This library is the program `esdb-rollout`. It exports only what `main.rs` and the tests need, and promises no Rust
//! API. `ARCHITECTURE.md` gives an overview.

#[cfg(not(unix))]
compile_error!(
    "esdb-rollout runs on Linux and macOS. On Windows, install it in WSL: https://learn.microsoft.com/windows/wsl/install"
);

use esdb_rollout_core::foreground;
pub use esdb_rollout_core::{codec, domain, event, lease, lifecycle, plan, ports, update};
#[cfg(feature = "ec2")]
pub use esdb_rollout_ec2 as ec2;
pub use esdb_rollout_esdb as esdb;
pub use esdb_rollout_store as store;
pub use esdb_rollout_views as views;
pub use esdb_rollout_worker as worker;

/// A simulated EventStoreDB cluster on a simulated EC2.
pub mod sim {
    pub use esdb_rollout_sim::*;
    pub use esdb_rollout_wire as wire;
}

mod app;
pub mod cli;
pub mod config;
#[cfg(not(feature = "ec2"))]
#[path = "without_ec2.rs"]
pub mod ec2;
pub mod exit;
mod iam;
pub mod notify;
mod outbound;
pub mod rehearsal;
pub mod report;
mod runner;
pub mod serve;

pub use self::app::admissions::admissions;
pub use self::app::audit_trail::AuditTrail;
pub use self::app::missing_worker::missing_worker;
pub use self::app::poll::ClusterClients;
pub use self::app::rejected_requests::RejectedRequests;
