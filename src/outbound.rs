//! The HTTP client for the URLs of alerts and hooks.

use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Certificate, Client};
use webpki_root_certs::TLS_SERVER_ROOT_CERTS;

/// Creates a client that uses the environment's proxy. It trusts the system's CAs, and the bundled public ones, which a
/// container may lack. It follows no redirects, so that messages and secrets go only to the configured URL.
pub(crate) fn client(timeout: Duration) -> Result<Client, reqwest::Error> {
    let public_roots: Result<Vec<_>, _> = TLS_SERVER_ROOT_CERTS.iter().map(|der| Certificate::from_der(der)).collect();
    Client::builder()
        .user_agent(concat!("esdb-rollout/", env!("CARGO_PKG_VERSION")))
        .timeout(timeout)
        .redirect(Policy::none())
        .tls_certs_merge(public_roots?)
        .build()
}
