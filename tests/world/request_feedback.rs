//! The feedback that a requester gets: rejections, a missing worker, and the resolution of omitted or abbreviated ids.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use esdb_rollout::cli::failure::Failure;
use esdb_rollout::cli::{CliCommand, Client, Selection, ShortId, TypedId, UpdateArgs, capture_output, init};
use esdb_rollout::config::Config;
use esdb_rollout::domain::ids::{ClusterName, UpdateId};
use esdb_rollout::event::{PauseRequested, UpdateRequested};
use esdb_rollout::exit::Exit;
use esdb_rollout::lifecycle::state::End;
use esdb_rollout::ports::Expected;
use esdb_rollout::worker::StartPoint;
use esdb_rollout::{RejectedRequests, missing_worker};
use esdb_rollout_rig::{Rig, quick_world, request};
use serde_json::json;
use tokio::sync::watch;
use uuid::Uuid;

fn config() -> Config {
    Config::parse("x.toml".as_ref(), "[clusters.prod]\ntls = false\nseeds = [\"10.0.1.1:2113\"]\n").unwrap()
}

async fn run_init(rig: &Rig) {
    capture_output();
    let Ok(CliCommand::Init(args)) = crate::commands::parse(&["init"]) else { panic!("expected the init subcommand") };
    init::execute(&args, &*rig.log, &*rig.clock).await.unwrap();
}

/// Runs the `start` subcommand.
async fn start(rig: &Rig, line: &[&str]) -> Result<Exit, Failure> {
    capture_output();
    crate::commands::start(line, &config(), &*rig.log, &*rig.clock).await
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_for_a_busy_cluster_is_rejected_and_can_be_found_later() {
    let rig = Rig::new(quick_world(81));
    run_init(&rig).await;
    rig.append(request("m6i.xlarge").into(), 1).await;
    rig.append(PauseRequested::default().into(), 2).await;
    let (worker, _stop) = rig.spawn(0);
    rig.until("UpdatePaused", 1).await;

    let started = rig.clock.now();
    let failure = start(&rig, &["--target-type", "m6i.2xlarge"]).await.unwrap_err();
    assert!(rig.clock.now().since(started) < Duration::from_secs(5), "`start` returns as soon as the worker responds");

    let message = failure.to_string();
    assert_eq!(failure.exit(), Exit::Refused);
    assert!(message.contains("clusterBusy"), "{message}");
    assert!(message.contains(&format!("--supersede {}", rig.update)), "{message}");

    // It is listed among the refused requests of its own cluster only.
    let clusters = [ClusterName::from("prod")];
    let rejected_of = async |clusters: &[_]| {
        let mut requests = RejectedRequests::new(clusters.to_vec(), 5);
        requests.refresh(&*rig.log, &*rig.clock, |_| ()).await.unwrap();
        requests.rejected
    };
    let requests = rejected_of(&clusters).await;
    let [rejected] = requests.as_slice() else { panic!("{requests:?}") };
    assert!(message.contains(&rejected.update.to_string()));
    assert!(matches!(rejected.state().end, Some(End::Rejected(_))));
    assert!(rejected_of(&["test".into()]).await.is_empty());

    // The id can be omitted while only one update runs, and abbreviated while the prefix is unique.
    let find = async |prefix: Option<String>| {
        let named = UpdateArgs { id: prefix.map(TypedId::Prefix), cluster: None };
        let config = config();
        let selection = Selection::new(named, Client::new(&config, &*rig.log, &*rig.clock)).await.unwrap();
        selection.update_to_control(ShortId::TheOnly).await.map_err(|e| e.to_string())
    };
    assert_eq!(find(None).await, Ok(rig.update));
    for update in [rig.update, rejected.update] {
        assert_eq!(find(Some(update.to_string()[..20].to_owned())).await, Ok(update));
    }

    // With a second update that has the same prefix, both ways are ambiguous.
    worker.abort();
    let other = Rig { update: UpdateId(Uuid::from_u128(rig.update.0.as_u128() + 1)), ..rig.share() };
    other.append(UpdateRequested { supersedes: Some(rig.update), ..request("m6i.2xlarge") }.into(), 3).await;
    esdb_rollout::store::index::list(&*rig.log, other.update, None).await.unwrap();
    for named in [Some(rig.update.to_string()[..8].to_owned()), None] {
        let message = find(named).await.unwrap_err();
        assert!([&rig, &other].iter().all(|rig| message.contains(&rig.update.to_string())), "{message}");
    }

    assert!(find(Some("none".to_owned())).await.unwrap_err().contains("starts with none"));
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_missing_worker_is_reported_with_its_cause() {
    let rig = Rig::new(quick_world(82));
    let prod = ClusterName::from("prod");
    let why =
        async || missing_worker(&*rig.log, &*rig.clock, &prod, |_| ()).await.map(|reason| (reason.code, reason.found));
    assert_eq!(why().await.unwrap().0, "storeNotInitialised");

    run_init(&rig).await;
    assert_eq!(why().await.unwrap().0, "noWorker");

    let started = rig.clock.now();
    assert_eq!(start(&rig, &["--target-type", "m6i.xlarge"]).await.unwrap(), Exit::Completed);
    assert!(
        rig.clock.now().since(started) >= Duration::from_secs(10),
        "`start` waits in case a worker is about to respond"
    );

    // This worker serves only another cluster.
    let mut worker = rig.worker(1);
    let handle = worker.clusters[&prod].clone();
    worker.clusters = Arc::new(BTreeMap::from([("test".into(), handle)]));
    worker.writer.worker = "w2".into();
    let (_stop, stopped) = watch::channel(esdb_rollout::worker::Stop::No);
    tokio::spawn(worker.run(StartPoint::Checkpoint, stopped));
    let (code, found) = why().await.unwrap();
    assert_eq!(code, "noWorker", "{found}");
    assert!(found.contains("w2"), "{found}");

    let (_worker, _stop) = rig.spawn(0);
    assert_eq!(why().await, None);
}

/// Any client can append a request, so the worker tolerates loose formatting.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_request_from_another_client_is_normalized() {
    let rig = Rig::new(quick_world(83));
    let append = async |n: u128, data: serde_json::Value| {
        let rig = Rig { update: UpdateId(Uuid::from_u128(n)), ..rig.share() };
        let event = esdb_rollout::ports::NewEvent {
            id: Uuid::from_u128(n),
            event_type: "UpdateRequested".into(),
            data,
            metadata: json!({}),
        };
        while rig.log.append(&rig.update.stream(), Expected::NoStream, vec![event.clone()]).await.is_err() {}
        rig.until_end(Duration::from_secs(3600)).await
    };

    let (_worker, _stop) = rig.spawn(0);
    let typed =
        json!({ "cluster": " prod ", "targetInstanceType": "M6I.XLARGE", "dwellSeconds": "1", "nodes": "esdb-4" });
    append(1, typed).await.assert_completed();
    assert_eq!(rig.world.with(|w| w.instance_type(3).to_owned()), "m6i.xlarge");

    let stream =
        append(2, json!({ "cluster": "prod", "targetInstanceType": "m6i.large", "dwellSeconds": "soon" })).await;
    let rejected = stream.expect_rejected();
    assert!(rejected.reasons[0].found.contains("`dwellSeconds` is \"soon\": expected a number"), "{rejected:?}");
}
