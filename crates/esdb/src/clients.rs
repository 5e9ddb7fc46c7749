//! The HTTP clients for calls to nodes. A client loads the CA certificates once, but certificates can be rotated while
//! a worker runs, so the clients are recreated when a node's certificate is rejected.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::config::ClientConfigError;
use super::connect_time::ConnectTime;
use super::tls;
use super::verifier::{Verification, invalid_settings};
use esdb_rollout_core::domain::ids::Address;

/// The minimum interval between renewals, so that a certificate that stays invalid does not cause constant file reads.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout for checking whether a node uses the opposite TLS setting.
const TLS_CHECK_TIMEOUT: Duration = Duration::from_millis(1500);

/// The settings from which clients are built.
#[derive(Clone, Debug)]
pub(super) struct HttpSettings {
    pub(super) tls: bool,
    pub(super) verify: bool,
    pub(super) ca_file: Option<PathBuf>,
    /// The name that a certificate may cover instead of the called address.
    pub(super) cluster_dns: Option<String>,
    pub(super) time_out: Duration,
    /// Pins a host name to one of its IP addresses.
    pub(super) at: Option<(String, IpAddr)>,
}

/// An HTTP/1 client and a gRPC client with the same settings.
#[derive(Clone, Debug)]
pub(super) struct ClientPair {
    pub(super) http: reqwest::Client,
    pub(super) grpc: reqwest::Client,
    number: u64,
}

struct InUse {
    pair: ClientPair,
    renewed: Option<Instant>,
}

/// Holds the current clients, and recreates them on demand.
pub(super) struct StoreClients {
    settings: HttpSettings,
    current: Mutex<InUse>,
    pub(super) connect_time: ConnectTime,
}

impl StoreClients {
    /// Creates the first clients without connecting.
    ///
    /// # Errors
    /// Fails if the CA file is unusable.
    pub(super) fn new(settings: HttpSettings) -> Result<Self, ClientConfigError> {
        let connect_time = ConnectTime::default();
        let pair = settings.make(1, &connect_time)?;
        Ok(Self { settings, current: Mutex::new(InUse { pair, renewed: None }), connect_time })
    }

    fn current(&self) -> MutexGuard<'_, InUse> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn cluster_dns(&self) -> Option<&str> {
        self.settings.cluster_dns.as_deref()
    }

    pub(super) fn get(&self) -> ClientPair {
        self.current().pair.clone()
    }

    /// Returns replacements for the `outdated` clients, which have rejected a certificate. Returns `None` if the last
    /// renewal was too recent or if this renewal fails.
    pub(super) fn renew(&self, outdated: &ClientPair) -> Option<ClientPair> {
        let mut current = self.current();
        if current.pair.number != outdated.number {
            // Another call has already replaced them.
            return Some(current.pair.clone());
        }
        if current.renewed.is_some_and(|at| at.elapsed() < MIN_RENEWAL_INTERVAL) {
            return None;
        }

        current.renewed = Some(Instant::now());
        match self.settings.make(outdated.number + 1, &self.connect_time) {
            Ok(pair) => {
                current.pair = pair;
                Some(current.pair.clone())
            }
            Err(error) => {
                tracing::warn!(%error, "a node's certificate was rejected, and the CA certificates cannot be reloaded");
                None
            }
        }
    }

    /// Whether the node responds with the opposite TLS setting. The request carries no data and no credentials.
    pub(super) async fn has_tls_mismatch(&self, node: &Address) -> bool {
        let client = self.settings.builder(TLS_CHECK_TIMEOUT).tls_danger_accept_invalid_certs(true).tls_certs_only([]);
        let Ok(client) = client.http1_only().build() else { return false };

        let scheme = if self.settings.tls { "http" } else { "https" };
        let result = client.get(format!("{scheme}://{node}/health/live")).send().await;
        // Some TLS servers respond to plain HTTP with a 400.
        result.is_ok_and(|response| response.status() != reqwest::StatusCode::BAD_REQUEST)
    }
}

impl HttpSettings {
    /// Disables redirects, proxies and connection reuse, because each call must reach exactly the named node.
    fn builder(&self, time_out: Duration) -> reqwest::ClientBuilder {
        let builder = reqwest::Client::builder()
            .connect_timeout(time_out)
            .timeout(time_out)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .pool_max_idle_per_host(0);
        match &self.at {
            // Port 0 means that the URL's port is used.
            Some((name, ip)) => builder.resolve(name, (*ip, 0).into()),
            None => builder,
        }
    }

    fn make(&self, number: u64, connect_time: &ConnectTime) -> Result<ClientPair, ClientConfigError> {
        let builder = || connect_time.measure(self.builder(self.time_out)).https_only(self.tls).tls_certs_only([]);
        let (http, grpc) = match (self.tls, self.verify) {
            (true, true) => {
                let verification =
                    Verification::new(tls::roots(self.ca_file.as_deref())?, self.cluster_dns.as_deref())?;
                (verification.http1(builder()), verification.http2(builder()))
            }
            (true, false) => {
                (builder().tls_danger_accept_invalid_certs(true), builder().tls_danger_accept_invalid_certs(true))
            }
            (false, _) => (builder(), builder().http2_prior_knowledge()),
        };

        let build = |builder: reqwest::ClientBuilder| builder.build().map_err(|error| invalid_settings(&error));
        Ok(ClientPair { http: build(http.http1_only())?, grpc: build(grpc)?, number })
    }
}

impl fmt::Debug for StoreClients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clients").field("recipe", &self.settings).finish_non_exhaustive()
    }
}
