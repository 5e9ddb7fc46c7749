//! What a distant machine measures and reports. `tests/program/distance.rs` has its connections.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use esdb_rollout::cli::Client;
use esdb_rollout::cli::heard::observe;
use esdb_rollout::codec::encode_command;
use esdb_rollout::config::Config;
use esdb_rollout::domain::ids::UpdateId;
use esdb_rollout::ports::{Expected, NewEvent};
use esdb_rollout::sim::model::WorldConfig;
use esdb_rollout::views::trouble::{LiveObservations, UpdateStatus};
use esdb_rollout_core::update::History;
use esdb_rollout_rig::tap::{Kind, Tap, tapped};
use esdb_rollout_rig::users::OPERATOR;
use esdb_rollout_rig::{Rig, quick_world, request};
use esdb_rollout_store::protection::{StoreTerms, protect};
use esdb_rollout_store::reads::read_history;
use esdb_rollout_store::requests::submit;
use esdb_rollout_views::status::Status;
use esdb_rollout_worker::{ClusterHandle, ClusterPoller};
use serde_json::json;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// Each call takes as many round trips as with TLS.
struct Network {
    round_trip: Duration,
    /// The host of a node whose responses never arrive.
    lost_host: Option<String>,
    created: Instant,
}

#[async_trait]
impl Tap for Network {
    async fn before(&self, kind: Kind, to: &str) -> usize {
        if self.lost_host.as_deref() == Some(to) {
            sleep(HOUR).await;
        } else {
            let round_trips = if kind == Kind::Node { 3 } else { 2 };
            sleep(self.round_trip * round_trips).await;
        }
        0
    }

    fn connect_time(&self) -> Option<Duration> {
        // It is known only once a connection has had the time to open.
        let connect_time = 2 * self.round_trip;
        if self.created.elapsed() >= connect_time { Some(connect_time) } else { None }
    }

    fn has_no_way_to_the_leader(&self) -> bool {
        self.lost_host.is_some()
    }
}

const HOUR: Duration = Duration::from_secs(3600);

/// The same world, at a round trip of this many milliseconds. The responses of `lost_node` never arrive.
fn far(rig: &Rig, milliseconds: u64, lost_node: Option<usize>) -> Rig {
    let lost_host = lost_node.map(|n| rig.world.with(|w| w.config().addresses[n].host.clone()));
    tapped(
        rig,
        Arc::new(Network { round_trip: Duration::from_millis(milliseconds), lost_host, created: Instant::now() }),
    )
}

fn handle(rig: &Rig) -> ClusterHandle {
    rig.worker(0).clusters.values().next().unwrap().clone()
}

