//! The nodes of a cluster: which there are, which are out of service, and since when.
//!
//! `Update::current_node` says what the update does to its node, whether that node serves, and whether a restart is
//! expected. Clippy forbids the released step predicates outside `core`, because they count a scavenge as an outage.

#[doc(hidden)]
pub mod absence;
pub mod current_node;
#[doc(hidden)]
pub mod inventory;
pub(crate) mod leader;
#[doc(hidden)]
pub mod members;
pub(crate) mod other_type;
