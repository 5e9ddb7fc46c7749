//! In-process implementations of the worker's ports on a simulated world, driven by tokio's clock.

mod cluster_admin;
mod event_log;
mod fleet;
mod subscription;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::model::{NodeIx, Reachability};
use super::world::{Random, SimWorld};
use esdb_rollout_core::ports::{ClusterAdmin, EventLog, Fleet};

/// The timeout of a request to a node.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// The number of events that a subscription buffers.
const WINDOW: usize = 64;

/// A factory for ports that share one world and one random generator for latencies.
#[derive(Clone, Debug)]
pub struct SimPorts {
    world: SimWorld,
    random: Arc<Mutex<Random>>,
}

/// The reason why a node did not respond.
enum Unreachable {
    Refused,
    Silent,
}

impl SimPorts {
    /// Creates ports for `world`. `seed` affects only the ports' latencies and request ids, not the world.
    pub fn new(world: SimWorld, seed: u64) -> SimPorts {
        SimPorts { world, random: Arc::new(Mutex::new(Random::named(seed, "ports"))) }
    }

    /// Returns the world behind the ports.
    pub fn world(&self) -> &SimWorld {
        &self.world
    }

    /// Returns an event store hosted on the simulated cluster.
    pub fn event_log(&self) -> Arc<dyn EventLog> {
        Arc::new(self.clone())
    }

    /// Returns the admin API of the simulated nodes.
    pub fn cluster_admin(&self) -> Arc<dyn ClusterAdmin> {
        Arc::new(self.clone())
    }

    /// Returns the API of the simulated EC2.
    pub fn fleet(&self) -> Arc<dyn Fleet> {
        Arc::new(self.clone())
    }

    fn draw<T>(&self, f: impl FnOnce(&mut Random) -> T) -> T {
        f(&mut self.random.lock().unwrap_or_else(PoisonError::into_inner))
    }

    async fn simulate_latency(&self) {
        let latency = self.draw(|r| r.micros(1000, 5000));
        sleep(latency).await;
    }

    /// Waits until a node responds or refuses the connection, for at most `within`.
    async fn reach(&self, n: NodeIx, within: Duration) -> Result<(), Unreachable> {
        self.simulate_latency().await;
        self.responds(n, within).await
    }

    /// Like [`Self::reach`], but without simulated latency.
    async fn responds(&self, n: NodeIx, within: Duration) -> Result<(), Unreachable> {
        let response = self.world.until(|w| match w.reachability(n) {
            Reachability::Answers => Some(Ok(())),
            Reachability::Refused => Some(Err(Unreachable::Refused)),
            Reachability::Silent => None,
        });
        timeout(within, response).await.unwrap_or(Err(Unreachable::Silent))
    }
}
