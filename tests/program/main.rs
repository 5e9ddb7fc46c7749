//! Tests that run the binary in separate processes, or that call EC2 through the AWS SDK. This test binary needs the
//! `ec2` feature.

mod acceptance;
mod access;
mod applications;
mod apply;
mod audit_trail;
mod aws;
mod build_script;
mod cli_plan;
mod cli_secure;
mod cli_store;
mod cluster_name;
mod clusters;
mod container;
mod distance;
mod ec2_api;
mod fixture;
mod fleet;
#[cfg(target_os = "linux")]
mod keyboard;
mod long_history;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod mac;
mod moto;
mod notify;
mod open_pages;
mod other_name;
mod policy;
mod printed_commands;
mod processes;
mod projections;
mod rehearse;
mod replace_root;
mod schedule;
mod secrets;
mod service;
mod setup;
mod shapes;
mod status;
mod store_lost;
#[path = "../support/mod.rs"]
mod support;
mod tutorial;
#[cfg(target_os = "linux")]
mod unattended;
mod usage;
