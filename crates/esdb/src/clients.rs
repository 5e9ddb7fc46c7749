//! The HTTP clients of the nodes. They know the CA's certificates as they were when the clients were made, and certificates are renewed while a
//! worker runs: so they are made anew where a node's is not accepted.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::config::{ClientConfigError, chain};
use super::tls::Roots;
use esdb_rollout_core::domain::ids::Address;

/// The shortest time between two renewals: a certificate that stays refused is no reason to read files all the time.
const RENEWED_EVERY: Duration = Duration::from_secs(5);
/// Time to find out whether a node speaks the other way round.
const OTHER_WAY_TIME: Duration = Duration::from_secs(1);

/// What clients are made from.
#[derive(Clone, Debug)]
pub(super) struct Recipe {
    pub(super) tls: bool,
    pub(super) verify: bool,
    pub(super) ca_file: Option<PathBuf>,
    pub(super) time_out: Duration,
    /// Whom a name stands for, where it stands for several.
    pub(super) at: Option<(String, IpAddr)>,
}

/// A client for each protocol.
#[derive(Clone, Debug)]
pub(super) struct Pair {
    pub(super) http: reqwest::Client,
    pub(super) grpc: reqwest::Client,
    number: u64,
}

struct InUse {
    pair: Pair,
    renewed: Option<Instant>,
}

/// The clients in use, and their successors.
pub(super) struct StoreClients {
    recipe: Recipe,
    current: Mutex<InUse>,
}

impl StoreClients {
    /// Makes the first; connects to nobody.
    ///
    /// # Errors
    /// A CA file that cannot be used.
    pub(super) fn new(recipe: Recipe) -> Result<Self, ClientConfigError> {
        let pair = recipe.make(1)?;
        Ok(Self { recipe, current: Mutex::new(InUse { pair, renewed: None }) })
    }

    fn current(&self) -> MutexGuard<'_, InUse> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&self) -> Pair {
        self.current().pair.clone()
    }

    /// Others than these, which did not accept a certificate; `None` if there are none yet.
    pub(super) fn after(&self, refused: &Pair) -> Option<Pair> {
        let mut current = self.current();
        if current.pair.number == refused.number {
            if current.renewed.is_some_and(|at| at.elapsed() < RENEWED_EVERY) {
                return None;
            }
            current.renewed = Some(Instant::now());
            match self.recipe.make(refused.number + 1) {
                Ok(pair) => current.pair = pair,
                Err(error) => {
                    tracing::warn!(%error, "a certificate is not accepted, and the CA's cannot be read again");
                    return None;
                }
            }
        }
        Some(current.pair.clone())
    }

    /// Whether the node answers with TLS where it is called without, or the other way round. It is told nothing, and no user.
    pub(super) async fn is_spoken_to_the_wrong_way(&self, node: &Address) -> bool {
        let client =
            self.recipe.builder(OTHER_WAY_TIME).danger_accept_invalid_certs(true).tls_built_in_root_certs(false);
        let Ok(client) = client.http1_only().build() else { return false };
        let scheme = if self.recipe.tls { "http" } else { "https" };
        let asked = client.get(format!("{scheme}://{node}/health/live")).send().await;
        // Some servers say in plain words that they want TLS.
        asked.is_ok_and(|answer| answer.status() != reqwest::StatusCode::BAD_REQUEST)
    }
}

impl Recipe {
    /// Each call means exactly one node: so no redirect is followed, no proxy asked, and no connection kept.
    fn builder(&self, time_out: Duration) -> reqwest::ClientBuilder {
        let builder = reqwest::Client::builder()
            .connect_timeout(time_out)
            .timeout(time_out)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .pool_max_idle_per_host(0);
        match &self.at {
            // The port is that of the URL.
            Some((name, ip)) => builder.resolve(name, (*ip, 0).into()),
            None => builder,
        }
    }

    fn make(&self, number: u64) -> Result<Pair, ClientConfigError> {
        let roots = if self.tls { Roots::load(self.ca_file.as_deref())? } else { Roots::Native };
        let builder = || {
            let builder = self.builder(self.time_out).danger_accept_invalid_certs(!self.verify).https_only(self.tls);
            roots.apply(builder)
        };
        let bad = |e: reqwest::Error| {
            ClientConfigError::new(
                "the HTTP client",
                "one that can be made",
                chain(&e),
                "check the CA file and the system's certificates",
            )
        };
        let http = builder().http1_only().build().map_err(bad)?;
        let grpc = if self.tls { builder() } else { builder().http2_prior_knowledge() };
        Ok(Pair { http, grpc: grpc.build().map_err(bad)?, number })
    }
}

impl fmt::Debug for StoreClients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clients").field("recipe", &self.recipe).finish_non_exhaustive()
    }
}
