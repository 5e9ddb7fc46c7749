//! What a cluster's list of `needsOperator` keeps after later updates, and when it drops an item.

use esdb_rollout::domain::time::Moment;
use esdb_rollout::ports::Clock;
use jiff::{SignedDuration, Timestamp};

use super::*;

/// A clock whose date is some hours ahead.
struct Later(Arc<dyn Clock>, i64);

impl Clock for Later {
    fn now(&self) -> Moment {
        self.0.now()
    }

    fn wall(&self) -> Timestamp {
        self.0.wall() + SignedDuration::from_hours(self.1)
    }
}

/// Serves the cluster as it will be in some `hours`, and waits until the kinds of its items are `expected`.
async fn assert_needs(rig: &Rig, hours: i64, expected: &[&str]) -> Served {
    tokio::time::resume();
    let worker = rig.worker(99);
    let clock = Arc::new(Later(worker.clock.clone(), hours));
    let (_worker, served) = Served::start(Worker { clock, ..worker }, Some(TOKENS));
    served.until("/api/updates", is_complete).await;

    let mut kinds = Vec::new();
    for _ in 0..100 {
        let cluster = served.json("/api/clusters").await["clusters"][0].take();
        kinds =
            Vec::from_iter(cluster["needsOperator"].as_array().into_iter().flatten().map(|item| item["kind"].clone()));
        if kinds == expected {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(kinds, expected, "after {hours} hours");
    tokio::time::pause();
    served
}

fn numbered(rig: &Rig, number: u128) -> Rig {
    Rig { update: UpdateId(Uuid::from_u128(number)), ..rig.share() }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_failure_and_its_data_loss_outlast_updates_that_select_no_node() {
    let mut config = quick_world(43);
    config.faults.push(Fault::ComesBackEmpty { node: 0 });
    let rig = Rig::new(config);
    rig.run_to_end(request("m6i.xlarge"), LIMIT).await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    for number in 2..8 {
        numbered(&rig, number).run_to_end_as(number, request("m6i.xlarg"), LIMIT).await;
    }
    assert_needs(&rig, 7 * 24, &["dataLoss"]).await;
    assert_needs(&rig, 0, &["dataLoss", "failedUpdate"]).await;

    let skips_its_node = UpdateRequested { nodes: Some(vec!["esdb-4".into()]), ..request("m6i.xlarge") };
    numbered(&rig, 8).run_to_end_as(8, skips_its_node, LIMIT).await.assert_completed();
    let mut served = assert_needs(&rig, 6 * 24, &["dataLoss", "failedUpdate"]).await;

    // The plan of its retry offers the waiver, and needs the permissions of a retry.
    tokio::time::resume();
    let path = format!("/api/updates/{}/retry-plan", rig.update);
    let (_, plan) = served.send(Method::POST, &path, &json!({})).await;
    assert!(plan["waivable"].as_array().unwrap().contains(&json!("earlierDataLoss")), "{plan}");
    served.token = Some(ALARMS);
    assert_eq!(served.send(Method::POST, &path, &json!({})).await.0, 403);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rejected_booking_is_listed_until_a_later_update_has_done_its_work() {
    let rig = Rig::new(quick_world(44));
    let change = UpdateRequested { nodes: Some(vec!["esdb-4".into()]), ..request("m6i.xlarge") };
    let not_before = Some(rig.clock.wall() + SignedDuration::from_mins(5));
    let outdated = UpdateRequested { not_before, plan_digest: Some("0".into()), ..change.clone() };
    rig.run_to_end(outdated, LIMIT).await;
    assert_needs(&rig, 6 * 24, &["rejectedBooking"]).await;
    assert_needs(&rig, 7 * 24, &[]).await;

    let with_other_options = UpdateRequested { gates: Some(vec![Gate::BeforeLeader]), ..change };
    numbered(&rig, 2).run_to_end_as(2, with_other_options, LIMIT).await.assert_completed();
    let served = assert_needs(&rig, 0, &[]).await;

    // No worker starts this one.
    tokio::time::resume();
    let soon = rig.clock.wall() + SignedDuration::from_mins(30);
    let booking = json!({ "strategy": "Ec2InstanceReboot", "notBefore": soon });
    let (status, booked) = served.send(Method::POST, "/api/updates", &booking).await;
    assert_eq!(status, 201);
    tokio::time::pause();
    let mut served = assert_needs(&rig, 2, &["overdueBooking"]).await;

    // A move keeps the request, can be repeated, and cancels the old booking, which takes `steer`.
    tokio::time::resume();
    let path = format!("/api/updates/{}/move", booked["update"].as_str().unwrap());
    let moved = numbered(&rig, 3);
    let later = soon + SignedDuration::from_hours(48);
    let body = json!({ "notBefore": later, "newUpdate": moved.update });
    for (token, expected) in [(ALARMS, 403), (ADA, 201), (ADA, 201)] {
        served.token = Some(token);
        let (status, response) = served.send(Method::POST, &path, &body).await;
        assert_eq!(status, expected, "{response}");
    }
    let request = moved.read().await.state().request.clone().unwrap();
    assert_eq!(request.spec.operation.strategy_name(), "Ec2InstanceReboot");
    assert_eq!((request.not_before, json!(request.supersedes)), (Some(later), booked["update"].clone()));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_stopped_voter_of_a_cluster_without_updates_has_its_start_command() {
    let rig = Rig::new(quick_world(45));
    tokio::time::sleep(Duration::from_secs(60)).await;
    // The first node is the page's only seed.
    let instance = rig.world.with(|w| w.instance_of(if w.leader() == Some(1) { 2 } else { 1 }).clone());
    rig.world.with(|w| w.stop_instances(std::slice::from_ref(&instance))).unwrap();
    tokio::time::sleep(Duration::from_secs(300)).await;
    let served = assert_needs(&rig, 0, &["alert"]).await;

    // Most polls do not ask EC2.
    tokio::time::resume();
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_millis(800)).await;
        let step = served.json("/api/clusters").await["clusters"][0]["steps"][0].take();
        assert!(step["command"].as_str().is_some_and(|command| command.ends_with(instance.as_str())), "{step}");
    }
}
