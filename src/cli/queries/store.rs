//! The public functions and types with which a client reads and writes updates in the event store.

pub use crate::app::admissions::{admissions, supersede_wait as awaited_turn};
pub use crate::app::append::{append_command as command, review_failures};
pub use crate::app::queue::queue_wait_in as held_back_in;
pub use crate::cli::compat::followed::Followed;
pub use crate::cli::compat::store::{held_back, read_state, request, unreadable};
