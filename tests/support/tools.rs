//! Finds the third-party software that `.ci/setup` installs in `target/`. A variable overrides each path.

use std::path::{self, Path};

/// A Python interpreter with moto, the AWS CLI and the official clients.
pub fn python() -> Option<String> {
    find("ESDB_ROLLOUT_PYTHON", "python/bin/python")
}

/// The directory with the official Node.js clients.
pub fn node_modules() -> Option<String> {
    find("ESDB_ROLLOUT_NODE_MODULES", "node/node_modules")
}

/// Prometheus's checker of rules and metrics.
pub fn promtool() -> Option<String> {
    find("ESDB_ROLLOUT_PROMTOOL", "prometheus/usr/bin/promtool")
}

/// Returns `None` if the test must be skipped. In CI, it fails instead.
fn find(variable: &str, installed: &str) -> Option<String> {
    if let Ok(value) = std::env::var(variable) {
        // The tests run their commands in other directories. A bare name is looked up in PATH.
        return Some(if value.contains('/') { path::absolute(value).unwrap().display().to_string() } else { value });
    }

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("target").join(installed);
    if !path.exists() {
        let missing = format!("there is no target/{installed}; run .ci/setup, or set {variable}");
        assert!(std::env::var_os("CI").is_none(), "{missing}");
        eprintln!("skipped: {missing}");
        return None;
    }
    Some(path.display().to_string())
}
