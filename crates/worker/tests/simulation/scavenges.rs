//! What a scavenge finds on the cluster: earlier scavenges, other parties' scavenges, and a deleted secret.

use std::time::Duration;

use esdb_rollout_sim::model::{ExpectedRevision, ProposedEvent, Write};
use esdb_rollout_sim::world::{Random, SimWorld, World};
use tokio::time::sleep;
use uuid::Uuid;

use crate::scenario::{Act, Scenario};

const SECRET: &str = "secret";

/// The state of the cluster when a scavenge is requested.
#[derive(Clone, Debug, Default)]
pub struct ScavengeHistory {
    /// The node of each earlier scavenge, and how it ended.
    pub earlier: Vec<(usize, Ending)>,
    /// Whether the worker may not read the scavenges' result streams.
    pub results_denied: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Finished,
    Stopped,
    StillRunning,
}

pub fn is_requested(s: &Scenario) -> bool {
    s.request["strategy"].as_str().is_some_and(|strategy| strategy.starts_with("Scavenge"))
}

/// Adds earlier and concurrent scavenges to a scenario that requests a scavenge.
pub fn draw(s: &mut Scenario) {
    if !is_requested(s) {
        return;
    }

    // A throttled scavenge makes progress only while its window is open.
    if s.request.get("window").is_some() {
        s.ends_within *= 2;
    }

    let mut r = Random::named(s.seed, "scavenges");
    let count = s.world.names.len() as u64;
    let end = s.heal_at.as_millis() as u64;
    for _ in 0..r.below(5) {
        let ending =
            r.pick(&[Ending::Finished, Ending::Finished, Ending::Stopped, Ending::Stopped, Ending::StillRunning]);
        s.scavenges.earlier.push((r.below(count) as usize, ending.expect("the list is not empty")));
    }

    // The denial is never repaired, so the operator would retry a held update forever.
    s.scavenges.results_denied = r.percent(10) && s.request["onFailure"] != "hold";
    s.steered |= s.scavenges.results_denied;

    let concurrent_scavenges = if r.percent(40) { 1 + r.below(4) } else { 0 };
    for _ in 0..concurrent_scavenges {
        let at = r.millis(0, end);
        let n = r.below(count) as usize;
        s.acts.push((at, Act::OtherStartsScavenge(n)));
        if r.percent(40) {
            s.acts.push((at + r.millis(100, 12_000), Act::OtherStopsScavenge(n)));
        }
    }
    s.acts.sort_by_key(|(at, _)| *at);
}

/// Runs the earlier scavenges, then writes a secret and deletes its stream.
pub async fn prepare(cluster: &SimWorld, history: &ScavengeHistory) {
    for &(n, ending) in &history.earlier {
        let throttle_percent = if ending == Ending::StillRunning { 20 } else { 100 };
        cluster.with(|w| w.start_scavenge(n, throttle_percent));

        let runs_for = Duration::from_secs(if ending == Ending::Finished { 11 } else { 1 });
        sleep(runs_for).await;
        if ending == Ending::Stopped {
            cluster.with(|w| w.stop_scavenge(n, "current"));
        }
    }

    if history.results_denied {
        cluster.with(World::deny_scavenge_results);
    }

    let id = Uuid::from_u128(1);
    let event =
        ProposedEvent { id, event_type: "written".into(), is_json: false, data: SECRET.into(), metadata: Vec::new() };
    let leader = cluster.with(|w| w.leader()).expect("a new cluster has a leader");
    let requires_leader = true;
    for write in [Write::Append(vec![event]), Write::Tombstone] {
        cluster.write(leader, requires_leader, SECRET, ExpectedRevision::Any, write).await;
    }
}

/// Whether a node still has the deleted secret on its disk.
pub fn has_secret(w: &World, n: usize) -> bool {
    w.is_on_disk(n, SECRET, SECRET.as_bytes())
}
