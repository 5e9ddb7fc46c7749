//! The facts of each feature.

mod auto_scaling;
mod canary;
mod capacity;
mod commands;
mod failover;
mod hooks;
mod outages;
mod peer_calls;
mod probe;
mod scavenge;
mod workloads;

pub use auto_scaling::*;
pub use canary::*;
pub use capacity::*;
pub use commands::*;
pub use failover::*;
pub use hooks::*;
pub use outages::*;
pub use peer_calls::*;
pub use probe::*;
pub use scavenge::*;
pub use workloads::*;
