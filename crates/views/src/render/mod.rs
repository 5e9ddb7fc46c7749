//! The screens and documents: an update's status, a cluster's members, a plan and a history.
//!
//! Most are methods of the types of lower layers, which must not call them.

pub(crate) mod account;
pub mod article;
mod cluster;
mod failure;
pub mod inventory;
mod operator_actions;
mod overview;
pub mod plan;
mod progress;
pub mod timeline;
