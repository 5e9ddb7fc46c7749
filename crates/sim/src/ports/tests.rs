//! Tests of the in-process ports.

use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::{NODE_TIMEOUT, SimPorts};
use crate::model::{Fault, NodeIx, WorldConfig};
use crate::world::tests::config;
use crate::world::{SimWorld, World};
use esdb_rollout_core::domain::ids::{Address, InstanceId, InstanceType, Revision, StreamName};
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_core::ports::{
    AppendError, CallClass, Expected, Feed, NewEvent, NodeError, ReadError, StartFrom, StoreProbe, Wanted,
};

fn ports(config: WorldConfig) -> SimPorts {
    let seed = config.seed;
    SimPorts::new(SimWorld::new(World::new(config)), seed)
}

fn new_event(n: u64) -> NewEvent {
    let id = Uuid::from_u128(u128::from(n) + 1);
    NewEvent { id, event_type: "counted".into(), data: json!({ "n": n }), metadata: json!({}) }
}

#[tokio::test(start_paused = true)]
async fn writer_and_subscriber_survive_a_resignation_and_a_kill() {
    let ports = ports(config(11));
    let log = ports.event_log();
    let stream = StreamName::from("clusterUpdate-1");
    let mut feed = log.subscribe(StartFrom::Beginning, &["clusterUpdate-"]).await;

    // Append 100 events, during which the leader resigns and its successor is killed.
    let mut expected = Expected::NoStream;
    for n in 0..100 {
        if n == 30 {
            let leader = ports.world.with(|w| w.leader().expect("the cluster is stable"));
            let address = ports.world.with(|w| w.address(leader).clone());
            ports.cluster_admin().set_priority(&address, -1).await.expect("the node responds");
            ports.cluster_admin().resign(&address).await.expect("the node responds");
        }
        if n == 60 {
            ports.world.with(|w| w.leader().into_iter().for_each(|l| w.kill(l)));
        }

        // An append may fail during an election, and is then repeated.
        let mut appended = log.append(&stream, expected, vec![new_event(n)]).await;
        for _ in 0..5 {
            if !matches!(appended, Err(AppendError::Unavailable { .. } | AppendError::Unknown { .. })) {
                break;
            }
            appended = log.append(&stream, expected, vec![new_event(n)]).await;
        }

        let last = appended.expect("the append eventually succeeds").last;
        assert_eq!(last, Revision(n));
        expected = Expected::Exact(last);
    }

    // The stream has each event once, and rejects an outdated revision.
    assert_eq!(
        log.append(&stream, Expected::Exact(Revision(5)), vec![new_event(1000)]).await,
        Err(AppendError::Conflict { stream: stream.clone() })
    );
    let read = log.read(&stream, Revision(10), 1000).await.expect("readable");
    assert_eq!(read.iter().map(|e| e.revision.0).collect::<Vec<_>>(), (10..100).collect::<Vec<_>>());
    assert_eq!(log.read_last(&stream).await.expect("readable").expect("an event").data, json!({ "n": 99 }));

    // The subscriber receives them all.
    let mut next = 0;
    let mut caught_up = false;
    while next < 100 {
        let message = timeout(Duration::from_secs(60), feed.recv()).await.expect("a message arrives");
        match message.expect("the feed stays open") {
            Feed::Event(event) => {
                assert_eq!(event.revision, Revision(next), "each event once, in order");
                next += 1;
            }
            Feed::CaughtUp => caught_up = true,
            // Whether the subscription reconnects depends on the node it used. No event is lost in either case.
            Feed::Looked(_) | Feed::Reconnecting(_) => {}
        }
    }
    assert!(caught_up);

    // A backward read starts at the end of the log.
    let (newest, scanned) = log.read_back(&["clusterUpdate-"], 3, 50).await.expect("readable");
    assert_eq!(newest.len(), 3);
    assert_eq!(scanned, 3);
    assert_eq!(log.end_of_log().await.expect("readable"), newest[0].position);

    // A maximum count is written once, and hides the older events.
    assert_eq!(log.set_max_count(&stream, 10).await, Ok(true));
    assert_eq!(log.set_max_count(&stream, 10).await, Ok(false));
    assert_eq!(log.read(&stream, Revision(0), 1000).await.expect("readable").len(), 10);

    // The killed voter returns, and every voter has the ten visible events.
    sleep(Duration::from_secs(15)).await;
    let everywhere = log.read_everywhere(&stream).await;
    let event_counts: Vec<usize> = everywhere.iter().map(|copy| copy.events.len()).collect();
    assert_eq!(event_counts, [10, 10, 10]);
    assert_eq!(log.probe().await, StoreProbe { voters: 3, answered: 3, leader_reported: true });
}

