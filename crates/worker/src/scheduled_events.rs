//! EC2 scheduled events, such as the retirement of an instance.
//!
//! AWS announces these days in advance, but notifies only the account owner. A worker therefore polls EC2 for them and
//! records them in the event store, where anyone who checks the cluster's status sees them.

use std::collections::BTreeMap;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use super::{ClusterHandle, Neighbours, Worker, survey_members};
use crate::codec::encode_record;
use crate::domain::ids::{ClusterName, InstanceId, NodeName};
use crate::domain::words::comma_list;
use crate::event::window::date;
use crate::ports::{AppendError, EventLog, Expected, ReadError, StoredEvent};
use crate::store::streams::aws_events_stream;
use crate::views::{Suggestion, quoted};

/// The event type of [`AwsEventsSeen`].
const SEEN: &str = "AwsEventsSeen";

/// An EC2 scheduled event for a node's instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AwsEvent {
    /// The affected node.
    pub node: NodeName,
    /// The node's instance.
    pub instance: InstanceId,
    /// EC2's code, such as `instance-retirement`.
    pub code: String,
    /// The earliest start time of the event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_before: Option<Timestamp>,
}

/// All scheduled events for the instances of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct AwsEventsSeen {
    events: Vec<AwsEvent>,
}

impl AwsEvent {
    /// Describes the event and its time for operators.
    pub fn what(&self, now: Timestamp) -> String {
        let action = match self.code.as_str() {
            "instance-retirement" => "retire",
            "instance-stop" => "stop",
            "instance-reboot" | "system-reboot" => "reboot",
            _ => "perform maintenance on",
        };
        let when = self.not_before.map(|at| {
            let start = date(&at.to_zoned_datetime(TimeZone::UTC), now);
            if at > now { format!(", not before {start}") } else { format!(" at any moment (due since {start})") }
        });
        format!("AWS will {action} the instance of {} ({}){}", self.node, self.instance, when.unwrap_or_default())
    }

    /// The command that pre-empts the event. For a scheduled reboot, the command reboots the node, so the instance
    /// keeps its capacity. For any other event, the command restarts the instance, which moves it to another host.
    pub fn command(&self, cluster: &ClusterName) -> Suggestion {
        let cluster = quoted(cluster.as_str());
        let node = quoted(&comma_list([self.node.as_str()]));
        let is_reboot = matches!(self.code.as_str(), "instance-reboot" | "system-reboot");
        let strategy = if is_reboot { "Ec2InstanceReboot" } else { "Ec2InstanceRestart" };
        Suggestion::Arguments(format!("start --cluster {cluster} --strategy {strategy} --nodes {node}"))
    }
}

/// Decodes the last record. A record that cannot be decoded was written by a newer worker, and counts as empty.
fn decode_last(last: Option<&StoredEvent>) -> AwsEventsSeen {
    let last = last.filter(|last| last.event_type == SEEN);
    last.and_then(|last| serde_json::from_value(last.data.clone()).ok()).unwrap_or_default()
}

/// Returns the cluster's scheduled events, as a worker last recorded them. An event is included until AWS reports it as
/// over. The current time does not matter, because `not_before` is only the earliest start.
///
/// # Errors
/// Fails if the stream cannot be read.
pub async fn events_of_aws(
    log: &dyn EventLog,
    cluster: &ClusterName,
    _now: Timestamp,
) -> Result<Vec<AwsEvent>, ReadError> {
    let last = log.read_last(&aws_events_stream(cluster)).await?;
    Ok(decode_last(last.as_ref()).events)
}

/// Queries EC2 for the cluster's scheduled events and records them if they changed. Returns the newly recorded ones.
///
/// # Errors
/// Returns a message if the survey, EC2 or the event store fails.
pub async fn look_for_events_of_aws(worker: &Worker, cluster: &ClusterName) -> Result<Vec<AwsEvent>, String> {
    let Some(handle) = worker.clusters.get(cluster) else { return Ok(Vec::new()) };
    let seen = AwsEventsSeen { events: query_scheduled_events(handle).await? };

    let stream = aws_events_stream(cluster);
    let last = worker.log.read_last(&stream).await.map_err(|error| error.to_string())?;
    let known = decode_last(last.as_ref());
    if seen == known {
        return Ok(Vec::new());
    }

    let revision = last.map(|last| last.revision);
    let record = encode_record(&stream, SEEN, &seen, revision, &worker.writer, worker.clock.wall())
        .map_err(|error| error.to_string())?;
    match worker.log.append(&stream, Expected::after(revision), vec![record]).await {
        Ok(_) => Ok(seen.events.into_iter().filter(|event| !known.events.contains(event)).collect()),
        // Another worker recorded them first.
        Err(AppendError::Conflict { .. }) => Ok(Vec::new()),
        Err(error) => Err(error.to_string()),
    }
}

async fn query_scheduled_events(cluster: &ClusterHandle) -> Result<Vec<AwsEvent>, String> {
    let survey = survey_members(cluster, &Neighbours::new()).await;
    if let Some(missing) = survey.missing.first() {
        return Err(missing.clone());
    }
    if let Some(reason) = survey.reasons.first() {
        return Err(reason.found.clone());
    }

    let known_ids = survey.members.values().map(|member| &member.instance.id).filter(|id| id.is_known());
    // The lists of types are empty because no instance will be changed.
    let instances = known_ids.map(|id| (id.clone(), Vec::new())).collect();
    let events = match cluster.fleet.inspect(&instances).await.events {
        Some(Ok(events)) => events,
        Some(Err(error)) => return Err(error.why),
        None => BTreeMap::new(),
    };

    let mut announced = Vec::new();
    for (node, member) in &survey.members {
        let instance = &member.instance.id;
        for event in events.get(instance).into_iter().flatten().filter(|event| !event.is_over()) {
            announced.push(AwsEvent {
                node: node.clone(),
                instance: instance.clone(),
                code: event.code.clone(),
                not_before: event.not_before,
            });
        }
    }
    Ok(announced)
}
