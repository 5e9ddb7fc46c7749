//! A seeded search for untrue and missing alerts. `ESDB_ROLLOUT_ALERT_SEED` sets the first seed, and
//! `ESDB_ROLLOUT_ALERT_SEEDS` the number of seeds.

mod judge;
mod play;
mod scenario;

use self::play::play;
use self::scenario::{Death, Fault, Pace, Scenario};
use super::link::{Denial, LinkFaults};

const DEFAULT_SEEDS: u64 = 10;

fn number_from_env(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

#[test]
fn alerts_match_the_simulated_world() {
    let first = number_from_env("ESDB_ROLLOUT_ALERT_SEED", 1);
    let mut failed = Vec::new();
    for seed in first..first + number_from_env("ESDB_ROLLOUT_ALERT_SEEDS", DEFAULT_SEEDS) {
        if let Err(report) = play(seed, &Scenario::drawn(seed)) {
            println!("seed {seed}: {report}\n");
            failed.push(seed);
        }
    }

    assert!(
        failed.is_empty(),
        "the seeds {failed:?} failed. To repeat one:\n    \
         ESDB_ROLLOUT_ALERT_SEED={} ESDB_ROLLOUT_ALERT_SEEDS=1 cargo most --test world alerts_match",
        failed[0]
    );
}

#[test]
fn a_denial_of_heartbeats_is_alerted_while_other_appends_hang() {
    let faults = vec![(16..110, Fault::VolumesHang), (30..110, Fault::Denial(Denial::HEARTBEATS))];
    play(1232, &Scenario { pace: Pace::Dwells, workers: 1, faults }).unwrap_or_else(|report| panic!("{report}"));
}

#[test]
fn workers_that_alerted_without_the_store_keep_each_others_incidents() {
    let frozen = |node| Fault::DeadNode(node, Death::ProcessFreezes);
    let faults = vec![
        (7..143, Fault::LostRoute(1, LinkFaults { ec2_hangs: false, ..LinkFaults::NO_ROUTE })),
        (23..185, Fault::DeadNode(2, Death::ProcessExits)),
        (42..255, frozen(0)),
        (87..284, frozen(1)),
        (87..100, frozen(3)),
    ];
    play(1142, &Scenario { pace: Pace::AwaitsApproval, workers: 2, faults })
        .unwrap_or_else(|report| panic!("{report}"));
}
