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
const LOAD_TIME: Duration = Duration::from_secs(120);
/// How long a call waits for a load, which continues after the call has failed. It is less than any attempt's timeout.
const CALL_WAITS: Duration = Duration::from_secs(3);
/// The renewal begins this long before the expiry, or after half of a shorter lifetime.
const RENEW_BEFORE: Duration = Duration::from_secs(15 * 60);
/// The minimum interval between loads, because missing or rejected credentials are rarely replaced immediately.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// AWS's sources return the same credentials until five minutes before their expiry at the latest. A source that does
/// so later caches them until they expire, or has no others.
const REPLACED_BEFORE: Duration = Duration::from_secs(4 * 60);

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
        let (credentials, until) = self.current.as_ref()?;
        until.is_none_or(|until| now < until).then_some(credentials)
    }

    fn finish_load(&mut self, loaded: Loaded, now: SystemTime) {
        (self.loading_since, self.is_overdue) = (None, false);
        match loaded {
            Ok(credentials) => {
                // Credentials that seem to have expired are tried anyway, because this machine's clock may be wrong.
                let left = credentials.expiry().map(|at| at.duration_since(now).unwrap_or_default().max(MIN_INTERVAL));
                let is_extended = self.current.as_ref().is_some_and(|(old, _)| credentials.expiry() > old.expiry());
                self.is_not_extended = !is_extended && left.is_some_and(|left| left < REPLACED_BEFORE);
                let lasts = left.map(|left| if self.is_not_extended { Duration::ZERO } else { left });
                self.next_load =
                    lasts.map(|left| now + left.saturating_sub(RENEW_BEFORE).max(left / 2).max(MIN_INTERVAL));
                (self.current, self.error) = (Some((credentials, left.map(|left| now + left))), None);
            }
            Err(error) => {
                if self.usable(now).is_some() {
                    tracing::warn!(
                        cause = error.cause,
                        remedy = error.remedy,
                        "cannot renew the AWS credentials, which are still valid"
                    );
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
            let is_due = state.loading_since.is_none() && state.next_load.is_some_and(|at| at <= now);
            state.loading_since = state.loading_since.or(is_due.then_some(now));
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
        state.usable(now).cloned().ok_or_else(|| state.error.clone().unwrap_or_else(Unavailable::still_loading))
    }

    async fn load(self) {
        let mut load = (self.load)();
        let loaded = match tokio::time::timeout(LOAD_TIME, &mut load).await {
            Ok(loaded) => loaded,
            // The SDK does not end a helper when its load is dropped, so another load would start a second one.
            Err(_) => {
                let error = Unavailable::timed_out(LOAD_TIME);
                self.state.send_modify(|state| (state.error, state.is_overdue) = (Some(error), true));
                load.await
            }
        };
        self.state.send_modify(|state| state.finish_load(loaded, wall_clock()));
    }

    /// The credentials that were loaded last, even if they have expired.
    pub(super) fn current(&self) -> Option<Credentials> {
        self.state.borrow().current.as_ref().map(|(credentials, _)| credentials.clone())
    }

    pub(super) fn renewal_problem(&self) -> Option<RenewalProblem> {
        let state = self.state.borrow();
        let is_slow = state.loading_since.is_some_and(|since| wall_clock() > since + CALL_WAITS);
        let failed = state.error.clone().map(RenewalProblem::Failed);
        failed
            .or(state.is_not_extended.then_some(RenewalProblem::NotExtended))
            .or(is_slow.then_some(RenewalProblem::Slow))
    }

    /// Discards credentials that AWS has rejected, so that the next call loads them again. Their expiry stays known.
    pub(super) fn discard(&self) {
        let now = wall_clock();
        self.state.send_modify(|state| {
            if state.discarded_at.is_none_or(|at| now >= at + MIN_INTERVAL)
                && state.usable(now).is_some()
                && let Some((_, until)) = &mut state.current
            {
                *until = Some(SystemTime::UNIX_EPOCH);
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
