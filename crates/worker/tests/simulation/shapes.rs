//! Varies how the servers are configured: gossip seeds, advertised addresses, former members, the gossip interval and
//! priorities.

use std::collections::BTreeMap;
use std::time::Duration;

use esdb_rollout_core::domain::ids::NodeName;
use esdb_rollout_sim::world::Spelling::{AbsoluteName, Name, Private, Public, UpperCaseName};
use esdb_rollout_sim::world::{Random, Shape, World};
use esdb_rollout_worker::NodeMapping;

use crate::scenario::{Act, Command, Cue, Scenario};

/// Placeholders with the members' own addresses, every kind of former member, and priorities.
pub fn hardest() -> Shape {
    Shape::addressed(Name, Private, Some(Name)).with(|shape| {
        shape.retired_seed = true;
        shape.replaced_voter = true;
        shape.removed_replica = true;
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
    let clients = r.pick(&[None, None, Some(Name), Some(Public)]).flatten();
    s.shape = Shape::addressed(seeds, peers, clients);

    s.shape.retired_seed = r.percent(20);
    s.shape.replaced_voter = r.percent(20);
    s.shape.removed_replica = r.percent(20);
    s.shape.hides_options = !s.ask_voters && r.percent(20);
    s.shape.gossip_interval = if r.percent(10) { Some(r.millis(3_000, 10_000)) } else { None };
    if r.percent(20) {
        s.shape.priorities = (0..s.world.voters).map(|_| r.below(21) as i32 - 10).collect();
    }

    // An Auto Scaling group would terminate nodes that are down before the update has suspended it.
    if s.world.voters == 5 && s.groups.is_none() && r.percent(50) {
        two_of_five_down(s, &mut r);
    } else if s.world.voters >= 3 && s.groups.is_none() && r.percent(15) {
        let n = r.below(s.world.names.len() as u64) as usize;
        drop_from_gossip(s, n);
        s.maps_nodes = r.percent(80);
        if r.percent(50) {
            s.acts.insert(1, (Duration::ZERO, Act::OperatorStops(n)));
        }
    }
}

/// A node is down from the start, and only the configuration knows it.
pub fn drop_from_gossip(s: &mut Scenario, n: usize) {
    s.acts.insert(0, (Duration::ZERO, Act::NeverJoined(n)));
    s.maps_nodes = true;
}

/// Gossip has dropped a voter and the first replica, and only the replica is configured. The update may be superseded
/// some time after that replica has returned.
pub fn mistake_a_replica_for_a_voter(s: &mut Scenario, voter: usize, superseded_after: Option<Duration>) {
    s.set_size(s.world.voters, s.world.replicas.max(1));
    let replica = s.world.voters;
    s.acts.splice(..0, [voter, replica].map(|n| (Duration::ZERO, Act::NeverJoined(n))));
    if let Some(after) = superseded_after {
        s.cued.push((Cue::DataDoubt, after, Act::Command(Command::Supersede)));
    }
    s.mistaken_replica = Some(replica);
    s.steered = true;
}

/// Adds that to some seeds, or with `ESDB_ROLLOUT_MISTAKEN` to all that support it. Must be called last.
pub fn draw_mistaken_replica(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "mistaken replica");
    let is_drawn = r.percent(8) || std::env::var_os("ESDB_ROLLOUT_MISTAKEN").is_some();
    let has_every_member = !s.maps_nodes && s.on_call_after.is_none();
    let is_supported = s.world.voters == 3 && s.world.replicas > 0 && s.groups.is_none() && has_every_member;
    if !is_drawn || !is_supported {
        return;
    }

    let is_superseded = r.percent(60) && s.applies == 0;
    let superseded_after = if is_superseded { Some(r.millis(0, 30_000)) } else { None };
    let voter = r.below(3) as usize;
    mistake_a_replica_for_a_voter(s, voter, superseded_after);
}

/// The `nodes` in the configuration.
pub fn configured_nodes(s: &Scenario, w: &World) -> BTreeMap<NodeName, NodeMapping> {
    let node = |n: usize| {
        let instance = w.instance_of(n).clone();
        let address = Some(w.address(n).clone());
        (NodeName(s.world.names[n].clone()), NodeMapping { instance, address, address_translated: false })
    };
    (0..w.node_count()).filter(|n| s.maps_nodes || s.mistaken_replica == Some(*n)).map(node).collect()
}

/// Two voters are down from the start, as dead members or only as placeholders. The operator may have counted three.
fn two_of_five_down(s: &mut Scenario, r: &mut Random) {
    let first = r.below(5) as usize;
    let second = (first + 1 + r.below(4) as usize) % 5;
    for n in [first, second] {
        s.acts.insert(0, (Duration::ZERO, if r.percent(60) { Act::NeverJoined(n) } else { Act::Exit(n) }));
    }

    if !s.ask_voters && !s.shape.hides_options && r.percent(50) {
        s.configured_voters = Some(3);
    }
}
