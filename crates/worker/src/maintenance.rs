//! What AWS will do to the machines of a cluster. It says so days before, and writes to the owner of the account alone.
//!
//! So a worker asks EC2 for it once in a while, and writes it down for whoever looks at the cluster.

use std::collections::BTreeMap;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use super::{ClusterHandle, Worker, survey};
use crate::codec::encode_record;
use crate::domain::ids::{ClusterName, InstanceId, NodeName, StreamName};
use crate::ports::{AppendError, EventLog, Expected, ReadError, StoredEvent};
use crate::update::window::date;
use crate::views::quoted;

/// Stored type of [`AwsEventsSeen`].
const SEEN: &str = "AwsEventsSeen";

/// Something that AWS will do to a node's machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct AwsEvent {
    /// The node.
    pub node: NodeName,
    /// Its instance.
    pub instance: InstanceId,
    /// EC2's code, such as `instance-retirement`.
    pub code: String,
    /// The earliest moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_before: Option<Timestamp>,
}

/// All that AWS will do to the machines of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct AwsEventsSeen {
    events: Vec<AwsEvent>,
}

impl AwsEvent {
    /// What will happen, and when.
    pub fn what(&self, now: Timestamp) -> String {
        let does = match self.code.as_str() {
            "instance-retirement" => "retires",
            "instance-stop" => "stops",
            "instance-reboot" | "system-reboot" => "reboots",
            _ => "maintains",
        };
        let when = self.not_before.map(|at| format!(", not before {}", date(&at.to_zoned(TimeZone::UTC), now)));
        format!("AWS {does} the machine of {} ({}){}", self.node, self.instance, when.unwrap_or_default())
    }

    /// What moves the node to another host before.
    pub fn command(&self, cluster: &ClusterName) -> String {
        let (cluster, node) = (quoted(cluster.as_str()), quoted(self.node.as_str()));
        format!("esdb-rollout start --cluster {cluster} --strategy Ec2InstanceRestart --nodes {node}")
    }
}

fn stream(cluster: &ClusterName) -> StreamName {
    StreamName(format!("updateWorkerAwsEvents-{cluster}"))
}

/// What cannot be read was written by a newer worker.
fn read(last: Option<&StoredEvent>) -> AwsEventsSeen {
    let last = last.filter(|last| last.event_type == SEEN);
    last.and_then(|last| serde_json::from_value(last.data.clone()).ok()).unwrap_or_default()
}

/// What AWS will do to the machines of a cluster, as a worker has seen it last.
///
/// # Errors
/// The store does not say.
pub async fn events_of_aws(
    log: &dyn EventLog,
    cluster: &ClusterName,
    now: Timestamp,
) -> Result<Vec<AwsEvent>, ReadError> {
    let seen = read(log.read_last(&stream(cluster)).await?.as_ref());
    Ok(seen.events.into_iter().filter(|event| event.not_before.is_none_or(|at| at > now)).collect())
}

/// Asks EC2 what it will do to the machines of a cluster, and writes that down where it is news. Gives what nobody has written down before.
///
/// # Errors
/// Why it cannot be told.
pub async fn look_for_events_of_aws(worker: &Worker, cluster: &ClusterName) -> Result<Vec<AwsEvent>, String> {
    let Some(handle) = worker.clusters.get(cluster) else { return Ok(Vec::new()) };
    let seen = AwsEventsSeen { events: announced(handle).await? };
    let stream = stream(cluster);
    let last = worker.log.read_last(&stream).await.map_err(|error| error.to_string())?;
    let known = read(last.as_ref());
    if seen == known {
        return Ok(Vec::new());
    }
    let last = last.map(|last| last.revision);
    let event = encode_record(&stream, SEEN, &seen, last, &worker.writer, worker.clock.wall());
    match worker.log.append(&stream, Expected::after(last), vec![event.map_err(|error| error.to_string())?]).await {
        Ok(_) => Ok(seen.events.into_iter().filter(|event| !known.events.contains(event)).collect()),
        // Another worker was quicker.
        Err(AppendError::Conflict { .. }) => Ok(Vec::new()),
        Err(error) => Err(error.to_string()),
    }
}

async fn announced(cluster: &ClusterHandle) -> Result<Vec<AwsEvent>, String> {
    let found = survey(cluster, None).await;
    if let Some(missing) = found.missing.first().or(found.reasons.first().map(|reason| &reason.found)) {
        return Err(missing.clone());
    }
    let known = found.members.values().map(|member| &member.instance.id).filter(|id| id.is_known());
    // Nothing is to be done to them.
    let asked = known.map(|id| (id.clone(), Vec::new())).collect();
    let events = cluster.fleet.inspect(&asked).await.events.unwrap_or_else(|| Ok(BTreeMap::new()));
    let events = events.map_err(|error| error.why)?;
    let mut announced = Vec::new();
    for (node, member) in &found.members {
        let instance = &member.instance.id;
        for event in events.get(instance).into_iter().flatten().filter(|event| !event.is_over()) {
            let (node, instance, code) = (node.clone(), instance.clone(), event.code.clone());
            announced.push(AwsEvent { node, instance, code, not_before: event.not_before });
        }
    }
    Ok(announced)
}
