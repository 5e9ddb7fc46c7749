//! What an update's work has resulted in: changed types, reclaimed space, failures, and the alerts at its end.

pub mod drift;
#[doc(hidden)]
pub mod final_alerts;
#[doc(hidden)]
pub mod final_incident;
#[doc(hidden)]
pub mod node_condition;
pub(crate) mod reclaimed;
pub(crate) mod start_error;
pub mod task_failure;
pub mod unfinished;
