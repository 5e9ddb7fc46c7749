//! The alerts about a booking that is late, is rejected, or waits for a worker whose clock is right.

use esdb_rollout::domain::ids::UpdateId;
use esdb_rollout::domain::time::Moment;
use esdb_rollout::notify::alert_for_bookings;
use esdb_rollout::ports::Clock;
use esdb_rollout::store::status::{Scope, StatusReader};
use esdb_rollout::store::tracked::Tracked;
use tokio::time::sleep;

use super::*;

/// Starts a worker, whose channel for alerts has this receiver.
fn standing_worker(rig: &Rig, number: u128, receiver: Arc<dyn Receiver>) -> Process {
    let name = format!("w{number}");
    let channel = Addressee { on: [Occasion::NeedsPerson, Occasion::Ended].into(), ..addressee("pager", receiver) };
    let mut process = Process::start(rig, &name, number, |_| vec![channel.clone()]);

    let mut worker = rig.worker(number);
    worker.writer.worker = WorkerName(name);
    process.parts.spawn(alert_for_bookings(
        worker,
        Arc::new(esdb_rollout::worker::NoCommands),
        Scope::new(["prod".into()], 1),
        vec![channel],
    ));
    process
}

async fn submit(rig: &Rig, number: u128, request: UpdateRequested) -> Rig {
    let rig = Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() };
    rig.append(request.into(), number).await;
    rig
}

/// It is due at once, so no alert precedes its start time.
fn waiting(target: &str, limit: Duration) -> UpdateRequested {
    let mut request = request(target);
    request.spec.start_within_seconds = Some(limit.as_secs_f64());
    request
}

fn booked(target: &str) -> UpdateRequested {
    UpdateRequested { not_before: "2026-01-01T00:10:00Z".parse().ok(), ..request(target) }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rejected_booking_alerts_once_although_the_first_delivery_fails() {
    let rig = Rig::new(quick_world(71));
    let mailbox = Mailbox::default();
    let receiver = Arc::new(FailsAtFirst { failures_left: AtomicUsize::new(1), mailbox: mailbox.clone() });
    let _workers = [0, 1].map(|number| standing_worker(&rig, number, receiver.clone()));

    let mut request = waiting("m6i.xlarge", LIMIT);
    request.spec.only_from = Some(vec!["m6i.2xlarge".into()]);
    submit(&rig, 1, request).await.until_end(LIMIT).await.assert_verdict("rejected");
    sleep(Duration::from_mins(15)).await;

    assert_eq!(mailbox.codes(), ["typeNotExpected"], "{}", mailbox.shown());
    assert_eq!(mailbox.messages()[0].incident, Some(Incident::Trigger));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_late_booking_alerts_once_with_the_cause_and_again_at_its_limit() {
    let rig = Rig::new(quick_world(72));
    let mailbox = Mailbox::default();
    let receiver = Arc::new(Accepts::new(&mailbox, &"any".into()));
    let first = standing_worker(&rig, 0, receiver.clone());

    let gated =
        UpdateRequested { gates: serde_json::from_value(json!(["afterFirst"])).unwrap(), ..request("m6i.xlarge") };
    submit(&rig, 1, gated).await.until("ApprovalAwaited", 1).await;
    let booking = submit(&rig, 2, waiting("m6i.2xlarge", Duration::from_mins(80))).await;
    let codes = || {
        let about_it = mailbox.messages().into_iter().filter(|message| message.update == booking.update);
        Vec::from_iter(about_it.filter_map(|message| message.code))
    };

    sleep(Duration::from_mins(55)).await;
    assert!(codes().is_empty(), "{}", mailbox.shown());
    sleep(Duration::from_mins(10)).await;
    assert_eq!(codes(), ["clusterBusy"], "{}", mailbox.shown());

    first.kill().await;
    let _second = standing_worker(&rig, 1, receiver);
    sleep(Duration::from_mins(25)).await;
    assert_eq!(codes(), ["clusterBusy", "startMissed"], "{}", mailbox.shown());
    let found = mailbox.messages().pop().unwrap().found.unwrap();
    assert!(found.ends_with(&format!("update {} has not ended", Uuid::from_u128(1))), "{found}");
}

/// A clock that is two days ahead.
struct Ahead(Arc<dyn Clock>);

impl Clock for Ahead {
    fn now(&self) -> Moment {
        self.0.now()
    }

    fn wall(&self) -> jiff::Timestamp {
        self.0.wall() + Duration::from_hours(48)
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_worker_with_a_wrong_clock_alerts_once_and_leaves_the_bookings_to_another() {
    let rig = Rig::new(quick_world(73));
    let mailbox = Mailbox::default();
    let receiver = Arc::new(Accepts::new(&mailbox, &"any".into()));
    let _wrong =
        standing_worker(&Rig { clock: Arc::new(Ahead(rig.clock.clone())), ..rig.share() }, 0, receiver.clone());
    let replica = |request| UpdateRequested { nodes: Some(vec!["esdb-4".into()]), ..request };
    let first = submit(&rig, 1, replica(booked("m6i.xlarge"))).await;
    let second = submit(&rig, 2, replica(booked("m6i.2xlarge"))).await;

    // It runs what has no schedule.
    let urgent = UpdateRequested { nodes: Some(vec!["esdb-1".into()]), ..request("m6i.xlarge") };
    submit(&rig, 3, urgent).await.until_end(LIMIT).await.assert_completed();
    sleep(Duration::from_mins(11)).await;
    assert_eq!(mailbox.codes(), ["clockDiffers"], "{}", mailbox.shown());

    let tracked = Tracked::read(&*rig.log, &*rig.clock, second.update).await.unwrap();
    let mut reader = StatusReader::default();
    reader.read(&tracked, &*rig.log, &*rig.clock).await.unwrap();
    assert_eq!(reader.heard.held_back.unwrap().code, "clockDiffers");

    let _healthy = standing_worker(&rig, 1, receiver);
    for booking in [first, second] {
        let stream = booking.until_end(LIMIT).await.assert_completed();
        assert_eq!(stream.state().holder.as_ref().unwrap().worker.as_str(), "w1");
    }
}
