//! Released functions that the program no longer uses.

use std::net::SocketAddr;

use super::{Access, beside_with};
use crate::app::validation::KnownCommands;
use crate::config::Config;
use crate::worker::Worker;

/// Serves the page, the API and metrics alongside a worker. Returns the worker to run, instrumented for metrics.
///
/// If the address cannot be bound, binding is retried in the background.
pub fn beside(worker: Worker, config: &Config, listen: SocketAddr, access: Access) -> Worker {
    beside_with(worker, config, KnownCommands::default(), listen, access)
}
