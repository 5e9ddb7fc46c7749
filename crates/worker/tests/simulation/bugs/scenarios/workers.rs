//! Scenarios with several workers, with `apply`, or with hazards on the machine of a worker.

use std::time::Duration;

use serde_json::json;

use super::{SECOND, requesting};
use crate::apply::Launch;
use crate::bugs::Bug;
use crate::maintenance::Hooks;
use crate::preconditions::{self, Hazard};
use crate::scenario::{Act, Cue, Scenario};

pub fn two_workers_compete(seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    s.workers = 2;
    s.worker_starts = vec![Duration::ZERO; 2];
    // Without stale reads, the second worker would see the first one's lease and not compete for the update.
    s.wire.slow_ms = 3_000;
    s
}

pub fn holder_crashes(seed: u64) -> Scenario {
    let mut s = Scenario::calm(seed);
    s.workers = 2;
    s.worker_starts = vec![Duration::ZERO, Duration::from_secs(5)];
    s.acts = vec![(Duration::from_secs(15), Act::CrashWorker(0))];
    s.heal_at = Duration::from_secs(300);
    s.respawn = s.heal_at;
    s
}

pub fn worker_on_a_node(seed: u64) -> Scenario {
    Scenario { on_a_node: Some((0, 1)), ..Scenario::calm(seed) }
}

pub fn short_time_limit(seed: u64) -> Scenario {
    Scenario { ends_within: Duration::from_secs(300), ..Scenario::calm(seed) }
}

pub fn hazard(bug: Bug, seed: u64) -> Scenario {
    let mut s = requesting(seed, json!({ "dwellSeconds": 30 }));
    let lasts = Duration::from_secs(120);
    match bug {
        Bug::IgnoresTheAccount => preconditions::add_wrong_account(&mut s),
        Bug::TrustsItsClock => preconditions::add_clock_jump(&mut s, lasts),
        Bug::OverlooksAFailedRenewal => preconditions::add(&mut s, Hazard::RenewalFails, lasts),
        Bug::OverlooksTheExpiry => preconditions::add(&mut s, Hazard::CredentialsExpire, lasts),
        _ => preconditions::add(&mut s, Hazard::ClusterSize(0), lasts),
    }
    s
}

/// Every `apply` after the first has only to recover, and a follower's process has exited by then.
pub fn recovery_beside_a_down_member(seed: u64) -> Scenario {
    let mut s = Scenario { applies: 1, launches: vec![Launch::Recover; 20], ..requesting(seed, json!({})) };
    s.launches[0] = Launch::Timeout(Duration::from_secs(25));
    s.acts = vec![(Duration::from_secs(60), Act::Exit(1))];
    s
}

/// In some seed, the first `apply` dies between a node's drain and its stop.
pub fn apply_dies_after_a_drain(seed: u64) -> Scenario {
    let mut s = Scenario { hooks: Hooks::ALL, applies: 1, respawn: SECOND, ..requesting(seed, json!({})) };
    s.launches = vec![Launch::Finish, Launch::Recover];
    s.acts = vec![(Duration::from_millis(15_000 + 500 * seed), Act::CrashWorker(0))];
    s
}

pub fn standing_worker_retires(seed: u64) -> Scenario {
    let mut s = Scenario { applies: 1, heal_at: Duration::from_secs(400), ..requesting(seed, json!({})) };
    s.workers = 2;
    s.worker_starts = vec![Duration::ZERO; 2];
    s.cued = [Act::RetireWorker(1), Act::FreezeLeader].map(|act| (Cue::SecondNode, SECOND, act)).into();
    s
}

pub fn operator_pauses_after_apply(seed: u64) -> Scenario {
    let mut s = Scenario { applies: 1, heal_at: Duration::from_secs(200), ..requesting(seed, json!({})) };
    crate::pauses::pause_after_apply(&mut s, 3 * SECOND);
    s
}
