//! What an operator should know about an update. The notices about a cluster are part of its `status`.

pub(super) mod changed_types;
#[doc(hidden)]
pub mod notice;
pub(super) mod problem;
pub(super) mod request_notices;
#[doc(hidden)]
pub mod update_notices;
pub(super) mod workloads;
