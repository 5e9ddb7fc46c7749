//! The screens and documents: an update's status, a cluster's members, a plan and a history.
//!
//! Most are methods of the types of lower layers, which must not call them.

pub mod article;
pub mod change;
mod cluster;
pub mod inventory;
mod operator_actions;
pub mod plan;
mod progress;
pub(crate) mod status;
pub mod timeline;
