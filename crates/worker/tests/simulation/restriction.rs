//! An event store whose write access is restricted with locks, a user that is no operator, and another client.

use std::sync::Arc;
use std::time::Duration;

use esdb_rollout_core::domain::ids::{StreamName, UpdateId};
use esdb_rollout_core::ports::{EventLog, Expected, NewEvent};
use esdb_rollout_sim::world::Random;
use serde_json::{Value, json};
use tokio::time::sleep;
use uuid::Uuid;

use crate::scenario::{Act, Scenario};

pub const ACCESS: &str = "updateWorkerAccess";

/// The update that the intruder requests, without a reservation.
pub const INTRUDERS_UPDATE: Uuid = Uuid::from_u128(0xabc0_3000);

pub const INTRUDERS_HEARTBEATS: &str = "updateWorker-intruder";

const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Restricts some later seeds, or with `ESDB_ROLLOUT_RESTRICTED` all.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "restriction");
    let is_drawn = (r.percent(25) && s.is_a_later_seed()) || std::env::var_os("ESDB_ROLLOUT_RESTRICTED").is_some();
    if !is_drawn {
        return;
    }

    s.is_restricted = true;
    for act in [Act::IntruderRequests, Act::IntruderBeats, Act::ClientUsesTheOffer, Act::ClientUsesTheOffer] {
        if r.percent(60) {
            s.acts.push((r.millis(0, 60_000), act));
        }
    }
    s.acts.sort_by_key(|(at, _)| *at);
}

/// Appends an event after a stream's last, retrying until it is stored.
async fn append(log: &dyn EventLog, stream: &str, event_type: &str, data: Value) {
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

/// Records what an admin's `init` does.
pub async fn restrict(log: &dyn EventLog) {
    append(log, ACCESS, "AccessRestricted", json!({ "method": "streamAcls", "clusters": ["prod"] })).await;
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
    let Ok(Some(offer)) = log.read_last(&"updateWorkerNext".into()).await else { return };
    let stream = format!("clusterUpdate-{}", offer.data["update"].as_str().expect("an id"));
    let data = json!({ "cluster": "other", "targetInstanceType": "m6i.xlarge" });
    let request = NewEvent { id: offer.id, event_type: "UpdateRequested".into(), data, metadata: Value::Null };
    _ = log.append(&StreamName(stream), Expected::NoStream, vec![request]).await;
}
