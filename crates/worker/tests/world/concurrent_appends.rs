//! Two workers race to append each kind of fact at the same revision. Exactly one wins, and retries are idempotent.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use esdb_rollout_core::codec::{Writer, encode_admission, encode_facts, fact_id};
use esdb_rollout_core::domain::ids::{ClusterName, Incarnation, Revision, StreamName, UpdateId, WorkerName};
use esdb_rollout_core::event::{Admission, AdmissionEvent, Event, Kind, Release};
use esdb_rollout_core::ports::{AppendError, Appended, EventLog, Expected, NewEvent, StoredEvent};
use esdb_rollout_sim::ports::SimPorts;
use esdb_rollout_sim::world::{SimWorld, World};
use serde_json::{Value, json};
use uuid::Uuid;

/// The result of the append that follows an update's request.
const WON: Result<Appended, AppendError> = Ok(Appended { last: Revision(1) });

/// Returns one fact of each type, from the fixtures.
fn facts() -> Vec<Event> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/events");
    let fact_types = Event::TYPES.iter().filter(|t| Event::kind_of(t) == Some(Kind::Fact));
    let facts: Vec<Event> = fact_types
        .map(|type_name| {
            let text = fs::read_to_string(folder.join(format!("{type_name}.json"))).unwrap();
            let data: Value = serde_json::from_str(&text).unwrap();
            serde_json::from_value(json!({ "type": type_name, "data": data })).unwrap()
        })
        .collect();
    assert!(facts.len() > 30, "{} facts", facts.len());
    facts
}

fn writer(name: &str, incarnation: u128) -> Writer {
    Writer { worker: WorkerName::from(name), incarnation: Incarnation(Uuid::from_u128(incarnation)) }
}

/// The last event of a stream, which the next fact follows.
#[derive(Clone, Copy)]
struct LastEvent {
    revision: Revision,
    id: Uuid,
}

/// One event store, with a connection for each of two workers. The connections have independent latencies.
struct Store {
    one: Arc<dyn EventLog>,
    other: Arc<dyn EventLog>,
}

impl Store {
    fn new(seed: u64) -> Store {
        let world = SimWorld::new(World::new(esdb_rollout_rig::world(seed)));
        Store {
            one: SimPorts::new(world.clone(), seed).event_log(),
            other: SimPorts::new(world, seed + 1000).event_log(),
        }
    }

