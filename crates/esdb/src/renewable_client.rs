//! Replaces failed `eventstore` clients, with exponential backoff.
//!
//! An `eventstore` client stays connected to a dead node, is permanently broken after one failed connect, and leaves
//! tasks running when dropped. Each client therefore gets its own runtime, which also runs the client's calls. A client
//! and its runtime form a *generation*. Replacing a generation discards every task that leaked, spun or panicked.

use std::future::Future;
use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use eventstore::{Client, ClientSettings};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::error::Fault;
use super::runtime::SideRuntime;
use super::seeds::{CONNECT_TIMEOUT_MAX, Seeds};
use super::subscription::Denials;

/// The initial backoff before a client is replaced. It equals the duration of the fastest election.
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);
/// The maximum backoff. It is kept short so that a new leader is found quickly.
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// One client and its dedicated runtime.
pub(super) struct Generation {
    pub(super) number: u64,
    pub(super) connected_at: Instant,
    client: Client,
    runtime: SideRuntime,
}

impl Generation {
    fn start(number: u64, settings: ClientSettings) -> Result<Self, Fault> {
        let runtime = SideRuntime::new("esdb-client")
            .map_err(|e| Fault::NoClient(format!("cannot start the client's runtime: {e}")))?;
        let client = Client::with_runtime_handle(runtime.handle.clone(), settings).map_err(Fault::Client)?;
        Ok(Self { number, connected_at: Instant::now(), client, runtime })
    }

    /// Finds the leader and connects to it.
    async fn connect(number: u64, seeds: &Seeds) -> Result<Self, Fault> {
        let generation = Self::start(number, seeds.settings().await?)?;

        let settings = generation.client.settings();
        let has_own_discovery = settings.is_dns_discovery_enabled() || settings.hosts().len() > 1;
        let time_limit = if has_own_discovery { CONNECT_TIMEOUT_MAX } else { settings.gossip_timeout() };
        let until = Instant::now() + time_limit;

        match generation.run(until, |client| async move { client.server_info().await }).await {
            Ok(_) => Ok(Self { connected_at: Instant::now(), ..generation }),
            Err(Fault::TimedOut) => Err(Fault::NotConnected("the connection timed out".into())),
            Err(fault) => Err(fault),
        }
    }

    /// Runs one call until it finishes or `until` passes. A timed-out call is aborted, but may still take effect.
    pub(super) async fn run<T, F, Fut>(&self, until: Instant, call: F) -> Result<T, Fault>
    where
        F: FnOnce(Client) -> Fut,
        Fut: Future<Output = eventstore::Result<T>> + Send + 'static,
        T: Send + 'static,
    {
        // A `JoinSet` aborts its task when dropped, so a cancelled caller leaks nothing.
        let mut task = JoinSet::new();
        task.spawn_on(call(self.client.clone()), &self.runtime.handle);
        match timeout_at(until, task.join_next()).await {
            Err(_) => Err(Fault::TimedOut),
            Ok(Some(Ok(result))) => result.map_err(Fault::Client),
            Ok(Some(Err(_)) | None) => Err(Fault::Panicked),
        }
    }
}

/// A generation that is connecting, or has connected.
type Connection = Shared<BoxFuture<'static, Result<Arc<Generation>, Fault>>>;

struct CurrentGeneration {
    connection: Option<Connection>,
    number: u64,
    not_before: Option<Instant>,
}

/// Holds the current generation, and replaces it after a failure.
pub(super) struct RenewableClient {
    seeds: Arc<Seeds>,
    current: Mutex<CurrentGeneration>,
    /// The number of replacements since the last successful call.
    failures: AtomicU32,
    /// The total number of retired clients.
    retired: watch::Sender<u64>,
    denials: Arc<Denials>,
}

impl RenewableClient {
    pub(super) fn new(seeds: Arc<Seeds>) -> Self {
        Self {
            seeds,
            current: Mutex::new(CurrentGeneration { connection: None, number: 1, not_before: None }),
            failures: AtomicU32::new(0),
            retired: watch::Sender::new(0),
            denials: Arc::default(),
        }
    }

    pub(super) fn seeds(&self) -> &Seeds {
        &self.seeds
    }

    pub(super) fn denials(&self) -> Arc<Denials> {
        self.denials.clone()
    }

    /// Returns a receiver that changes whenever a client is retired.
    pub(super) fn retirements(&self) -> watch::Receiver<u64> {
        self.retired.subscribe()
    }

    /// Returns the current client, once it has connected. One that fails to connect is retired.
    pub(super) async fn current(&self) -> Result<Arc<Generation>, Fault> {
        let (number, connection) = {
            let CurrentGeneration { connection, number, not_before } = &mut *self.current.lock().await;
            let connection = connection.get_or_insert_with(|| self.connect(*number, *not_before));
            (*number, connection.clone())
        };

        let connected = connection.await;
        if let Err(fault) = &connected {
            self.retire(number, &fault.verdict().text).await;
        }
        connected
    }

    /// Connects in the background, so that a caller that runs out of time leaves its progress to the next.
    fn connect(&self, number: u64, not_before: Option<Instant>) -> Connection {
        let seeds = self.seeds.clone();
        let mut task = JoinSet::new();
        task.spawn(async move {
            if let Some(at) = not_before {
                sleep_until(at).await;
            }
            // The check runs to its end, because the next client needs its measurement if this one times out.
            let (generation, checked) = tokio::join!(Generation::connect(number, &seeds), seeds.check_redirect());
            checked.and(generation).map(Arc::new)
        });

        let connection = async move {
            match task.join_next().await {
                Some(Ok(connected)) => connected,
                Some(Err(_)) | None => Err(Fault::Panicked),
            }
        };
        connection.boxed().shared()
    }

