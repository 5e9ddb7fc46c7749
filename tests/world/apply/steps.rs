//! The next steps of a status are followed, and the result is judged against the simulated instances.

use std::sync::atomic::{AtomicBool, Ordering};

use esdb_rollout::domain::ec2::classify;
use esdb_rollout::domain::ids::InstanceId;
use esdb_rollout::domain::instance::Instance;
use esdb_rollout::event::RollbackRequested;
use esdb_rollout::ports::wrapper::FleetWrapper;
use esdb_rollout::ports::{Fleet, FleetError};
use esdb_rollout::views::trouble::UpdateStatus;
use serde_json::{Value, json};

use super::*;

/// The actions in the JSON of a status, with each alternative in brackets.
fn actions(account: &UpdateStatus) -> String {
    let name = |step: &Value| match step["action"].as_str().unwrap() {
        action if step["alternative"] == true => format!("[{action}]"),
        action => action.to_owned(),
    };
    Vec::from_iter(json!(account)["steps"].as_array().into_iter().flatten().map(name)).join(" ")
}

/// EC2 for a process whose keys expire for good with its first stop.
struct ExpiringKeys {
    fleet: Arc<dyn Fleet>,
    have_expired: AtomicBool,
}

impl FleetWrapper for ExpiringKeys {
    fn inner(&self) -> &dyn Fleet {
        &*self.fleet
    }

    async fn describe(&self, ids: &[InstanceId]) -> Result<Vec<Instance>, FleetError> {
        let instances = self.fleet.describe(ids).await?;
        let is_stopping = instances.iter().any(|instance| instance.state == InstanceState::Stopping);
        if !self.have_expired.fetch_or(is_stopping, Ordering::SeqCst) {
            return Ok(instances);
        }

        let code = "RequestExpired";
        Err(FleetError {
            call: "DescribeInstances".into(),
            class: classify(code),
            code: code.into(),
            message: "Request has expired.".into(),
            request_id: None,
        })
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn recover_with_new_keys_starts_the_node_of_a_running_apply_whose_keys_have_expired() {
    let mut fixture = Fixture::new(vec![]).await;

    // Only the first command gets the keys that expire.
    let fleet = fixture.rig.fleet.clone();
    fixture.rig.fleet = Arc::new(ExpiringKeys { fleet: fleet.clone(), have_expired: false.into() });
    let first = fixture.apply(RESIZE);
    fixture.rig.fleet = fleet;

    let down = fixture.voter_goes_down().await;
    fixture.rig.until("UpdateParked", 1).await;

    let shown = fixture.later_status().await;
    assert_eq!(fixture.not_running(), vec![down]);
    assert!(!first.task.is_finished());

    assert_eq!(fixture.apply("--recover").result().await, Ok(Exit::Completed));
    assert_eq!(first.result().await, Ok(Exit::Waiting));
    fixture.assert_paused_cleanly().await;
    assert_eq!(actions(&shown), "recover", "{shown}");
    assert!(!json!(shown).to_string().contains("automatically"), "{shown}");

    assert_eq!(actions(&fixture.later_status().await), "apply");
    assert_eq!(fixture.apply_by_id().result().await, Ok(Exit::Completed));
    fixture.assert_completed().await;
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_rollback_is_offered_for_a_dead_voter_only_if_it_was_resized() {
    for (is_resized, expected) in [(true, "remedy [rollback] approve apply"), (false, "remedy approve apply")] {
        let mut fixture = Fixture::new(vec![]).await;
        let process = fixture.apply(&format!("{RESIZE} --gates afterFirst --stay"));
        let resized = fixture.voter_goes_down().await;
        fixture.rig.until("ApprovalAwaited", 1).await;

        // The follower that has been resized dies, or the other one.
        let world = &fixture.rig.world;
        let dead = if is_resized {
            world.with(|w| (0..3).find(|n| w.leader() != Some(*n) && *n == resized)).unwrap()
        } else {
            world.with(|w| (0..3).find(|n| w.leader() != Some(*n) && *n != resized)).unwrap()
        };
        world.with(|w| w.shutdown(dead));
        sleep(Duration::from_secs(30)).await;
        drop(process);

        let shown = fixture.later_status().await;
        assert_eq!(&*actions(&shown), expected, "{shown}");
        assert!(!shown.only_needs_apply, "{shown}");

        if is_resized {
            fixture.rig.append(RollbackRequested::default().into(), 1).await;
            assert!(fixture.status().await.only_needs_apply);
            assert_eq!(fixture.apply_by_id().result().await, Ok(Exit::Cancelled));
            assert!(world.with(|w| (0..3).all(|n| w.live(n) && w.instance_type(n) == "m6i.large")));
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_lack_of_capacity_names_the_type_that_returns_and_then_the_options() {
    let instance_type = "m6i.xlarge".into();
    let code = "InsufficientInstanceCapacity".into();
    let mut fixture = Fixture::new(vec![Fault::StartFails { instance_type, code, times: u32::MAX }]).await;
    let process = fixture.apply(RESIZE);
    fixture.voter_goes_down().await;

    fixture.rig.until("InstanceStartFailed", 1).await;
    sleep(Duration::from_secs(1)).await;
    let meanwhile = fixture.status().await.to_string();
    process.result().await.unwrap();
    let ended = fixture.status().await.to_string();

    assert!(meanwhile.contains("returns as m6i.large"), "{meanwhile}");
    for option in ["--target-type", "--fallback-types", "--hold-capacity"] {
        assert!(ended.contains(option), "{option}\n{ended}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn the_status_has_the_last_five_operator_actions() {
    let fixture = Fixture::new(vec![]).await;
    let _worker = fixture.standing_worker();
    let rig = &fixture.rig;
    rig.append(request("m6i.xlarge").into(), 10).await;
    rig.until("UpdatePlanned", 1).await;

    for n in 1..=6 {
        let by = Some(format!("user{n}"));
        let why = Some(format!("reason {n}"));
        let command = if n == 5 { ResumeRequested { by, why }.into() } else { PauseRequested { by, why }.into() };
        rig.append(command, n).await;
    }

    let shown = fixture.later_status().await.to_string();

    // The rows that start with a time, without that time and without their padding.
    let rows =
        Vec::from_iter(shown.lines().filter(|line| line.starts_with("user")).map(|line| line.replace(" 60s ago:", "")));
    let expected = [
        "user2 (no origin recorded) paused the update (refused) reason 2",
        "user3 (no origin recorded) paused the update (refused) reason 3",
        "user4 (no origin recorded) paused the update (refused) reason 4",
        "user5 (no origin recorded) resumed the update reason 5",
        "user6 (no origin recorded) paused the update reason 6",
    ];
    assert_eq!(rows, expected, "{shown}");
}
