//! Tests of the event store adapter over real gRPC, against the simulated cluster.

use std::time::Duration;

use esdb_rollout::domain::ids::{Revision, StreamName};
use esdb_rollout::esdb::{EventStoreLog, StoreConfig};
use esdb_rollout::ports::{AppendError, EventLog, Expected, Feed, NewEvent, ReadError, StartFrom};
use esdb_rollout::sim::model::{ExpectedRevision, NodeIx, WorldConfig, Write};
use esdb_rollout::sim::wire::{WireCluster, serve};
use esdb_rollout::sim::world::{SimWorld, World};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::support::free_addresses;

/// The maximum duration of a call: the adapter's 5 s timeout, plus slack for a busy machine.
const BUDGET: Duration = Duration::from_millis(5800);

struct Store {
    log: EventStoreLog,
    world: SimWorld,
    _wire: WireCluster,
}

async fn store() -> Store {
    let nodes = 4;
    let addresses = free_addresses(nodes);

    let world = SimWorld::new(World::new(WorldConfig {
        seed: 7,
        voters: 3,
        replicas: 1,
        names: (0..nodes).map(|n| format!("n{n}")).collect(),
        version: "26.0.3".into(),
        instance_type: "m6i.large".into(),
        offered_types: vec![("m6i.large".into(), "x86_64".into())],
        ec2_stop: Duration::from_secs(1),
        ec2_start: Duration::from_secs(1),
        boot: Duration::from_secs(1),
        catch_up_bytes_per_second: 10_000_000,
        load_bytes_per_second: 0,
        initial_log_bytes: 10_000,
        faults: vec![],
        addresses: addresses.clone(),
    }));

    let wire = serve(world.clone(), None).await.unwrap();
    let hosts: Vec<String> = addresses.iter().take(3).map(ToString::to_string).collect();
    let connection = format!("esdb://{}?tls=false", hosts.join(","));
    let log = EventStoreLog::new(StoreConfig { connection, ..StoreConfig::default() }).unwrap();
    let store = Store { log, world, _wire: wire };

    store.until("a leader", |w| w.leader().is_some()).await;
    store
}

