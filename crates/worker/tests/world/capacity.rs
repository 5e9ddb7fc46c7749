//! Updates that reserve capacity before they stop a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use esdb_rollout_core::codec::event_data;
use esdb_rollout_core::domain::capacity::{ReservationInspection, ReservationState, WantedPlace};
use esdb_rollout_core::domain::inspection::{Right, Unanswered};
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::event::{CancelRequested, Event, ResumeRequested, Spec, UpdateRequested};
use esdb_rollout_core::ports::wrapper::FleetWrapper;
use esdb_rollout_core::ports::{CallClass, Expected, Fleet, FleetError, NewEvent};
use esdb_rollout_rig::{Rig, put_spec, quick_world, request};
use esdb_rollout_sim::world::World;
use serde_json::json;
use uuid::Uuid;

const LIMIT: Duration = Duration::from_secs(3600);
const OLD: &str = "m6i.large";
const NEW: &str = "m6i.xlarge";

/// Appends the request, with the option to reserve capacity.
async fn submit(rig: &Rig, request: UpdateRequested) {
    let mut data = event_data(&request.into()).unwrap();
    put_spec(&Spec { hold_capacity: true, ..Spec::default() }, &mut data);
    let event = NewEvent { id: Uuid::from_u128(1), event_type: "UpdateRequested".into(), data, metadata: json!({}) };
    rig.log.append(&rig.update.stream(), Expected::NoStream, vec![event]).await.unwrap();
}

fn any_node_is_down(w: &World) -> bool {
    (0..w.node_count()).any(|n| w.instance_state(n) != InstanceState::Running)
}

