//! The subcommands, each with its own options. Only `apply` combines others.

#[cfg(all(feature = "esdb", feature = "ec2"))]
pub(super) mod admin_commands;
pub mod apply;
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub(super) mod completions;
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub(super) mod doctor;
pub mod freeze;
pub(super) mod grant;
pub mod history;
pub mod init;
pub mod list;
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub(super) mod nodes;
#[cfg(feature = "store")]
pub mod notify;
pub mod plan;
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub(super) mod policy;
#[cfg(feature = "store")]
pub mod probe;
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub mod projections;
#[cfg(feature = "store")]
pub mod rehearse;
#[cfg(feature = "store")]
pub mod report;
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub(super) mod setup;
#[cfg(all(feature = "esdb", feature = "ec2"))]
pub mod sim;
pub mod start;
pub mod status;
pub mod steer;
pub mod watch;
pub mod worker;
