//! Starts, stops and queries a node's scavenge over HTTP, and reads its result from the scavenge stream on that node.

use std::collections::BTreeMap;

use prost::Message;
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use uuid::Uuid;

use super::admin::{HttpAdmin, refused_with, unreadable};
use super::unary::{Empty, Reply};
use esdb_rollout_core::domain::ids::Address;
use esdb_rollout_core::domain::scavenge::{AutoScavenge, LastScavenge, Scavenge, Scavenged};
use esdb_rollout_core::ports::NodeError;

impl HttpAdmin {
    pub(super) async fn begin_scavenge(
        &self,
        node: &Address,
        how: &Scavenge,
        sync_only: bool,
    ) -> Result<String, NodeError> {
        let options = [
            how.throttle_percent.map(|percent| format!("throttlePercent={percent}")),
            how.server_threshold().map(|weight| format!("threshold={weight}")),
            how.threads.map(|threads| format!("threads={threads}")),
            sync_only.then(|| "syncOnly=true".to_owned()),
        ];
        let options: Vec<String> = options.into_iter().flatten().collect();
        let path = format!("/admin/scavenge?{}", options.join("&"));
        let path = path.trim_end_matches('?');

        let body = self.send_scavenge_command(node, Method::POST, path).await?;
        id_in(&body).ok_or_else(|| unreadable(node, path, self.quote(&body)))
    }

    pub(super) async fn end_scavenge(&self, node: &Address, id: &str) -> Result<(), NodeError> {
        self.send_scavenge_command(node, Method::DELETE, &format!("/admin/scavenge/{id}")).await.map(drop)
    }

    async fn send_scavenge_command(&self, node: &Address, method: Method, path: &str) -> Result<Vec<u8>, NodeError> {
        let what = format!("{method} {path}");
        let is_start = method == Method::POST;
        let (status, body) = self.send(node, method, path, self.credentials.as_ref()).await?;
        if status == StatusCode::OK {
            return Ok(body);
        }

        let response = if is_start && status == StatusCode::NOT_FOUND {
            "the node's admin routes are disabled: DisableAdminUi".into()
        } else {
            self.quote(&body)
        };
        let what = if response.is_empty() { what } else { format!("{what} ({})", response.trim()) };
        Err(refused_with(node, what, status.as_u16()))
    }

    pub(super) async fn end_of_scavenge(&self, node: &Address, id: &str) -> Result<Option<Scavenged>, NodeError> {
        let stream = Scavenged::stream(id);
        match self.call(node, "streams.Streams/Read", &last_events_of(&stream)).await? {
            Reply::Ok(messages) => Ok(messages.iter().find_map(|message| parse_scavenge_end(message))),
            Reply::Status(refusal) => {
                Err(refused_with(node, format!("Streams/Read of {stream}: {refusal}"), refusal.http))
            }
        }
    }

