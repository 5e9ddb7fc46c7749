//! Replays the recorded HTTP requests.

use super::*;
use crate::support::recorded::{File, HTTP, HTTP_26_1, comparable, without_its_id};
use crate::support::{PATIENCE, config};

/// Returns the distinct keys of pretty-printed JSON, with their indentation, in order of first appearance.
fn keys(body: &str) -> Vec<String> {
    let mut seen = Vec::new();
    for line in body.lines() {
        if let Some((key, _)) = line.split_once("\":")
            && !seen.contains(&key.to_owned())
        {
            seen.push(key.to_owned());
        }
    }
    seen
}

/// The names of the elements of an XML text, in their order.
fn elements(body: &str) -> Vec<&str> {
    body.split('<').filter_map(|piece| piece.split_once('>')).map(|(name, _)| name).collect()
}

/// Removes timestamps, which differ between clusters.
fn timeless(body: &str) -> String {
    let line = |line: &str| match line.split_once("\"updated\": \"") {
        Some((indent, _)) => format!("{indent}\"updated\":"),
        None => line.to_owned(),
    };
    body.lines().map(line).collect::<Vec<_>>().join("\n")
}

/// Selects the node that a recorded request was sent to.
fn target_node([leader, follower, replica]: [usize; 3], case: &str) -> usize {
    if case.contains("replica") && !case.contains("replication") {
        replica
    } else if case.contains("follower") || case.starts_with("resign with") {
        // Send `resign with…` requests to the follower, so that the leader does not change.
        follower
    } else {
        leader
    }
}

#[tokio::test]
async fn http_responses_match_the_recording() {
    replay(&HTTP, "23.10.5.0", "127.0.1", [1, 2, 4]).await;
}

#[tokio::test]
async fn http_responses_of_26_1_match_the_recording() {
    replay(&HTTP_26_1, "26.1.0-prerelease", "127.0.2", [2, 1, 4]).await;
}

/// Replays a file against a cluster of this version. `net` and `recorded` give the addresses of the recorded leader,
/// follower and read-only replica.
async fn replay(file: &File, version: &str, net: &str, recorded: [u8; 3]) {
    let cluster = Cluster::start_with_atom_pub(config(version)).await;
    let http = reqwest::Client::builder().timeout(PATIENCE).redirect(reqwest::redirect::Policy::none());
    let http = http.build().expect("a client");

    // Map the recorded nodes' addresses to the simulated ones.
    let nodes = [cluster.leader(), cluster.follower(), cluster.replica()];
    let ours = |text: &str| {
        recorded.iter().zip(nodes).fold(text.to_owned(), |text, (host, n)| {
            text.replace(&format!("{net}.{host}:2113"), &cluster.addresses[n].to_string())
        })
    };

    for recording in file.lines() {
        let case = recording["case"].as_str().expect("a case").to_owned();
        let node = target_node(nodes, &case);
        let (method, path) = recording["request"].as_str().and_then(|r| r.split_once(' ')).expect("a request");
        let mut request = http.request(method.parse().expect("a method"), cluster.http(node, path));
        for (key, value) in recording["requestHeaders"].as_object().expect("headers") {
            request = request.header(key, value.as_str().expect("text"));
        }

        if let Some(body) = recording["requestBody"].as_str() {
            request = request.body(body.to_owned());
        }
        let response = request.send().await.unwrap_or_else(|e| panic!("{case}: {e}"));
        assert_eq!(u64::from(response.status().as_u16()), recording["status"].as_u64().expect("a status"), "{case}");

        for (key, value) in recording["headers"].as_object().expect("headers") {
            let actual = response.headers().get(key).map(|v| comparable(key, v.to_str().expect("ASCII")));
            if key != "Content-Length" {
                assert_eq!(actual, value.as_str().map(|v| comparable(key, &ours(v))), "{case}: {key}");
            }
        }

        let recorded = recording["body"].as_str().expect("a body");
        let actual = response.text().await.expect("a body");
        if case.contains("over HTTP") {
            // The recorder truncated long bodies.
            let actual = timeless(&actual);
            let recorded = timeless(&ours(recorded));
            let enough = if recorded.len() > 2000 { actual.split_at(recorded.len()).0 } else { &actual };
            assert_eq!(enough, recorded, "{case}");
        } else if recorded.starts_with("<?xml") {
            let cut = elements(recorded).len();
            assert_eq!(elements(&actual).into_iter().take(cut).collect::<Vec<_>>(), elements(recorded), "{case}");
        } else if recorded.starts_with(['{', '[']) && recorded.len() > 2 {
            let cut = if serde_json::from_str::<Value>(recorded).is_ok() { usize::MAX } else { keys(recorded).len() };
            assert_eq!(keys(&actual).into_iter().take(cut).collect::<Vec<_>>(), keys(recorded), "{case}");
        } else {
            assert_eq!(without_its_id(&actual), without_its_id(recorded), "{case}");
        }

        if case.starts_with("info") {
            let features =
                |text: &str| serde_json::from_str::<Value>(text).map(|v| v["features"].clone()).expect("JSON");
            for feature in ["userManagement", "atomPub"] {
                assert_eq!(features(&actual)[feature], features(recorded)[feature], "{case}: {feature}");
            }
        }
    }
    cluster.wire.shutdown().await;
}
