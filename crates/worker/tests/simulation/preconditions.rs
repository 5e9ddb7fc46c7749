//! Generates the faults that must block the next node: credentials that may expire, another `ClusterSize`, a wrong
//! clock, and a worker in another AWS account.

use std::time::Duration;

use esdb_rollout_sim::world::Random;
use serde_json::json;

use crate::scenario::{Act, Cue, Scenario};

/// How long credentials last after their hazard has begun. No node is expected to be that quick.
pub const CREDENTIALS_LAST: Duration = Duration::from_secs(100);

/// A condition that the ports show to the workers for some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hazard {
    RenewalFails,
    CredentialsExpire,
    /// A helper returns the same credentials until the hazard ends.
    CredentialsCached,
    /// This node reports two voters more than there are.
    ClusterSize(usize),
    /// The worker in this slot has another account's credentials. It must begin before that worker starts.
    WrongAccount(usize),
    /// No worker can reach this node, although its peers can.
    Unreachable(usize),
    Denied(crate::denials::Denial),
    /// The workers' machines sleep for this long, again and again.
    Sleeps(Duration),
}

impl Hazard {
    pub const OF_CREDENTIALS: [Self; 3] = [Self::RenewalFails, Self::CredentialsExpire, Self::CredentialsCached];
}

/// Adds a hazard from the second node's update on, when the plan can no longer refuse it.
pub fn add(s: &mut Scenario, hazard: Hazard, lasts: Duration) {
    s.cued.push((Cue::SecondNode, Duration::ZERO, Act::Hazard(hazard, lasts)));
    s.steered = true;
}

/// Sets the clock back by two hours at the second node, and corrects it later. The request gets a schedule, because only
/// then must a wrong clock block the next node.
pub fn add_clock_jump(s: &mut Scenario, lasts: Duration) {
    if s.request.get("notBefore").is_none() {
        s.request["notBefore"] = json!("2026-01-01T00:00:00Z");
    }
    s.cued.push((Cue::SecondNode, Duration::ZERO, Act::ClockSteps(-7200)));
    s.cued.push((Cue::SecondNode, lasts, Act::ClockSteps(7200)));
    s.steered = true;
}

/// Puts the first worker into another account, until everything is repaired.
pub fn add_wrong_account(s: &mut Scenario) {
    s.acts.insert(0, (Duration::ZERO, Act::Hazard(Hazard::WrongAccount(0), Duration::MAX)));
    s.steered = true;
}

/// Adds one of those faults to some seeds, or with `ESDB_ROLLOUT_PRECONDITIONS` to all.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "preconditions");
    if !r.percent(15) && std::env::var_os("ESDB_ROLLOUT_PRECONDITIONS").is_none() {
        return;
    }

    let lasts = r.millis(5_000, 200_000);

    // A real size changes only with the process. This one changes at any time, which a paused worker would miss.
    let has_pauses = s.acts.iter().any(|(_, act)| matches!(act, Act::PauseWorker(..)));
    match r.below(5) {
        0 if !has_pauses => add(s, Hazard::ClusterSize(r.below(s.world.voters as u64) as usize), lasts),
        1 => add_clock_jump(s, lasts),
        2 if s.workers > 1 && s.applies == 0 => add_wrong_account(s),
        _ => {
            let hazard = Hazard::OF_CREDENTIALS[r.below(3) as usize];
            s.acts.push((r.millis(0, s.heal_at.as_millis() as u64 / 2), Act::Hazard(hazard, lasts)));
            s.acts.sort_by_key(|(at, _)| *at);
            s.steered = true;
        }
    }
}
