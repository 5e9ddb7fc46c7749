//! Varies how the servers are configured: gossip seeds, advertised addresses, former members, the gossip interval and
//! priorities.

use std::time::Duration;

use esdb_rollout_sim::world::Spelling::{AbsoluteName, Name, Private, Public, UpperCaseName};
use esdb_rollout_sim::world::{Random, Shape};

use crate::scenario::{Act, Scenario};

/// Placeholders with the members' own addresses, every kind of former member, and priorities.
pub fn hardest() -> Shape {
    Shape::addressed(Name, Private, Some(Name)).with(|shape| {
        (shape.retired_seed, shape.replaced_voter, shape.removed_replica) = (true, true, true);
        shape.priorities = vec![-10, 0, 10];
    })
}

/// Changes the shape in half of the seeds. `ESDB_ROLLOUT_SHAPES` does so in every seed.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "shape");
    if !r.percent(50) && std::env::var_os("ESDB_ROLLOUT_SHAPES").is_none() {
        return;
    }
    let seeds = r.pick(&[Private, Name]).expect("the list is not empty");
    let peers = r.pick(&[Private, Private, Name, UpperCaseName, AbsoluteName]).expect("the list is not empty");
    s.shape = Shape::addressed(seeds, peers, r.pick(&[None, None, Some(Name), Some(Public)]).flatten());
    s.shape.retired_seed = r.percent(20);
    s.shape.replaced_voter = r.percent(20);
    s.shape.removed_replica = r.percent(20);
    s.shape.hides_options = !s.ask_voters && r.percent(20);
    s.shape.gossip_interval = r.percent(10).then(|| r.millis(3_000, 10_000));
    if r.percent(20) {
        s.shape.priorities = (0..s.world.voters).map(|_| r.below(21) as i32 - 10).collect();
    }
    // An Auto Scaling group would terminate nodes that are down before the update has suspended it.
    if s.world.voters == 5 && s.groups.is_none() && r.percent(50) {
        two_of_five_down(s, &mut r);
    }
}

/// Two voters are down from the start, as dead members or only as placeholders. The operator may have counted three.
fn two_of_five_down(s: &mut Scenario, r: &mut Random) {
    let first = r.below(5) as usize;
    for n in [first, (first + 1 + r.below(4) as usize) % 5] {
        s.acts.insert(0, (Duration::ZERO, if r.percent(60) { Act::NeverJoined(n) } else { Act::Exit(n) }));
    }
    if !s.ask_voters && !s.shape.hides_options && r.percent(50) {
        s.configured_voters = Some(3);
    }
}
