//! The program in processes of its own, and what else speaks to EC2 by the AWS client: without that, nothing here can be built.

mod cli_plan;
mod cli_secure;
mod cli_store;
mod ec2_api;
mod fleet;
mod moto;
mod notify;
mod processes;
mod projections;
mod store_lost;
#[path = "../support/mod.rs"]
mod support;
