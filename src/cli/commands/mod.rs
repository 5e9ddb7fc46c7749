//! The subcommands, each with its own options. Only `apply` combines others.

pub(super) mod admin_commands;
pub mod apply;
pub(super) mod completions;
pub(super) mod doctor;
pub mod freeze;
pub(super) mod grant;
pub mod history;
pub mod init;
pub mod list;
pub(super) mod nodes;
pub mod notify;
pub mod plan;
pub(super) mod policy;
pub mod probe;
pub mod projections;
pub mod rehearse;
pub mod report;
pub(super) mod setup;
pub mod sim;
pub mod start;
pub mod status;
pub mod steer;
pub mod watch;
pub mod worker;
