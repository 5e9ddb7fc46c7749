//! What every prefix of every stored stream shows, as one hash for each release.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use esdb_rollout_core::codec::decode;
use esdb_rollout_core::domain::ids::UpdateId;
use esdb_rollout_core::domain::time::Moment;
use esdb_rollout_core::update::History;
use esdb_rollout_views::screen::Screen;
use esdb_rollout_views::timeline::Line;
use esdb_rollout_views::trouble::{LiveObservations, UpdateStatus};
use jiff::tz::TimeZone;
use serde_json::json;
use sha2::{Digest, Sha256};

use super::recorded;

/// A refactoring must not change these. After an intended change of the status or the history, copy the new values.
const HASHES: [(&str, &str); 14] = [
    ("041cec58", "bea5fa34d4b3a1b1"),
    ("285868a2", "f527f696e8d355f1"),
    ("2d43545f", "2dc8b03a0af25d33"),
    ("4791637c", "7967518f25196da9"),
    ("4c36f8f3", "42b4cbc0292012ae"),
    ("725c8da", "5076e59c24c3d43a"),
    ("87b04854", "f23ffa3c4671f3a9"),
    ("bccac7c", "e214ad0fcf3e0be3"),
    ("bd844a1f", "24694aa44a574230"),
    ("e44472f4", "18cce4ac99493eff"),
    ("ef7d87f9", "0fbba016f4cf63b5"),
    ("f4eb78fc", "eccd02955e7ab4a8"),
    ("f561746", "36a3d0ba2d58acd8"),
    ("f9683269", "50d41b1e3a60c176"),
];

fn sorted_names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names = Vec::from_iter(entries.filter(|name| name != "README.md"));
    names.sort();
    names
}

#[test]
fn the_status_of_every_prefix_and_each_history_stay_the_same() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/streams");
    let mut hashes = BTreeMap::new();
    for release in sorted_names(&root) {
        let mut hash = Sha256::new();
        for file in sorted_names(&root.join(&release)) {
            let (events, _) = recorded(&format!("{release}/{}", file.trim_end_matches(".jsonl")));
            let update = UpdateId::from_stream(&events[0].stream).unwrap();

            let mut history = History::default();
            for event in &events {
                history.push(decode(event, Moment::default()));
                hash.update(
                    json!(UpdateStatus::in_history(update, &history, &LiveObservations::default(), event.created))
                        .to_string(),
                );
            }
            assert_eq!(history.state().broken, None, "{release}/{file}");
            let rows = history.recorded().iter().map(|recorded| {
                let Line { at, revision, type_name, node, essence } =
                    Line::with_origin(recorded, &history, &TimeZone::UTC);
                let node = node.map(|node| node.to_string()).unwrap_or_default();
                vec![at.strftime("%F %TZ").to_string(), revision.to_string(), type_name, node, essence]
            });
            hash.update(Screen::of_table(&["TIME", "REVISION", "TYPE", "NODE", "DETAILS"], rows).to_string());
        }
        hashes.insert(release, String::from_iter(hash.finalize()[..8].iter().map(|byte| format!("{byte:02x}"))));
    }

    let found = Vec::from_iter(hashes.iter().map(|(release, hash)| (release.as_str(), hash.as_str())));
    assert_eq!(found, HASHES);
}
