//! `apply` with a start time.

use esdb_rollout::store::waiting::{self, Search};

use super::*;

const BOOKING: &str = "--target-type m6i.xlarge --yes --not-before 2026-01-01T00:20:00Z";

/// Starts `apply`, and waits until its booking is stored. The rig then refers to that.
async fn book(fixture: &mut Fixture, options: &str) -> Process {
    let process = fixture.apply(options);
    sleep(Duration::from_secs(60)).await;
    let Rig { log, clock, .. } = &fixture.rig;
    fixture.rig.update =
        waiting::bookings(&**log, &**clock, &["prod".into()], Search::All).await.unwrap().last().unwrap().update;
    process
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn ctrl_c_before_the_start_cancels_the_booking() {
    let mut fixture = Fixture::new(vec![]).await;
    let process = book(&mut fixture, BOOKING).await;
    process.signals.send_replace(Interrupt::Pause("Ctrl-C"));

    assert_eq!(process.result().await, Ok(Exit::Cancelled));
    fixture.rig.read().await.assert_verdict("cancelled");
    assert_eq!(fixture.updates().await, []);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn another_signal_leaves_the_booking_and_the_same_command_runs_only_that() {
    let mut fixture = Fixture::new(vec![]).await;

    // Nothing runs this earlier booking, and nothing waits for it.
    drop(book(&mut fixture, "--strategy reboot --yes --not-before 2026-01-01T00:10:00Z").await);

    let process = book(&mut fixture, BOOKING).await;
    process.signals.send_replace(Interrupt::Pause("SIGTERM"));
    assert_eq!(process.result().await, Ok(Exit::Interrupted));

    let process = fixture.apply(&format!("--update {} --yes", fixture.rig.update));
    sleep(Duration::from_secs(60)).await;
    process.signals.send_replace(Interrupt::Pause("Ctrl-C"));
    assert_eq!(process.result().await, Ok(Exit::Interrupted));
    assert_eq!(fixture.rig.read().await.recorded().len(), 1);

    assert_eq!(fixture.apply(BOOKING).result().await, Ok(Exit::Completed));
    assert_eq!(fixture.updates().await, [fixture.rig.update]);
    fixture.assert_completed().await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn the_same_command_continues_its_update_the_next_day_while_a_voter_is_down() {
    for id in ["", " --id 6f1c2a34-0000-4000-8000-000000000001"] {
        let mut fixture = Fixture::new(vec![]).await;
        let options = format!("--target-type m6i.xlarge --yes --not-before 2026-01-01T00:03:00Z{id}");
        let process = book(&mut fixture, &options).await;
        fixture.rig.until("InstanceStopped", 2).await;
        drop(process);
        sleep(Duration::from_hours(25)).await;

        assert_eq!(fixture.apply(&options).result().await, Ok(Exit::Completed));
        assert_eq!(fixture.updates().await, [fixture.rig.update]);
    }
}
