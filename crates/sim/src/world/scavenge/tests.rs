//! Replays the scavenges that were recorded on a real cluster.

use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;

use crate::model::{ExpectedRevision, NodeIx, ProposedEvent, WorldConfig, Write};
use crate::world::World;
use crate::world::tests::config;
use esdb_rollout_core::domain::scavenge::Scavenge;

/// Recorded on 24.10.14. A cluster of 26.0.3 gave the same results.
const RECORDING: &str = include_str!("../../../../../tests/fixtures/recorded/24.10.14/scavenge-points.jsonl");

const REPLICA: NodeIx = 3;

fn advance(w: &mut World, seconds: u64) {
    w.advance_to(w.now() + Duration::from_secs(seconds));
}

/// Writes the secret to a stream of the same name, and deletes that stream as the recorded text `delete` describes.
fn write_and_delete(w: &mut World, secret: &str, delete: &str) {
    let payloads = if delete.ends_with("in the last event") { ["other", secret] } else { [secret, "other"] };
    let events = payloads.map(|payload| ProposedEvent {
        id: Uuid::new_v5(&Uuid::nil(), format!("{secret}{payload}").as_bytes()),
        event_type: "written".into(),
        is_json: false,
        data: payload.into(),
        metadata: Vec::new(),
    });
    let deletion = if delete.starts_with("hard") { Write::Tombstone } else { Write::Delete };

    let leader = w.leader().unwrap();
    for write in [Write::Append(events.into()), deletion] {
        w.write(leader, true, secret, ExpectedRevision::Any, write);
    }
    advance(w, 1);
}

/// Runs a recorded request on node `n` until it has ended, and returns the scavenge's id.
fn run_scavenge(w: &mut World, n: NodeIx, request: &str) -> String {
    let threshold = request.split_once("threshold=").map(|(_, value)| value);
    let options = Scavenge {
        all_chunks: threshold == Some("-1"),
        threshold: threshold.and_then(|t| t.parse().ok()),
        ..Scavenge::default()
    };
    let id = w.start_scavenge_with(n, &options, request.contains("syncOnly")).unwrap();

    if request.ends_with("stopped") {
        advance(w, 1);
        assert!(w.stop_scavenge(n, &id));
    }
    advance(w, 15);
    id
}

#[test]
fn scavenges_create_points_and_erase_data_as_recorded() {
    let mut w = World::new(WorldConfig { version: "24.10.14.0".into(), ..config(1) });
    let leader = w.leader().unwrap();
    let mut secrets = Vec::new();
    let mut runs = 0;

    for line in RECORDING.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        if let Some(secret) = line["secret"].as_str() {
            write_and_delete(&mut w, secret, line["delete"].as_str().unwrap());
            secrets.push(secret.to_owned());
        }

        // Only a line with a request and a result records a scavenge.
        let Some(request) = line["did"].as_str() else { continue };
        if !line["result"].is_string() {
            continue;
        }

        let n = match line["node"].as_str().unwrap() {
            "leader" => leader,
            "follower A" => (leader + 1) % 3,
            "follower B" => (leader + 2) % 3,
            _ => REPLICA,
        };
        let id = run_scavenge(&mut w, n, request);

        let on_disk: Vec<&String> =
            secrets.iter().filter(|secret| w.is_on_disk(n, secret, secret.as_bytes())).collect();
        assert_eq!(json!(w.scavenged(n, &id).unwrap().result), line["result"], "{line}");
        assert_eq!(json!(w.last_scavenge(n).unwrap().result_of(&id)), line["result"], "{line}");
        assert_eq!(json!(w.scavenge_points()), line["points"], "{line}");
        assert_eq!(json!(on_disk), line["stillOnDisk"], "{line}");
        runs += 1;
    }
    assert_eq!(runs, 17);
}

#[test]
fn only_a_voter_reports_a_scavenge_that_its_restart_interrupted() {
    let mut w = World::new(WorldConfig { version: "24.10.14.0".into(), ..config(1) });
    let follower = (w.leader().unwrap() + 1) % 3;

    for (n, expected) in [(follower, Some("Interrupted")), (REPLICA, None)] {
        let id = w.start_scavenge(n, 100).unwrap();
        advance(&mut w, 2);
        w.kill(n);
        advance(&mut w, 60);

        assert_eq!(w.scavenged(n, &id).map(|end| end.result).as_deref(), expected);
        assert_eq!(w.last_scavenge(n), None);
    }
}
