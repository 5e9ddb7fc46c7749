//! Generates the faults that make a serving member look down: the workers have no route to it, or its instance has been
//! replaced by another at its address.

use std::time::Duration;

use esdb_rollout_sim::world::Random;

use crate::lasting::{Damage, LastingFault};
use crate::preconditions::Hazard;
use crate::scenario::{Act, Scenario};

/// Adds them to some seeds, or with `ESDB_ROLLOUT_MISLEADING` to all. Must be called after `lasting::draw`.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "misleading");
    let is_lasting = s.on_call_after.is_some();
    let is_drawn = r.percent(if is_lasting { 35 } else { 8 }) || std::env::var_os("ESDB_ROLLOUT_MISLEADING").is_some();
    let count = s.world.names.len();

    // A single node has no peers that could vouch for it.
    if !is_drawn || count == 1 {
        return;
    }

    // If a node has a lasting fault, that is changed. Otherwise a node is unreachable for a while.
    let damaged = s.acts.iter_mut().find_map(|(at, act)| match *act {
        Act::Breaks(LastingFault::Node(n, _)) => Some((*at, n, act)),
        _ => None,
    });

    match damaged {
        // A group's replacement gets another address.
        Some((at, n, act)) if r.percent(50) && s.groups.is_none() => {
            *act = Act::Breaks(LastingFault::Node(n, Damage::Terminated));
            let delay = r.millis(0, 60_000);
            let after = Duration::from_secs(1) + if r.percent(50) { delay } else { Duration::ZERO };
            s.acts.push((at + after, Act::Breaks(LastingFault::Replaced { n, is_forgotten: r.percent(50) })));
        }
        Some((_, n, act)) => *act = Act::Breaks(LastingFault::Unreachable(n)),
        None => {
            let n = if r.percent(50) { count - 1 } else { r.below(count as u64) as usize };
            let later = r.millis(0, 60_000);
            let at = if r.percent(70) { later } else { Duration::ZERO };
            s.acts.push((at, Act::Hazard(Hazard::Unreachable(n), r.millis(5_000, 300_000))));
        }
    }

    s.acts.sort_by_key(|(at, _)| *at);
    s.steered = true;
}
