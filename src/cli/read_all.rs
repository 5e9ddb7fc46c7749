//! Tells users early that their database user cannot read `$all`, which running an update requires.

use std::time::Duration;

use crate::cli::init::grant_command;
use crate::cli::wire::credentials;
use crate::config::Config;
use crate::esdb::ConnectionString;
use crate::ports::{EventLog, ReadError};
use crate::views::plain;

/// The time limit of the check. It only produces a warning, so it must not hold up its command.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The name of the event store's user, if one is configured and its credentials are readable.
pub(super) fn store_user(config: &Config) -> Option<String> {
    let store = config.store.as_ref()?;
    match credentials(store.login.as_ref()).ok()? {
        Some(credentials) => Some(credentials.user.clone()),
        None => Some(ConnectionString::parse(&store.connection).ok()?.credentials()?.user.clone()),
    }
}

/// Returns a warning with the admin's command if the event store denies reading `$all`.
pub(super) async fn warning(config: &Config, log: &dyn EventLog) -> Option<String> {
    let Ok(Err(ReadError::Denied { .. })) = tokio::time::timeout(TIMEOUT, log.end_of_log()).await else { return None };
    Some(plain(&match store_user(config) {
        Some(user) => format!(
            "warning: user `{user}` cannot read $all, which `apply` requires; an admin must run once: {}",
            grant_command(Some(&user))
        ),
        None => "warning: an anonymous user cannot read $all, which `apply` requires; set `credentials_file`".into(),
    }))
}
