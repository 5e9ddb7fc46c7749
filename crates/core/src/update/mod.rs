//! The node lifecycle of an update: its stored events ([`event`]), the state folded from them ([`state`]), the
//! preflight checks ([`plan`]), the next step ([`react`]), the pre-stop checks ([`safety`]), and the final check of
//! each call ([`audit`]).
//!
//! This module is pure: it uses no I/O, clock or randomness, and depends only on [`crate::domain`].

// Adding an event or a state must force a review of every match.
#![deny(clippy::wildcard_enum_match_arm)]

pub mod action;
pub mod audit;
pub(crate) mod canary;
pub mod event;
#[doc(hidden)]
pub mod fields;
mod flags;
pub mod limits;
pub mod measurement;
pub mod observed;
pub(crate) mod old_streams;
pub mod plan;
pub mod probing;
pub mod react;
pub(crate) mod refusal;
mod region;
pub mod safety;
pub(crate) mod spec;
pub mod state;
pub mod strategy;
pub mod task;
pub mod window;
