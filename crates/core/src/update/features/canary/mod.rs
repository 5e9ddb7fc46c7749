//! The canary finds out whether the new instance type can lead, while the other voters still have the old one. The
//! first resized voter is elected, and its writes are compared with the previous leader's.
//!
//! `decide.rs` has the sequence, and `verdict.rs` decides whether the canary passes or fails.
//!
//! - Stages: `canary_step`, `select_canary` and `due_election_call`. Gate: `election_gate`.
//! - Elsewhere: its options in `event/canary.rs`, the lifecycle's wait in `lifecycle/steps/canary.rs`, and `canary.rs` in
//!   `views`. The feature `probe` makes the writes.

mod audit;
mod decide;
mod election;
mod fold;
mod priority;
mod verdict;
mod watch;

pub use fold::Canary;
pub(in crate::update) use fold::CanaryState;
pub use watch::CanaryWatch;
