//! Checks that the simulator responds like real clusters with three voters and a read-only replica, as recorded in
//! `tests/fixtures/recorded/`. `tests/support/recorded.rs` lists the exceptions with their reasons.
#![allow(clippy::wildcard_enum_match_arm, reason = "any unexpected variant fails the test")]

mod access;
mod batch;
mod docs;
mod http;
mod parsed;
mod services;
mod streams;

use std::time::Duration;

use esdb_rollout::sim::wire::proto::event_store::client::{StreamIdentifier, Uuid as WireUuid, uuid as wire_uuid};
use serde_json::{Map, Value, json};
use tonic::transport::Channel;
use tonic::{Request, Status};
use uuid::Uuid;

use crate::support::Cluster;
use crate::support::recorded::Recording;

/// A time in 2023, in the server's ticks of 100 ns since 1970. A smaller timestamp has another unit.
const TICKS_IN_2023: i64 = 17_000_000_000_000_000;

fn name(stream: &str) -> Option<StreamIdentifier> {
    Some(StreamIdentifier { stream_name: stream.as_bytes().to_vec() })
}

/// Encodes a recorded id, or generates one if the recording has `random`.
#[expect(clippy::disallowed_methods, reason = "the recording says random")]
fn id(text: &str) -> Option<WireUuid> {
    let text = if text == "random" { Uuid::new_v4().to_string() } else { text.to_owned() };
    Some(WireUuid { value: Some(wire_uuid::Value::String(text)) })
}

/// Decodes recorded data, which is either literal or a placeholder with its length.
fn data(text: &str) -> Vec<u8> {
    match text.strip_prefix('<').and_then(|t| t.strip_suffix(" bytes>")) {
        Some(length) => vec![b'x'; length.parse().expect("a length")],
        None => text.as_bytes().to_vec(),
    }
}

/// A connection to each kind of node.
struct Nodes {
    leader: Channel,
    follower: Channel,
    replica: Channel,
}

impl Nodes {
    async fn of(cluster: &Cluster) -> Nodes {
        let channel = async |n| {
            Channel::from_shared(cluster.http(n, "")).expect("an address").connect().await.expect("a connection")
        };
        Nodes {
            leader: channel(cluster.leader()).await,
            follower: channel(cluster.follower()).await,
            replica: channel(cluster.replica()).await,
        }
    }

    /// The node that a recorded call went to.
    fn to(&self, call: &Value) -> Channel {
        match call["to"].as_str() {
            Some("leader") => self.leader.clone(),
            Some("follower") => self.follower.clone(),
            Some("replica") => self.replica.clone(),
            other => panic!("to {other:?}?"),
        }
    }
}

/// Wraps a message in a request, with the `requires-leader` header if the recorded call had it.
fn request<T>(call: &Value, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if call["metadata"]["requires-leader"] == "true" {
        request.metadata_mut().insert("requires-leader", "true".parse().expect("ASCII"));
    }
    request
}

/// Whether the recorder added this field to name the variant of a `oneof`.
fn is_added_by_recorder(key: &str, value: &Value) -> bool {
    let is_payload = value.as_str().is_some_and(|text| text.starts_with("base64:"));
    match key {
        "position" => value.is_string(),
        "content" | "result" | "value" => value.is_string() && !is_payload,
        _ => key.contains("_option") && !is_payload,
    }
}

/// Normalizes a recorded message by removing cluster-specific values and the fields that the recorder added.
fn normal(value: &Value) -> Value {
    const CLUSTER_SPECIFIC: [&str; 4] = ["commit_position", "prepare_position", "created", "subscription_id"];
    match value {
        Value::Object(map) => {
            let kept = map
                .iter()
                .filter(|(key, value)| !is_added_by_recorder(key, value) && !CLUSTER_SPECIFIC.contains(&key.as_str()));
            Value::Object(kept.map(|(key, value)| (key.clone(), normal(value))).collect())
        }
        Value::Array(list) => list.iter().map(normal).collect(),
        other => other.clone(),
    }
}

/// Converts an error from the simulator to the recorder's format.
fn refused(error: &Status) -> Value {
    let mut trailers = Map::new();
    for key in ["exception", "stream-name", "maximum-append-size", "required-metadata-properties"] {
        if let Some(value) = error.metadata().get(key) {
            trailers.insert(key.to_owned(), value.to_str().expect("ASCII").into());
        }
    }
    json!({"code": i32::from(error.code()), "details": error.message(), "trailers": trailers})
}

/// Returns a recorded error without the leader's address, which differs in the simulator.
fn recorded_refusal(recording: &Recording) -> Value {
    let mut trailers = recording["trailers"].as_object().cloned().unwrap_or_default();
    trailers.retain(|key, _| {
        !["content-type", "content-length", "leader-endpoint-host", "leader-endpoint-port"].contains(&key.as_str())
    });
    json!({"code": recording["code"], "details": recording["details"], "trailers": trailers})
}

/// Collects responses until the call ends or goes idle. Also returns its error and whether it is still open.
async fn collected<T>(mut messages: tonic::Streaming<T>) -> (Vec<T>, Option<Status>, bool) {
    let mut all = Vec::new();
    loop {
        // The first message can be slow on a busy machine.
        let patience = Duration::from_millis(if all.is_empty() { 1000 } else { 250 });
        match tokio::time::timeout(patience, messages.message()).await {
            Err(_) => return (all, None, true),
            Ok(Ok(Some(message))) => all.push(message),
            Ok(Ok(None)) => return (all, None, false),
            Ok(Err(error)) => return (all, Some(error), false),
        }
    }
}
