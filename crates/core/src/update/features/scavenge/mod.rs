//! Scavenges one node at a time, while it keeps serving. `decide.rs` chooses each run, and `run.rs` follows it.
//!
//! - Stages: `due_scavenge_call`, and `scavenge_step` through `decide/task.rs`.
//! - Elsewhere: `domain/scavenge.rs`, the checks in `plan/scavenge.rs`, and `scavenge.rs` in `esdb`.

mod decide;
mod fold;
mod run;
mod watch;

pub(in crate::update) use fold::ScavengeState;
pub use watch::ScavengePoll;
