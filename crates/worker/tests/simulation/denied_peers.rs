//! Generates a node that denies its peers' calls after its next restart.

use std::time::Duration;

use esdb_rollout_sim::world::Random;

use crate::scenario::{Act, Scenario};

/// Adds it to some later seeds, or with `ESDB_ROLLOUT_DENIED_PEERS` to all that have peers.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "denied peers");
    let is_drawn = (r.percent(8) && s.is_a_later_seed()) || std::env::var_os("ESDB_ROLLOUT_DENIED_PEERS").is_some();
    if is_drawn && s.world.voters >= 3 {
        add(s, r.below(s.world.names.len() as u64) as usize);
        s.shape.has_no_metrics = r.percent(25);
    }
}

/// Makes node `n` deny its peers, from its next restart until the repair.
pub fn add(s: &mut Scenario, n: usize) {
    s.acts.insert(0, (Duration::ZERO, Act::DeniesPeers(n)));
    s.steered = true;
}
