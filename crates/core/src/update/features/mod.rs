//! What an update can do beyond taking a node out of service and returning it. Each feature has one folder, with those
//! of these files that it needs:
//!
//! - `mod.rs`: its purpose, its entry points, and its parts in other layers.
//! - `fold.rs`: its part of the update's state.
//! - `watch.rs`: what this process has observed, which is lost in a crash.
//! - `decide.rs`: its steps, as methods of `DecisionContext`. Larger features have more such files.
//! - `audit.rs`: the last check of its calls. It must use nothing of a decision, which `tests/world/architecture.rs`
//!   checks.
//!
//! Its events are in `event/features/`.
//!
//! The tables in `decide/stages.rs` and `decide/gates.rs` rank the features' steps. An item is `pub(in
//! crate::update)` only if code outside its folder needs it.

pub(super) mod auto_scaling;
pub(super) mod canary;
pub(super) mod capacity;
pub(super) mod commands;
pub(super) mod hooks;
pub(super) mod outages;
pub(super) mod peer_calls;
pub(super) mod probe;
pub(super) mod scavenge;
pub(super) mod workloads;
