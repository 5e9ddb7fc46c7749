//! Turns a seed's resize into one to a smaller type, with a canary leader.

use std::sync::Arc;
use std::time::Duration;

use esdb_rollout_core::domain::ids::StreamName;
use esdb_rollout_core::ports::wrapper::LogWrapper;
use esdb_rollout_core::ports::{AppendError, EventLog};
use esdb_rollout_sim::world::Random;
use serde_json::json;
use tokio::time::Instant;

use crate::invariants::operation_of;
use crate::maintenance::add_option;
use crate::scenario::{Act, Command, Cue, OLD, Scenario};

/// The vCPUs of a leader for which every type suffices, and of one for which only the initial type does.
pub const LIGHT: f64 = 2.0;
pub const HEAVY: f64 = 8.0;

/// Requests a canary that is measured for `seconds`, with a leader that needs `load` vCPUs. Must be called after the
/// other options have been added.
pub fn add(s: &mut Scenario, seconds: u64, load: f64) {
    s.world.instance_type = "m6i.2xlarge".into();
    s.leader_load = Some(load);
    add_option(s, "WithCanary");
    s.request["canary"] = json!({ "seconds": seconds });
    if s.request.get("fallbackTypes").is_some() {
        s.request["fallbackTypes"] = json!([OLD]);
    }
    s.steered |= load > LIGHT;
}

/// Pauses when the canary leads, makes it resign as the status advises, and resumes.
pub fn resign_during_a_pause(s: &mut Scenario) {
    let acts = [(0, Act::Command(Command::Pause)), (70, Act::Resign), (90, Act::Command(Command::Resume))];
    s.cued.extend(acts.map(|(seconds, act)| (Cue::CanaryLeads, Duration::from_secs(seconds), act)));
    s.steered = true;
}

/// A canary needs the probe, which is slow to simulate, so it is rare. `ESDB_ROLLOUT_CANARY` adds it to every resize.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "canary");
    let is_wanted = r.percent(6) || std::env::var_os("ESDB_ROLLOUT_CANARY").is_some();
    if !is_wanted || operation_of(s.request["strategy"].as_str()) != "Ec2InstanceTypeUpdate" {
        return;
    }

    if s.request.get("probe").is_none() && r.percent(30) {
        s.request["probe"] = json!({ "maxWriteGapSeconds": r.pick(&[1, 3, 10]) });
    }

    let seconds = r.pick(&[5, 10, 30, 70]).expect("the list is not empty");
    add(s, seconds, if r.percent(40) { HEAVY } else { LIGHT });

    // The other acts seldom fall into the seconds of an election. A scenario that is repaired at once gets none.
    let has_faults = !s.heal_at.is_zero();
    let drawn_acts = r.below(3);
    let election_acts = if has_faults { drawn_acts } else { 0 };
    for _ in 0..election_acts {
        let cue = if r.percent(60) { Cue::Election } else { Cue::CanaryLeads };
        let delay = r.millis(0, 9_000);
        let voter = r.below(s.world.voters as u64) as usize;
        let [pause, cancel, rollback] = [Command::Pause, Command::Cancel, Command::Rollback].map(Act::Command);
        let acts = [Act::CrashWorker(0), Act::KillLeader, Act::FreezeLeader, Act::Kill(voter), pause, cancel, rollback];
        s.cued.push((cue, delay, acts[r.below(acts.len() as u64) as usize].clone()));
        s.steered = true;
    }

    if r.percent(15) && has_faults {
        resign_during_a_pause(s);
    }

    if r.percent(25) {
        block_the_probe(s, r.millis(5_000, 150_000).min(s.heal_at));
    }
}

/// Keeps the probe from connecting at first, although the cluster is healthy.
pub fn block_the_probe(s: &mut Scenario, duration: Duration) {
    s.probe_blocked_for = duration;
    s.steered |= !duration.is_zero();
}

/// The probe's client. Until `connects_at`, it fails a call that precedes every probe's writes.
pub struct ProbeClient {
    pub connects_at: Instant,
    pub inner: Arc<dyn EventLog>,
}

impl LogWrapper for ProbeClient {
    fn inner(&self) -> &dyn EventLog {
        &*self.inner
    }

    async fn set_max_count(&self, stream: &StreamName, count: u64) -> Result<bool, AppendError> {
        if Instant::now() < self.connects_at {
            return Err(AppendError::Unavailable { stream: stream.clone(), found: "invalid certificate".into() });
        }
        self.inner.set_max_count(stream, count).await
    }
}
