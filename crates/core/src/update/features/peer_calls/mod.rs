//! Detects a restarted node that denies its peers' calls, for example because it rejects their certificates.
//!
//! Such a node makes its own calls, so it replicates and counts as caught up. But it takes no part in an election, and a
//! cluster with two of them cannot replace its leader. The update therefore finishes the node, and parks before the next.
//!
//! A node passes as soon as its metrics count an accepted call. Until then, it is watched for 30 s. The sign of a denial
//! is a peer that lists it as dead, alive and dead again: the peer's calls fail, and the node's own calls succeed.
//!
//! - Gate: `peer_calls_gate`. Stages: `peer_calls_change` in `unrecorded_outcome`, and `await_peer_calls`.
//! - Elsewhere: `peer_calls.rs` in `worker`.

mod decide;
mod fold;
mod watch;

pub(in crate::update) use fold::PeerCallsState;
pub use watch::{AcceptedCalls, PeerCallsWatch};
