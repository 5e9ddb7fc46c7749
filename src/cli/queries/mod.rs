//! What several subcommands read from the event store and the nodes.

pub(super) mod certificate;
pub(super) mod first_write;
pub(super) mod freezes;
pub mod heard;
pub(super) mod membership;
pub(super) mod moved_booking;
pub(super) mod other_names;
pub(super) mod period;
pub(super) mod permissions;
pub(super) mod read_only;