    /// Creates an update stream with its request, and returns the request's revision and id.
    async fn requested(&self, update: UpdateId) -> LastEvent {
        let id = Uuid::from_u128(update.0.as_u128() << 64);
        let data = json!({ "cluster": "prod" });
        let request = NewEvent { id, event_type: "UpdateRequested".into(), data, metadata: json!({}) };
        loop {
            // The cluster has to elect a leader first.
            match self.one.append(&update.stream(), Expected::NoStream, vec![request.clone()]).await {
                Ok(appended) => return LastEvent { revision: appended.last, id },
                Err(AppendError::Unavailable { .. } | AppendError::Unknown { .. }) => {}
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Appends both events concurrently, each expecting the revision `last`.
    async fn race(
        &self,
        stream: &StreamName,
        last: Option<Revision>,
        one: &NewEvent,
        other: &NewEvent,
    ) -> [Result<Appended, AppendError>; 2] {
        let expected = Expected::after(last);
        let (first, second) = tokio::join!(
            self.one.append(stream, expected, vec![one.clone()]),
            self.other.append(stream, expected, vec![other.clone()]),
        );
        [first, second]
    }

    async fn stored(&self, stream: &StreamName) -> Vec<StoredEvent> {
        self.one.read(stream, Revision(0), 100).await.unwrap()
    }
}

fn update(number: usize) -> UpdateId {
    UpdateId(Uuid::from_u128(0xace_0000 + number as u128))
}

fn timestamp() -> jiff::Timestamp {
    "2026-01-10T22:00:00Z".parse().unwrap()
}

fn encoded(update: UpdateId, fact: &Event, last: LastEvent, writer: &Writer) -> NewEvent {
    let mut events =
        encode_facts(update, std::slice::from_ref(fact), Some((last.revision, last.id)), writer, timestamp()).unwrap();
    assert_eq!(events.len(), 1);
    events.remove(0)
}

/// Asserts that one append succeeded and the other got a conflict, and returns the index of the winner.
fn winner(what: &str, stream: &StreamName, outcomes: &[Result<Appended, AppendError>; 2], success: &Appended) -> usize {
    let conflict = Err(AppendError::Conflict { stream: stream.clone() });
    let winner =
        outcomes.iter().position(|o| o.as_ref() == Ok(success)).unwrap_or_else(|| panic!("{what}: {outcomes:?}"));
    assert_eq!(outcomes[1 - winner], conflict, "{what}: {outcomes:?}");
    winner
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn exactly_one_of_two_workers_appends_each_kind_of_fact() {
    let store = Store::new(1);
    let mut wins = [0, 0];

    for (number, fact) in facts().iter().enumerate() {
        let update = update(number);
        let what = fact.type_name();
        let request = store.requested(update).await;

        // The fact and the worker name are the same. Only the incarnations differ, as after a restart.
        let events =
            [encoded(update, fact, request, &writer("w1", 1)), encoded(update, fact, request, &writer("w1", 2))];
        assert_eq!(events[0].data, events[1].data);
        assert_ne!(events[0].id, events[1].id, "{what}");

        let stream = update.stream();
        let outcomes = store.race(&stream, Some(request.revision), &events[0], &events[1]).await;
        let winning_side = winner(what, &stream, &outcomes, &Appended { last: Revision(1) });
        wins[winning_side] += 1;

        let stored = store.stored(&stream).await;
        let ids: Vec<Uuid> = stored.iter().map(|e| e.id).collect();
        assert_eq!(ids, [request.id, events[winning_side].id], "{what}: the winner's event is stored");
        assert_eq!(stored[1].data, events[winning_side].data, "{what}");
        assert_eq!(stored[1].metadata, events[winning_side].metadata, "{what}");

        // A retry has the same outcome, for the loser too.
        let again = store.race(&stream, Some(request.revision), &events[0], &events[1]).await;
        assert_eq!(again, outcomes, "{what}, retried");
        assert_eq!(store.stored(&stream).await.len(), 2, "{what}: once");
    }

    assert!(wins.iter().all(|n| *n > 0), "each side must win some races: {wins:?}");
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn a_retried_append_returns_the_same_result_even_after_later_appends() {
    let store = Store::new(2);
    let first_writer = writer("w1", 1);
    let second_writer = writer("w2", 2);

    for (number, fact) in facts().iter().enumerate() {
        let update = update(number);
        let what = fact.type_name();
        let stream = update.stream();
        let request = store.requested(update).await;
        let event = encoded(update, fact, request, &first_writer);

        // Encoding the fact again, as after a lost response, gives the same id.
        assert_eq!(encoded(update, fact, request, &first_writer).id, event.id, "{what}");
        let outcomes = store.race(&stream, Some(request.revision), &event, &event).await;
        assert_eq!(outcomes, [WON, WON], "{what}: on both connections");

        // Another worker appends the next fact.
        let next = encoded(update, fact, LastEvent { revision: Revision(1), id: event.id }, &second_writer);
        let appended = store.other.append(&stream, Expected::Exact(Revision(1)), vec![next]).await;
        assert_eq!(appended, Ok(Appended { last: Revision(2) }), "{what}");

        let again = store.one.append(&stream, Expected::Exact(request.revision), vec![event]).await;
        assert_eq!(again, WON, "{what}: the retry returns the original revision");
        assert_eq!(store.stored(&stream).await.len(), 3, "{what}: each once");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn without_the_incarnation_in_the_id_both_appends_would_appear_to_succeed() {
    let store = Store::new(3);
    for (number, fact) in facts().iter().enumerate() {
        let update = update(number);
        let what = fact.type_name();
        let stream = update.stream();
        let request = store.requested(update).await;

        let without_incarnation = |writer: &Writer| {
            let event = encoded(update, fact, request, writer);
            let nobody = Incarnation(Uuid::nil());
            NewEvent { id: fact_id(&stream, request.revision.next(), what, nobody, &event.data), ..event }
        };

        let one = without_incarnation(&writer("w1", 1));
        let other = without_incarnation(&writer("w2", 2));
        assert_ne!(one.metadata, other.metadata);

        assert_eq!(store.race(&stream, Some(request.revision), &one, &other).await, [WON, WON], "{what}");
        assert_eq!(store.stored(&stream).await.len(), 2, "{what}: only one event is stored");
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn exactly_one_of_two_workers_admits_and_releases_an_update() {
    let store = Store::new(4);
    store.requested(update(0)).await;
    let cluster = ClusterName::from("prod");
    let stream = cluster.admission_stream();
    let admission = Admission { update: update(0) };

    // The event, the stream's last revision before it, and its own revision.
    let steps = [
        (AdmissionEvent::UpdateAdmitted(admission), None, Revision(0)),
        (
            AdmissionEvent::UpdateReleased(Release { update: update(0), unreviewed: None, summary: None }),
            Some(Revision(0)),
            Revision(1),
        ),
    ];

    for (event, last, revision) in steps {
        let encode = |w: &Writer| encode_admission(&cluster, &event, last, w, timestamp()).unwrap();
        let one = encode(&writer("w1", 1));
        let other = encode(&writer("w1", 2));

        let outcomes = store.race(&stream, last, &one, &other).await;
        let winning_side = winner(&one.event_type, &stream, &outcomes, &Appended { last: revision });
        let stored = store.stored(&stream).await;
        assert_eq!(stored.last().map(|e| e.id), Some([one.id, other.id][winning_side]));
    }

    assert_eq!(store.stored(&stream).await.len(), 2);
}
