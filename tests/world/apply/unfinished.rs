//! `apply` finds an unfinished update that is cancelled, or has another request.

use std::time::Duration;

use esdb_rollout::event::CancelRequested;
use esdb_rollout::exit::Exit;
use tokio::time::sleep;

use super::{Fixture, RESIZE, checked_stops};

impl Fixture {
    /// Runs a resize until it needs an operator.
    async fn halt(&mut self, options: &str) {
        assert_eq!(self.apply(format!("{RESIZE} {options}").trim()).result().await, Ok(Exit::Waiting));
        self.rig.update = self.updates().await[0];
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_new_request_first_finishes_a_cancellation() {
    let mut fixture = Fixture::new(vec![]).await;
    fixture.halt("--gates afterFirst").await;
    fixture.rig.append(CancelRequested::default().into(), 1).await;

    let (exit, refusal) = fixture.apply("--target-type m6i.2xlarge").result().await.unwrap_err();
    assert_eq!(exit, Exit::Refused, "{refusal}");
    assert!(refusal.contains("Next: finish the cancellation"), "{refusal}");
    assert_eq!(fixture.state().await.end, None, "nothing was confirmed");

    assert_eq!(fixture.apply("--target-type m6i.2xlarge --yes").result().await, Ok(Exit::Completed));
    assert_eq!(Exit::of(&fixture.state().await), Some(Exit::Cancelled));
    assert!(fixture.rig.world.with(|w| (0..3).all(|n| w.instance_type(n) == "m6i.2xlarge")));
    assert_eq!(checked_stops(fixture.truth), 4);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_refusal_of_another_request_lists_the_differences() {
    let mut fixture = Fixture::new(vec![]).await;
    fixture.halt("--gates afterFirst,beforeLeader --dwell 5").await;

    let (_, refusal) = fixture.apply(&format!("{RESIZE} --dwell 1m --hold-capacity")).result().await.unwrap_err();
    let expected = [
        "  --dwell: 5s in that update, 1m00s in this command",
        "  --gates: afterFirst,beforeLeader in that update, not set in this command",
        "  --hold-capacity: not set in that update, set in this command",
    ];
    assert_eq!(Vec::from_iter(refusal.lines().filter(|line| line.starts_with(' '))), expected, "{refusal}");
    assert!(refusal.contains(&format!("esdb-rollout apply --update {}", fixture.rig.update)), "{refusal}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_cancellation_gives_a_failed_after_node_one_more_attempt() {
    for is_repaired in [true, false] {
        let mut fixture = Fixture::new(vec![]).await;
        fixture.drain.break_undrain();
        fixture.halt("").await;

        if is_repaired {
            fixture.drain.repair_undrain();
        }
        fixture.rig.append(CancelRequested::default().into(), 1).await;
        let cancelled_at = fixture.state().await.last_revision().unwrap();

        assert_eq!(fixture.apply_by_id().result().await, Ok(Exit::Cancelled));
        let later = fixture.rig.log.read(&fixture.rig.update.stream(), cancelled_at, 100).await.unwrap();
        let attempts = later.iter().filter(|event| event.event_type == "HookStarted").count();
        assert_eq!(attempts, 1);
        assert_eq!(fixture.drain.drained_nodes(), if is_repaired { 0 } else { 1 });
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_start_time_that_has_passed_refuses_only_a_new_request() {
    let mut fixture = Fixture::new(vec![]).await;
    let now = fixture.rig.clock.wall();
    let late_by = |minutes| format!("--gates afterFirst --not-before {:.0}", now - Duration::from_mins(minutes));

    let (exit, refusal) = fixture.apply(&format!("{RESIZE} {}", late_by(20))).result().await.unwrap_err();
    assert_eq!(exit, Exit::Refused, "{refusal}");
    assert!(refusal.contains("startMissed"), "{refusal}");
    assert_eq!(fixture.updates().await, []);

    // The same job continues its update, however late it is by then.
    let request = late_by(10);
    fixture.halt(&request).await;
    sleep(Duration::from_mins(10)).await;
    assert_eq!(fixture.apply(&format!("{RESIZE} {request}")).result().await, Ok(Exit::Waiting));
}