/// Simulates other AWS customers, who immediately take any capacity that is freed while a node is down.
fn take_freed_capacity(rig: &Rig) -> tokio::task::JoinHandle<()> {
    let world = rig.world.clone();
    tokio::spawn(async move {
        loop {
            world.with(|w| {
                let is_sold_out = any_node_is_down(w);
                w.sell_out(OLD, is_sold_out);
                w.sell_out(NEW, is_sold_out);
            });
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_node_starts_despite_a_capacity_shortage_and_no_reservation_is_left() {
    let rig = Rig::new(quick_world(401));
    let truth = rig.watch_truth();
    let other_customers = take_freed_capacity(&rig);
    submit(&rig, request(NEW)).await;
    let (worker, _stop) = rig.spawn(0);

    let stream = rig.until_end(LIMIT).await.assert_completed();
    let shown = stream.lines();
    assert_eq!(truth.check(), [1; 4], "{shown}");
    assert!(!shown.contains("InstanceStartFailed"), "{shown}");
    assert_eq!(rig.world.with(|w| w.reservations()), [], "{shown}");

    // Each node occupies the first reservation for its old type itself, and other nodes in its zone may occupy one too.
    assert!((12..=16).contains(&stream.count("CapacityRequested")), "{shown}");
    assert_eq!(stream.count("CapacityReleased"), 4, "{shown}");
    worker.abort();
    other_customers.abort();
}

/// The control for the test above: without reservations, nodes start late or with their old type.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn without_a_reservation_the_same_shortage_keeps_a_node_down() {
    let rig = Rig::new(quick_world(401));
    let other_customers = take_freed_capacity(&rig);
    rig.append(request(NEW).into(), 1).await;
    let (worker, _stop) = rig.spawn(0);

    rig.until("InstanceStartFailed", 4).await;
    assert!(rig.world.with(|w| any_node_is_down(w)));
    worker.abort();
    other_customers.abort();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn a_node_without_reserved_capacity_is_not_stopped_and_the_update_parks() {
    for sold_out in [OLD, NEW] {
        let rig = Rig::new(quick_world(402));
        let truth = rig.watch_truth();
        rig.world.with(|w| w.sell_out(sold_out, true));
        submit(&rig, request(NEW)).await;
        let (worker, _stop) = rig.spawn(0);

        rig.until("UpdateParked", 1).await;
        let shown = rig.read().await.lines();
        assert!(shown.contains(&format!(
            "esdb-4 is not stopped, because EC2 has no capacity reserved for it; cannot reserve {sold_out}"
        )));

        rig.append(CancelRequested::default().into(), 2).await;
        let stream = rig.until_end(LIMIT).await;
        assert_eq!(truth.check(), [0; 4], "{stream}");
        assert_eq!(rig.world.with(|w| w.reservations()), [], "{stream}");
        worker.abort();
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_fallback_type_is_reserved_if_the_target_type_has_no_capacity() {
    let rig = Rig::new(quick_world(403));
    rig.world.with(|w| w.sell_out(NEW, true));
    submit(&rig, UpdateRequested { fallback_types: Some(vec!["m6i.2xlarge".into()]), ..request(NEW) }).await;
    let (worker, _stop) = rig.spawn(0);

    let stream = rig.until_end(LIMIT).await;
    let shown = stream.lines();
    assert_eq!(stream.verdict(), "completed", "{shown}");
    assert!(!shown.contains("InstanceStartFailed"), "{shown}");
    assert!(stream.state().types.values().all(|t| t.as_str() == "m6i.2xlarge"), "{shown}");
    worker.abort();
}

/// Only an active reservation provides capacity, and a pending one must not be mistaken for an occupied one.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_pending_reservation_is_awaited_and_a_failed_one_leads_to_the_fallback_type() {
    const FALLBACK: &str = "m6i.2xlarge";
    let rig = Rig::new(quick_world(405));

    rig.world.with(|w| {
        w.set_provisioning_time(Duration::from_secs(100));
        w.sell_out(NEW, true);
    });
    let fallback_types = Some(vec![FALLBACK.into()]);
    let nodes = Some(vec!["esdb-2".into()]);
    submit(&rig, UpdateRequested { fallback_types, nodes, ..request(NEW) }).await;
    let (worker, _stop) = rig.spawn(0);

    while !rig.world.with(|w| any_node_is_down(w)) {
        let reservations = rig.world.with(|w| w.reservations());
        let pending = reservations.iter().filter(|r| r.state == ReservationState::Pending).count();
        assert!(pending <= 1, "{}", rig.read().await);
        assert!(rig.world.with(|w| w.now()) < LIMIT, "{}", rig.read().await);
        tokio::time::sleep(Duration::from_millis(500)).await;
    }

    let free_reservations = rig.world.with(|w| [OLD, FALLBACK].map(|t| w.free_places(t, "eu-west-1b")));
    let stream = rig.until_end(LIMIT).await;
    let shown = stream.lines();
    assert_eq!(free_reservations, [2, 1], "the stopped node has freed the reservation that it used: {shown}");
    assert_eq!(stream.verdict(), "completed", "{shown}");
    assert!(shown.contains("is pending"), "{shown}");
    assert_eq!(rig.world.with(|w| w.instance_type(1).to_owned()), FALLBACK);
    assert_eq!(rig.world.with(|w| w.reservations()), []);
    worker.abort();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn reservations_that_fail_or_stay_pending_send_an_alert_and_none_is_left_after_a_cancel() {
    for (pending_seconds, reason) in [(20, "it failed for lack of capacity"), (1000, "still pending after 10 min")] {
        let rig = Rig::new(quick_world(406));
        let truth = rig.watch_truth();
        rig.world.with(|w| {
            w.set_provisioning_time(Duration::from_secs(pending_seconds));
            w.sell_out(OLD, true);
        });
        submit(&rig, UpdateRequested { nodes: Some(vec!["esdb-2".into()]), ..request(NEW) }).await;
        let (worker, _stop) = rig.spawn(0);

        rig.until("UpdateParked", 1).await;
        rig.append(CancelRequested::default().into(), 2).await;

        let stream = rig.until_end(LIMIT).await;
        let shown = stream.lines();
        assert!(shown.contains(reason), "{shown}");
        assert_eq!(truth.check(), [0; 4], "{shown}");
        assert_eq!(rig.world.with(|w| w.reservations()), [], "{shown}");
        worker.abort();
    }
}

/// The leader has to resign first, which leaves time between its selection and its stop.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_reservation_that_is_lost_after_the_selection_delays_the_stop() {
    let rig = Rig::new(quick_world(407));
    let truth = rig.watch_truth();
    let leader = format!("esdb-{}", rig.world.with(|w| w.leader().unwrap()) + 1);
    submit(&rig, UpdateRequested { nodes: Some(vec![leader.as_str().into()]), ..request(NEW) }).await;
    let (worker, _stop) = rig.spawn(0);

    rig.until("NodeSelected", 1).await;
    rig.world.with(|w| {
        let reservation = w.reservations().into_iter().find(|r| r.instance_type.as_str() == NEW).unwrap();
        w.cancel_reservation(&reservation.id).unwrap();
        w.sell_out(NEW, true);
    });
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!(truth.check(), [0; 4], "{}", rig.read().await);

    rig.world.with(|w| w.sell_out(NEW, false));
    rig.until_end(LIMIT).await.assert_completed();
    worker.abort();
}

/// An operator stops an instance to resize it. The update pauses for that stop before the type has changed.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_manually_resized_node_falls_back_to_its_current_type() {
    const MANUAL_TYPE: &str = "m6i.2xlarge";
    for fallback_types in [None, Some(vec![MANUAL_TYPE.into()])] {
        let rig = Rig::new(quick_world(404));
        submit(&rig, UpdateRequested { fallback_types, dwell_seconds: Some(20.0), ..request(NEW) }).await;
        let (worker, _stop) = rig.spawn(0);

        rig.until("NodeUpdated", 1).await;
        let follower = rig.world.with(|w| (w.leader().unwrap() + 1) % 3);
        let id = rig.world.with(|w| w.instance_of(follower).clone());
        rig.fleet.stop(&id).await.unwrap();
        rig.until("UpdatePaused", 1).await;

        rig.fleet.modify_type(&id, &MANUAL_TYPE.into()).await.unwrap();
        rig.fleet.start(&id).await.unwrap();

        for event_id in [2, 3] {
            tokio::time::sleep(Duration::from_secs(60)).await;
            rig.append(ResumeRequested::default().into(), event_id).await;
        }

        let stream = rig.until_end(LIMIT).await.assert_completed();
        let return_types = stream.events().find_map(|event| match event {
            Event::InstanceStopRequested(stop) if stop.instance == id => Some(stop.return_types.clone()),
            _ => None,
        });
        assert_eq!(return_types, Some(vec![NEW.into(), MANUAL_TYPE.into()]), "{stream}");
        worker.abort();
    }
}

/// EC2 throttles the first dry run of a capacity reservation.
struct ThrottledDryRun {
    inner: Arc<dyn Fleet>,
    has_throttled: AtomicBool,
}

impl FleetWrapper for ThrottledDryRun {
    fn inner(&self) -> &dyn Fleet {
        &*self.inner
    }

    async fn inspect_reservations(&self, places: &[WantedPlace]) -> Result<Option<ReservationInspection>, FleetError> {
        let mut inspection = self.inner.inspect_reservations(places).await?.unwrap();
        if !self.has_throttled.swap(true, Ordering::Relaxed) {
            let throttled = Unanswered { class: CallClass::Retry, why: "RequestLimitExceeded".into() };
            inspection.record_create(Right::Unknown(throttled));
        }
        Ok(Some(inspection))
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_throttled_dry_run_of_a_reservation_is_repeated_before_the_plan() {
    let rig = Rig::new(quick_world(409));
    let fleet = Arc::new(ThrottledDryRun { inner: rig.fleet.clone(), has_throttled: AtomicBool::new(false) });
    submit(&rig, UpdateRequested { nodes: Some(vec!["esdb-4".into()]), ..request(NEW) }).await;
    let _worker = Rig { fleet, ..rig.share() }.spawn(0);

    let stream = rig.until_end(LIMIT).await.assert_completed();

    let checks = &stream.state().plan.as_ref().unwrap().checks;
    let throttled = checks.iter().find(|check| check.found.contains("RequestLimitExceeded"));
    assert_eq!(throttled, None, "the plan rests on a throttled dry run");
}
