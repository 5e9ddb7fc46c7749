//! How far an update is.

mod headline;
pub mod node_condition;
mod node_progress;
pub mod progress;
mod queries;
mod time_left;
pub mod worker_gaps;
