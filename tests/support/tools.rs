//! Finds the third-party software that `.ci/setup` installs in `target/`. A variable overrides each path.

use std::path::{self, Path};

/// A Python interpreter with moto, the AWS CLI and the official clients.
pub fn python() -> Option<String> {
    required_in_ci("ESDB_ROLLOUT_PYTHON", "python/bin/python")
}

/// The directory with the official Node.js clients.
pub fn node_modules() -> Option<String> {
    required_in_ci("ESDB_ROLLOUT_NODE_MODULES", "node/node_modules")
}

/// `.ci/setup` installs it only on Debian and its derivatives, so CI does not require it.
pub fn promtool() -> Option<String> {
    find("ESDB_ROLLOUT_PROMTOOL", "prometheus/usr/bin/promtool")
}

fn required_in_ci(variable: &str, installed: &str) -> Option<String> {
    let found = find(variable, installed);
    assert!(found.is_some() || std::env::var_os("CI").is_none(), "CI needs target/{installed}; run .ci/setup");
    found
}

/// Returns `None` if the test must be skipped.
fn find(variable: &str, installed: &str) -> Option<String> {
    if let Ok(value) = std::env::var(variable) {
        // The tests run their commands in other directories. A bare name is looked up in PATH.
        return Some(if value.contains('/') { path::absolute(value).unwrap().display().to_string() } else { value });
    }

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("target").join(installed);
    if !path.exists() {
        eprintln!("skipped: there is no target/{installed}; run .ci/setup, or set {variable}");
        return None;
    }
    Some(path.display().to_string())
}
