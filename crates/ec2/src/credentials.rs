//! Caches the AWS credentials, and renews them in the background before they expire. The SDK's own cache loads them
//! within the timeout of a call, and only once they have almost expired. A slow helper would then never finish.
//!
//! A failing source is noticed only once a renewal is due.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials, future};
use tokio::sync::watch;

use super::credentials_error::Unavailable;

/// A longer load is reported as a failure. This allows for a person who types a password or an MFA code.
const LOAD_TIME: Duration = Duration::from_mins(2);
/// How long a call waits for a load, which continues after the call has failed. It is less than any attempt's timeout.
const CALL_WAITS: Duration = Duration::from_secs(3);
/// The renewal begins this long before the expiry, or after half of a shorter lifetime.
const RENEW_BEFORE: Duration = Duration::from_mins(15);
/// The minimum interval between loads, because missing or rejected credentials are rarely replaced immediately.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// AWS's sources return the same credentials until five minutes before their expiry at the latest. A source that does
/// so later caches them until they expire, or has no others.
const REPLACED_BEFORE: Duration = Duration::from_mins(4);

/// Why the credentials may not be replaced in time.
pub(super) enum RenewalProblem {
    Failed(Unavailable),
    Slow,
    /// The source returns credentials that are about to expire.
    NotExtended,
}

type Loaded = Result<Credentials, Unavailable>;
type Load = Pin<Box<dyn Future<Output = Loaded> + Send>>;

/// The credentials of one source. Clones share them, and at most one load runs at a time.
#[derive(Clone)]
pub(super) struct CredentialsCache {
    load: Arc<dyn Fn() -> Load + Send + Sync>,
    state: watch::Sender<State>,
}

/// Credentials expire at a wall-clock time. The monotonic clock cannot be compared with it, and may stop during a
/// machine suspend, after which expired credentials would still seem valid.
#[expect(clippy::disallowed_methods, reason = "AWS states an expiry in real time")]
pub(super) fn wall_clock() -> SystemTime {
    SystemTime::now()
}

struct Current {
    credentials: Credentials,
    /// Until when they are used. `None` means that they do not expire.
    until: Option<SystemTime>,
}

#[derive(Default)]
struct State {
    current: Option<Current>,
    /// Why the last load failed.
    error: Option<Unavailable>,
    /// When the next load is due, if one is.
    next_load: Option<SystemTime>,
    /// When the running load began.
    loading_since: Option<SystemTime>,
    /// Whether that load has exceeded [`LOAD_TIME`].
    is_overdue: bool,
    is_not_extended: bool,
    /// When rejected credentials were last discarded.
    discarded_at: Option<SystemTime>,
}

impl State {
    fn usable(&self, now: SystemTime) -> Option<&Credentials> {
        let Current { credentials, until } = self.current.as_ref()?;
        until.is_none_or(|until| now < until).then_some(credentials)
    }

    fn finish_load(&mut self, loaded: Loaded, now: SystemTime) {
        self.loading_since = None;
        self.is_overdue = false;

        match loaded {
            Ok(credentials) => self.accept(credentials, now),
            Err(error) => {
                if self.usable(now).is_some() {
                    tracing::warn!(
                        cause = error.cause,
                        remedy = error.remedy,
                        "cannot renew the AWS credentials, which are still valid"
                    );
                }
                self.error = Some(error);
                self.next_load = Some(now + MIN_INTERVAL);
            }
        }
    }

    /// Stores loaded credentials, and schedules their renewal.
    fn accept(&mut self, credentials: Credentials, now: SystemTime) {
        // If this machine's clock is ahead, valid credentials seem to have expired. So they are tried anyway.
        let time_left = credentials.expiry().map(|at| at.duration_since(now).unwrap_or_default().max(MIN_INTERVAL));
        let is_extended = self.current.as_ref().is_some_and(|old| credentials.expiry() > old.credentials.expiry());
        self.is_not_extended = !is_extended && time_left.is_some_and(|left| left < REPLACED_BEFORE);

        self.next_load = match time_left {
            None => None,
            Some(_) if self.is_not_extended => Some(now + MIN_INTERVAL),
            Some(left) => Some(now + left.saturating_sub(RENEW_BEFORE).max(left / 2).max(MIN_INTERVAL)),
        };
        self.current = Some(Current { credentials, until: time_left.map(|left| now + left) });
        self.error = None;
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
            let is_due = state.loading_since.is_none() && state.next_load.is_some_and(|at| at <= now);
            if is_due {
                state.loading_since = Some(now);
            }
            is_due
        });
        if starts_load {
            tokio::spawn(self.clone().load());
        }

        let mut states = self.state.subscribe();
        let is_decided =
            |state: &State| state.loading_since.is_none() || state.is_overdue || state.usable(now).is_some();
        let state = states.wait_for(is_decided).await;
        let state = state.map_err(|_| Unavailable::still_loading())?;
        match state.usable(now) {
            Some(credentials) => Ok(credentials.clone()),
            None => Err(state.error.clone().unwrap_or_else(Unavailable::still_loading)),
        }
    }

    async fn load(self) {
        let mut load = (self.load)();
        let loaded = match tokio::time::timeout(LOAD_TIME, &mut load).await {
            Ok(loaded) => loaded,
            // The SDK does not end a helper when its load is dropped, so another load would start a second one.
            Err(_) => {
                let error = Unavailable::timed_out(LOAD_TIME);
                self.state.send_modify(|state| {
                    state.error = Some(error);
                    state.is_overdue = true;
                });
                load.await
            }
        };
        self.state.send_modify(|state| state.finish_load(loaded, wall_clock()));
    }

    /// The credentials that were loaded last, even if they have expired.
    pub(super) fn current(&self) -> Option<Credentials> {
        self.state.borrow().current.as_ref().map(|current| current.credentials.clone())
    }

    pub(super) fn renewal_problem(&self) -> Option<RenewalProblem> {
        let state = self.state.borrow();
        let is_slow = state.loading_since.is_some_and(|since| wall_clock() > since + CALL_WAITS);
        if let Some(error) = &state.error {
            Some(RenewalProblem::Failed(error.clone()))
        } else if state.is_not_extended {
            Some(RenewalProblem::NotExtended)
        } else if is_slow {
            Some(RenewalProblem::Slow)
        } else {
            None
        }
    }

    /// Discards credentials that AWS has rejected, so that the next call loads them again. Their expiry stays known.
    pub(super) fn discard(&self) {
        let now = wall_clock();
        self.state.send_modify(|state| {
            let was_just_discarded = state.discarded_at.is_some_and(|at| now < at + MIN_INTERVAL);
            if was_just_discarded || state.usable(now).is_none() {
                return;
            }
            let Some(current) = &mut state.current else { return };

            current.until = Some(SystemTime::UNIX_EPOCH);
            tracing::info!("loading the AWS credentials again because they were rejected");
            state.next_load = Some(now);
            state.discarded_at = Some(now);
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
