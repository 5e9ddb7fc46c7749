//! Measures whether the cluster accepts writes during an update, and blocks the next node after too long a gap.
//!
//! - Stage: `write_gap_violation`. Gate: `write_gap`.
//! - Elsewhere: `domain/writes.rs`, and `probe.rs` and `driver/probing.rs` in `worker`.

mod decide;
mod fold;
mod watch;

pub(in crate::update) use fold::ProbeState;
pub use watch::{ProbeStatus, ProbeWatch};
