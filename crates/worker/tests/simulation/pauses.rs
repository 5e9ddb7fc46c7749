//! An operator pauses an update that an interrupted `apply` has just paused. The next `apply` must not continue it.

use std::time::Duration;

use esdb_rollout_sim::world::Random;

use crate::play::play;
use crate::scenario::{Act, Command, Cue, Scenario};

/// Adds that to some of the seeds that have an `apply`.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "second pause");
    if r.percent(15) {
        pause_after_apply(s, r.millis(500, 15_000));
    }
}

/// Every `apply` is interrupted during the second node. The operator pauses `after` that, and resumes a minute later.
pub fn pause_after_apply(s: &mut Scenario, after: Duration) {
    s.cued.extend((0..s.applies).map(|apply| (Cue::SecondNode, Duration::ZERO, Act::Interrupt(apply))));
    s.cued.push((Cue::SecondNode, after, Act::Command(Command::Pause)));
    s.cued.push((Cue::SecondNode, after + Duration::from_secs(60), Act::Command(Command::Resume)));
}

#[test]
fn a_repeated_apply_leaves_an_operators_pause_in_place() {
    let mut s = Scenario { applies: 1, heal_at: Duration::from_secs(120), steered: true, ..Scenario::calm(5) };
    pause_after_apply(&mut s, Duration::from_secs(3));

    let played = play(&s, None);
    assert!(played.violations.is_empty(), "{}", played.excerpt());
    assert!(played.trace.contains("as NeedsOperator"), "{}", played.trace);
    assert_eq!(played.verdict, "UpdateCompleted", "{}", played.trace);
}
