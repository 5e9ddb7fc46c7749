//! Tells users early that their database user cannot read `$all` or use the streams that running an update requires.

use std::time::Duration;

use crate::app::access::{Need, check};
use crate::cli::advice::Denial;
use crate::cli::failure::Failure;
use crate::cli::wire::credentials;
use crate::config::{Config, Settings};
use crate::esdb::{ConnectionString, EventStoreLog};

/// The time limit of the check. It only produces a warning, so it must not hold up its command.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) const WRONG_CREDENTIALS: &str = "the event store rejected the configured user name or password";

/// The name of the event store's user, if one is configured and its credentials are readable.
pub(super) fn store_user(config: &Config) -> Option<String> {
    let store = config.store.as_ref()?;
    match credentials(store.login.as_ref()).ok()? {
        Some(credentials) => Some(credentials.user.clone()),
        None => Some(ConnectionString::parse(&store.connection).ok()?.credentials()?.user.clone()),
    }
}

/// The result of testing the permissions of the configured user.
pub(super) enum Access<'a> {
    Allowed,
    Denied(Denial<'a>),
    /// No user is configured, and the event store requires one.
    NeedsUser,
    WrongCredentials,
}

/// Tests whether `user`, as which `log` connects, can run updates.
pub(super) async fn access<'a>(
    config: &Config,
    user: Option<&'a str>,
    log: &EventStoreLog,
) -> Result<Access<'a>, Failure> {
    let needs = check::denied(log, config).await?;
    Ok(match user {
        _ if needs.is_empty() => Access::Allowed,
        None => Access::NeedsUser,
        Some(_) if log.rejects_credentials().await => Access::WrongCredentials,
        Some(user) => Access::Denied(Denial { user, needs, supports_policies: log.supports_policies().await }),
    })
}

/// Returns a warning with the fix if the configured user lacks a permission, or if that cannot be determined.
pub(super) async fn warning(config: &Config, log: &EventStoreLog) -> Option<String> {
    warning_about(config, log, |_| true).await
}

/// Like [`warning`]. A standing worker may have another user, so with one only the denials that affect `plan` count.
pub(super) async fn plan_warning(settings: &Settings, log: &EventStoreLog) -> Option<String> {
    warning_about(&settings.config, log, |need| !settings.standing_worker || need.is_used_by_plan()).await
}

async fn warning_about(config: &Config, log: &EventStoreLog, counts: impl Fn(&Need) -> bool) -> Option<String> {
    // Without TLS, a server has no users and therefore no permissions.
    if !ConnectionString::parse(&config.store.as_ref()?.connection).ok()?.tls() {
        return None;
    }
    let user = store_user(config);
    let problem = match tokio::time::timeout(TIMEOUT, access(config, user.as_deref(), log)).await {
        Ok(Ok(Access::Allowed)) => return None,
        Ok(Ok(Access::Denied(denial))) if !denial.needs.iter().any(counts) => return None,
        Ok(Ok(Access::Denied(denial))) => denial.explain(config),
        Ok(Ok(Access::NeedsUser)) => "an anonymous user cannot run updates; set `credentials_file`".to_owned(),
        Ok(Ok(Access::WrongCredentials)) => format!("{WRONG_CREDENTIALS}; correct `credentials_file`"),
        Ok(Err(_)) | Err(_) => {
            "the permissions of the event store user could not be tested; for the cause, run `esdb-rollout doctor`"
                .into()
        }
    };
    Some(format!("warning: {problem}"))
}
