//! The minimum time that an update must wait for EC2, the servers and the safety checks.
//!
//! The minimum is computed from constants and the simulator's configuration, never from measurements. It can therefore
//! serve as the baseline for a measured run.

use std::time::Duration;

use serde::Serialize;

use crate::domain::catch_up::SPAN_NEEDED;
use crate::lifecycle::limits::FENCE_APART;
use crate::sim::model::WorldConfig;

/// The duration of an election after a resignation: the median in recordings of real servers (range 0.2 to 2.6 s).
const ELECTION: Duration = Duration::from_millis(900);

/// Before a leader resigns, its gossip entry must show the lowered priority. That takes at most one `GossipIntervalMs`.
const PRIORITY_GATE: Duration = Duration::from_secs(2);

/// Before each stop, EC2 must confirm the fencing tag twice, this far apart. Before the first stop, EC2 must also
/// confirm that no other update's tag is present.
const FENCE_GATE: Duration = FENCE_APART;

/// An update's minimum waiting time, and how a run compares with it.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Waits {
    /// The time for EC2 transitions, boot, catch-up and one election.
    pub unavoidable_seconds: f64,
    /// The time for the program's own safety checks.
    pub gates_seconds: f64,
    /// The run's wall-clock time divided by the sum of both.
    pub ratio: f64,
}

impl Waits {
    /// Computes the waits for updating every node in `config` one at a time, and compares them with `wall`.
    pub fn of(config: &WorldConfig, wall: Duration) -> Waits {
        let nodes = u32::try_from(config.voters + config.replicas).unwrap_or(u32::MAX);
        let downtime = config.ec2_stop + config.ec2_start + config.boot;
        let missed = downtime.as_secs_f64() * config.load_bytes_per_second as f64;
        let fetch = Duration::from_secs_f64(missed / config.catch_up_bytes_per_second.max(1) as f64);
        let unavoidable = (downtime + fetch) * nodes + ELECTION;

        // A sole voter is stopped without resigning, because no other node could take over.
        let resignations = u32::from(config.voters > 1);
        // A node counts as caught up once three polls show it within the lag limit. The polls must span `SPAN_NEEDED`.
        let gates = (FENCE_GATE + SPAN_NEEDED) * nodes + FENCE_GATE + PRIORITY_GATE * resignations;

        let ratio = wall.as_secs_f64() / (unavoidable + gates).as_secs_f64();
        Waits {
            unavoidable_seconds: tenths(unavoidable),
            gates_seconds: tenths(gates),
            ratio: (ratio * 100.0).round() / 100.0,
        }
    }
}

/// Converts a duration to seconds, rounded to one decimal place.
pub(super) fn tenths(d: Duration) -> f64 {
    (d.as_secs_f64() * 10.0).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rehearsal::simulated_cluster::{SimOptions, world_config};

    #[test]
    fn four_nodes_at_speed_ten() {
        let sim_options = SimOptions {
            seed: 1,
            speed: 10.0,
            voters: 3,
            replicas: 1,
            version: "23.10.5.0".into(),
            target_type: "m6i.xlarge".into(),
            fallback_types: Vec::new(),
            faults: vec![],
            tls: None,
            atom_pub: false,
        };
        let config = world_config(&sim_options, vec![]).unwrap();
        let waits = Waits::of(&config, Duration::from_mins(1));
        // 4 × (4.5 + 2.5 + 1.0 + 8 MB at 20 MB/s) + 0.9, and 4 × (1 + 2) + 1 + 2.
        assert_eq!((waits.unavoidable_seconds, waits.gates_seconds), (34.5, 15.0));
        assert_eq!(waits.ratio, 1.21);

        // At EC2's real pace: 4 × (45 + 25 + 10 + 80 MB at 20 MB/s) + 0.9, and 4 × (1 + 2) + 1 + 2.
        let real = world_config(&SimOptions { speed: 1.0, ..sim_options }, vec![]).unwrap();
        let waits = Waits::of(&real, Duration::from_mins(1));
        assert_eq!((waits.unavoidable_seconds, waits.gates_seconds), (336.9, 15.0));
    }
}
