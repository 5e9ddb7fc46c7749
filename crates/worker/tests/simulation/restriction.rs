//! An event store with users, whose first write restricts it. It has a requester that is killed and gets stale reads, a
//! user that is no operator, another client, and an admin who deletes streams that workers recreate.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use esdb_rollout_core::codec::CheckpointMoved;
use esdb_rollout_core::domain::ids::{Revision, StreamName, UpdateId};
use esdb_rollout_core::ports::wrapper::LogWrapper;
use esdb_rollout_core::ports::{EventLog, Expected, NewEvent, ReadError, StoredEvent};
use esdb_rollout_sim::model::{ExpectedRevision, Write};
use esdb_rollout_sim::world::{Random, SimWorld};
use esdb_rollout_store::protection::{StoreTerms, protect};
use esdb_rollout_store::requests::submit;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::scenario::{Act, Scenario};

pub const ACCESS: &str = "updateWorkerAccess";
pub const CHECKPOINT: &str = "updateWorkerCheckpoint";
pub const OFFER: &str = "updateWorkerNext";

/// The update that the intruder requests, and cannot list.
pub const INTRUDERS_UPDATE: Uuid = Uuid::from_u128(0xabc0_3000);

pub const INTRUDERS_HEARTBEATS: &str = "updateWorker-intruder";

const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Gives some seeds users, or with `ESDB_ROLLOUT_RESTRICTED` all.
pub fn draw(s: &mut Scenario) {
    let mut info = Random::named(s.seed, "failing info");
    if info.percent(10) {
        s.info_fails_for = info.millis(0, 20_000);
    }

    let mut r = Random::named(s.seed, "restriction");
    let is_drawn = r.percent(25) || std::env::var_os("ESDB_ROLLOUT_RESTRICTED").is_some();
    if !is_drawn {
        return;
    }

    s.is_restricted = true;
    s.is_open = Random::named(s.seed, "open store").percent(5);
    for act in [Act::IntruderRequests, Act::IntruderBeats, Act::ClientUsesTheOffer, Act::ClientUsesTheOffer] {
        if r.percent(60) {
            s.acts.push((r.millis(0, 60_000), act));
        }
    }

    let mut r = Random::named(s.seed, "deleted streams");
    for stream in [CHECKPOINT, OFFER] {
        if r.percent(40) {
            s.acts.push((r.millis(0, 60_000), Act::AdminDeletes(stream)));
        }
    }
    s.acts.sort_by_key(|(at, _)| *at);
}

/// Tries once to soft-delete a stream, which removes its lock.
pub async fn soft_delete(store: SimWorld, stream: &str) {
    let Some(leader) = store.with(|w| w.leader()) else { return };
    let requires_leader = true;
    store.write(leader, requires_leader, stream, ExpectedRevision::Any, Write::Delete).await;
}

