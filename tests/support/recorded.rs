//! The recordings of real clusters in `tests/fixtures/recorded`, and the known differences of the simulator.

use std::path::Path;

use serde_json::{Map, Value};

/// One recorded request with its response.
pub type Recording = Map<String, Value>;

/// A file with one recording per line.
pub struct File {
    /// The file name in `tests/fixtures/recorded`.
    pub name: &'static str,
    /// A description of the requests, used as a heading in `crates/wire/README.md`.
    pub what: &'static str,
    /// The test that replays it.
    pub replayed_by: &'static str,
    /// Recordings that the simulator does not reproduce: the case, the callers (empty means all) and the explanation.
    pub excused: &'static [(&'static str, &'static [&'static str], &'static str)],
    /// Recordings that the simulator reproduces with a caveat: the case and the caveat.
    pub noted: &'static [(&'static str, &'static str)],
}

const NO_GROUPS: &str = "UNIMPLEMENTED: persistent subscriptions are not simulated";

/// gRPC calls.
pub const GRPC: File = File {
    name: "grpc-23.10.5.jsonl",
    what: "gRPC calls on leader, follower and replica",
    replayed_by: "tests/wire/recorded/streams.rs",
    excused: &[
        ("persistent create", &[], NO_GROUPS),
        ("persistent create again", &[], NO_GROUPS),
        ("persistent create on follower, requires-leader", &[], NO_GROUPS),
        ("persistent getinfo", &[], NO_GROUPS),
        ("persistent getinfo missing", &[], NO_GROUPS),
        ("persistent list all", &[], NO_GROUPS),
        ("persistent delete", &[], NO_GROUPS),
        ("persistent delete again", &[], NO_GROUPS),
    ],
    noted: &[
        ("read $all forwards 2", "same after the test appends these events; simulated nodes write no system events"),
        ("read $all backwards 1", "same after the test appends this link"),
        ("server features", "same for the simulated services; other services are not listed"),
    ],
};

/// Calls of `BatchAppend`.
pub const BATCH_APPEND: File = File {
    name: "batch-append-23.10.5.jsonl",
    what: "Batch append",
    replayed_by: "tests/wire/recorded/batch.rs",
    excused: &[],
    noted: &[],
};

/// HTTP requests.
pub const HTTP: File = File {
    name: "http-23.10.5.jsonl",
    what: "HTTP",
    replayed_by: "tests/wire/recorded/http.rs",
    excused: &[],
    noted: &[],
};

/// HTTP requests to a cluster of 26.1.0.
pub const HTTP_26_1: File = File {
    name: "http-26.1.0.jsonl",
    what: "HTTP on KurrentDB 26.1.0",
    replayed_by: "tests/wire/recorded/http.rs",
    excused: &[],
    noted: &[],
};

const NO_USERS: &str = "UNIMPLEMENTED: the Users service is not simulated; users are configured at startup";
const NO_PROJECTIONS: &str = "not replayed for authorized callers; the denials for other callers are replayed";

/// gRPC calls on a secure cluster.
pub const GRPC_SECURE: File = File {
    name: "grpc-secure-23.10.5.jsonl",
    what: "gRPC calls on a secure cluster, by caller",
    replayed_by: "tests/wire/security.rs",
    excused: &[
        ("create user worker, no groups", &[], NO_USERS),
        ("projection create", &["admin", "ops"], NO_PROJECTIONS),
        ("projection state", &["admin", "ops", "worker"], NO_PROJECTIONS),
        ("persistent subscription create", &["admin", "ops"], NO_GROUPS),
    ],
    noted: &[],
};

/// HTTP requests on a secure cluster.
pub const HTTP_SECURE: File = File {
    name: "http-secure-23.10.5.jsonl",
    what: "HTTP on a secure cluster, by caller",
    replayed_by: "tests/wire/security.rs",
    excused: &[],
    noted: &[],
};

/// All recording files.
pub const FILES: &[File] = &[GRPC, BATCH_APPEND, HTTP, HTTP_26_1, GRPC_SECURE, HTTP_SECURE];

impl File {
    /// Reads the file's recordings.
    pub fn lines(&self) -> Vec<Recording> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/recorded").join(self.name);
        let text = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        text.lines().map(|line| serde_json::from_str(line).expect("a recording")).collect()
    }

    /// Returns the explanation if the simulator does not reproduce a recording.
    pub fn excuse(&self, recording: &Recording) -> Option<&'static str> {
        let text = |key: &str| recording.get(key).and_then(Value::as_str).unwrap_or_default();
        let case = text("case");
        let caller = text("as");

        for (excused_case, callers, explanation) in self.excused {
            let covers_caller = callers.is_empty() || callers.contains(&caller);
            if *excused_case == case && covers_caller {
                return Some(explanation);
            }
        }
        None
    }

    /// Returns the text that `crates/wire/README.md` shows for a recording.
    pub fn observe(&self, recording: &Recording) -> &'static str {
        let case = recording.get("case").and_then(Value::as_str).unwrap_or_default();
        let noted = || self.noted.iter().find(|(c, _)| *c == case).map(|(_, note)| *note);
        self.excuse(recording).or_else(noted).unwrap_or("same")
    }
}

/// Normalizes a header value for comparison. Removes the content type hash from an ETag, because it differs between
/// processes, and trailing whitespace, which only some clients keep.
pub fn comparable(header: &str, value: &str) -> String {
    match value.split_once(';') {
        Some((version, _)) if header.eq_ignore_ascii_case("ETag") => version.to_owned(),
        _ => value.trim_end().to_owned(),
    }
}

/// Removes the scavenge id from a response body, because it differs between clusters.
pub fn without_its_id(body: &str) -> String {
    let id = body.strip_prefix("ScavengeId: ").and_then(|fields| fields.get(..uuid::fmt::Hyphenated::LENGTH));
    match id {
        Some(id) => body.replace(id, ""),
        None => body.to_owned(),
    }
}

/// The package of a gRPC service.
pub fn package(service: &str) -> &'static str {
    match service {
        "PersistentSubscriptions" => "persistent_subscriptions",
        "Users" => "users",
        other => panic!("unknown service {other}"),
    }
}
