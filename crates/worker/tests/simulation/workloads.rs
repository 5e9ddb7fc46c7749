//! Generates the projections and subscription groups of a scenario.

use std::time::Duration;

use esdb_rollout_sim::world::{Consumer, Random, World};

use crate::scenario::Scenario;

#[derive(Clone, Copy, Debug)]
pub struct Workloads {
    /// The consumer of one group. Another group's resubscribes, and a third has none.
    consumer: Consumer,
    projection_stops: bool,
    projections_vanish: bool,
    /// How many of the voters have stuck projections from the start.
    stuck: usize,
}

impl Workloads {
    /// A consumer and the projections do not survive an election.
    pub const LOST: Self =
        Self { consumer: Consumer::UntilElection, projection_stops: false, projections_vanish: true, stuck: 0 };

    pub fn create(self, w: &mut World) {
        w.set_consumer("orders::billing", self.consumer);
        w.set_consumer("$all::audit", Consumer::Resubscribes(Duration::from_secs(2)));
        w.set_consumer("orders::unused", Consumer::Absent);
        w.run_projection("by-day", false);
        w.run_projection("totals", self.projection_stops);
        for n in 0..self.stuck.min(w.node_count()) {
            w.stick_projections(n);
        }
        if self.projections_vanish {
            w.lose_projections_at_next_election();
        }
    }
}

/// Adds workloads to some seeds, or with `ESDB_ROLLOUT_WORKLOADS` to all.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "workloads");
    if r.percent(20) || std::env::var_os("ESDB_ROLLOUT_WORKLOADS").is_some() {
        let consumer =
            if r.percent(50) { Consumer::UntilElection } else { Consumer::Resubscribes(r.millis(0, 90_000)) };
        let projection_stops = r.percent(30);
        let projections_vanish = r.percent(30);
        let stuck = if r.percent(25) { if r.percent(50) { 3 } else { 2 } } else { 0 };
        s.workloads = Some(Workloads { consumer, projection_stops, projections_vanish, stuck });
    }
}
