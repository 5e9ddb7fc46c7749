//! Tells users early that their database user cannot run updates, or that every other user can too.

use std::time::Duration;

use crate::app::access::{Need, check};
use crate::app::failure::Failure;
use crate::app::poll::store_terms;
use crate::cli::output::advice::Denial;
use crate::cli::output::print::Printer;
use crate::cli::wire::{Adapters, credentials};
use crate::codec::access::Method;
use crate::config::Config;
use crate::domain::ids::ClusterName;
use crate::domain::reason::Code;
use crate::esdb::{ConnectionString, EventStoreLog};
use crate::event::Reason;
use crate::ports::{EventLog, ReadError};
use crate::store::locks::restriction_if_readable;
use crate::store::protection::Protection;
use crate::views::Text;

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
    let supports_policies = log.supports_policies().await;
    let mut denial = Denial { user, needs, supports_policies, method };
    if !denial.blocks_updates() && awaits_locks(config, log).await? {
        denial.method = Some(Method::StreamAcls);
    }
    Ok(Access::Denied(denial))
}

/// Whether a configured cluster can have no update until the first write has locked its streams.
async fn awaits_locks(config: &Config, log: &dyn EventLog) -> Result<bool, ReadError> {
    for (cluster, _) in config.clusters.iter().filter(|(_, cluster)| !cluster.allow_open_store) {
        match Protection::read(log, cluster).await {
            // The first write starts with the same read.
            Ok(Protection::Pending) | Err(ReadError::Denied { .. }) => return Ok(true),
            Ok(Protection::Restricted(_) | Protection::Open(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

/// Returns a warning with the fix if the configured user lacks a permission, or if that cannot be determined. Otherwise
/// returns one if write access is not restricted.
pub(crate) async fn warning(config: &Config, log: &EventStoreLog) -> Option<String> {
    if let Some(problem) = problem(config, log, |_| true).await {
        return Some(format!("warning: {}", problem.text()));
    }

    // `doctor` reports a failed read.
    for cluster in config.clusters.keys() {
        let protection = Protection::read(log, cluster).await.ok()?;
        if let Some(reason) = protection.refusal(cluster, store_terms(config, Some(&Adapters), cluster).await) {
            return Some(format!("warning: no new update runs, because {}; {}", reason.found, reason.remedy));
        }
    }
    None
}

/// Refuses a plan that `apply` could not run, and prints any lesser problem as a warning. A standing worker may have
/// another user, so with one only the denials that affect `plan` count, and none refuses.
pub(crate) async fn check_for_plan(
    config: &Config,
    cluster: &ClusterName,
    log: &EventStoreLog,
    out: &Printer,
) -> Option<Reason> {
    let counts = |need: &Need| !config.standing_worker || need.is_used_by_plan();
    let problem = problem(&only_with(cluster, config), log, counts).await?;

    if problem.blocks_updates && !config.standing_worker {
        return Some(refusal(problem.found, problem.remedy));
    }
    out.note(Text::caution(Text::stored(&problem.text())));
    None
}

/// Refuses a request that would be the cluster's first write, if this user cannot make that.
pub(crate) async fn check_first_write(config: &Config, cluster: &ClusterName, log: &dyn EventLog) -> Option<Reason> {
    // The request itself reports a failed read.
    let config = only_with(cluster, config);
    if awaits_locks(&config, log).await != Ok(true) {
        return None;
    }

    let needs = check::denied(log, &config).await.ok()?;
    if needs.is_empty() {
        return None;
    }
    let user = store_user(&config)?;
    let mut denial = Denial { user: &user, needs, supports_policies: true, method: None };
    if !denial.blocks_updates() {
        denial.method = Some(Method::StreamAcls);
    }
    Some(refusal(denial.summary(), denial.remedy(&config).to_string()))
}

fn refusal(found: String, remedy: String) -> Reason {
    Reason::of(Code::STORE_USER_DENIED, found, "an event store user that may run updates", remedy)
}

fn only_with(cluster: &ClusterName, config: &Config) -> Config {
    let mut config = config.clone();
    config.clusters.retain(|name, _| name == cluster);
    config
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
    if !log.has_users().await {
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