    /// The settings of the connected client, with which a second connection needs no discovery.
    pub(super) async fn connected_settings(&self) -> Option<ClientSettings> {
        let current = self.current.lock().await;
        let connection = current.connection.as_ref()?;
        match connection.peek() {
            Some(Ok(generation)) => Some(generation.client.settings().clone()),
            Some(Err(_)) | None => None,
        }
    }

    /// Retires the client with this generation number, if it is still the current one.
    pub(super) async fn retire(&self, number: u64, why: &str) {
        let mut current = self.current.lock().await;
        if current.number != number {
            return;
        }

        current.connection = None;
        current.number = number + 1;
        let pause = backoff(self.failures.fetch_add(1, Ordering::Relaxed));
        current.not_before = Some(Instant::now() + pause);

        tracing::debug!(generation = number, why, pause_ms = pause.as_millis(), "retiring the event store client");
        self.retired.send_modify(|count| *count += 1);
    }

    /// Resets the backoff after a successful call.
    pub(super) fn note_success(&self) {
        self.failures.store(0, Ordering::Relaxed);
    }
}

/// The delay before replacement number `failures`, counting from 0. It doubles up to a limit, with jitter between 50%
/// and 100%, so that workers which lost the same leader do not reconnect together.
pub(super) fn backoff(failures: u32) -> Duration {
    let full = INITIAL_BACKOFF.saturating_mul(1 << failures.min(8)).min(MAX_BACKOFF);
    // A hasher with fresh keys is the standard library's only source of randomness.
    let random = std::collections::hash_map::RandomState::new().build_hasher().finish();
    full / 2 + (full / 2).mul_f64((random % 1024) as f64 / 1024.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::{ConnectTo, Target};

    fn closed_port() -> u16 {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.local_addr().unwrap().port()
    }

    #[test]
    fn backoff_grows_to_its_limit() {
        for failures in 0..40 {
            let full = (INITIAL_BACKOFF * 2u32.pow(failures.min(8))).min(MAX_BACKOFF);
            let pause = backoff(failures);
            assert!(pause >= full / 2 && pause <= full, "{failures}: {pause:?}");
        }
    }

    /// The `eventstore` crate installs the process-wide rustls provider, and breaks permanently if a provider is
    /// already installed. Every call then fails with `ConnectionClosed` instead of a connection error.
    #[tokio::test]
    async fn a_client_against_a_closed_port_is_not_poisoned() {
        let target = Target::parse(&format!("esdb://127.0.0.1:{}?tls=false", closed_port())).unwrap();
        let clients = RenewableClient::new(Arc::new(Seeds::new(target).unwrap()));
        for round in 1..=2u64 {
            let fault = clients.current().await.map(drop).unwrap_err();
            assert!(
                matches!(fault, Fault::Client(eventstore::Error::GrpcConnectionError(_))),
                "round {round}: {fault:?}"
            );
            assert!(fault.verdict().renew);
            clients.retire(round, "a second time changes nothing").await;
        }
        assert_eq!(*clients.retirements().borrow(), 2);
    }

    /// The `eventstore` crate panics in the background on invalid root certificates. This test checks that the crate
    /// accepts the roots that pass this adapter's validation.
    #[tokio::test]
    async fn a_client_takes_the_roots_that_were_checked() {
        let config = crate::StoreConfig {
            connection: format!("esdb://127.0.0.1:{}", closed_port()),
            ca_file: Some(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/recorded/test-ca.pem").into()),
            ..Default::default()
        };
        let target = Target::of(&config).unwrap();
        let generation =
            Generation::start(1, target.settings(ConnectTo::Leader(&target.hosts), CONNECT_TIMEOUT_MAX).unwrap())
                .map_err(|f| f.verdict().text)
                .unwrap();
        let until = Instant::now() + Duration::from_secs(5);
        let fault = generation.run(until, |client| async move { client.server_info().await }).await.unwrap_err();
        assert!(matches!(fault, Fault::Client(eventstore::Error::GrpcConnectionError(_))), "{fault:?}");
    }

    #[tokio::test]
    async fn calls_that_hang_or_panic_end() {
        let target = Target::parse("esdb://127.0.0.1:1?tls=false").unwrap();
        let generation =
            Generation::start(1, target.settings(ConnectTo::Leader(&target.hosts), CONNECT_TIMEOUT_MAX).unwrap())
                .map_err(|f| f.verdict().text)
                .unwrap();
        let soon = Instant::now() + Duration::from_millis(50);
        let hung = generation.run(soon, |_| std::future::pending::<eventstore::Result<()>>()).await;
        assert!(matches!(hung, Err(Fault::TimedOut)));
        // The panic ends the call, however long a busy machine takes to start it.
        let never = Instant::now() + Duration::from_hours(1);
        let panicked = generation.run(never, |_| async { std::panic::resume_unwind(Box::new("as the crate does")) });
        let panicked: Result<(), Fault> = panicked.await;
        assert!(matches!(panicked, Err(Fault::Panicked)));
    }
}