/// Appends an event after a stream's last, retrying until it is stored.
pub async fn append(log: &dyn EventLog, stream: &str, event_type: &str, data: Value) {
    let stream = StreamName::from(stream);
    loop {
        if let Ok(last) = log.read_last(&stream).await {
            let last = last.map(|last| last.revision);
            let id = Uuid::new_v5(&INTRUDERS_UPDATE, format!("{stream} {last:?}").as_bytes());
            let event = NewEvent { id, event_type: event_type.into(), data: data.clone(), metadata: Value::Null };
            if log.append(&stream, Expected::after(last), vec![event]).await.is_ok() {
                return;
            }
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Initialises the event store without a restriction, as an earlier release did.
pub async fn initialise_without_locks(log: &dyn EventLog) {
    append(log, CHECKPOINT, "CheckpointMoved", json!(CheckpointMoved::default())).await;
}

/// Makes a request as our clients do, and repeats it until it is listed. Half of the first attempts are killed. The
/// requester has the key for an open event store, which the workers lack.
pub async fn request(log: Arc<dyn EventLog>, seed: u64, update: UpdateId, events: Vec<NewEvent>) {
    let mut r = Random::named(seed, &format!("requester {update}"));
    let log = StaleReads { log, random: Mutex::new(Random::named(seed, &format!("reads {update}"))) };
    let cluster = events[0].data["cluster"].as_str().unwrap_or("prod").into();
    let terms = StoreTerms { cluster_has_users: true, allows_open_store: true };

    for attempt in 0..2000_u32 {
        let offer = UpdateId(Uuid::new_v5(&update.0, &attempt.to_be_bytes()));
        let requesting = async {
            // A stale read must not be taken for an open event store.
            protect(&*log.log, &cluster, terms, offer).await?;
            submit(&log, update, &cluster, &events).await
        };
        let is_killed = attempt < 3 && r.percent(50);
        let lifetime = if is_killed { r.millis(0, 500) } else { Duration::MAX };
        if timeout(lifetime, requesting).await == Ok(Ok(())) {
            return;
        }
        sleep(if is_killed { r.millis(0, 1000) } else { RETRY_DELAY }).await;
    }
}

/// Sometimes reads an update's stream or its lock from a former leader, which has neither.
struct StaleReads {
    log: Arc<dyn EventLog>,
    random: Mutex<Random>,
}

impl StaleReads {
    fn is_stale(&self, stream: &StreamName) -> bool {
        stream.as_str().contains("clusterUpdate-") && self.random.lock().unwrap().percent(10)
    }
}

impl LogWrapper for StaleReads {
    fn inner(&self) -> &dyn EventLog {
        &*self.log
    }

    async fn read(&self, stream: &StreamName, from: Revision, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        let events = self.log.read(stream, from, max).await?;
        Ok(if self.is_stale(stream) { Vec::new() } else { events })
    }

    async fn read_latest(&self, stream: &StreamName, max: usize) -> Result<Vec<StoredEvent>, ReadError> {
        let events = self.log.read_latest(stream, max).await?;
        Ok(if self.is_stale(stream) { Vec::new() } else { events })
    }

    async fn read_last(&self, stream: &StreamName) -> Result<Option<StoredEvent>, ReadError> {
        let last = self.log.read_last(stream).await?;
        Ok(if self.is_stale(stream) { None } else { last })
    }
}

/// A client with a login and without TLS, whose `/info` fails until this time.
pub struct FailingInfo {
    pub log: Arc<dyn EventLog>,
    pub until: Instant,
}

impl LogWrapper for FailingInfo {
    fn inner(&self) -> &dyn EventLog {
        &*self.log
    }

    fn assumes_users(&self) -> bool {
        Instant::now() < self.until
    }

    async fn has_users(&self) -> bool {
        Instant::now() < self.until || self.log.has_users().await
    }
}

pub async fn request_as_intruder(log: Arc<dyn EventLog>, request: Value) {
    append(&*log, UpdateId(INTRUDERS_UPDATE).stream().as_str(), "UpdateRequested", request).await;
}

/// Poses as a standing worker, for good.
pub async fn beat_as_intruder(log: Arc<dyn EventLog>) {
    let heartbeat =
        json!({ "worker": "intruder", "incarnation": INTRUDERS_UPDATE, "clusters": ["prod"], "toolVersion": "1" });
    loop {
        append(&*log, INTRUDERS_HEARTBEATS, "WorkerHeartbeat", heartbeat.clone()).await;
        sleep(Duration::from_secs(5)).await;
    }
}

/// Requests an update of another cluster under the ID that is on offer, if there is one.
pub async fn use_the_offer(log: Arc<dyn EventLog>) {
    let Ok(Some(offer)) = log.read_last(&OFFER.into()).await else { return };
    let stream = format!("clusterUpdate-{}", offer.data["update"].as_str().expect("an id"));
    let data = json!({ "cluster": "other", "targetInstanceType": "m6i.xlarge" });
    let request = NewEvent { id: offer.id, event_type: "UpdateRequested".into(), data, metadata: Value::Null };
    _ = log.append(&StreamName(stream), Expected::NoStream, vec![request]).await;
}