async fn status(rig: &Rig) -> Status {
    let mut poller = ClusterPoller::of_handle(&handle(rig));
    Status::of(&"prod".into(), Some(poller.poll(&[], &*rig.clock).await), &History::default(), rig.clock.wall())
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_poll_waits_for_distant_nodes_but_not_for_a_frozen_one() {
    let rig = Rig::new(quick_world(901));
    let healthy = status(&far(&rig, 500, None)).await;
    assert!(healthy.leader.is_some(), "{healthy}");
    assert!(healthy.notices.is_empty(), "{healthy}");

    let too_far = status(&far(&rig, 1500, None)).await.to_string();
    assert!(too_far.contains("every request timed out"), "{too_far}");

    let started = Instant::now();
    let frozen = status(&far(&rig, 1, Some(3))).await;
    assert_eq!(frozen.notices.len(), 1, "{frozen}");
    assert!(started.elapsed() < Duration::from_millis(1250), "{frozen}");

    rig.world.with(|w| (0..w.node_count()).for_each(|n| w.freeze(n)));
    let started = Instant::now();
    let all = status(&far(&rig, 1, None)).await.to_string();
    assert!(all.contains("timed out"), "{all}");
    assert!(started.elapsed() < Duration::from_millis(1250), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_cluster_whose_leader_times_out_is_not_called_leaderless() {
    let rig = Rig::new(quick_world(902));
    let shown = status(&far(&rig, 100, rig.world.with(|w| w.leader()))).await;
    let codes = Vec::from_iter(shown.notices.iter().map(|notice| notice.code.as_str()));
    assert_eq!(codes, ["nodeUnreachable"], "{shown}");
    assert!(!shown.to_string().contains("NO LEADER"), "{shown}");
    assert!(shown.notices[0].message.contains("timed out"), "{shown}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_event_store_whose_leader_times_out_is_not_called_leaderless() {
    let rig = Rig::new(quick_world(902));
    rig.append(request("m6i.xlarge").into(), 1).await;
    let rig = far(&rig, 100, rig.world.with(|w| w.leader()));

    let read = observe(rig.update, Client::new(&Config::default(), &*rig.log, &*rig.clock)).await.unwrap();
    let error = read.require_leader().unwrap_err().to_string();
    assert!(error.contains("no response"), "{error}");
    assert!(!error.contains("no leader"), "{error}");
}

/// Time is virtual, so it counts the calls that wait for one another.
#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_plan_reads_concurrently() {
    let rig = far(&Rig::new(quick_world(903)), 300, None);
    let started = Instant::now();
    let previewed = rig.preview(&handle(&rig), &request("m6i.xlarge"), &[]).await;
    let round_trips = started.elapsed().as_millis() / 300;
    assert!(previewed.assessment.missing.is_empty(), "{:?}", previewed.assessment.missing);
    assert!(round_trips <= 50, "{round_trips} round trips");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn few_calls_wait_for_one_another_between_a_request_and_its_lease() {
    let near = Rig::new(quick_world(905)).as_user(OPERATOR);
    let rig = far(&near, 150, None);
    let calls_since = |started: Instant| started.elapsed().as_millis() / 300;
    let _worker = rig.spawn(0);
    sleep(Duration::from_secs(90)).await;

    let started = Instant::now();
    let cluster = "prod".into();
    let terms = StoreTerms { cluster_has_users: true, allows_open_store: false };
    assert_eq!(protect(&*rig.log, &cluster, terms, UpdateId(Uuid::max())).await, Ok(None));
    let event = encode_command(&request("m6i.xlarge").into(), rig.update.0, json!({})).unwrap();
    submit(&*rig.log, rig.update, &cluster, &[event]).await.unwrap();
    let requesters_calls = calls_since(started);

    let listed = Instant::now();
    near.until("WorkerAssigned", 1).await;
    let workers_calls = calls_since(listed);
    assert!(requesters_calls <= 8 && workers_calls <= 12, "{requesters_calls} and {workers_calls} calls");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn distance_hides_no_slow_canary_and_fails_no_healthy_one() {
    let mut wrong = Vec::new();
    // Under the higher load, each of the canary's writes takes 165 ms longer.
    for (load, expected) in
        [(8.0, ["[canaryFailed]", "and the limit is 7"]), (2.0, ["Completed: ", "including its reconnection"])]
    {
        let rig = Rig::new(WorldConfig { instance_type: "m6i.2xlarge".into(), ..quick_world(904) });
        rig.world.with(|w| w.set_leader_load(load));

        let data = json!({ "cluster": "prod", "targetInstanceType": "m6i.large", "canary": { "seconds": 20 } });
        let event = NewEvent { id: rig.update.0, event_type: "UpdateRequested".into(), data, metadata: json!({}) };
        rig.log.append(&rig.update.stream(), Expected::NoStream, vec![event]).await.unwrap();
        let _worker = far(&rig, 300, None).spawn(0);

        rig.until_end(HOUR).await;
        let history = read_history(&*rig.log, rig.update, rig.clock.now()).await.unwrap();
        let shown =
            UpdateStatus::in_history(rig.update, &history, &LiveObservations::default(), rig.clock.wall()).to_string();
        if !expected.iter().all(|part| shown.contains(part)) {
            wrong.push(shown);
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
