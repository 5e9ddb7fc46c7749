//! Another name in the event store, whose unfinished update was planned for this cluster or for one that resembles it.

use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::ports::EventLog;
use esdb_rollout_sim::world::{Random, SimWorld, World};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::restriction::append;
use crate::scenario::Scenario;

pub const CHECK: &str = "otherName";

const NAME: &str = "eventstore-prod";

const UPDATE: UpdateId = UpdateId(Uuid::from_u128(0xabc0_7e00));

/// What the other name's plan has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Members {
    Ours,
    OtherInstances,
    OtherAddresses,
}

/// Adds one to some seeds without users, or with `ESDB_ROLLOUT_OTHER_NAME` to all of those.
pub fn draw(s: &mut Scenario) {
    let mut r = Random::named(s.seed, "other name");
    let is_drawn = r.percent(8) || std::env::var_os("ESDB_ROLLOUT_OTHER_NAME").is_some();
    if !is_drawn || s.is_restricted {
        return;
    }

    s.other_name = r.pick(&[Members::Ours, Members::Ours, Members::OtherInstances, Members::OtherAddresses]);
    if s.other_name == Some(Members::Ours) && r.percent(50) {
        s.waivers.push(CHECK);
    }
}

/// Whether a stream is the other name's, so that the rules do not apply to it.
pub fn owns(stream: &str) -> bool {
    stream == UPDATE.stream().as_str() || stream.strip_prefix("updatedCluster-") == Some(NAME)
}

/// Stores the other name's update, and returns the instance and the host of each member in its plan.
pub async fn store(members: Members, cluster: &SimWorld, log: &dyn EventLog) -> Vec<(String, String)> {
    let planned = cluster.with(|w| Vec::from_iter((0..w.node_count()).map(|n| planned_member(members, w, n))));
    let request = json!({ "cluster": NAME, "targetInstanceType": "m6i.xlarge" });
    let assignment = json!({ "worker": "colleague", "incarnation": UPDATE.0, "reason": "admitted" });
    let acceptance = json!({ "request": request, "clusterId": NAME });
    let plan = json!({ "voters": 3, "members": planned, "order": [], "checks": [], "digest": "0" });

    let stream = UPDATE.stream();
    append(log, stream.as_str(), "UpdateRequested", request).await;
    append(log, "updateWorkerReserved", "UpdateListed", json!({ "update": UPDATE, "cluster": NAME })).await;
    append(log, &format!("updatedCluster-{NAME}"), "UpdateAdmitted", json!({ "update": UPDATE })).await;
    append(log, stream.as_str(), "WorkerAssigned", assignment).await;
    append(log, stream.as_str(), "UpdateAccepted", acceptance).await;
    append(log, stream.as_str(), "UpdatePlanned", plan).await;

    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    planned.iter().map(|member| (text(&member["instance"]), text(&member["address"]["host"]))).collect()
}

fn planned_member(members: Members, w: &World, n: usize) -> Value {
    let mut instance = w.instance_of(n).to_string();
    let mut address = w.address(n).clone();
    match members {
        Members::Ours => {}
        Members::OtherInstances => instance = format!("i-c0b2{n:013x}"),
        Members::OtherAddresses => address.host = format!("10.9.9.{n}"),
    }
    json!({
        "node": format!("node-{n}"), "address": address, "instance": instance, "role": "Follower", "priority": 0,
        "oldType": "m6i.large", "newType": "m6i.xlarge",
    })
}
