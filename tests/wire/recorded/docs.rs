//! Checks that `crates/wire/README.md` lists the differences from the recordings and the unsupported features.

use std::path::{Path, PathBuf};

use super::*;
use crate::support::recorded::{FILES, File};
use crate::support::{PATIENCE, config};

const REFRESH: &str = "ESDB_ROLLOUT_REFRESH_DOCS=1 cargo test --test wire recorded::docs";
const BEGIN: &str = "<!-- the recorded lines: refreshed by tests/wire/recorded/docs.rs -->\n";

fn page() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/wire/README.md")
}

/// Renders a file's section: the number of matching recordings and a table of the others.
fn section(file: &File) -> String {
    let lines = file.lines();
    let mut others: Vec<(&str, &str)> = Vec::new();
    let mut same = 0;
    for recording in &lines {
        let case = recording["case"].as_str().unwrap_or_default();
        let response = file.observe(recording);
        if response == "same" {
            same += 1;
        } else if !others.contains(&(case, response)) {
            others.push((case, response));
        }
    }

    let all = lines.len();
    let mut text = format!("\n**{}** (`{}`): {same} of {all} recorded responses match.\n", file.what, file.name);
    if !others.is_empty() {
        text.push_str("\n| request | simulator's response |\n| --- | --- |\n");
        for (case, response) in others {
            text.push_str(&format!("| `{case}` | {response} |\n"));
        }
    }
    text
}

#[test]
fn differences_from_the_recordings_are_documented() {
    let committed = std::fs::read_to_string(page()).expect("crates/wire/README.md");
    let (before, _) = committed.split_once(BEGIN).expect("the marker before the tables");
    let generated = FILES.iter().fold(format!("{before}{BEGIN}"), |text, file| text + &section(file));
    if std::env::var_os("ESDB_ROLLOUT_REFRESH_DOCS").is_some() {
        std::fs::write(page(), &generated).expect("the page is written");
    } else {
        assert!(committed == generated, "the tables are out of date; refresh them with: {REFRESH}");
    }

    // Every recording file is listed.
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/recorded");
    for entry in std::fs::read_dir(folder).expect("the recordings") {
        let name = entry.expect("an entry").file_name().into_string().expect("UTF-8");
        // The projection tests replay and document their own recordings.
        if name.ends_with(".jsonl") && !name.starts_with("projections-") {
            assert!(FILES.iter().any(|file| file.name == name), "{name} is not documented");
        }
    }

    // Every listed difference refers to an existing recording.
    for file in FILES {
        let lines = file.lines();
        let excused = file.excused.iter().map(|(case, ..)| case);
        let noted = file.noted.iter().map(|(case, _)| case);
        for case in excused.chain(noted) {
            assert!(lines.iter().any(|line| line["case"] == *case), "{case} is not recorded");
        }
    }
}

/// gRPC calls that are not simulated. The page must mention each of them.
const CALLS: &[&str] = &[
    "persistent_subscriptions.PersistentSubscriptions/Create",
    "persistent_subscriptions.PersistentSubscriptions/Read",
    "users.Users/Create",
    "users.Users/Details",
    "monitoring.Monitoring/Stats",
    "redaction.Redaction/GetEventPositions",
    "operations.Operations/StartScavenge",
    "operations.Operations/StopScavenge",
    "operations.Operations/MergeIndexes",
    "operations.Operations/RestartPersistentSubscriptions",
];

/// HTTP requests that are not simulated, as (method, path, `Accept` header, status). The page must mention each path.
const REQUESTS: &[(&str, &str, &str, u16)] = &[
    ("GET", "/streams/$all/filtered", "application/json", 501),
    ("GET", "/streams/NAME", "application/atom+xml", 406),
    ("GET", "/users", "application/json", 404),
];

#[tokio::test]
async fn unsimulated_features_fail_clearly_and_are_documented() {
    let cluster = Cluster::start_with_atom_pub(config("23.10.5.0")).await;
    let page = std::fs::read_to_string(page()).expect("crates/wire/README.md");
    let http = reqwest::Client::builder().http2_prior_knowledge().timeout(PATIENCE).build().expect("a client");

    for call in CALLS {
        let message_text = services::not_implemented(&http, &cluster, &format!("/event_store.client.{call}")).await;
        assert!(message_text.starts_with("the simulated cluster "), "{call}: {message_text}");

        let (service, method) = call.split_once('/').expect("a method");
        let service = service.rsplit('.').next().unwrap_or_default();
        assert!(
            page.contains(&format!("`{service}`")) || page.contains(&format!("`{method}`")),
            "{call} is not documented"
        );
    }

    for (method, path, accept, status) in REQUESTS {
        let request = http.request(method.parse().expect("a method"), cluster.http(cluster.leader(), path));
        let response = request.header("accept", *accept).send().await.expect("a response");
        assert_eq!(response.status().as_u16(), *status, "{path}");
        let message_text = response.text().await.expect("a body");
        if *status != 404 {
            assert!(message_text.starts_with("the simulated "), "{path}: {message_text}");
        }
        assert!(page.contains(&format!("`{path}`")), "{path} is not documented");
    }
    cluster.wire.shutdown().await;
}
