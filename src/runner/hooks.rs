//! Selects the hook for a point in a node update, and runs the hooks that are health check URLs.
//!
//! A hook that names a command runs like any other command, in [`super::process`].

use crate::config::commands::Hooks;
use crate::event::Run;
use crate::worker::{AroundNode, RunResult};

/// The timeout of an HTTP health check.
const HEALTH_CHECK_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(15);

/// Returns the hook that is configured for `when`, if any.
pub(super) fn select(hooks: &Hooks, when: AroundNode) -> Option<Run> {
    let name = match when {
        AroundNode::BeforeNode => &hooks.before_node,
        AroundNode::AfterNode => &hooks.after_node,
        AroundNode::WhileOut => &hooks.while_out,
    };
    name.clone().map(Run::of)
}

/// Sends a GET request to a health check URL. Any response other than 2xx is a failure. So is a redirect, which may lead
/// to a login page, and would disclose the URL's secret there.
pub(super) async fn check_health(address: &str) -> RunResult {
    let response = match crate::outbound::client(HEALTH_CHECK_TIMEOUT) {
        Ok(client) => client.get(address).send().await,
        Err(error) => Err(error),
    };
    match response {
        Ok(response) if response.status().is_success() => RunResult::default(),
        Ok(response) => RunResult::new(Some(describe_failure(&response)), vec![]),
        // The URL may contain a secret.
        Err(error) => RunResult::new(Some(format!("no response: {}", error.without_url())), vec![]),
    }
}

fn describe_failure(response: &reqwest::Response) -> String {
    let status = response.status();
    match redirect_host(response) {
        Some(host) => format!("HTTP {status}, with a redirect to {host}: configure a URL that responds itself"),
        None => format!("HTTP {status}"),
    }
}

fn redirect_host(response: &reqwest::Response) -> Option<String> {
    if !response.status().is_redirection() {
        return None;
    }
    let location = response.headers().get(reqwest::header::LOCATION)?.to_str().ok()?;
    let target = response.url().join(location).ok()?;
    target.host_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::response::Redirect;
    use axum::routing::get;

    use super::*;

    #[tokio::test]
    async fn a_redirect_is_a_failure_that_names_only_its_host() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let login = format!("http://localhost:{}/ready?token=topsecret", address.port());
        let routes = Router::new()
            .route("/ready", get("ready"))
            .route("/moved", get(move || std::future::ready(Redirect::temporary(&login))));
        tokio::spawn(async move { axum::serve(listener, routes).await });

        assert_eq!(check_health(&format!("http://{address}/ready")).await.failed, None);
        assert_eq!(
            check_health(&format!("http://{address}/moved")).await.failed.as_deref(),
            Some("HTTP 307 Temporary Redirect, with a redirect to localhost: configure a URL that responds itself")
        );
    }
}
