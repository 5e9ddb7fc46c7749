//! How far an update is. `Progress` is released and cannot grow, so `Overview` extends it.

mod headline;
#[doc(hidden)]
pub mod node_condition;
mod node_progress;
pub mod overview;
pub mod progress;
mod time_left;
#[doc(hidden)]
pub(crate) mod verdict;
#[doc(hidden)]
pub mod worker_gaps;
