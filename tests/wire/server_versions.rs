//! The adapter and the simulator against recordings of each supported server version. The recorded nodes have no
//! license, and their database is on a mount point that contains hyphens.

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use esdb_rollout::domain::gossip_calls::{GossipCalls, OwnCalls};
use esdb_rollout::domain::ids::Address;
use esdb_rollout::domain::license::License;
use esdb_rollout::esdb::{AdminConfig, HttpAdmin};
use esdb_rollout::ports::ClusterAdmin;
use serde_json::Value;

use crate::support::{Cluster, config};

const MOUNT: &str = "/mnt/esdb-data-1";

const RECORDINGS: [(&str, &str); 3] = [
    ("23.10.5.0", include_str!("../fixtures/recorded/hyphenated-mount-23.10.5.json")),
    ("24.10.14", include_str!("../fixtures/recorded/hyphenated-mount-24.10.14.json")),
    ("26.0.3", include_str!("../fixtures/recorded/hyphenated-mount-26.0.3.json")),
];

/// The recorded status and body of `GET path`. Only the `sys` section of `/stats` was recorded.
fn recorded(recording: &str, path: &str) -> (StatusCode, Value) {
    let request = if path == "/stats" { "GET /stats/sys".to_owned() } else { format!("GET {path}") };
    let responses: Vec<Value> = serde_json::from_str(recording).unwrap();
    let response = responses.iter().find(|response| response["request"] == request).expect("a recorded request");
    let status = StatusCode::from_u16(response["status"].as_u64().unwrap().try_into().unwrap()).unwrap();

    let body = response["body"].clone();
    if path == "/stats" { (status, serde_json::json!({ "sys": body })) } else { (status, body) }
}

/// Replaces each value with the name of its type, and keeps only the first element of each array.
fn shape(value: &Value) -> Value {
    match value {
        Value::Object(fields) => fields.iter().map(|(name, value)| (name.clone(), shape(value))).collect(),
        Value::Array(items) => items.iter().take(1).map(shape).collect(),
        Value::Null => Value::Null,
        Value::Bool(_) => "boolean".into(),
        Value::Number(_) => "number".into(),
        Value::String(_) => "string".into(),
    }
}

fn admin() -> HttpAdmin {
    HttpAdmin::new(AdminConfig { tls: false, ca_file: None, credentials: None }).unwrap()
}

#[tokio::test]
async fn the_adapter_reads_the_recorded_responses_of_each_version() {
    for (version, recording) in RECORDINGS {
        let routes = ["/gossip", "/stats", "/license"].into_iter().fold(Router::new(), |routes, path| {
            let (status, body) = recorded(recording, path);
            routes.route(path, get(move || std::future::ready((status, body.to_string()))))
        });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let node = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
        tokio::spawn(async move { axum::serve(listener, routes).await });

        let admin = admin();
        assert_eq!(admin.gossip(&node).await.unwrap().own().unwrap().version.as_deref(), Some(version));
        let disk = admin.disk(&node).await.unwrap().expect("a disk");
        assert_eq!(disk.mount.as_str(), MOUNT, "{version}");
        assert_eq!(disk.total, 2 << 30, "{version}");
        assert_eq!(admin.license(&node).await, Ok(License::Absent), "{version}");
    }
}

#[tokio::test]
async fn the_simulator_responds_like_each_recorded_version() {
    for (version, recording) in RECORDINGS {
        let cluster = Cluster::start(config(version)).await;
        let leader = cluster.leader();
        cluster.world.with(|w| w.set_mount_point(leader, MOUNT));

        for path in ["/gossip", "/info", "/health/live", "/stats", "/stats/replication", "/license"] {
            let (status, body) = recorded(recording, path);
            let response = reqwest::get(cluster.http(leader, path)).await.unwrap();
            assert_eq!(response.status().as_u16(), status.as_u16(), "{version} {path}");
            let text = response.text().await.unwrap();
            let simulated = serde_json::from_str(&text).unwrap_or(Value::String(text));

            // Of the statistics, the simulator serves only those that the adapter reads.
            let part = if path == "/stats" { "/sys/drive" } else { "" };
            assert_eq!(simulated.pointer(part).map(shape), body.pointer(part).map(shape), "{version} {path}");
        }
        cluster.wire.shutdown().await;
    }
}

#[tokio::test]
async fn the_adapter_reads_from_the_metrics_that_calls_succeed_in_both_directions() {
    for (version, _) in RECORDINGS {
        let cluster = Cluster::start(config(version)).await;
        let follower = cluster.follower();
        let address = cluster.world.with(|w| w.address(follower).clone());
        cluster
            .until("both have called", |w| {
                w.gossip_counts(follower).is_ok_and(|counts| counts.accepted > 0 && counts.succeeded > 0)
            })
            .await;
        let healthy = GossipCalls { has_accepted: true, own: OwnCalls::SomeSucceeded };
        assert_eq!(admin().gossip_calls(&address).await, Ok(Some(healthy)), "{version}");
        cluster.wire.shutdown().await;
    }
}

#[tokio::test]
async fn the_root_disk_is_ignored_only_on_the_versions_that_always_report_it() {
    let cluster = Cluster::start(config("26.0.3")).await;
    let admin = admin();
    let replica = cluster.replica();
    let node = &cluster.addresses[replica];
    cluster.world.with(|w| {
        w.install_license(64);
        w.has_run_for(std::time::Duration::from_secs(60));
    });
    assert_eq!(admin.license(node).await, Ok(License::Validated));

    // The version, the database's mount point, and the disk that the adapter returns. Each node reports `/`.
    let cases = [("24.10.0", "/data", None), ("24.10.1", "/data", None), ("24.10.14", "/", Some("/"))];
    for (version, mount, expected) in cases {
        cluster.world.with(|w| {
            w.install(replica, version);
            w.set_mount_point(replica, mount);
            w.kill(replica);
        });

        let has_restarted = async {
            while !admin.gossip(node).await.is_ok_and(|view| view.own().unwrap().version.as_deref() == Some(version)) {
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            }
        };

        tokio::time::timeout(crate::support::PATIENCE, has_restarted).await.expect("a restart");
        assert_eq!(cluster.world.with(|w| w.disk(replica)).unwrap().mount, "/");
        assert_eq!(admin.disk(node).await.unwrap().map(|disk| disk.mount).as_deref(), expected, "{version}");
    }
    cluster.wire.shutdown().await;
}
