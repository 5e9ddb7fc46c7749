//! The load that the leader carries, and what it does to a type that is too small.

use std::time::Duration;

use super::state::World;
use crate::model::NodeIx;
use esdb_rollout_core::domain::usage::Usage;

/// The share of its load that a leader's vCPUs cover, and the milliseconds that this adds to a write. A real 26.0.3 leader
/// under 500 writers kept its median of 10 ms with half of a machine, and had these with less. It never stalled.
const SLOWDOWN: [(f64, f64); 5] = [(1.0, 0.0), (0.4, 90.0), (0.2, 190.0), (0.1, 300.0), (0.04, 610.0)];

/// The share of the leader's load that a follower carries.
const FOLLOWER_SHARE: f64 = 0.1;

/// The highest load by default, which the smallest types still carry.
const DEFAULT_LOAD_MAX: f64 = 2.0;

impl World {
    /// Sets how many vCPUs the leader needs. By default any type suffices.
    pub fn set_leader_load(&mut self, vcpus: f64) {
        self.leader_load = Some(vcpus);
    }

    /// Returns the usage that a node's `/stats` reports: a third of its memory, and by default a light load.
    pub fn usage(&self, n: NodeIx) -> Option<Usage> {
        let machine = &self.nodes[n].machine;
        let details = self.facts.type_details(&machine.instance_type, &machine.architecture);
        let memory = details.memory_mib.map(|mib| mib << 20);

        let share = if self.leader() == Some(n) { 1.0 } else { FOLLOWER_SHARE };
        let load = match self.leader_load {
            Some(leader_load) => Some(leader_load * share),
            None => details.vcpus.map(|vcpus| (f64::from(vcpus) / 2.0).min(DEFAULT_LOAD_MAX)),
        };

        let mut usage = Usage::new(load, memory.map(|memory| memory / 3), memory)?;
        usage.recent_load = load;
        Some(usage)
    }

    /// How much longer a write takes if node `n` leads, because its type is too small.
    pub fn write_delay(&self, n: NodeIx) -> Duration {
        let Some(load) = self.leader_load else { return Duration::ZERO };
        let machine = &self.nodes[n].machine;
        let vcpus = self.facts.type_details(&machine.instance_type, &machine.architecture).vcpus;
        let share = vcpus.map_or(1.0, |vcpus| f64::from(vcpus) / load).clamp(SLOWDOWN[4].0, 1.0);
        Duration::from_micros((slowdown_millis(share) * 1000.0) as u64)
    }
}

/// Interpolates linearly between the two points of [`SLOWDOWN`] that enclose `share`.
fn slowdown_millis(share: f64) -> f64 {
    for (&(upper_share, upper_millis), &(lower_share, lower_millis)) in SLOWDOWN.iter().zip(&SLOWDOWN[1..]) {
        if share >= lower_share {
            return upper_millis + (lower_millis - upper_millis) * (upper_share - share) / (upper_share - lower_share);
        }
    }
    0.0
}
