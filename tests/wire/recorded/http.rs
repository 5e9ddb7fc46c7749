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
    let with_our_addresses = |text: &str| {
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
                assert_eq!(actual, value.as_str().map(|v| comparable(key, &with_our_addresses(v))), "{case}: {key}");
            }
        }

        let recorded_body = recording["body"].as_str().expect("a body");
        let body = response.text().await.expect("a body");
        if case.contains("over HTTP") {
            assert_same_text(&case, &body, &with_our_addresses(recorded_body));
        } else {
            assert_same_structure(&case, &body, recorded_body);
        }

        if case.starts_with("info") {
            assert_same_features(&case, &body, recorded_body);
        }
    }
    cluster.wire.shutdown().await;
}

/// Compares two bodies without their timestamps, as far as the recorded one goes.
fn assert_same_text(case: &str, actual: &str, recorded: &str) {
    let actual = timeless(actual);
    let recorded = timeless(recorded);

    // The recorder truncated long bodies.
    let compared = if recorded.len() > 2000 { &actual[..recorded.len()] } else { &actual };
    assert_eq!(compared, recorded, "{case}");
}

/// Compares the elements of XML and the keys of JSON, as far as the recorded body goes, and all of any other text.
fn assert_same_structure(case: &str, actual: &str, recorded: &str) {
    let is_nonempty_json = recorded.starts_with(['{', '[']) && recorded.len() > 2;
    if recorded.starts_with("<?xml") {
        let compared = elements(recorded).len();
        assert_eq!(elements(actual).into_iter().take(compared).collect::<Vec<_>>(), elements(recorded), "{case}");
    } else if is_nonempty_json {
        let is_whole = serde_json::from_str::<Value>(recorded).is_ok();
        let compared = if is_whole { usize::MAX } else { keys(recorded).len() };
        assert_eq!(keys(actual).into_iter().take(compared).collect::<Vec<_>>(), keys(recorded), "{case}");
    } else {
        assert_eq!(without_its_id(actual), without_its_id(recorded), "{case}");
    }
}

fn assert_same_features(case: &str, actual: &str, recorded: &str) {
    let features = |text: &str| serde_json::from_str::<Value>(text).map(|v| v["features"].clone()).expect("JSON");
    for feature in ["userManagement", "atomPub"] {
        assert_eq!(features(actual)[feature], features(recorded)[feature], "{case}: {feature}");
    }
}
