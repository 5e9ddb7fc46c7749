//! Tells users early that their database user cannot run updates, or that every other user can too.

use std::time::Duration;

use crate::app::access::{Need, check};
use crate::app::failure::Failure;
use crate::cli::output::advice::{Denial, init_command};
use crate::cli::output::print::note;
use crate::cli::wire::credentials;
use crate::codec::Admissions;
use crate::codec::access::Method;
use crate::config::Config;
use crate::domain::ids::{ClusterName, NEXT_STREAM};
use crate::domain::reason::Code;
use crate::esdb::{ConnectionString, EventStoreLog};
use crate::event::Reason;
use crate::ports::{EventLog, ReadError};
use crate::worker::{lacks_lock, read_recent_admissions, restriction, restriction_if_readable};

/// The time limit of the check. It must not hold up its command.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) const WRONG_CREDENTIALS: &str = "the event store rejected the configured user name or password";

/// The remedy for an anonymous user.
pub(crate) fn set_a_login(config: &Config) -> &'static str {
    if config.store.as_ref().is_some_and(|store| store.is_login_withheld) {
        "set ESDB_ROLLOUT_STORE_USER and ESDB_ROLLOUT_STORE_PASSWORD"
    } else {
        "set `credentials_file`, or ESDB_ROLLOUT_STORE_USER and ESDB_ROLLOUT_STORE_PASSWORD"
    }
}

/// The name of the event store's user, if one is configured and its credentials are readable.
pub(crate) fn store_user(config: &Config) -> Option<String> {
    let store = config.store.as_ref()?;
    let configured = credentials(store.login.as_ref()).ok()?;
    if let Some(credentials) = configured {
        return Some(credentials.user.clone());
    }

    let connection = ConnectionString::parse(&store.connection).ok()?;
    connection.credentials().map(|credentials| credentials.user.clone())
}

/// The result of testing the permissions of the configured user.
pub(crate) enum Access<'a> {
    Allowed,
    Denied(Denial<'a>),
    /// No user is configured, and the event store requires one.
    NeedsUser,
    WrongCredentials,
}

/// Tests whether `user`, as which `log` connects, can run updates.
pub(crate) async fn access<'a>(
    config: &Config,
    user: Option<&'a str>,
    log: &EventStoreLog,
) -> Result<Access<'a>, Failure> {
    let needs = check::denied(log, config).await?;
    if needs.is_empty() {
        return Ok(Access::Allowed);
    }

    let Some(user) = user else { return Ok(Access::NeedsUser) };
    if log.rejects_credentials().await {
        return Ok(Access::WrongCredentials);
    }
    let method = restriction_if_readable(log).await?.map(|restriction| restriction.method);
    Ok(Access::Denied(Denial { user, needs, supports_policies: log.supports_policies().await, method }))
}

/// Who can write this program's streams.
pub(crate) enum Writers {
    /// The event store has no users.
    Anyone,
    /// Every user can, for these configured clusters.
    EveryUser(Vec<ClusterName>),
    Operators(Method),
}

pub(crate) async fn writers(config: &Config, log: &EventStoreLog) -> Result<Writers, ReadError> {
    if !log.has_users().await {
        return Ok(Writers::Anyone);
    }

    let clusters = config.clusters.keys().cloned();
    let Some(restriction) = restriction(log).await? else { return Ok(Writers::EveryUser(clusters.collect())) };
    // An `init` that was interrupted has made no offer yet.
    if restriction.uses_locks() && log.read_last(&NEXT_STREAM.into()).await?.is_none() {
        return Ok(Writers::EveryUser(clusters.collect()));
    }

    let mut open = Vec::new();
    for cluster in clusters {
        let active = Admissions::fold(&read_recent_admissions(log, &cluster, 1).await?).active;
        let has_open_update = match active {
            Some(update) => lacks_lock(log, &update.stream()).await?,
            None => false,
        };
        if has_open_update || !restriction.clusters.contains(&cluster) {
            open.push(cluster);
        }
    }
    Ok(if open.is_empty() { Writers::Operators(restriction.method) } else { Writers::EveryUser(open) })
}

