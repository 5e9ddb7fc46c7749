//! An event store that denies the workers' user.

use std::time::Duration;

use esdb_rollout_core::domain::ids::{StreamName, UPDATE_PREFIX};
use esdb_rollout_sim::world::Random;

use crate::invariants::Checker;
use crate::ports::Shared;
use crate::preconditions::{self, Hazard};
use crate::scenario::{Act, Scenario};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The password has changed. Only a subscription that is already open continues.
    Everything,
    Appends,
    /// The ACL of the updates' streams has changed, so heartbeats still succeed.
    UpdateAppends,
}

/// Adds one to some seeds, or with `ESDB_ROLLOUT_DENIAL` to all.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "denial");
    if !r.percent(8) && std::env::var_os("ESDB_ROLLOUT_DENIAL").is_none() {
        return;
    }

    let denial = r.pick(&[Denial::Everything, Denial::Appends, Denial::UpdateAppends]).expect("the list is not empty");
    let lasts = r.millis(2_000, 300_000);
    if r.percent(60) {
        preconditions::add(s, Hazard::Denied(denial), lasts);
    } else {
        s.acts.push((r.millis(0, s.heal_at.as_millis() as u64), Act::Hazard(Hazard::Denied(denial), lasts)));
        s.acts.sort_by_key(|(at, _)| *at);
    }

    // The limits of S6 do not allow for EC2 faults that last longer.
    if s.world.faults.is_empty() && s.wire.ec2_refused == 0 {
        s.heal_at += lasts;
    }
    s.steered = true;
}

impl Checker {
    /// The denial that applies at this time.
    pub fn denial(&self, at: Duration) -> Option<Denial> {
        self.hazards.iter().find_map(|(hazard, time)| match hazard {
            Hazard::Denied(denial) if time.contains(&at) => Some(*denial),
            _ => None,
        })
    }

    pub fn has_denied_reads(&self) -> bool {
        self.hazards.iter().any(|(hazard, _)| matches!(hazard, Hazard::Denied(Denial::Everything)))
    }

    /// Whether a denial has lasted for the minute after which a worker gives up, and was not over before `since`.
    pub fn was_denied_for_long(&self, since: Duration, now: Duration) -> bool {
        self.hazards.iter().any(|(hazard, time)| {
            let lasted = time.end.min(now).saturating_sub(time.start);
            matches!(hazard, Hazard::Denied(_)) && lasted >= Duration::from_secs(60) && time.end >= since
        })
    }
}

impl Shared {
    /// It takes a leader to deny a request.
    fn denial(&self) -> Option<Denial> {
        let now = self.cluster.with(|w| w.now());
        let denial = self.checker(|c| c.denial(now))?;
        let has_leader = self.store.with(|w| w.leader()).is_some();
        if has_leader { Some(denial) } else { None }
    }

    pub fn denies_reads(&self) -> bool {
        self.denial() == Some(Denial::Everything)
    }

    pub fn denies_append(&self, stream: &StreamName) -> bool {
        match self.denial() {
            Some(Denial::Everything | Denial::Appends) => true,
            Some(Denial::UpdateAppends) => stream.as_str().starts_with(UPDATE_PREFIX),
            None => false,
        }
    }
}
