//! Detects denied calls between a restarted node and its peers, for example because of a certificate.
//!
//! If only one direction is denied, the node can replicate and count as caught up. But it takes no part in an election,
//! and a cluster with two such nodes cannot replace its leader. The update therefore finishes the node, and parks before
//! the next.
//!
//! A node passes as soon as its metrics count a success in both directions. Until then, it is watched for 30 s after its
//! catch-up, or for two minutes if they count only its own calls.
//!
//! - It denies its peers if one lists it as dead, alive and dead again: the peer's calls fail, and its own succeed.
//! - Its peers deny it if its metrics still count only failures of its own calls. Such a voter may also stay `Unknown`.
//!   Then nothing is recorded here, and the lifecycle names the cause.
//!
//! A server that has just started has no series yet, and cannot authenticate users. So missing metrics count only after
//! the catch-up.
//!
//! - Gate: `peer_calls_gate`. Stages: `peer_calls_change` in `unrecorded_outcome`, and `await_peer_calls`.
//! - Elsewhere: `lifecycle/steps/catch_up.rs`, and `peer_calls.rs` in `worker`.

mod decide;
mod fold;
mod metrics;
mod watch;

pub(in crate::update) use fold::PeerCallsState;
pub use metrics::MetricsRead;
pub use watch::PeerCallsWatch;
