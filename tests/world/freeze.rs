//! Change freezes: a frozen cluster blocks updates before their next node, and reports why.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout::cli::freeze::{FreezeArgs, ThawArgs, freeze, thaw};
use esdb_rollout::cli::{ByAndWhy, Client, capture_output};
use esdb_rollout::config::Config;
use esdb_rollout::event::{Event, RollbackRequested};
use esdb_rollout::exit::Exit;
use esdb_rollout::ports::{Expected, NewEvent};
use esdb_rollout::store::streams::freeze_stream;
use esdb_rollout::worker::{CLUSTER_FROZEN, Stop, frozen};
use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::{Rig, Snapshot, quick_world, request};
use serde_json::{Value, json};
use uuid::Uuid;

const TARGET: &str = "m6i.xlarge";
const LIMIT: Duration = Duration::from_secs(8 * 3600);

fn config() -> Config {
    Config::parse("x.toml".as_ref(), "[clusters.prod]\nseeds = [\"10.0.1.1:2113\"]\n").unwrap()
}

fn ann(why: &str) -> ByAndWhy {
    ByAndWhy { by: Some("ann".into()), why: Some(why.into()) }
}

async fn freeze_until(rig: &Rig, until: &str) -> Result<Exit, String> {
    capture_output();
    let args = FreezeArgs { cluster: None, until: until.parse().unwrap(), asked: ann("sales") };
    freeze(args, Client::new(&config(), &*rig.log, &*rig.clock)).await.map_err(|e| e.to_string())
}

/// The details of the delays that a freeze caused.
fn freeze_delays(stream: &Snapshot) -> Vec<String> {
    let delays = stream.events().filter_map(|event| match event {
        Event::StepDelayed(delayed) if delayed.reason == "frozen" => Some(delayed.detail.clone()),
        _ => None,
    });
    delays.collect()
}

/// The times in this test assume that the simulated clock starts at midnight on 1 January 2026.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn an_update_waits_for_the_freeze_to_end_and_continues_automatically() {
    let rig = Rig::new(quick_world(51));
    assert!(freeze_until(&rig, "2025-12-31T00:00:00Z").await.unwrap_err().contains("is in the past"));

    freeze_until(&rig, "2026-01-01T02:00:00Z").await.unwrap();
    rig.append(request(TARGET).into(), 1).await;
    let (worker, stop) = rig.spawn(0);
    rig.until("StepDelayed", 1).await;

    // A new end time is recorded as a second delay.
    freeze_until(&rig, "2026-01-01T03:00:00Z").await.unwrap();
    tokio::time::sleep(Duration::from_secs(2 * 3600 + 1800)).await;

    let waiting = rig.read().await;
    let delays = freeze_delays(&waiting);
    assert_eq!(waiting.count("NodeSelected"), 0, "{delays:?}");
    assert_eq!(delays.len(), 2, "{delays:?}");
    for part in ["ann", "prod", "until Thu 1 Jan 03:00 (UTC)", "sales"] {
        assert!(delays[1].contains(part), "{delays:?}");
    }

    let stream = rig.until_end(LIMIT).await.assert_completed();
    assert!(stream.state().parked.is_none(), "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_freeze_lets_the_current_node_finish_and_does_not_block_a_rollback() {
    let rig = Rig::new(quick_world(52));
    rig.append(request(TARGET).into(), 1).await;
    let (worker, stop) = rig.spawn(0);

    rig.until("InstanceStopped", 1).await;
    freeze_until(&rig, "2026-01-02T00:00:00Z").await.unwrap();
    rig.until("StepDelayed", 1).await;
    let stream = rig.read().await;
    assert_eq!(stream.count("NodeSelected"), 1, "{stream}");
    assert_eq!(stream.count("NodeUpdated"), 1, "{stream}");

    rig.append(RollbackRequested::default().into(), 2).await;
    let stream = rig.until_end(Duration::from_secs(3600)).await;
    stream.expect_cancelled();
    assert_eq!(rig.world.with(|w| w.instance_type(3).to_owned()), "m6i.large", "{stream}");

    stop.send(Stop::AtSafePoint).unwrap();
    worker.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_unreadable_freeze_lasts_until_it_is_thawed() {
    capture_output();
    let rig = Rig::new(quick_world(53));
    let prod = "prod".into();
    let typed = NewEvent {
        id: Uuid::from_u128(1),
        event_type: CLUSTER_FROZEN.into(),
        data: json!({ "until": "Monday" }),
        metadata: Value::Null,
    };
    rig.log.append(&freeze_stream(&prod), Expected::NoStream, vec![typed]).await.unwrap();

    let now = rig.clock.wall();
    let held = frozen(&*rig.log, &prod, now).await.unwrap().unwrap();
    assert!(held.told(&prod, now).contains("cannot decode the last event"), "{}", held.told(&prod, now));

    let args = ThawArgs { cluster: Some("PROD".into()), asked: ann("typed by hand") };
    thaw(args, Client::new(&config(), &*rig.log, &*rig.clock)).await.unwrap();
    assert_eq!(frozen(&*rig.log, &prod, now).await.unwrap(), None);

    rig.run_to_end(request(TARGET), LIMIT).await.assert_completed();
}

/// Denies reads of the streams that have this prefix.
struct Unreadable(&'static str);

#[async_trait]
impl Tap for Unreadable {
    fn denies(&self, kind: Kind, stream: &str) -> bool {
        kind == Kind::Read && stream.starts_with(self.0)
    }
}

/// Freezes `prod` with this configuration, and thaws it again. Returns the refusal, if there is one.
async fn refusal(rig: &Rig, config: &Config) -> Option<String> {
    capture_output();
    let log = &*rig.log;
    let clock = &*rig.clock;
    let until = "2026-02-01T00:00:00Z".parse().unwrap();
    let result =
        freeze(FreezeArgs { cluster: Some("prod".into()), until, asked: ann("x") }, Client::new(config, log, clock))
            .await;
    assert_eq!(frozen(log, &"prod".into(), clock.wall()).await.unwrap().is_some(), result.is_ok());

    thaw(ThawArgs { cluster: Some("prod".into()), asked: ann("x") }, Client::new(config, log, clock)).await.unwrap();
    result.err().map(|failure| failure.to_string())
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_freeze_is_refused_only_if_nothing_knows_the_cluster() {
    let staging = Config::parse("x.toml".as_ref(), "[clusters.staging]\nseeds = [\"10.0.1.1:2113\"]\n").unwrap();
    let rig = Rig::new(quick_world(54));
    let refused = refusal(&rig, &staging).await.expect("a refusal");
    assert!(refused.contains("staging"), "{refused}");
    assert!(refused.contains("--config"), "{refused}");
    assert_eq!(refusal(&rig, &Config::default()).await, None, "no cluster is configured");

    // A stream that cannot be read might know the cluster.
    for prefix in ["updateWorkerCheckpoint", "updatedCluster-"] {
        assert_eq!(refusal(&tapped(&rig, Arc::new(Unreadable(prefix))), &staging).await, None, "{prefix}");
    }

    let _worker = rig.spawn(0);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(refusal(&rig, &staging).await, None, "a heartbeat has the name");

    let rig = Rig::new(quick_world(55));
    let data = json!({ "update": rig.update });
    let admitted = NewEvent { id: rig.update.0, event_type: "UpdateAdmitted".into(), data, metadata: Value::Null };
    rig.log.append(&"updatedCluster-prod".into(), Expected::NoStream, vec![admitted]).await.unwrap();
    assert_eq!(refusal(&rig, &staging).await, None, "an admission has the name");
}
