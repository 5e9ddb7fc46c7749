//! Parses the responses of `/gossip`, `/stats`, `/stats/replication` and `/info/options`.
//!
//! Unknown keys are ignored, keys that some server versions lack are optional, and an unknown state becomes
//! [`NodeState::Unrecognized`]. Keys that decisions depend on are required.

use prost::Message;
use serde::Deserialize;
use uuid::Uuid;

use esdb_rollout_core::domain::cluster::{MemberEntry, NodeState, ReplicaSubscription, ServerVersion, View};
use esdb_rollout_core::domain::disk::Disk;
use esdb_rollout_core::domain::ids::{Address, ProcessId};
use esdb_rollout_core::domain::membership::Gossip;
use esdb_rollout_core::domain::usage::Usage;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct GossipBody {
    members: Vec<Member>,
    server_ip: String,
    server_port: u16,
}

fn unknown() -> i64 {
    -1
}

fn unknown_epoch() -> i32 {
    -1
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Member {
    instance_id: Uuid,
    time_stamp: String,
    state: String,
    is_alive: bool,
    #[serde(default)]
    internal_tcp_ip: String,
    #[serde(default)]
    internal_tcp_port: u16,
    #[serde(default)]
    internal_secure_tcp_port: u16,
    http_end_point_ip: String,
    http_end_point_port: u16,
    #[serde(default = "unknown")]
    last_commit_position: i64,
    #[serde(default = "unknown")]
    writer_checkpoint: i64,
    #[serde(default = "unknown")]
    chaser_checkpoint: i64,
    #[serde(default = "unknown")]
    epoch_position: i64,
    #[serde(default = "unknown_epoch")]
    epoch_number: i32,
    #[serde(default)]
    epoch_id: Uuid,
    node_priority: i32,
    is_read_only_replica: bool,
    es_version: Option<String>,
}

impl Member {
    fn into_entry(self) -> MemberEntry {
        // A node reports port 0 for the transport that it does not use. With TLS that is the plain port, and without
        // TLS it is the secure port.
        let port = if self.internal_tcp_port == 0 { self.internal_secure_tcp_port } else { self.internal_tcp_port };
        MemberEntry {
            process: ProcessId(self.instance_id),
            time_stamp: self.time_stamp,
            state: state(&self.state),
            is_alive: self.is_alive,
            address: Address::new(self.http_end_point_ip, self.http_end_point_port),
            replication: Address::new(self.internal_tcp_ip, port),
            last_commit: self.last_commit_position,
            writer: self.writer_checkpoint,
            chaser: self.chaser_checkpoint,
            epoch_position: self.epoch_position,
            epoch: self.epoch_number,
            epoch_id: self.epoch_id,
            priority: self.node_priority,
            is_read_only_replica: self.is_read_only_replica,
            version: self.es_version,
        }
    }
}

fn state(name: &str) -> NodeState {
    match name {
        "Initializing" => NodeState::Initializing,
        "DiscoverLeader" => NodeState::DiscoverLeader,
        "Unknown" => NodeState::Unknown,
        "PreReplica" => NodeState::PreReplica,
        "CatchingUp" => NodeState::CatchingUp,
        "Clone" => NodeState::Clone,
        "Follower" => NodeState::Follower,
        "PreLeader" => NodeState::PreLeader,
        "Leader" => NodeState::Leader,
        "Manager" => NodeState::Manager,
        "ShuttingDown" => NodeState::ShuttingDown,
        "Shutdown" => NodeState::Shutdown,
        "ReadOnlyLeaderless" => NodeState::ReadOnlyLeaderless,
        "PreReadOnlyReplica" => NodeState::PreReadOnlyReplica,
        "ReadOnlyReplica" => NodeState::ReadOnlyReplica,
        "ResigningLeader" => NodeState::ResigningLeader,
        _ => NodeState::Unrecognized,
    }
}

/// Parses the response to `GET /gossip`.
pub(super) fn parse_view(json: &[u8]) -> Result<Gossip, serde_json::Error> {
    let response: GossipBody = serde_json::from_slice(json)?;
    let members = response.members.into_iter().map(Member::into_entry).collect();
    Ok(View { server: Address::new(response.server_ip, response.server_port), members }.into())
}

/// `event_store.client.gossip.ClusterInfo`.
#[derive(Clone, PartialEq, Message)]
struct ClusterInfo {
    #[prost(message, repeated, tag = "1")]
    members: Vec<MemberInfo>,
}

/// The required subset of `event_store.client.gossip.MemberInfo`.
#[derive(Clone, PartialEq, Message)]
struct MemberInfo {
    #[prost(message, optional, tag = "1")]
    instance_id: Option<Id>,
    #[prost(int64, tag = "2")]
    time_stamp: i64,
    #[prost(int32, tag = "3")]
    state: i32,
    #[prost(bool, tag = "4")]
    is_alive: bool,
    #[prost(message, optional, tag = "5")]
    http_end_point: Option<EndPoint>,
}

/// `event_store.client.UUID`, which has one of its two fields.
#[derive(Clone, PartialEq, Message)]
struct Id {
    #[prost(message, optional, tag = "1")]
    structured: Option<StructuredId>,
    #[prost(string, optional, tag = "2")]
    string: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
struct StructuredId {
    #[prost(int64, tag = "1")]
    most_significant_bits: i64,
    #[prost(int64, tag = "2")]
    least_significant_bits: i64,
}

impl Id {
    fn parse(self) -> Result<Uuid, String> {
        match self.structured {
            Some(StructuredId { most_significant_bits: high, least_significant_bits: low }) => {
                Ok(Uuid::from_u64_pair(high.cast_unsigned(), low.cast_unsigned()))
            }
            None => self.string.unwrap_or_default().parse().map_err(|error| format!("a member's id: {error}")),
        }
    }
}

/// `event_store.client.gossip.EndPoint`.
#[derive(Clone, PartialEq, Message)]
struct EndPoint {
    #[prost(string, tag = "1")]
    address: String,
    #[prost(uint32, tag = "2")]
    port: u32,
}

/// States by their numbers in `gossip.proto`.
const STATES: [NodeState; 16] = [
    NodeState::Initializing,
    NodeState::DiscoverLeader,
    NodeState::Unknown,
    NodeState::PreReplica,
    NodeState::CatchingUp,
    NodeState::Clone,
    NodeState::Follower,
    NodeState::PreLeader,
    NodeState::Leader,
    NodeState::Manager,
    NodeState::ShuttingDown,
    NodeState::Shutdown,
    NodeState::ReadOnlyLeaderless,
    NodeState::PreReadOnlyReplica,
    NodeState::ReadOnlyReplica,
    NodeState::ResigningLeader,
];

/// Parses the response to `Gossip/Read`, which lists the members and their states. It omits log positions, priorities
/// and epochs, so an update cannot be based on it.
pub(super) fn parse_members(node: &Address, messages: &[Vec<u8>]) -> Result<Gossip, String> {
    let message = messages.first().ok_or("no message")?;
    let info = ClusterInfo::decode(message.as_slice()).map_err(|e| e.to_string())?;
    let members = info.members.into_iter().map(MemberInfo::into_entry).collect::<Result<_, _>>()?;
    Ok(View { server: node.clone(), members }.into())
}

impl MemberInfo {
    fn into_entry(self) -> Result<MemberEntry, String> {
        let EndPoint { address, port } = self.http_end_point.ok_or("a member without an address")?;
        let port = u16::try_from(port).map_err(|e| e.to_string())?;
        let address = Address::new(address, port);
        let id = self.instance_id.ok_or("a member without an id")?;
        let process = ProcessId(id.parse()?);

        let state_number = usize::try_from(self.state).unwrap_or(usize::MAX);
        let state = STATES.get(state_number).copied().unwrap_or(NodeState::Unrecognized);
        // An initializing node does not reveal whether it votes, so it counts as a non-voter.
        let may_vote = !matches!(
            state,
            NodeState::Initializing
                | NodeState::ReadOnlyLeaderless
                | NodeState::PreReadOnlyReplica
                | NodeState::ReadOnlyReplica
        );

        Ok(MemberEntry {
            process,
            time_stamp: self.time_stamp.to_string(),
            state,
            is_alive: self.is_alive,
            replication: address.clone(),
            address,
            last_commit: unknown(),
            writer: unknown(),
            chaser: unknown(),
            epoch_position: unknown(),
            epoch: unknown_epoch(),
            epoch_id: Uuid::nil(),
            priority: 0,
            is_read_only_replica: !may_vote,
            version: None,
        })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Subscription {
    subscription_id: Uuid,
    subscription_endpoint: String,
    total_bytes_sent: u64,
}

/// Parses the response to `GET /stats/replication`.
pub(super) fn parse_replication(json: &[u8]) -> Result<Vec<ReplicaSubscription>, String> {
    let response: Vec<Subscription> = serde_json::from_slice(json).map_err(|e| e.to_string())?;
    response
        .into_iter()
        .map(|s| {
            // .NET prints a DNS endpoint with its address family: `Unspecified/127.0.1.4:1112`.
            let endpoint = s.subscription_endpoint.rsplit('/').next().unwrap_or_default().parse()?;
            Ok(ReplicaSubscription { subscription: s.subscription_id, endpoint, total_bytes_sent: s.total_bytes_sent })
        })
        .collect()
}

/// The process start time from the response to `GET /stats`, if present.
pub(super) fn parse_process_start(json: &[u8]) -> Option<jiff::Timestamp> {
    let response: serde_json::Value = serde_json::from_slice(json).ok()?;
    response.pointer("/proc/startTime")?.as_str()?.parse().ok()
}

/// The database disk from the response to `GET /stats`. `None` if it is absent or the server could not determine it.
pub(super) fn parse_disk(json: &[u8]) -> Option<Disk> {
    let response: serde_json::Value = serde_json::from_slice(json).ok()?;

    // The server splits the mount point at its hyphens: `/mnt/esdb-data` becomes `{"/mnt/esdb": {"data": {…}}}`.
    let mut disk = response.pointer("/sys/drive")?;
    let mut parts = Vec::new();
    while !disk["totalBytes"].is_u64() {
        let (part, nested) = disk.as_object()?.iter().next()?;
        parts.push(part.as_str());
        disk = nested;
    }

    let bytes = |key: &str| disk.get(key)?.as_u64();
    Disk::new(parts.join("-"), bytes("totalBytes")?, bytes("availableBytes")?)
}

/// The server version from the response to `GET /info`, if present.
pub(super) fn parse_version(json: &[u8]) -> Option<ServerVersion> {
    let response: serde_json::Value = serde_json::from_slice(json).ok()?;
    ServerVersion::parse(response.get("esVersion")?.as_str()?)
}

/// Whether the response to `GET /license` has `isValid`. The server reports every value as a string.
pub(super) fn is_license_validated(json: &[u8]) -> bool {
    serde_json::from_slice::<serde_json::Value>(json).is_ok_and(|response| response["isValid"] == "true")
}

/// The load and memory usage from the response to `GET /stats`, if present. The CPU percentage that some versions
/// report is ignored, because it is a single instant's sample.
pub(super) fn parse_usage(json: &[u8]) -> Option<Usage> {
    let response: serde_json::Value = serde_json::from_slice(json).ok()?;
    let bytes = |path: &str| response.pointer(path)?.as_u64();
    let load = |path: &str| response.pointer(path)?.as_f64();
    let mut usage = Usage::new(load("/sys/loadavg/15m"), bytes("/proc/mem"), bytes("/sys/totalMem"))?;
    usage.recent_load = load("/sys/loadavg/1m");
    Some(usage)
}

/// Extracts an option's value from the response to `GET /info/options`, an array of objects with `name` and `value`.
/// Returns `None` if the option is not listed.
fn parse_option(json: &[u8], wanted: &str) -> Result<Option<String>, String> {
    let options: Vec<serde_json::Map<String, serde_json::Value>> =
        serde_json::from_slice(json).map_err(|e| e.to_string())?;
    let is_wanted = |name: String| name.replace(['-', '_', ' '], "").eq_ignore_ascii_case(wanted);
    let option = options.iter().find(|option| field_text(option, "name").is_some_and(is_wanted));
    let Some(option) = option else { return Ok(None) };

    match field_text(option, "value") {
        Some(value) => Ok(Some(value)),
        None => Err(format!("{wanted} has no value")),
    }
}

/// The value of a field as text. The case of the key is ignored.
fn field_text(object: &serde_json::Map<String, serde_json::Value>, key: &str) -> Option<String> {
    let (_, value) = object.iter().find(|(name, _)| name.eq_ignore_ascii_case(key))?;
    match value.as_str() {
        Some(text) => Some(text.to_owned()),
        None => Some(value.to_string()),
    }
}

/// Extracts a boolean option from the response to `GET /info/options`.
pub(super) fn parse_flag(json: &[u8], name: &str) -> Result<bool, String> {
    // A server lists every option that it supports, including those that have their default value.
    let Some(value) = parse_option(json, name)? else { return Ok(false) };
    value.trim().to_ascii_lowercase().parse().map_err(|_| format!("{name} is `{value}`, expected true or false"))
}

/// Extracts `ClusterSize` from the response to `GET /info/options`.
pub(super) fn parse_cluster_size(json: &[u8]) -> Result<Option<u32>, String> {
    let Some(value) = parse_option(json, "ClusterSize")? else { return Ok(None) };
    match value.trim().parse::<u32>() {
        Ok(size) if size > 0 => Ok(Some(size)),
        Ok(_) | Err(_) => Err(format!("ClusterSize is `{value}`, expected a positive number")),
    }
}

/// Parses the response to `GET /admin/scavenge/current`: `ScavengeId: …, ScavengeLink: …`. Returns `Some(None)` if the
/// id is empty because no scavenge is running, and `None` if the format is not recognized.
pub(super) fn parse_scavenge(text: &[u8]) -> Option<Option<String>> {
    let text = std::str::from_utf8(text).ok()?;
    let (id, _) = text.strip_prefix("ScavengeId:")?.split_once(',')?;
    match id.trim() {
        "" => Some(None),
        id => Some(Some(id.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const V23: &str = include_str!("../../../tests/fixtures/recorded/gossip-23.10.5.json");
    const V26: &str = include_str!("../../../tests/fixtures/recorded/gossip-26.1.0.json");

    #[test]
    fn scavenges() {
        assert_eq!(parse_scavenge(b"ScavengeId: , ScavengeLink: "), Some(None), "recorded on 23.10.5 and 26.1.0");
        let runs = b"ScavengeId: 9cd55be2-b38c-4bfa-921d-b9e8a8da0733, ScavengeLink: /admin/scavenge/9cd55be2";
        assert_eq!(parse_scavenge(runs), Some(Some("9cd55be2-b38c-4bfa-921d-b9e8a8da0733".into())));
        assert_eq!(parse_scavenge(b"<html>"), None);
    }

    #[test]
    fn recorded_views() {
        // The recordings were truncated near the end, so their last lines are reconstructed.
        for (json, host, version, members) in [(V23, "127.0.1.2", "23.10.5.0", 4), (V26, "127.0.2.3", "26.1.0", 3)] {
            let view = parse_view(json.as_bytes()).unwrap().view;
            assert_eq!(view.server, Address::new(host, 2113));
            assert_eq!(view.members.len(), members);
            let own = view.own().unwrap();
            assert_eq!((own.state, own.is_alive, own.priority), (NodeState::Follower, true, 0));
            assert_eq!(own.replication, Address::new(host, 1112));
            assert!(own.version.as_ref().unwrap().starts_with(version));
            assert!(own.writer > 0 && own.last_commit > 0 && own.chaser > 0 && own.epoch >= 0);
            let replicas: Vec<_> = view.members.iter().filter(|m| m.is_read_only_replica).collect();
            assert_eq!(replicas.len(), 1);
            assert_eq!(replicas[0].state, NodeState::ReadOnlyReplica);
        }
    }

    /// Re-encodes gossip as `Gossip/Read` returns it.
    fn over_grpc(body: GossipBody) -> Vec<u8> {
        let member = |m: Member| {
            let (high, low) = m.instance_id.as_u64_pair();
            let id = StructuredId { most_significant_bits: high as i64, least_significant_bits: low as i64 };
            MemberInfo {
                instance_id: Some(Id { structured: Some(id), string: None }),
                time_stamp: 0,
                state: STATES.iter().position(|known| *known == state(&m.state)).unwrap() as i32,
                is_alive: m.is_alive,
                http_end_point: Some(EndPoint { address: m.http_end_point_ip, port: m.http_end_point_port.into() }),
            }
        };
        ClusterInfo { members: body.members.into_iter().map(member).collect() }.encode_to_vec()
    }

    #[test]
    fn every_recorded_kind_of_discovery_has_three_live_or_stopped_voters_and_a_replica() {
        let recordings = [
            include_str!("../../../tests/fixtures/recorded/23.10.5/gossip-by-discovery.jsonl"),
            include_str!("../../../tests/fixtures/recorded/26.0.3/gossip-by-discovery.jsonl"),
        ];
        let mut with_placeholders = 0;
        for line in recordings.iter().flat_map(|recording| recording.lines()) {
            let mut case: serde_json::Value = serde_json::from_str(line).unwrap();
            let body = case["gossip"].take();
            let http = parse_view(body.to_string().as_bytes()).unwrap();
            let grpc =
                parse_members(&http.view.server, &[over_grpc(Deserialize::deserialize(&body).unwrap())]).unwrap();
            let moment = case["moment"].as_str().unwrap();
            let (alive, dead) = match moment {
                _ if moment.contains("down") => (3, 1),
                _ if moment.contains("replaced") => (4, 1),
                _ => (4, 0),
            };
            for Gossip { view, placeholders, .. } in [&http, &grpc] {
                let count = |is_alive| view.members.iter().filter(|m| m.is_alive == is_alive).count();
                assert_eq!((count(true), count(false)), (alive, dead), "{case}");
                assert_eq!(view.members.iter().filter(|m| m.is_read_only_replica).count(), 1, "{case}");
                let serves = [NodeState::Leader, NodeState::Follower, NodeState::ReadOnlyReplica];
                assert!(view.own().is_some_and(|own| own.is_alive && serves.contains(&own.state)), "{case}");
                assert_eq!(view.members.len() + placeholders.len(), body["members"].as_array().unwrap().len());
            }
            with_placeholders += usize::from(!http.placeholders.is_empty());
        }
        assert_eq!(with_placeholders, 46);
    }

    #[test]
    fn versions_before_and_after() {
        // 22.10 reports no version, a future state is unrecognized, and with TLS only the secure port is set.
        let edited = V23
            .replace(",\n      \"esVersion\": \"23.10.5.0\"", "")
            .replace("\"Follower\"", "\"Archivist\"")
            .replace("\"internalTcpPort\": 1112", "\"internalTcpPort\": 0")
            .replace("\"internalSecureTcpPort\": 0", "\"internalSecureTcpPort\": 1112");
        let view = parse_view(edited.as_bytes()).unwrap().view;
        let own = view.own().unwrap();
        assert_eq!((own.state, &own.version), (NodeState::Unrecognized, &None));
        assert_eq!(own.replication.port, 1112);
    }

    #[test]
    fn required_gossip_fields_must_be_present() {
        for key in [
            "instanceId",
            "timeStamp",
            "state",
            "isAlive",
            "httpEndPointIp",
            "nodePriority",
            "isReadOnlyReplica",
            "serverIp",
        ] {
            let edited = V23.replace(&format!("\"{key}\":"), "\"other\":");
            let error = parse_view(edited.as_bytes()).expect_err(key).to_string();
            assert!(error.contains(key), "{error}");
        }
        assert!(parse_view(b"<html>").is_err());
    }

    #[test]
    fn parses_every_node_state() {
        for name in "Initializing DiscoverLeader Unknown PreReplica CatchingUp Clone Follower PreLeader Leader Manager ShuttingDown \
                     Shutdown ReadOnlyLeaderless PreReadOnlyReplica ReadOnlyReplica ResigningLeader"
            .split_whitespace()
        {
            assert_eq!(state(name).to_string(), name);
        }
        assert_eq!(state("leader"), NodeState::Unrecognized);
    }

    #[test]
    fn replication_statistics() {
        let json = include_str!("../../../tests/fixtures/recorded/replication-23.10.5.json");
        let found = parse_replication(json.as_bytes()).unwrap();
        assert_eq!(found.len(), 3);
        assert_eq!(found[0].endpoint, Address::new("127.0.1.4", 1112));
        assert_eq!(found[0].total_bytes_sent, 10533);
        assert_eq!(parse_replication(b"[]").unwrap(), []);
        assert!(parse_replication(br#"[{"subscriptionId":"x"}]"#).is_err());
    }

    #[test]
    fn parses_load_and_memory_usage() {
        let recorded = |json: &str| {
            let response: serde_json::Value = serde_json::from_str(json).unwrap();
            parse_usage(response["body"].to_string().as_bytes()).unwrap()
        };
        let recordings = [
            (include_str!("../../../tests/fixtures/recorded/stats-23.10.5.json"), 5.54, 417_161_216),
            (include_str!("../../../tests/fixtures/recorded/stats-24.10.14.json"), 5.48, 445_874_176),
        ];
        for (json, load, memory) in recordings {
            let usage = recorded(json);
            assert_eq!((usage.load, usage.process_memory), (Some(load), Some(memory)));
            assert_eq!(usage.total_memory, Some(25_276_137_472));
        }
        assert_eq!(parse_usage(br#"{"proc":{"startTime":"x"}}"#), None);
    }

    #[test]
    fn mem_db_is_a_boolean_in_any_spelling() {
        let parse =
            |value: &str| parse_flag(format!(r#"[{{"name":"MemDb","value":{value}}}]"#).as_bytes(), "MemDb").ok();
        assert_eq!([r#""True""#, "true", r#""False""#, "null"].map(parse), [Some(true), Some(true), Some(false), None]);
    }

    #[test]
    fn cluster_sizes() {
        let size = |json: &str| parse_cluster_size(json.as_bytes());
        assert_eq!(size(r#"[{"name":"Log"},{"name":"ClusterSize","description":"d","value":"3"}]"#), Ok(Some(3)));
        assert_eq!(size(r#"[{"Name":"CLUSTER_SIZE","Value":5}]"#), Ok(Some(5)));
        assert_eq!(size("[]"), Ok(None));
        assert!(size(r#"[{"name":"ClusterSize","value":"0"}]"#).is_err());
        assert!(size(r#"[{"name":"ClusterSize","value":null}]"#).is_err());
        assert!(size(r#"[{"name":"ClusterSize"}]"#).is_err());
        assert!(size("{}").is_err());
    }
}