    pub(super) async fn read_last_scavenge(&self, node: &Address) -> Result<Option<LastScavenge>, NodeError> {
        let path = "/admin/scavenge/last";
        match self.get_authenticated(node, path).await {
            Ok(body) => last_in(&body).map(Some).ok_or_else(|| unreadable(node, path, self.quote(&body))),
            // Before 24.10 this endpoint does not exist. The path then matches the route that stops a scavenge, which
            // does not allow GET.
            Err(NodeError::Status { status: 405, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn read_auto_scavenge(&self, node: &Address) -> Result<Option<AutoScavenge>, NodeError> {
        #[derive(Deserialize)]
        struct Plugin {
            enabled: bool,
        }

        // First check that the plugin is enabled. Without a licence it is disabled, and its status request fails with a
        // 503, which looks the same as a node that is not ready.
        let path = "/auto-scavenge/enabled";
        let plugin: Plugin = match self.get_authenticated(node, path).await {
            Ok(body) => serde_json::from_slice(&body).map_err(|error| unreadable(node, path, error))?,
            Err(NodeError::Status { status: 404, .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        if !plugin.enabled {
            return Ok(None);
        }

        let path = "/auto-scavenge/status";
        let body = self.get_authenticated(node, path).await?;
        serde_json::from_slice(&body).map(Some).map_err(|error| unreadable(node, path, error))
    }
}

/// Parses the text or JSON response of `/admin/scavenge/last`.
fn last_in(body: &[u8]) -> Option<LastScavenge> {
    let id = id_in(body)?;

    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    if let Some(result) = json["scavengeResult"].as_str() {
        return Some(LastScavenge::new(id, result));
    }

    let text = std::str::from_utf8(body).ok()?;
    let (_, result) = text.rsplit_once("ScavengeResult: ")?;
    Some(LastScavenge::new(id, result.trim()))
}

/// Extracts the scavenge id from a text or JSON response.
fn id_in(body: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(body).ok()?;
    let mut words = text.split(|c: char| !(c.is_ascii_hexdigit() || c == '-'));
    words.find(|word| word.len() == 36 && Uuid::parse_str(word).is_ok()).map(str::to_owned)
}

/// Requests several events, because a node forwards its writes to the leader, where they can overtake the result.
fn last_events_of(stream: &str) -> ReadReq {
    let stream_identifier = Some(StreamIdentifier { name: stream.as_bytes().to_vec() });
    let options = ReadOptions {
        stream: Some(StreamOptions { stream_identifier, end: Some(Empty {}) }),
        backwards: 1,
        count: 20,
        no_filter: Some(Empty {}),
        uuid_option: Some(UuidOption { text: Some(Empty {}) }),
    };
    ReadReq { options: Some(options) }
}

fn parse_scavenge_end(message: &[u8]) -> Option<Scavenged> {
    let event = ReadResp::decode(message).ok()?.event?.event?;
    let is_end = event.metadata.get("type").is_some_and(|kind| kind == Scavenged::EVENT);
    if is_end { Scavenged::read(&event.data) } else { None }
}

/// The subset of `event_store.client.streams.ReadReq` needed to read a stream's last events.
#[derive(Clone, PartialEq, Message)]
struct ReadReq {
    #[prost(message, optional, tag = "1")]
    options: Option<ReadOptions>,
}

#[derive(Clone, PartialEq, Message)]
struct ReadOptions {
    #[prost(message, optional, tag = "1")]
    stream: Option<StreamOptions>,
    #[prost(int32, tag = "3")]
    backwards: i32,
    #[prost(uint64, tag = "5")]
    count: u64,
    #[prost(message, optional, tag = "8")]
    no_filter: Option<Empty>,
    #[prost(message, optional, tag = "9")]
    uuid_option: Option<UuidOption>,
}

#[derive(Clone, PartialEq, Message)]
struct StreamOptions {
    #[prost(message, optional, tag = "1")]
    stream_identifier: Option<StreamIdentifier>,
    #[prost(message, optional, tag = "4")]
    end: Option<Empty>,
}

#[derive(Clone, PartialEq, Message)]
struct StreamIdentifier {
    #[prost(bytes = "vec", tag = "3")]
    name: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct UuidOption {
    #[prost(message, optional, tag = "2")]
    text: Option<Empty>,
}

/// The event variant of `event_store.client.streams.ReadResp`.
#[derive(Clone, PartialEq, Message)]
struct ReadResp {
    #[prost(message, optional, tag = "1")]
    event: Option<ReadEvent>,
}

#[derive(Clone, PartialEq, Message)]
struct ReadEvent {
    #[prost(message, optional, tag = "1")]
    event: Option<RecordedEvent>,
}

#[derive(Clone, PartialEq, Message)]
struct RecordedEvent {
    #[prost(btree_map = "string, string", tag = "6")]
    metadata: BTreeMap<String, String>,
    #[prost(bytes = "vec", tag = "8")]
    data: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_is_found_in_both_forms_of_the_answer() {
        let id = "115ec446-6c4c-4c99-8c6c-ae73000d62d4";
        for body in [format!("{{ \"scavengeId\": \"{id}\" }}"), format!("ScavengeId: {id}")] {
            assert_eq!(id_in(body.as_bytes()).as_deref(), Some(id), "{body}");
        }
        assert_eq!(id_in(b"Scavenge is already running"), None);
    }

    #[test]
    fn the_last_scavenge_is_parsed_from_both_recorded_forms() {
        let id = "348e4cf3-ba3d-4047-8453-d686742ecbb2";
        let text = format!("ScavengeId: {id}, ScavengeLink: /admin/scavenge/{id}, ScavengeResult: Stopped");
        let json = format!(r#"{{ "scavengeId": "{id}", "scavengeLink": "", "scavengeResult": "Stopped" }}"#);
        for body in [text, json] {
            assert_eq!(last_in(body.as_bytes()), Some(LastScavenge::new(id, "Stopped")), "{body}");
        }
        assert_eq!(last_in(id.as_bytes()), None);
    }
}
