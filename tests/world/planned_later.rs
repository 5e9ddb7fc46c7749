//! What `start` refuses at once, although a worker plans the request only later, and when a leader's load refuses.

use std::time::Duration;

use esdb_rollout::cli::{CliCommand, Client, capture_output, start};
use esdb_rollout::config::Config;
use esdb_rollout::domain::ids::UpdateId;
use esdb_rollout::event::{Severity, UpdateRequested};
use esdb_rollout::exit::Exit;
use esdb_rollout::sim::model::WorldConfig;
use esdb_rollout::store::waiting::{self, Search};
use esdb_rollout_rig::{Rig, quick_world, request};
use serde_json::json;
use tokio::time::sleep;
use uuid::Uuid;

use crate::commands::parse;

const LIMIT: Duration = Duration::from_secs(2 * 3600);

/// An hour after the simulation begins.
const LATER: &str = "2026-01-01T01:00:00Z";

/// Nodes with eight vCPUs, whose leader has this load.
async fn cluster(version: &str, load: f64) -> Rig {
    let config = WorldConfig { version: version.into(), instance_type: "m6i.2xlarge".into(), ..quick_world(31) };
    let rig = Rig::new(config);
    rig.world.with(|w| w.set_leader_load(load));
    sleep(Duration::from_secs(30)).await;
    rig
}

/// Runs `start` with access to the cluster. `Err` has the text of its refusal.
pub async fn start(rig: &Rig, options: &str) -> Result<(), String> {
    capture_output();
    let line = Vec::from_iter(["start"].into_iter().chain(options.split_whitespace()));
    let CliCommand::Start(args) = parse(&line).unwrap() else { unreachable!() };
    let config = Config::parse("x.toml".as_ref(), "[clusters.prod]\ntls = false\nseeds = ['10.0.1.1:2113']").unwrap();

    let connect = async |name| Ok((rig.worker(0).clusters[&name].clone(), rig.clock.clone()));
    let client = Client::new(&config, &*rig.log, &*rig.clock);
    match start::execute(args, connect, client).await {
        Ok(_) => Ok(()),
        Err(failure) => {
            assert_eq!(failure.exit(), Exit::Refused, "{failure}");
            Err(format!("{failure:?}"))
        }
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_superseding_request_that_a_check_would_reject_cancels_nothing() {
    for (version, load, refusal) in
        [("26.0.3", 2.0, None), ("26.0.0", 2.0, Some("serverCrashLoop")), ("26.0.3", 6.0, Some("typeTooSmall"))]
    {
        let rig = cluster(version, load).await;
        let old = UpdateRequested { not_before: LATER.parse().ok(), ..request("m6i.xlarge") };
        rig.append(old.into(), 1).await;
        let _worker = rig.spawn(0);
        sleep(Duration::from_secs(10)).await;

        let mut options = format!("--target-type m6i.large --supersede {}", rig.update);
        if let Some(code) = refusal {
            let shown = start(&rig, &options).await.expect_err(code);
            let waiver = format!("--waive {code} --why REASON");
            assert!(shown.contains("nothing was started") && shown.contains(&waiver), "{shown}");
            assert_eq!(rig.read().await.count("CancelRequested"), 0);
            options = format!("{options} {waiver}");
        }

        assert_eq!(start(&rig, &format!("{options} --wait")).await, Ok(()));
        assert_eq!(rig.world.with(|w| w.instance_type(0).to_owned()), "m6i.large", "{version} {load}");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_scheduled_request_is_refused_at_once_for_its_server_version_and_when_due_for_the_load() {
    let options = format!("--target-type m6i.large --not-before {LATER}");
    let shown = start(&cluster("26.0.0", 2.0).await, &options).await.unwrap_err();
    assert!(shown.contains("nothing was started") && shown.contains("serverCrashLoop"), "{shown}");

    for (load_at_first, load_when_due, verdict) in [(6.0, 2.0, "completed"), (2.0, 6.0, "rejected")] {
        let rig = cluster("26.0.3", load_at_first).await;
        let _worker = rig.spawn(0);
        assert_eq!(start(&rig, &options).await, Ok(()));
        sleep(Duration::from_secs(60)).await;
        rig.world.with(|w| w.set_leader_load(load_when_due));

        let [update] = bookings(&rig).await[..] else { panic!("expected one booking") };
        Rig { update, ..rig.share() }.until_end(LIMIT).await.assert_verdict(verdict);
    }
}

async fn bookings(rig: &Rig) -> Vec<UpdateId> {
    let bookings = waiting::bookings(&*rig.log, &*rig.clock, &["prod".into()], Search::All).await.unwrap();
    bookings.iter().map(|tracked| tracked.update).collect()
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_mistyped_type_is_refused_when_it_is_booked_and_a_repeated_command_books_once() {
    let rig = cluster("26.0.3", 1.0).await;
    let _worker = rig.spawn(0);
    let shown = start(&rig, &format!("--target-type m6i.larg --not-before {LATER}")).await.unwrap_err();
    assert!(shown.contains("nothing was started") && shown.contains("m6i.larg"), "{shown}");

    // The nodes have this type now, which says nothing about the start time.
    let options = format!("--target-type m6i.2xlarge --not-before {LATER}");
    assert_eq!(start(&rig, &options).await, Ok(()));
    let [booked] = bookings(&rig).await[..] else { panic!("expected one booking") };

    for conditions in ["", "--only-from m6i.large --start-within 2h"] {
        let shown = start(&rig, &format!("{options} {conditions}")).await.unwrap_err();
        assert!(shown.contains(&format!("is already booked, as update {booked}")), "{shown}");
    }
    assert_eq!(bookings(&rig).await, [booked]);
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_load_above_fewer_vcpus_refuses_unless_the_update_is_a_canary_or_a_rollback() {
    let undone = UpdateId(Uuid::from_u128(9));

    // The leader's load, the request's fields, and the severity of the finding.
    for (load, fields, expected) in [
        (2.5, json!({}), Some(Severity::Refuse)),
        // The leader uses more memory than the type has.
        (2.0, json!({}), Some(Severity::Warn)),
        (4.0, json!({ "targetInstanceType": "m6i.xlarge" }), None),
        (2.5, json!({ "nodes": ["esdb-4"] }), None),
        (2.5, json!({ "targetInstanceType": "m6i.xlarge", "fallbackTypes": ["m6i.large"] }), Some(Severity::Refuse)),
        (2.5, json!({ "canary": { "seconds": 60 } }), Some(Severity::Warn)),
        (2.5, json!({ "rollbackOf": undone }), Some(Severity::Warn)),
        (2.5, json!({ "notBefore": LATER }), Some(Severity::Warn)),
    ] {
        let rig = cluster("26.0.3", load).await;
        let mut data = json!(request("m6i.large"));
        data.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let request: UpdateRequested = serde_json::from_value(data).unwrap();

        let assessment = rig.preview(&rig.worker(0).clusters[&request.cluster], &request, &[]).await.assessment;
        let refuses = assessment.reasons.iter().any(|reason| reason.code == "typeTooSmall");
        let warns = assessment.warnings().any(|check| check.code == "typeTooSmall");
        let found = if refuses { Some(Severity::Refuse) } else { warns.then_some(Severity::Warn) };
        assert_eq!(found, expected, "{load} {fields}");
    }
}
