//! Start here. An update changes a cluster one node at a time, and this module is enough for a plain resize:
//!
//! 1. [`event`] has what is stored, and [`state`] folds it.
//! 2. [`plan`] checks the request, and orders the nodes.
//! 3. `lifecycle/` proposes each step that takes a node out of service and returns it. Its `mod.rs` follows one node
//!    through a resize.
//! 4. [`safety`] says whether the quorum allows a stop, and [`audit`] checks each call again by its own rules.
//!
//! The type that a worker runs, [`Update`](crate::aggregate::Update), is in `aggregate/mod.rs`. It contains this
//! module's state, and adds features such as the canary and hooks.
//!
//! This module is pure: it uses no I/O, clock or randomness, and depends only on [`crate::domain`].

// Adding an event or a state must force a review of every match.
#![deny(clippy::wildcard_enum_match_arm)]

pub mod action;
pub mod audit;
pub(crate) mod canary;
pub mod event;
pub mod fields;
mod flags;
pub mod lifecycle;
pub mod limits;
pub(crate) mod manual_resignation;
pub mod measurement;
pub mod observed;
pub(crate) mod old_streams;
pub mod operation;
pub mod plan;
pub(crate) mod refusal;
mod region;
pub mod safety;
pub(crate) mod spec;
pub mod state;
mod strategy;
pub mod task;
pub mod window;
