//! The resource usage of a node's instance. It is constant, because no decision depends on it.

use super::state::World;
use crate::model::NodeIx;
use esdb_rollout_core::domain::usage::Usage;

impl World {
    /// Returns the usage that a node's `/stats` reports: half of its vCPUs and a third of its memory.
    pub fn usage(&self, n: NodeIx) -> Option<Usage> {
        let machine = &self.nodes[n].machine;
        let has = self.facts.type_details(&machine.instance_type, &machine.architecture);
        let memory = has.memory_mib.map(|mib| mib << 20);
        Usage::new(has.vcpus.map(|vcpus| f64::from(vcpus) / 2.0), memory.map(|memory| memory / 3), memory)
    }
}
