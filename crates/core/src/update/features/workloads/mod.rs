//! Reports the projections and persistent subscriptions that do not continue after a leader's resignation.
//!
//! It has no event type. Last in a decision, `with_workloads` adds the field `workloads` to an event that is recorded
//! anyway: what was active at a resignation, less what has returned since, and whether the new leader's projections are
//! stuck.
//!
//! - Stage: `await_workloads`.
//! - Elsewhere: `observer.rs` in `worker`, and `workloads.rs` in `views`.

mod decide;
mod fold;
mod watch;

pub(in crate::update) use fold::RecordedWorkloads;
pub use watch::{WorkloadError, WorkloadList, WorkloadRead, WorkloadWatch};