impl Store {
    async fn until(&self, what: &str, mut condition: impl FnMut(&mut World) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !self.world.with(&mut condition) {
            assert!(Instant::now() < deadline, "no {what} within a minute");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    fn leader(&self) -> NodeIx {
        self.world.with(|w| w.leader()).unwrap()
    }

    /// Appends until it succeeds, as the worker does.
    async fn persist(&self, stream: &StreamName, expected: Expected, event: NewEvent) -> Revision {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            match self.log.append(stream, expected, vec![event.clone()]).await {
                Ok(appended) => return appended.last,
                Err(AppendError::Unknown { .. } | AppendError::Unavailable { .. }) => {}
                Err(e @ (AppendError::Conflict { .. } | AppendError::Denied { .. } | AppendError::Refused { .. })) => {
                    panic!("{e}")
                }
            }
            assert!(Instant::now() < deadline, "not appended within a minute");
        }
    }
}

fn event(n: u128) -> NewEvent {
    NewEvent {
        id: Uuid::from_u128(n),
        event_type: "Tested".into(),
        data: json!({"n": n as u64}),
        metadata: json!({"by": "test"}),
    }
}

fn stream(name: &str) -> StreamName {
    StreamName::from(name)
}

fn after(n: u64) -> Expected {
    Expected::Exact(Revision(n))
}

/// Returns the number in the next event, skipping all other subscription messages.
async fn next_event(feed: &mut mpsc::Receiver<Feed>) -> u64 {
    loop {
        match timeout(Duration::from_secs(45), feed.recv())
            .await
            .expect("a message arrives")
            .expect("the feed stays open")
        {
            Feed::Event(event) => return event.data["n"].as_u64().unwrap(),
            Feed::CaughtUp | Feed::Looked(_) | Feed::Reconnecting(_) => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_and_reads() {
    let store = store().await;
    let log = &store.log;
    let s = stream("clusterUpdate-a");
    assert_eq!(log.read(&s, Revision(0), 10).await.unwrap(), [], "a missing stream is empty");
    assert_eq!(log.read_last(&s).await.unwrap(), None);

    assert_eq!(log.append(&s, Expected::NoStream, vec![event(1), event(2)]).await.unwrap().last, Revision(1));
    assert_eq!(log.append(&s, after(1), vec![event(3)]).await.unwrap().last, Revision(2));
    assert_eq!(
        log.append(&s, after(1), vec![event(3)]).await.unwrap().last,
        Revision(2),
        "a repeated append is idempotent"
    );

    // Another event at a revision that is taken is a conflict.
    assert_eq!(log.append(&s, after(1), vec![event(4)]).await, Err(AppendError::Conflict { stream: s.clone() }));
    assert_eq!(
        log.append(&s, Expected::NoStream, vec![event(4)]).await,
        Err(AppendError::Conflict { stream: s.clone() })
    );

    // An append is refused if it is empty, too large, or has more JSON values than a reader accepts.
    assert!(matches!(log.append(&s, after(2), vec![]).await, Err(AppendError::Refused { .. })));
    let mut large = event(9);
    large.data = Value::String("x".repeat(2_000_000));
    assert!(matches!(log.append(&s, after(2), vec![large]).await, Err(AppendError::Refused { .. })));
    let unreadable = NewEvent { data: json!(vec![0; 10_001]), ..event(9) };
    assert!(matches!(log.append(&s, after(2), vec![unreadable]).await, Err(AppendError::Refused { .. })));

    // Only the three accepted events are stored.
    let all = log.read(&s, Revision(0), 100).await.unwrap();
    let revisions_and_ids: Vec<(u64, Uuid)> = all.iter().map(|e| (e.revision.0, e.id)).collect();
    assert_eq!(revisions_and_ids, [(0, event(1).id), (1, event(2).id), (2, event(3).id)]);
    assert_eq!(all[0].data, event(1).data);
    assert_eq!(all[0].metadata, event(1).metadata);
    assert!(all[0].is_json);
    assert_eq!(all[0].event_type.as_str(), "Tested");
    assert_eq!(all[0].stream, s);
    assert_eq!(log.read(&s, Revision(1), 1).await.unwrap(), all[1..2]);
    assert_eq!(log.read(&s, Revision(3), 5).await.unwrap(), []);
    assert_eq!(log.read_last(&s).await.unwrap().unwrap().revision, Revision(2));
    assert_eq!(log.read_latest(&s, 2).await.unwrap(), all[1..]);
    assert_eq!(log.read_latest(&s, 5).await.unwrap(), all);

    // `read_back` takes the most events to return, and then the most to scan.
    let end = log.end_of_log().await.unwrap().unwrap();
    let (events, scanned) = log.read_back(&["clusterUpdate-"], 2, 1000).await.unwrap();
    assert_eq!(events.iter().map(|e| e.revision.0).collect::<Vec<_>>(), [2, 1]);
    assert_eq!(scanned, 2);

    // A stream read may omit positions, but a read of the global log always has them.
    assert_eq!(events[0].position, Some(end), "the log ends with the last append");

    let (events, scanned) = log.read_back(&["nothing-"], 2, 3).await.unwrap();
    assert_eq!(events.len(), 0);
    assert_eq!(scanned, 3);
}

/// Other applications' events can be megabytes each. The read returns what it scanned before the timeout, not an error.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(feature = "skip-long-tests", ignore = "long; run with cargo test")]
async fn read_back_ends_in_time_where_events_are_large() {
    let store = store().await;
    let s = stream("large");
    let large = |n| NewEvent { data: json!({ "n": "x".repeat(900_000) }), ..event(n) };
    for n in 0..60 {
        let expected = if n == 0 { Expected::NoStream } else { after(n - 1) };
        store.log.append(&s, expected, vec![large(n.into())]).await.unwrap();
    }

    let (events, scanned) = store.log.read_back(&["clusterUpdate-"], 50_000, 50_000).await.unwrap();
    assert!(events.is_empty(), "{scanned} events");
    assert!(scanned >= 9, "{scanned} events");
}

#[tokio::test(flavor = "multi_thread")]
async fn read_back_spans_pages() {
    let store = store().await;
    let log = &store.log;
    let s = stream("busy");
    log.append(&stream("clusterUpdate-old"), Expected::NoStream, vec![event(1)]).await.unwrap();
    let many: Vec<NewEvent> = (0..1200).map(|n| event(1000 + n)).collect();
    log.append(&s, Expected::NoStream, many).await.unwrap();

    // The old event is behind 1200 others, so only a scan of more than that finds it.
    let (events, scanned) = log.read_back(&["clusterUpdate-"], 1, 10_000).await.unwrap();
    assert_eq!(events.len(), 1);
    assert_eq!(scanned, 1201);

    let (events, scanned) = log.read_back(&["clusterUpdate-"], 1, 1100).await.unwrap();
    assert_eq!(events.len(), 0);
    assert_eq!(scanned, 1100);

    let (events, _) = log.read_back(&["busy"], 2000, 10_000).await.unwrap();
    assert!(events.iter().map(|e| e.revision.0).eq((0..1200).rev()), "no event twice, none left out");
}

#[tokio::test(flavor = "multi_thread")]
async fn setting_max_count_preserves_other_metadata() {
    let store = store().await;
    let log = &store.log;
    let s = stream("updateWorker-w");
    let meta = stream("$$updateWorker-w");

    // The call returns whether it changed the metadata.
    assert!(log.set_max_count(&s, 1).await.unwrap());
    assert!(!log.set_max_count(&s, 1).await.unwrap());

    let other = NewEvent {
        id: Uuid::from_u128(5),
        event_type: "$metadata".into(),
        data: json!({"$maxAge": 9, "mine": {"a": 1}}),
        metadata: Value::Null,
    };
    log.append(&meta, after(0), vec![other]).await.unwrap();
    assert!(log.set_max_count(&s, 3).await.unwrap());

    let last = log.read_last(&meta).await.unwrap().unwrap();
    assert_eq!(last.data, json!({"$maxAge": 9, "mine": {"a": 1}, "$maxCount": 3}));
    assert_eq!(last.revision, Revision(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn subscription_has_no_gaps_or_duplicates_across_leader_changes() {
    let store = store().await;
    let s = stream("clusterUpdate-a");
    store.log.append(&stream("other"), Expected::NoStream, vec![event(99)]).await.unwrap();
    store.log.append(&s, Expected::NoStream, vec![event(0)]).await.unwrap();

    let mut feed = store.log.subscribe(StartFrom::Beginning, &["clusterUpdate-", "updatedCluster-"]).await;
    assert_eq!(next_event(&mut feed).await, 0);
    assert_eq!(timeout(Duration::from_secs(5), feed.recv()).await.unwrap(), Some(Feed::CaughtUp));

    // The leader resigns before the second append, and is killed before the fourth.
    for n in 1..=6u64 {
        let leader = store.leader();
        match n {
            2 => store.world.with(|w| w.resign(leader)),
            4 => store.world.with(|w| w.kill(leader)),
            _ => {}
        }
        let at = store.persist(&s, after(n - 1), event(n.into())).await;
        assert_eq!(at, Revision(n));
        store.until("a leader", |w| w.leader().is_some()).await;
    }

    for n in 1..=6 {
        assert_eq!(next_event(&mut feed).await, n);
    }

    // A second subscription starts at the end of the log.
    let end_of_log = store.log.end_of_log().await.unwrap().unwrap();
    let mut tail = store.log.subscribe(StartFrom::After(end_of_log), &["clusterUpdate-"]).await;

    // The killed leader may still be starting.
    let connected = async {
        loop {
            match tail.recv().await {
                Some(Feed::Reconnecting(_)) => {}
                other => break other,
            }
        }
    };

    assert_eq!(timeout(Duration::from_secs(10), connected).await.unwrap(), Some(Feed::CaughtUp));

    store.persist(&s, after(6), event(7)).await;
    assert_eq!(next_event(&mut tail).await, 7);
    assert_eq!(next_event(&mut feed).await, 7);

    // When no event matches the filter, the subscription still reports checkpoints.
    let other = stream("other");
    let begin = store.log.end_of_log().await.unwrap().unwrap();
    for last in (0..1100).step_by(100) {
        let batch = (1..=100).map(|i| event((1000 + last + i).into())).collect();
        store.log.append(&other, after(last), batch).await.unwrap();
    }

    let end = store.log.end_of_log().await.unwrap().unwrap();
    let checkpoint = loop {
        match timeout(Duration::from_secs(10), tail.recv()).await.unwrap().unwrap() {
            Feed::Looked(at) if at > begin => break at,
            Feed::Looked(_) | Feed::CaughtUp | Feed::Reconnecting(_) => {}
            Feed::Event(event) => panic!("{event:?}"),
        }
    };
    assert!(checkpoint <= end);
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_return_within_the_timeout_during_failover() {
    let store = store().await;
    let s = stream("clusterUpdate-a");
    store.log.append(&s, Expected::NoStream, vec![event(0)]).await.unwrap();

    for (n, fault) in (1u64..).zip(["resigns", "is killed", "freezes"]) {
        let leader = store.leader();
        store.world.with(|w| match fault {
            "resigns" => w.resign(leader),
            "is killed" => w.kill(leader),
            _ => w.freeze(leader),
        });

        let deadline = Instant::now() + Duration::from_secs(40);
        loop {
            let started = Instant::now();
            let result = store.log.append(&s, after(n - 1), vec![event(n.into())]).await;
            assert!(started.elapsed() < BUDGET, "{fault}: {:?}", started.elapsed());
            match result {
                Ok(appended) => break assert_eq!(appended.last, Revision(n)),
                Err(AppendError::Unknown { .. } | AppendError::Unavailable { .. }) => {}
                Err(e) => panic!("the leader {fault}: {e}"),
            }
            assert!(Instant::now() < deadline, "the leader {fault}, and no append since");
        }

        store
            .until("all nodes back", |w| {
                w.unfreeze(leader);
                (0..3).filter(|n| w.live(*n)).count() == 3 && w.leader().is_some()
            })
            .await;
    }

    let all = store.log.read(&s, Revision(0), 100).await.unwrap();
    assert!(all.iter().map(|e| e.data["n"].as_u64().unwrap()).eq(0..4));
}

/// The configured node is a follower, as it is after an update has moved the leadership to another node.
#[tokio::test(flavor = "multi_thread")]
async fn single_address_connection_is_redirected_to_the_leader() {
    let store = store().await;
    let leader = store.leader();
    let follower = store.world.with(|w| w.address((leader + 1) % 3).clone());
    let config = StoreConfig { connection: format!("esdb://{follower}?tls=false"), ..StoreConfig::default() };
    let log = EventStoreLog::new(config).unwrap();

    let s = stream("clusterUpdate-a");
    log.append(&s, Expected::NoStream, vec![event(1)]).await.unwrap();

    let mut feed = log.subscribe(StartFrom::Beginning, &["clusterUpdate-"]).await;
    let first = timeout(Duration::from_secs(10), feed.recv()).await.expect("the subscription reaches the leader");
    assert!(matches!(&first, Some(Feed::Event(event)) if event.data["n"] == 1), "{first:?}");
}

/// The connection string names a single node for discovery, and that node then stops responding.
#[tokio::test(flavor = "multi_thread")]
async fn discovery_node_is_needed_only_for_the_first_connection() {
    let store = store().await;
    let leader = store.leader();
    let named = store.world.with(|w| w.address(leader).clone());
    let config = StoreConfig { connection: format!("esdb+discover://{named}?tls=false"), ..StoreConfig::default() };
    let store = Store { log: EventStoreLog::new(config).unwrap(), ..store };
    let s = stream("clusterUpdate-a");
    store.persist(&s, Expected::NoStream, event(0)).await;

    store.world.with(|w| w.freeze(leader));
    store.until("another leader", |w| w.leader().is_some_and(|now| now != leader)).await;
    assert_eq!(store.persist(&s, after(0), event(1)).await, Revision(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_appends_fail_and_local_reads_work() {
    let store = store().await;
    let s = stream("clusterUpdate-a");
    store.log.append(&s, Expected::NoStream, vec![event(0), event(1)]).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;

    let probe = store.log.probe().await;
    assert_eq!(probe.voters, 3);
    assert_eq!(probe.answered, 3);
    assert!(probe.leader_reported);
    assert_eq!(store.log.read_everywhere(&s).await.len(), 3, "the read-only replica is not read");

    // With two voters down, an append and a read fail in time.
    let leader = store.leader();
    let follower = (0..3).find(|n| *n != leader).unwrap();
    store.world.with(|w| {
        w.shutdown(leader);
        w.shutdown(follower);
    });
    let started = Instant::now();
    let error = store.log.append(&s, after(1), vec![event(2)]).await.unwrap_err();
    assert!(started.elapsed() < BUDGET, "{:?}", started.elapsed());
    assert!(matches!(error, AppendError::Unknown { .. } | AppendError::Unavailable { .. }), "{error}");

    store.until("the end of the last leader", |w| w.leader().is_none()).await;
    tokio::time::sleep(Duration::from_secs(6)).await;
    let started = Instant::now();
    let error = store.log.read(&s, Revision(0), 10).await.unwrap_err();
    assert!(matches!(error, ReadError::Unavailable { .. }), "{error}");
    assert!(started.elapsed() < BUDGET, "{:?}", started.elapsed());

    // The remaining voter still responds to a probe and to local reads.
    let started = Instant::now();
    let probe = store.log.probe().await;
    assert_eq!(probe.voters, 3);
    assert_eq!(probe.answered, 1);
    assert!(!probe.leader_reported);

    let reads = store.log.read_everywhere(&s).await;
    assert!(started.elapsed() < 2 * BUDGET);
    assert_eq!(reads.len(), 1);
    assert_eq!(reads[0].events.iter().map(|e| e.id).collect::<Vec<_>>(), [event(0).id, event(1).id]);

    let missing = store.log.read_everywhere(&stream("missing")).await;
    assert_eq!(missing.len(), 1, "an empty result counts as a response");
    assert_eq!(missing[0].events.len(), 0, "an empty result counts as a response");
}

/// An earlier release listed up to 96 KiB of names for each kind of workload, which it could not read itself.
#[tokio::test(flavor = "multi_thread")]
async fn the_largest_event_of_an_earlier_worker_is_read() {
    use esdb_rollout::sim::model::ProposedEvent;

    let Store { log, world, _wire } = store().await;
    let names: Value = (0..5_000).map(|n| (format!("{n:x}::g"), json!("awaited"))).collect();
    let data = json!({ "workloads": { "projections": { "names": names }, "subscriptions": { "names": names } } });
    let event = ProposedEvent {
        id: Uuid::from_u128(1),
        event_type: "ResignationRequested".into(),
        is_json: true,
        data: data.to_string().into_bytes(),
        metadata: json!({ "incarnation": Uuid::from_u128(2) }).to_string().into_bytes(),
    };

    let leader = world.until(|w| w.leader()).await;
    world.write(leader, true, "s", ExpectedRevision::Any, Write::Append(vec![event])).await;
    let read = log.read_last(&"s".into()).await.unwrap().unwrap();
    assert!(read.is_json);
    assert!(read.data == data);
}

#[tokio::test]
async fn a_stream_whose_metadata_hides_all_its_events_counts_as_absent_unless_it_has_admissions() {
    let store = store().await;
    let deleted = stream("deleted");
    let expired = stream("expired");
    let admissions = stream("updatedCluster-prod");

    // The events of two streams expire after 3 s, and the third stream is deleted.
    let max_age = NewEvent { event_type: "$metadata".into(), data: json!({ "$maxAge": 3 }), ..event(9) };
    let admissions_max_age = NewEvent { id: Uuid::from_u128(8), ..max_age.clone() };
    store.persist(&stream("$$updatedCluster-prod"), Expected::NoStream, admissions_max_age).await;
    store.persist(&admissions, Expected::NoStream, event(6)).await;
    store.persist(&stream("$$expired"), Expected::NoStream, max_age).await;
    store.persist(&expired, Expected::NoStream, event(1)).await;
    store.persist(&deleted, Expected::NoStream, event(2)).await;
    store.world.write(store.leader(), true, deleted.as_str(), ExpectedRevision::Any, Write::Delete).await;
    store.log.set_max_count(&deleted, 10).await.unwrap();

    while store.log.read_last(&expired).await.unwrap().is_some() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    // An append that expects no stream succeeds once, after the hidden event.
    for (name, id) in [(&deleted, 3), (&expired, 4)] {
        assert_eq!(store.log.read_last(name).await, Ok(None));
        assert_eq!(store.persist(name, Expected::NoStream, event(id)).await, Revision(1));
    }

    let refused = store.log.append(&deleted, Expected::NoStream, vec![event(5)]).await;
    assert_eq!(refused, Err(AppendError::Conflict { stream: deleted }));

    // Hidden admissions do not count as absent.
    let refused = store.log.append(&admissions, Expected::NoStream, vec![event(7)]).await;
    assert!(matches!(&refused, Err(AppendError::Refused { found, .. }) if found.contains("$maxAge")), "{refused:?}");
}

#[tokio::test]
async fn a_store_with_a_login_counts_as_having_users_until_info_responds() {
    // This host accepts connections, and never responds.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap();
    let connection = format!("esdb://ops:secret@{address}?tls=false");
    let log = EventStoreLog::new(StoreConfig { connection, ..StoreConfig::default() }).unwrap();
    assert!(log.has_users().await && log.assumes_users());
    assert_eq!(timeout(Duration::from_secs(2), log.has_users()).await, Ok(true), "only the first caller waits");

    let info = async || r#"{ "authentication": { "type": "insecure" } }"#;
    tokio::spawn(axum::serve(silent, axum::Router::new().route("/info", axum::routing::get(info))).into_future());
    timeout(Duration::from_secs(20), async { while log.has_users().await {} }).await.expect("it asks again");
    assert!(!log.assumes_users());
}
