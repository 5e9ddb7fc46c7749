//! Checks the event store: its nodes, the user's permissions and its initialisation.

use super::certificates::{STORE_REMEDIES, TlsSettings, check_nodes, check_store_voters};
use super::findings::Findings;
use super::machine::{Reported, load_credentials};
use super::subject::Subject;
use crate::app::first_write::{candidates, cluster_of, to_store};
use crate::app::waiting_requests::queued_requests;
use crate::cli::output::advice::init_command;
use crate::cli::output::print::note;
use crate::cli::queries::read_all::{
    Access, WRONG_CREDENTIALS, Writers, access, open_to_every_user, set_a_login, writers,
};
use crate::cli::wire;
use crate::cli::wire::Adapters;
use crate::codec::access::Method;
use crate::config::Config;
use crate::esdb::{ConnectionString, EventStoreLog};
use crate::ports::{Clock, EventLog, ReadError};
use crate::worker::checkpoint;

/// The check whose note precedes the first event.
pub(super) const FIRST_WRITE: &str = "first write";

/// Runs the checks in order, and stops at a failure that makes the later ones impossible.
pub(super) async fn check(config: &Config, clock: &dyn Clock) -> Findings {
    let mut findings = Findings::of(Subject::Store);
    let (Ok(()) | Err(Reported)) = run_checks(config, clock, &mut findings).await;
    findings
}

async fn run_checks(config: &Config, clock: &dyn Clock, findings: &mut Findings) -> Result<(), Reported> {
    // If the connection string is missing or invalid, the configuration checks have already reported it.
    let store = config.store.as_ref().ok_or(Reported)?;
    let connection = ConnectionString::parse(&store.connection).map_err(|_| Reported)?;
    let credentials = load_credentials(store.login.as_ref(), findings);
    let tls = TlsSettings {
        enabled: connection.tls(),
        verified: connection.verifies_certificates(),
        ca_file: store.ca_file.as_deref().or(connection.ca_file()),
        cluster_dns: None,
        remedies: STORE_REMEDIES,
    };
    check_nodes(connection.hosts(), &tls, clock.wall(), findings).await?;

    let credentials = credentials?;
    let user = credentials.as_ref().or(connection.credentials()).map(|credentials| credentials.user.as_str());
    let mut invalid = |error| {
        findings.fail("connection", error, "correct the [store] section");
        Reported
    };
    let log = wire::store(config, "esdb-rollout doctor").map_err(&mut invalid)?;
    let store_config = wire::store_config(config, "").map_err(invalid)?;
    check_store_voters(&store_config, findings).await?;

    // The checks below report a failed read.
    if let Ok(Some(write)) = to_store(&log, &candidates(config, &Adapters)).await {
        findings.note(FIRST_WRITE, write.notice(config));
    }
    note_shared_store(config, &log, findings).await;

    let position = match checkpoint(&log).await {
        Ok((_, position)) => position,
        Err(ReadError::Denied { .. }) => {
            check_permissions(config, user, &log, findings).await;
            findings.warn("initialisation", "not checked: the checkpoint is unreadable", "fix the permissions first");
            return Err(Reported);
        }
        Err(error) => {
            findings.fail("connection", error, "check the network, and that the event store has a leader");
            return Err(Reported);
        }
    };
    check_permissions(config, user, &log, findings).await;
    check_writers(config, &log, findings).await;
    match (position, config.standing_worker) {
        (Some(_), _) => findings.ok("initialisation", "the event store is initialised"),
        (None, false) => findings.ok_with_summary(
            "initialisation",
            "not needed yet: the first `apply` initialises the event store",
            "left to the first `apply`",
        ),
        (None, true) => {
            let fix = user.map_or("esdb-rollout init".to_owned(), |user| init_command(user, config));
            findings.fail("initialisation", "the event store is not initialised", fix);
        }
    }

    for cluster in config.clusters.keys() {
        for notice in queued_requests(&log, clock, cluster, note).await {
            findings.warn(
                "queued request",
                format!("{cluster}: {}", notice.message),
                notice.remedy.unwrap_or_default(),
            );
        }
    }
    Ok(())
}

/// Notes an event store that is one of several clusters, as it is after two files from `setup` have been merged.
async fn note_shared_store(config: &Config, log: &EventStoreLog, findings: &mut Findings) {
    if config.clusters.len() > 1
        && let Some(members) = log.membership().await
        && let Some(cluster) = cluster_of(&members, &candidates(config, &Adapters)).await
    {
        let detail = format!(
            "the event store is cluster {cluster}, so the updates of the other clusters depend on it. A freeze or an \
             update in another event store, such as a cluster's own, does not apply here \
             (docs/how-to/several-clusters.md)"
        );
        findings.note("shared store", detail);
    }
}

/// Checks that the user has every permission that running an update requires.
async fn check_permissions(config: &Config, user: Option<&str>, log: &EventStoreLog, findings: &mut Findings) {
    const CHECK: &str = "permissions";
    match access(config, user, log).await {
        Ok(Access::Allowed) => findings.ok(CHECK, "can read $all, and read and write the streams of updates"),
        Ok(Access::Denied(denial)) if denial.blocks_updates() => {
            findings.fail(CHECK, denial.summary(), denial.fix(config));
        }
        Ok(Access::Denied(denial)) => findings.warn(CHECK, denial.summary(), denial.fix(config)),
        Ok(Access::NeedsUser) => findings.fail(CHECK, "an anonymous user cannot run updates", set_a_login(config)),
        Ok(Access::WrongCredentials) => findings.fail(CHECK, WRONG_CREDENTIALS, "correct `credentials_file`"),
        Err(failure) => findings.fail(CHECK, failure, "correct that, and run `doctor` again"),
    }
}

/// Checks that no user but the operators can control updates.
async fn check_writers(config: &Config, log: &EventStoreLog, findings: &mut Findings) {
    const CHECK: &str = "write access";
    match writers(config, log).await {
        Ok(Writers::Anyone) => findings.ok(CHECK, "no users: whoever can reach the event store can control updates"),
        Ok(Writers::Operators(Method::StreamAcls)) => findings.ok(CHECK, "restricted to operators, by stream ACLs"),
        Ok(Writers::Operators(Method::StreamPolicies)) => {
            findings.ok(CHECK, "restricted to operators, by the stream policies as `init` left them");
        }
        Ok(Writers::Operators(Method::DefaultAcl)) => {
            findings.ok(CHECK, "restricted to operators, by the default ACL as `init` found it");
        }
        Ok(Writers::EveryUser(clusters)) => {
            let (found, command) = open_to_every_user(&clusters, config);
            findings.fail(CHECK, found, command);
        }
        Err(error) => findings.fail(CHECK, error, "correct that, and run `doctor` again"),
    }
}
