//! Generates a node that denies its peers' calls after its next restart, or whose calls they deny.

use std::time::Duration;

use esdb_rollout_sim::world::{DeniedNode, Metrics, Random};

use crate::scenario::{Act, Scenario};

const UNREADABLE: [Metrics; 3] = [Metrics::Disabled, Metrics::Failing, Metrics::WithoutGossip];

pub fn draw(s: &mut Scenario) {
    if s.world.voters >= 3 {
        draw_denied_node(s);
        draw_denying_node(s);
    }
}

/// Adds it to some seeds, or with `ESDB_ROLLOUT_DENIED_PEERS` to all.
fn draw_denying_node(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "denied peers");
    let is_drawn = r.percent(8) || std::env::var_os("ESDB_ROLLOUT_DENIED_PEERS").is_some();
    if is_drawn {
        add(s, r.below(s.world.names.len() as u64) as usize);
        s.shape.metrics = draw_metrics(&mut r);
    }
}

/// Adds it to some seeds, or with `ESDB_ROLLOUT_DENIED_NODE` to all.
fn draw_denied_node(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "denied node");
    let is_drawn = r.percent(8) || std::env::var_os("ESDB_ROLLOUT_DENIED_NODE").is_some();
    if is_drawn {
        let n = r.below(s.world.names.len() as u64) as usize;
        add_denied(s, n, if r.percent(60) { DeniedNode::CatchesUp } else { DeniedNode::StaysUnknown });
        s.shape.metrics = draw_metrics(&mut r);
    }
}

fn draw_metrics(r: &mut Random) -> Metrics {
    if r.percent(25) { UNREADABLE[r.below(UNREADABLE.len() as u64) as usize] } else { Metrics::Complete }
}

/// Makes node `n` deny its peers, from its next restart until the repair.
pub fn add(s: &mut Scenario, n: usize) {
    s.acts.insert(0, (Duration::ZERO, Act::DeniesPeers(n)));
    s.steered = true;
}

/// Makes the peers deny node `n`, from its next restart until the repair.
pub fn add_denied(s: &mut Scenario, n: usize, outcome: DeniedNode) {
    s.acts.insert(0, (Duration::ZERO, Act::DeniedByPeers(n, outcome)));
    s.steered = true;
}
