//! The adapter's scavenge calls, against the simulator's HTTP routes.

use std::time::Duration;

use esdb_rollout::domain::scavenge::{AutoScavenge, LastScavenge, Scavenge, Scavenged};
use esdb_rollout::esdb::{AdminConfig, Credentials, HttpAdmin};
use esdb_rollout::ports::{ClusterAdmin, NodeError};
use esdb_rollout::sim::model::{ExpectedRevision, ProposedEvent, Record, Write};
use esdb_rollout::sim::wire::Hardening;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::support::{Cluster, PATIENCE, config};

/// Values for the `sync_only` parameter of `start_scavenge`.
const SYNC_ONLY: bool = true;
const FULL: bool = false;

fn admin() -> HttpAdmin {
    HttpAdmin::new(AdminConfig { tls: false, ca_file: None, credentials: None }).unwrap()
}

/// A client of a secure cluster, with a user in the `$ops` group.
fn operator(ca: &str) -> HttpAdmin {
    let ca_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca_file, ca).unwrap();
    let credentials = Some(Credentials::new("operator", "Op3rator-secret"));
    HttpAdmin::new(AdminConfig { tls: true, ca_file: Some(ca_file.path().into()), credentials }).unwrap()
}

#[tokio::test]
async fn the_options_reach_the_server_and_the_last_result_is_read() {
    let cluster = Cluster::start(config("26.0.3.0")).await;
    let admin = admin();
    let node = &cluster.addresses[cluster.leader()];
    assert_eq!(admin.last_scavenge(node).await.unwrap().unwrap().result, "Unknown");

    // The server refuses to throttle several threads.
    let mut options =
        Scavenge { all_chunks: true, threads: Some(2), throttle_percent: Some(50), ..Scavenge::default() };
    let refused = admin.start_scavenge(node, &options, FULL).await.unwrap_err();
    assert!(matches!(&refused, NodeError::Status { status: 400, what, .. } if what.contains("multi-threaded")));

    options.throttle_percent = None;
    admin.start_scavenge(node, &options, SYNC_ONLY).await.unwrap();

    let has_ended = async {
        while admin.scavenge(node).await.unwrap().is_some() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };

    tokio::time::timeout(PATIENCE, has_ended).await.unwrap();
    assert_eq!(cluster.world.with(|w| w.scavenge_points()), 0, "a syncOnly run creates no point");

    // A full run creates a scavenge point. `all_chunks` is sent as a threshold of -1.
    let id = admin.start_scavenge(node, &options, FULL).await.unwrap();
    let point = cluster.world.until(|w| w.committed().into_iter().find(|record| record.stream == "$scavengePoints"));
    let point = tokio::time::timeout(PATIENCE, point).await.unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&point.data).unwrap(), json!({ "threshold": -1 }));

    admin.stop_scavenge(node, &id).await.unwrap();
    assert_eq!(admin.last_scavenge(node).await, Ok(Some(LastScavenge::new(&id, "Stopped"))));

    // An event that the node forwarded earlier can be written after the result.
    let stream = Scavenged::stream(&id);
    let is_result = |record: &Record| record.stream == stream && record.event_type == Scavenged::EVENT;
    let result = cluster.world.until(|w| w.committed().iter().any(is_result).then_some(()));
    tokio::time::timeout(PATIENCE, result).await.unwrap();

    let event_type = "$scavengeChunksCompleted".into();
    let data = b"{}".to_vec();
    let late = ProposedEvent { id: Uuid::from_u128(1), event_type, is_json: true, data, metadata: Vec::new() };
    cluster.world.write(cluster.leader(), true, &stream, ExpectedRevision::Any, Write::Append(vec![late])).await;
    assert!(admin.scavenged(node, &id).await.unwrap().is_some());
}

#[tokio::test]
async fn a_missing_or_unlicensed_feature_is_not_an_error() {
    let old = Cluster::start(config("23.10.5.0")).await;
    let admin = admin();
    assert_eq!(admin.last_scavenge(&old.addresses[0]).await, Ok(None));
    assert_eq!(admin.auto_scavenge(&old.addresses[0]).await, Ok(None));

    let new = Cluster::start(config("26.0.3.0")).await;
    assert_eq!(admin.auto_scavenge(&new.addresses[0]).await, Ok(None));
    let status = AutoScavenge::new("Waiting", Some("0 6 * * 6".into()));
    new.world.with(|w| w.set_auto_scavenge(&status));
    assert_eq!(admin.auto_scavenge(&new.addresses[0]).await, Ok(Some(status)));
}

#[tokio::test]
async fn a_disabled_admin_ui_is_named_as_the_cause() {
    let hardening = Hardening { no_admin_page: true, ..Hardening::default() };
    let (cluster, ca) = Cluster::start_hardened(config("26.0.3"), |_| vec!["127.0.0.1".to_owned()], hardening).await;
    let admin = operator(&ca);
    let node = &cluster.addresses[0];

    let poll = admin.scavenge(node).await.unwrap_err();
    let start = admin.start_scavenge(node, &Scavenge::default(), SYNC_ONLY).await.unwrap_err();
    for error in [poll, start] {
        let is_explained =
            matches!(&error, NodeError::Status { status: 404, what, .. } if what.contains("DisableAdminUi"));
        assert!(is_explained, "{error}");
    }
}

/// 23.10 has no `/admin/scavenge/last`, so the run's stream is the only source of its result.
#[tokio::test]
async fn an_operator_reads_the_result_from_the_replica_of_a_secure_cluster() {
    let (cluster, ca) = Cluster::start_secure(config("23.10.5.0"), |_| vec!["127.0.0.1".to_owned()]).await;
    let admin = operator(&ca);
    let replica = &cluster.addresses[cluster.replica()];

    let id = admin.start_scavenge(replica, &Scavenge::default(), SYNC_ONLY).await.unwrap();
    // The read is denied until the stream's ACL has been replicated.
    let result = async {
        loop {
            match admin.scavenged(replica, &id).await {
                Ok(Some(ended)) => return ended.result,
                _ => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    };

    assert_eq!(tokio::time::timeout(PATIENCE, result).await.unwrap(), "Success");
}