/// Polls every node, appends periodically and resigns the leader once. Returns a timestamped trace of all responses.
async fn run(seed: u64, polls: u32) -> String {
    let ports = ports(WorldConfig { load_bytes_per_second: 8_000_000, ..config(seed) });
    let log = ports.event_log();
    let admin = ports.cluster_admin();
    let stream = StreamName::from("s-1");
    let mut feed = log.subscribe(StartFrom::Beginning, &["s-"]).await;
    let started = Instant::now();
    let mut trace = String::new();

    for poll in 0..polls {
        sleep(Duration::from_millis(500)).await;
        let nodes: Vec<Address> = ports.world.with(|w| (0..4).map(|n| w.address(n).clone()).collect());
        for node in &nodes {
            if poll == 20 {
                admin.resign(node).await.expect("the node responds");
            }
            trace += &format!("{:?} {:?}\n", started.elapsed(), admin.gossip(node).await);
        }

        if poll % 10 == 0 {
            let appended = u64::from(poll / 10);
            let expected = Expected::after(appended.checked_sub(1).map(Revision));
            trace += &format!("{:?}\n", log.append(&stream, expected, vec![new_event(u64::from(poll))]).await);
        }

        while let Ok(event) = feed.try_recv() {
            trace += &format!("{:?} {event:?}\n", started.elapsed());
        }
    }
    trace
}

#[test]
fn same_seed_gives_the_same_responses_and_timing() {
    let trace = |seed| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
        runtime.block_on(run(seed, 60))
    };
    assert!(trace(5) == trace(5), "the same seed gave different traces");
    assert!(trace(5) != trace(6), "different seeds gave the same trace");
}

#[tokio::test(start_paused = true)]
async fn calls_fail_within_the_timeout_without_a_quorum() {
    let ports = ports(config(12));
    let log = ports.event_log();
    let stream = StreamName::from("s");
    sleep(Duration::from_secs(1)).await;

    // Both followers shut down.
    let leader = ports.world.with(|w| w.leader().expect("the cluster is stable"));
    let others: Vec<NodeIx> = (0..3).filter(|n| *n != leader).collect();
    ports.world.with(|w| others.iter().for_each(|n| w.shutdown(*n)));
    sleep(Duration::from_secs(1)).await;

    // The leader still accepts the first append, but cannot commit it.
    let started = Instant::now();
    assert!(matches!(
        log.append(&stream, Expected::NoStream, vec![new_event(0)]).await,
        Err(AppendError::Unknown { .. })
    ));
    assert!(started.elapsed() <= Duration::from_millis(5100), "{:?}", started.elapsed());

    // After that, the store is unavailable.
    assert!(matches!(
        log.append(&stream, Expected::NoStream, vec![new_event(0)]).await,
        Err(AppendError::Unavailable { .. })
    ));
    assert!(matches!(log.read(&stream, Revision(0), 1).await, Err(ReadError::Unavailable { .. })));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(log.probe().await, StoreProbe { voters: 3, answered: 1, leader_reported: false });

    // A node that is shut down refuses the connection, and a frozen one does not respond.
    let address = ports.world.with(|w| w.address(others[0]).clone());
    assert_eq!(ports.cluster_admin().gossip(&address).await, Err(NodeError::Refused { node: address }));
    ports.world.with(|w| w.freeze(leader));
    let address = ports.world.with(|w| w.address(leader).clone());
    let started = Instant::now();
    assert!(matches!(ports.cluster_admin().live(&address).await, Err(NodeError::TimedOut { .. })));
    assert!(started.elapsed() >= NODE_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn an_instance_is_stopped_changed_and_started() {
    let code = "InsufficientInstanceCapacity".to_owned();
    let faults = vec![Fault::StartFails { instance_type: "m6i.xlarge".into(), code, times: 1 }];
    let ports = ports(WorldConfig { faults, ..config(13) });
    let fleet = ports.fleet();

    let by_tag = Wanted::Tag { key: "Name".into(), values: vec!["node-4".into()] };
    let tagged = fleet.find(&by_tag).await.expect("EC2 responds");
    let id = tagged[0].id.clone();

    // The type changes only once the instance is stopped.
    let to = InstanceType::from("m6i.xlarge");
    assert_eq!(fleet.modify_type(&id, &to).await.expect_err("the instance is running").class, CallClass::Wait);
    fleet.stop(&id).await.expect("the instance is running");
    sleep(Duration::from_secs(46)).await;
    fleet.modify_type(&id, &to).await.expect("the instance is stopped");

    // The first start lacks capacity.
    assert_eq!(fleet.start(&id).await.expect_err("no capacity").class, CallClass::Capacity);
    fleet.start(&id).await.expect("capacity is back");
    sleep(Duration::from_secs(26)).await;

    // A description omits an unknown instance.
    let described = fleet.describe(&[id, InstanceId::from("i-00000000")]).await.expect("EC2 responds");
    assert_eq!(described.len(), 1);
    assert_eq!(described[0].state, InstanceState::Running);
    assert_eq!(described[0].instance_type, to);

    let info = fleet.type_info(&InstanceType::from("m7g.large")).await.expect("EC2 responds").expect("offered");
    assert_eq!(info.architectures, ["arm64"]);
    assert_eq!(fleet.type_info(&InstanceType::from("no.such")).await, Ok(None));

    // The node boots and serves again.
    sleep(Duration::from_secs(30)).await;
    let admin = ports.cluster_admin();
    let node = Address::new("10.0.0.4", 2113);
    assert_eq!(admin.live(&node).await, Ok(true));
    assert_eq!(admin.cluster_size(&node).await, Ok(Some(3)));
}
