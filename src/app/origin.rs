//! The origin of this process's events.

use std::sync::LazyLock;

use crate::config::host_name;
use crate::domain::origin::Origin;

/// The commit from which the program was built, if `build.rs` has found it.
const COMMIT: Option<&str> = option_env!("BUILT_FROM_COMMIT");

/// The version with the commit, such as `0.1.0 (0123456789ab)`.
pub(crate) static VERSION: LazyLock<String> = LazyLock::new(|| version(env!("CARGO_PKG_VERSION"), COMMIT));

pub(crate) fn version(number: &str, commit: Option<&str>) -> String {
    match commit {
        Some(commit) => format!("{number} ({commit})"),
        None => number.to_owned(),
    }
}

/// Everything but the login, which the event store's client adds.
pub(crate) fn of_this_process() -> Origin {
    Origin {
        login: None,
        user: std::env::var("USER").ok(),
        sudo_user: std::env::var("SUDO_USER").ok(),
        uid: Some(rustix::process::getuid().as_raw()),
        host: host_name(),
        commit: COMMIT.map(str::to_owned),
        token_owner: None,
    }
}
