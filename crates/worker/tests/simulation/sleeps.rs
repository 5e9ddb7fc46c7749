//! A worker's machine that sleeps: the process is paused, and its monotonic clock stands still. Or one whose wall
//! clock keeps stepping forward, which looks the same to the process.
//!
//! All processes share one runtime, whose timers keep running. Requests that are in flight therefore time out during a
//! sleep, much as a real machine loses its connections.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use esdb_rollout_sim::world::Random;
use tokio::time::Instant;

use crate::invariants::who;
use crate::ports::{FaultyPorts, Shared};
use crate::preconditions::Hazard;
use crate::scenario::{Act, Scenario};

/// Adds sleeps to some seeds, or with `ESDB_ROLLOUT_SLEEP` to all.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "sleep");
    if !r.percent(8) && std::env::var_os("ESDB_ROLLOUT_SLEEP").is_none() {
        return;
    }

    let longest = if r.percent(70) { 20_000 } else { 120_000 };
    let hazard = Hazard::Sleeps(r.millis(2_500, longest));
    let at = r.millis(0, s.heal_at.as_millis() as u64 / 2);
    let lasts = r.millis(10_000, 200_000);
    s.acts.push((at, Act::Hazard(hazard, lasts)));
    s.acts.sort_by_key(|(at, _)| *at);
    s.steered = true;
}

/// Adds a clock that keeps stepping to some seeds, or with `ESDB_ROLLOUT_STEPS` to all. A request with a schedule is
/// left out, because it rightly waits while the clock is wrong.
pub fn draw_clock_steps(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "steps");
    let is_drawn = r.percent(8) || std::env::var_os("ESDB_ROLLOUT_STEPS").is_some();
    if is_drawn && s.request.get("window").is_none() && s.request.get("notBefore").is_none() {
        add_clock_steps(s, 3 + r.below(7) as i64, r.millis(8_000, 40_000));
    }
}

/// Steps the wall clock `by` this many seconds, at this interval, from the start.
pub fn add_clock_steps(s: &mut Scenario, by: i64, every: Duration) {
    s.acts.insert(0, (Duration::ZERO, Act::ClockKeepsStepping(by, every)));
}

pub async fn keep_stepping(shared: Arc<Shared>, by: i64, every: Duration) {
    loop {
        tokio::time::sleep(every).await;
        shared.step_wall_clock(|offset| *offset += by);
    }
}

/// The sleeps of one machine.
#[derive(Default)]
pub struct Sleeps {
    periods: Vec<Range<Instant>>,
    /// The event types after which it has slept.
    causes: BTreeSet<String>,
}

impl Sleeps {
    /// How long the machine has slept since `from`.
    pub fn total_since(&self, from: Instant) -> Duration {
        let now = Instant::now();
        self.periods.iter().map(|period| period.end.min(now).saturating_duration_since(period.start.max(from))).sum()
    }

    /// How long the current sleep has lasted, if there is one.
    pub fn current(&self) -> Option<Duration> {
        self.periods.last().filter(|period| period.contains(&Instant::now())).map(|period| period.start.elapsed())
    }

    /// Ends the current sleep, if there is one.
    pub fn wake(&mut self) {
        if let Some(period) = self.periods.last_mut() {
            period.end = period.end.min(Instant::now());
        }
    }
}

impl FaultyPorts {
    /// During [`Hazard::Sleeps`], puts the machine to sleep before it gets the response to its first append of a type.
    pub fn sleep_after(&self, event_types: String) {
        let now = self.shared.cluster.with(|w| w.now());
        let lasts = self.shared.checker(|c| {
            c.hazards.iter().find_map(|(hazard, time)| match hazard {
                Hazard::Sleeps(lasts) if time.contains(&now) => Some(*lasts),
                _ => None,
            })
        });

        let Some(lasts) = lasts else { return };
        let mut sleeps = self.process.sleeps.lock().unwrap();
        if sleeps.current().is_none() && sleeps.causes.insert(event_types) {
            sleeps.periods.push(Instant::now()..Instant::now() + lasts);
            self.process.pause(lasts);
            self.shared.checker(|c| c.sleeps(self.process.incarnation, now..now + lasts));
            self.shared.note(format_args!("{} sleeps for {lasts:?}", who(self.process.incarnation)));
        }
    }
}
