//! Replays recorded calls to Gossip, Operations and ServerFeatures, and checks the services that are not simulated.

use esdb_rollout::domain::cluster::NodeState;
use esdb_rollout::sim::wire::proto::gossip::MemberInfo;
use esdb_rollout::sim::wire::proto::gossip::gossip_client::GossipClient;
use esdb_rollout::sim::wire::proto::gossip::member_info::VNodeState;
use esdb_rollout::sim::wire::proto::operations::SetNodePriorityReq;
use esdb_rollout::sim::wire::proto::operations::operations_client::OperationsClient;
use esdb_rollout::sim::wire::proto::server_features::SupportedMethods;
use esdb_rollout::sim::wire::proto::server_features::server_features_client::ServerFeaturesClient;
use esdb_rollout::sim::world::World;

use super::*;
use crate::support::PATIENCE;
use crate::support::recorded::{self, GRPC};

/// Replays a call. If the response has cluster-specific values, checks it here and returns the recorded response.
pub async fn answer(cluster: &Cluster, node: Channel, recording: &Recording) -> Result<Value, Status> {
    let call = &recording["call"];
    let empty = || request(call, ());
    match call["method"].as_str().expect("a method") {
        "Operations/ResignNode" => {
            let led = cluster.leader();
            OperationsClient::new(node).resign_node(empty()).await?;
            assert_eq!(cluster.leader(), led, "resigning a non-leader has no effect");
            Ok(json!({}))
        }
        "Operations/SetNodePriority" => {
            set_priority(cluster, node, call).await?;
            Ok(json!({}))
        }
        "Gossip/Read" => {
            let members = GossipClient::new(node).read(empty()).await?.into_inner().members;
            let ours: Vec<Value> = members.into_iter().map(shown_member).collect();
            assert_same_members(cluster, &ours, &recording["ok"]);
            Ok(normal(&recording["ok"]))
        }
        "ServerFeatures/GetSupportedMethods" => {
            let ours = ServerFeaturesClient::new(node).get_supported_methods(empty()).await?.into_inner();
            assert_same_features(cluster, &ours, &recording["ok"]).await;
            Ok(normal(&recording["ok"]))
        }
        other => panic!("{other} is not replayed; list exceptions in `support::recorded`"),
    }
}

/// Replays `SetNodePriority`, and waits until the node's gossip shows the result, which takes up to 2 s.
async fn set_priority(cluster: &Cluster, node: Channel, call: &Value) -> Result<(), Status> {
    let priority = call["request"]["priority"].as_i64().and_then(|n| i32::try_from(n).ok()).expect("a number");
    let is_follower = call["to"] == "follower";
    let target = if is_follower { cluster.follower() } else { cluster.replica() };
    OperationsClient::new(node).set_node_priority(request(call, SetNodePriorityReq { priority })).await?;

    // As recorded, a read-only replica ignores the priority.
    let expected = if is_follower { priority } else { 0 };
    let address = &cluster.addresses[target];
    let shows_priority =
        |world: &mut World| world.view(target).members.iter().any(|m| m.address == *address && m.priority == expected);
    let applied = async {
        while !cluster.world.with(shows_priority) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, applied).await.expect("its own entry has the priority");
    Ok(())
}

/// Checks the format of a member's id and timestamp, and returns its state, liveness and address.
fn shown_member(member: MemberInfo) -> Value {
    let id = member.instance_id.and_then(|id| id.value);
    assert!(matches!(id, Some(wire_uuid::Value::Structured(_))), "{id:?}");
    assert!(member.time_stamp > TICKS_IN_2023, "ticks since 1970: {}", member.time_stamp);

    let at = member.http_end_point.expect("an address");
    let state = VNodeState::try_from(member.state).expect("a state");
    json!({"state": format!("{state:?}"), "is_alive": member.is_alive, "at": format!("{}:{}", at.address, at.port)})
}

