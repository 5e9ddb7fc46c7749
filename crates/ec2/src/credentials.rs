//! Caches the AWS credentials, and renews them in the background before they expire. The SDK's own cache loads them
//! within the timeout of a call, and only once they have almost expired. A slow helper would then never finish.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials, future};
use tokio::sync::watch;

use super::credentials_error::Unavailable;

/// The timeout of one load. It allows for a person who types a password or an MFA code.
const LOAD_TIME: Duration = Duration::from_secs(120);
/// How long a call waits for a load, which continues after the call has failed. It is less than any attempt's timeout.
const CALL_WAITS: Duration = Duration::from_secs(3);
/// The renewal begins this long before the expiry, or after half of a shorter lifetime.
const RENEW_BEFORE: Duration = Duration::from_secs(15 * 60);
/// The minimum interval between loads, because missing or rejected credentials are rarely replaced immediately.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

type Loaded = Result<Credentials, Unavailable>;
type Load = Pin<Box<dyn Future<Output = Loaded> + Send>>;

/// The credentials of one source. Clones share them, and at most one load runs at a time.
#[derive(Clone)]
pub(super) struct CredentialsCache {
    load: Arc<dyn Fn() -> Load + Send + Sync>,
    state: watch::Sender<State>,
}

/// The monotonic clock cannot be compared with an expiry, and may stop while a laptop sleeps.
#[expect(clippy::disallowed_methods, reason = "AWS states an expiry in real time")]
pub(super) fn wall_clock() -> SystemTime {
    SystemTime::now()
}

#[derive(Default)]
struct State {
    /// The credentials, and until when they are used. `None` means that they do not expire.
    current: Option<(Credentials, Option<SystemTime>)>,
    /// Why the last load failed.
    error: Option<Unavailable>,
    /// When the next load is due, if one is.
    next_load: Option<SystemTime>,
    is_loading: bool,
    /// When rejected credentials were last discarded.
    discarded_at: Option<SystemTime>,
}

impl State {
    fn usable(&self, now: SystemTime) -> Option<&Credentials> {
        let (credentials, until) = self.current.as_ref()?;
        until.is_none_or(|until| now < until).then_some(credentials)
    }

    fn finish_load(&mut self, loaded: Loaded, now: SystemTime) {
        self.is_loading = false;
        match loaded {
            Ok(credentials) => {
                // Credentials that seem to have expired are tried anyway, because this machine's clock may be wrong.
                let left = credentials.expiry().map(|at| at.duration_since(now).unwrap_or_default().max(MIN_INTERVAL));
                self.next_load =
                    left.map(|left| now + left.saturating_sub(RENEW_BEFORE).max(left / 2).max(MIN_INTERVAL));
                (self.current, self.error) = (Some((credentials, left.map(|left| now + left))), None);
            }
            Err(error) => {
                if self.usable(now).is_some() {
                    tracing::warn!(%error, "cannot renew the AWS credentials, which are still valid");
                }
                (self.error, self.next_load) = (Some(error), Some(now + MIN_INTERVAL));
            }
        }
    }
}

impl CredentialsCache {
    /// Creates an empty cache. Nothing is loaded until the credentials are needed.
    pub(super) fn new<F>(load: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Loaded> + Send + 'static,
    {
        let state = State { next_load: Some(SystemTime::UNIX_EPOCH), ..State::default() };
        Self { load: Arc::new(move || Box::pin(load())), state: watch::Sender::new(state) }
    }

    /// Returns the credentials, and waits only if none are valid. Dropping the future does not cancel a load.
    pub(super) async fn get(&self) -> Loaded {
        let now = wall_clock();
        let starts_load = self.state.send_if_modified(|state| {
            let is_due = !state.is_loading && state.next_load.is_some_and(|at| at <= now);
            state.is_loading |= is_due;
            is_due
        });
        if starts_load {
            tokio::spawn(self.clone().load());
        }
        let mut states = self.state.subscribe();
        let state = states.wait_for(|state| !state.is_loading || state.usable(now).is_some()).await;
        let state = state.map_err(|_| Unavailable::still_loading())?;
        state.usable(now).cloned().ok_or_else(|| state.error.clone().unwrap_or_else(Unavailable::still_loading))
    }

    async fn load(self) {
        let loaded = tokio::time::timeout(LOAD_TIME, (self.load)()).await;
        let loaded = loaded.unwrap_or_else(|_| Err(Unavailable::timed_out(LOAD_TIME)));
        self.state.send_modify(|state| state.finish_load(loaded, wall_clock()));
    }

    /// Discards credentials that AWS has rejected, so that the next call loads them again.
    pub(super) fn discard(&self) {
        let now = wall_clock();
        self.state.send_modify(|state| {
            if state.discarded_at.is_none_or(|at| now >= at + MIN_INTERVAL) && state.current.take().is_some() {
                tracing::info!("loading the AWS credentials again because they were rejected");
                (state.next_load, state.discarded_at) = (Some(now), Some(now));
            }
        });
    }
}

impl ProvideCredentials for CredentialsCache {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(async {
            let loaded = tokio::time::timeout(CALL_WAITS, self.get()).await;
            loaded.unwrap_or_else(|_| Err(Unavailable::still_loading())).map_err(CredentialsError::provider_error)
        })
    }
}

impl fmt::Debug for CredentialsCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialsCache").finish_non_exhaustive()
    }
}
