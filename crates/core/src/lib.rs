//! The rules of `esdb-rollout`, without I/O: what a cluster is seen to be, what an update comes to, what comes next, and the ports through which it
//! happens.

#![expect(missing_docs, reason = "a comment says what a name does not")]

pub mod aggregate;
pub mod codec;
pub mod domain;
pub mod lease;
pub mod ports;
pub mod update;
