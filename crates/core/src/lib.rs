//! The core logic of `esdb-rollout`, without I/O: the model of a cluster, the state of an update, the decision of its
//! next step, and the ports through which a worker executes that step.

pub mod codec;
pub mod domain;
pub mod event;
pub mod foreground;
pub mod lease;
pub mod lifecycle;
pub mod plan;
pub mod ports;
pub mod update;
