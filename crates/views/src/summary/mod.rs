//! How far an update is. `Progress` is released and cannot grow, so `Progress` extends it.

mod headline;
pub mod node_condition;
mod node_progress;
pub mod progress;
mod queries;
mod time_left;
pub(crate) mod verdict;
pub mod worker_gaps;