/// The simulator advertises only the services that it implements, and those match the recording.
async fn assert_same_features(cluster: &Cluster, ours: &SupportedMethods, recorded: &Value) {
    let mut methods = Vec::new();
    for method in &ours.methods {
        let mut shown = json!({"method_name": method.method_name, "service_name": method.service_name});
        if !method.features.is_empty() {
            shown["features"] = json!(method.features);
        }
        methods.push(shown);
    }

    let is_of_simulated_service = |method: &Value| methods.iter().any(|m| m["service_name"] == method["service_name"]);
    let recorded_methods = recorded["methods"].as_array().expect("methods").iter().cloned();
    let (simulated, unsimulated): (Vec<Value>, Vec<Value>) = recorded_methods.partition(is_of_simulated_service);
    assert_eq!(methods, simulated);
    assert_eq!(recorded["event_store_server_version"], json!(ours.event_store_server_version));

    let http = reqwest::Client::builder().http2_prior_knowledge().timeout(PATIENCE).build().expect("a client");
    for method in unsimulated {
        let text = |key: &str| method[key].as_str().expect("a name");
        not_implemented(&http, cluster, &format!("/{}/{}", text("service_name"), text("method_name"))).await;
    }
}

/// Compares the set of roles and the descending address order. The addresses and which node has which role differ.
fn assert_same_members(cluster: &Cluster, ours: &[Value], recorded: &Value) {
    let recorded = recorded["members"].as_array().expect("members");
    let states = |members: &[Value]| {
        let mut states: Vec<String> =
            members.iter().map(|m| m["state"].as_str().expect("a state").to_owned()).collect();
        states.sort();
        states
    };
    assert_eq!(states(ours), states(recorded));
    assert!(ours.iter().chain(recorded).all(|m| m["is_alive"] == true));

    let mut addresses: Vec<_> = cluster.addresses.clone();
    addresses.sort_by(|a, b| b.cmp(a));
    let shown: Vec<Value> = ours.iter().map(|m| m["at"].clone()).collect();
    assert_eq!(shown, addresses.iter().map(|a| json!(a.to_string())).collect::<Vec<_>>());

    let hosts: Vec<&str> = recorded.iter().filter_map(|m| m["http_end_point"]["address"].as_str()).collect();
    assert_eq!(hosts.len(), 4, "{hosts:?}");
    assert!(hosts.is_sorted_by(|a, b| a > b), "{hosts:?}");

    let leader = ours.iter().find(|m| m["state"] == format!("{:?}", NodeState::Leader)).expect("a leader");
    assert_eq!(leader["at"], cluster.addresses[cluster.leader()].to_string());
}

/// Asserts that a call that is not simulated fails immediately with an explanation.
pub async fn is_not_implemented(http: &reqwest::Client, cluster: &Cluster, recording: &Recording) {
    let method = recording["call"]["method"].as_str().expect("a method");
    let service = method.split('/').next().unwrap_or_default();
    let package = recorded::package(service);
    let excuse = GRPC.excuse(recording).expect("an excuse");
    let message_text = not_implemented(http, cluster, &format!("/event_store.client.{package}.{method}")).await;
    assert!(message_text.contains(service), "{message_text}");
    assert!(excuse.contains("UNIMPLEMENTED"), "{excuse}");
}

/// Calls an unimplemented method and returns the error message.
pub async fn not_implemented(http: &reqwest::Client, cluster: &Cluster, path: &str) -> String {
    let call = http.post(cluster.http(cluster.leader(), path)).header("content-type", "application/grpc");
    // An empty gRPC message: uncompressed, with length 0.
    let response = call.body(vec![0; 5]).send().await.expect("a response");

    // 12 is gRPC's UNIMPLEMENTED.
    let headers = response.headers();
    assert_eq!(headers.get("grpc-status").map(|s| s.to_str().expect("ASCII")), Some("12"), "{path}");
    let message = headers.get("grpc-message").expect("an error message").to_str().expect("ASCII");
    percent_encoding::percent_decode_str(message).decode_utf8().expect("UTF-8").into_owned()
}
