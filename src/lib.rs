//! Event-sourced rolling changes of an EventStoreDB (KurrentDB) cluster on AWS EC2, without downtime.
//!
//! An *update* is a stream of events. A client appends a request to start one, and a [`Worker`](worker::Worker) carries
//! it out one node at a time. Any client can follow it by reading the stream.
//!
//! # Example
//!
//! This example resizes a cluster in the in-process [simulator](sim), which provides `worker`. For a real cluster,
//! run `esdb-rollout worker`, get `log` from `cli::wire::store`, and use [`SystemClock`](ports::SystemClock).
//!
//! ```
//! use std::time::Duration;
//!
//! use esdb_rollout::cli::{failure::Failure, fresh_id};
//! use esdb_rollout::codec::encode_command;
//! use esdb_rollout::domain::ids::UpdateId;
//! use esdb_rollout::ports::Expected;
//! use esdb_rollout::update::event::{Event, UpdateRequested};
//! use esdb_rollout::views::trouble::{Account, Heard};
//! use esdb_rollout::worker::{StartPoint, Stop, read_history};
//! use serde_json::json;
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Failure> {
//! # let simulator = esdb_rollout_rig::Rig::new(esdb_rollout_rig::quick_world(1));
//! # let worker = simulator.worker(0);
//! # tokio::time::sleep(Duration::from_secs(30)).await; // The simulated nodes elect a leader.
//! // Run a worker. It is usually a separate process.
//! let (log, clock) = (worker.log.clone(), worker.clock.clone());
//! let (_stop, stopped) = tokio::sync::watch::channel(Stop::No);
//! tokio::spawn(worker.run(StartPoint::CheckpointOrBeginning, stopped));
//!
//! // Start the update.
//! let resize = json!({ "cluster": "prod", "targetInstanceType": "m6i.xlarge" });
//! let resize: UpdateRequested = serde_json::from_value(resize).map_err(Failure::usage)?;
//! let request = encode_command(&Event::from(resize), fresh_id(), json!({})).map_err(Failure::other)?;
//! let id = UpdateId(fresh_id());
//! log.append(&id.stream(), Expected::NoStream, vec![request]).await?;
//!
//! // Follow it until it ends.
//! let verdict = loop {
//!     tokio::time::sleep(Duration::from_secs(5)).await;
//!     match read_history(&*log, id, clock.now()).await {
//!         Ok(history) => {
//!             let status = Account::in_history(id, &history, &Heard::default(), clock.wall());
//!             println!("{}", status.progress.headline());
//!             if history.state().end.is_some() {
//!                 break status.progress.verdict;
//!             }
//!         }
//!         // The cluster stores its own updates, so a read can fail during a leader election.
//!         Err(error) => eprintln!("retrying: {error}"),
//!     }
//! };
//! assert_eq!(verdict, "completed");
//! # assert!(simulator.world.with(|w| (0..w.node_count()).all(|node| w.instance_type(node) == "m6i.xlarge")));
//! # Ok(())
//! # }
//! ```
//!
//! # Layout
//!
//! The rules ([`domain`], [`update`], [`lease`]) are pure functions. All I/O goes through the traits in [`ports`].
//! `ARCHITECTURE.md` gives an overview, and `tests/world/architecture.rs` checks their dependencies.

#[cfg(not(unix))]
compile_error!(
    "esdb-rollout runs on Linux and macOS. On Windows, install it in WSL: https://learn.microsoft.com/windows/wsl/install"
);

use esdb_rollout_core::{aggregate, foreground};
pub use esdb_rollout_core::{codec, domain, lease, ports, update};
#[cfg(feature = "ec2")]
pub use esdb_rollout_ec2 as ec2;
pub use esdb_rollout_esdb as esdb;
pub use esdb_rollout_views as views;
pub use esdb_rollout_worker as worker;

/// A simulated EventStoreDB cluster on a simulated EC2.
pub mod sim {
    pub use esdb_rollout_sim::*;
    pub use esdb_rollout_wire as wire;
}

mod app;
pub mod cli;
pub mod config;
#[cfg(not(feature = "ec2"))]
#[path = "without_ec2.rs"]
pub mod ec2;
pub mod exit;
#[cfg(feature = "esdb")]
mod iam;
pub mod notify;
pub mod rehearsal;
pub mod report;
mod runner;
pub mod serve;
