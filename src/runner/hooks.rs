//! Selects the hook for a point in a node update, and runs the hooks that are health check URLs.
//!
//! A hook that names a command runs like any other command, in [`super::process`].

use crate::config::commands::Hooks;
use crate::update::task::Run;
use crate::worker::{AroundNode, RunResult};

/// The timeout of an HTTP health check.
#[cfg(feature = "store")]
const HEALTH_CHECK_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(15);

/// Returns the hook that is configured for `when`, if any.
pub(super) fn select(hooks: &Hooks, when: AroundNode) -> Option<Run> {
    let name = match when {
        AroundNode::BeforeNode => &hooks.before_node,
        AroundNode::AfterNode => &hooks.after_node,
        AroundNode::WhileOut => &hooks.while_out,
        _ => return None,
    };
    name.clone().map(Run::of)
}

/// Sends a GET request to a health check URL. Any response other than 2xx is a failure.
#[cfg(feature = "store")]
pub(super) async fn check_health(address: &str) -> RunResult {
    let client = reqwest::Client::builder().timeout(HEALTH_CHECK_TIMEOUT).build();
    let response = match client {
        Ok(client) => client.get(address).send().await,
        Err(error) => Err(error),
    };
    match response {
        Ok(response) if response.status().is_success() => RunResult::default(),
        Ok(response) => RunResult::new(Some(format!("HTTP {}", response.status())), vec![]),
        // The URL may contain a secret.
        Err(error) => RunResult::new(Some(format!("no response: {}", error.without_url())), vec![]),
    }
}

#[cfg(not(feature = "store"))]
pub(super) async fn check_health(_: &str) -> RunResult {
    RunResult::new(Some("this build has no HTTP client".into()), vec![])
}
