//! Generates an external change that sets a finished node back to its old type, as Terraform would.

use std::time::Duration;

use esdb_rollout_sim::world::Random;

use crate::invariants::operation_of;
use crate::scenario::{Act, Cue, OLD, Scenario};

/// Adds it to some resizes, or with `ESDB_ROLLOUT_REVERTED` to all that have a replica.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "reverted");
    let is_drawn = r.percent(20) || std::env::var_os("ESDB_ROLLOUT_REVERTED").is_some();
    let is_resize = operation_of(s.request["strategy"].as_str()) == "Ec2InstanceTypeUpdate";
    // A group would terminate the stopped member.
    if is_drawn && is_resize && s.world.replicas > 0 && s.groups.is_none() {
        add(s, r.millis(0, 30_000));
    }
}

/// Reverts the first replica, this long `after` the second node's stop.
pub fn add(s: &mut Scenario, after: Duration) {
    let n = s.world.voters;
    let stopped = after + s.world.ec2_stop + Duration::from_secs(1);
    let acts =
        [(after, Act::OperatorStops(n)), (stopped, Act::OperatorModifies(n, OLD)), (stopped, Act::OperatorStarts(n))];
    s.cued.extend(acts.map(|(at, act)| (Cue::SecondNode, at, act)));
    s.steered = true;
}