/// Describes [`Writers::EveryUser`], and gives the admin's command that ends it.
pub(crate) fn open_to_every_user(clusters: &[ClusterName], config: &Config) -> (String, String) {
    let names: Vec<&str> = clusters.iter().map(ClusterName::as_str).collect();
    let command = init_command(store_user(config).as_deref().unwrap_or("USER"), config);
    let found = "write access is not restricted, so any database user may be able to control";
    if names.is_empty() {
        return (format!("{found} updates"), format!("{command} --config FILE"));
    }
    (format!("{found} the updates of {}", names.join(", ")), command)
}

/// Returns a warning with the fix if the configured user lacks a permission, or if that cannot be determined. Otherwise
/// returns one if write access is not restricted.
pub(crate) async fn warning(config: &Config, log: &EventStoreLog) -> Option<String> {
    if let Some(problem) = problem(config, log, |_| true).await {
        return Some(format!("warning: {}", problem.text()));
    }
    unrestricted_warning(config, log).await
}

/// Returns a warning if write access is not restricted. `doctor` reports a failed read.
pub(crate) async fn unrestricted_warning(config: &Config, log: &EventStoreLog) -> Option<String> {
    let Ok(Writers::EveryUser(clusters)) = writers(config, log).await else { return None };
    let (found, command) = open_to_every_user(&clusters, config);
    Some(format!("warning: {found}; an admin must run once: {command}"))
}

/// Refuses a plan that `apply` could not run, and prints any lesser problem as a warning. A standing worker may have
/// another user, so with one only the denials that affect `plan` count, and none refuses.
pub(crate) async fn check_for_plan(config: &Config, log: &EventStoreLog) -> Option<Reason> {
    let counts = |need: &Need| !config.standing_worker || need.is_used_by_plan();
    let problem = problem(config, log, counts).await?;

    if problem.blocks_updates && !config.standing_worker {
        let wanted = "an event store user that may run updates".to_owned();
        return Some(Reason::of(Code::STORE_USER_DENIED, problem.found, wanted, problem.remedy));
    }
    note(&format!("warning: {}", problem.text()));
    None
}

struct Problem {
    found: String,
    remedy: String,
    blocks_updates: bool,
}

impl Problem {
    fn text(&self) -> String {
        format!("{}; {}", self.found, self.remedy)
    }
}

async fn problem(config: &Config, log: &EventStoreLog, counts: impl Fn(&Need) -> bool) -> Option<Problem> {
    let store = config.store.as_ref()?;
    let uses_tls = ConnectionString::parse(&store.connection).ok()?.tls();
    // Without TLS, a server has no users and therefore no permissions.
    if !uses_tls {
        return None;
    }

    let user = store_user(config);
    let problem = |found: &str, remedy: &str, blocks_updates| {
        Some(Problem { found: found.into(), remedy: remedy.into(), blocks_updates })
    };
    match tokio::time::timeout(TIMEOUT, access(config, user.as_deref(), log)).await {
        Ok(Ok(Access::Allowed)) => None,
        Ok(Ok(Access::Denied(denial))) if !denial.needs.iter().any(counts) => None,
        Ok(Ok(Access::Denied(denial))) => problem(&denial.summary(), &denial.remedy(config), denial.blocks_updates()),
        Ok(Ok(Access::NeedsUser)) => problem("an anonymous user cannot run updates", set_a_login(config), true),
        Ok(Ok(Access::WrongCredentials)) => problem(WRONG_CREDENTIALS, "correct `credentials_file`", true),
        Ok(Err(_)) | Err(_) => problem(
            "the permissions of the event store user could not be tested",
            "for the cause, run `esdb-rollout doctor`",
            false,
        ),
    }
}
