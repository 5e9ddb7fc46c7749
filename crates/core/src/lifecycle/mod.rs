//! Start here. An update changes a cluster one node at a time, and this module is enough for a plain resize:
//!
//! 1. [`state`] folds what [`crate::event`] stores.
//! 2. [`crate::plan`] checks the request, and orders the nodes.
//! 3. [`steps`] proposes each step that takes a node out of service and returns it. Its `mod.rs` follows one node
//!    through a resize.
//! 4. [`safety`] says whether the quorum allows a stop, and [`audit`] checks each call again by its own rules.
//!
//! The type that a worker runs, [`Update`](crate::update::Update), contains this module's state, and adds features such
//! as the canary and hooks.
//!
//! This module is pure: it uses no I/O, clock or randomness.

// Adding an event or a state must force a review of every match.
#![deny(clippy::wildcard_enum_match_arm)]

pub mod action;
pub mod audit;
pub mod limits;
pub(crate) mod manual_resignation;
pub mod measurement;
pub mod observed;
pub(crate) mod region;
pub mod run_id;
pub mod safety;
pub mod state;
pub mod steps;
