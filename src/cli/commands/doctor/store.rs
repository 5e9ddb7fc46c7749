//! Checks the event store: its nodes, the user's permissions and its initialisation.

use super::certificates::{STORE_REMEDIES, TlsSettings, check_nodes, check_store_voters};
use super::findings::Findings;
use super::machine::{Reported, load_credentials};
use super::subject::Subject;
use super::write_access;
use crate::app::first_write::{candidates, cluster_of, to_store};
use crate::app::origin::version;
use crate::app::waiting_requests::queued_requests;
use crate::cli::output::print::note;
use crate::cli::queries::permissions::{Access, WRONG_CREDENTIALS, access, set_a_login};
use crate::cli::wire;
use crate::cli::wire::Adapters;
use crate::codec::free_text;
use crate::config::Config;
use crate::esdb::{ConnectionString, EventStoreLog};
use crate::plan::PlannedName;
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::checkpoint::is_initialised;
use crate::store::heartbeats::standing_workers;
use crate::store::names::planned_names;
use crate::views::{Suggestion, plain};

/// The check whose note precedes the first event.
pub(super) const FIRST_WRITE: &str = "first write";

/// The cluster names that the event store knows.
pub(super) type Names = Result<Vec<PlannedName>, ReadError>;

/// Reports the checks in order, up to a failure that makes the later ones impossible.
pub(super) async fn check(config: &Config, clock: &dyn Clock) -> (Findings, Option<Names>) {
    let mut findings = Findings::of(Subject::Store);
    let names = Box::pin(check_connection(config, clock, &mut findings)).await.ok();
    (findings, names)
}

async fn check_connection(config: &Config, clock: &dyn Clock, findings: &mut Findings) -> Result<Names, Reported> {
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
    let of_hosts = async |findings: &mut Findings| check_nodes(connection.hosts(), &tls, clock.wall(), findings).await;
    let of_client = async |findings: &mut Findings| {
        let credentials = credentials?;
        let user = credentials.as_ref().or(connection.credentials()).map(|credentials| credentials.user.as_str());
        Box::pin(check_client(config, user, clock, findings)).await
    };
    findings.overlap(of_hosts, of_client).await?
}

async fn check_client(
    config: &Config,
    user: Option<&str>,
    clock: &dyn Clock,
    findings: &mut Findings,
) -> Result<Names, Reported> {
    let mut invalid = |error| {
        findings.fail("connection", error, "correct the [store] section");
        Reported
    };
    let log = wire::store(config, "esdb-rollout doctor").map_err(&mut invalid)?;
    let store_config = wire::store_config(config, "").map_err(invalid)?;

    let of_voters = async |findings: &mut Findings| check_store_voters(&store_config, findings).await;
    let of_streams = async |findings: &mut Findings| Box::pin(check_streams(config, user, &log, clock, findings)).await;
    findings.overlap(of_voters, of_streams).await?
}

async fn check_streams(
    config: &Config,
    user: Option<&str>,
    log: &EventStoreLog,
    clock: &dyn Clock,
    findings: &mut Findings,
) -> Result<Names, Reported> {
    // The checks below report a failed read.
    let clusters = candidates(config, &Adapters);
    let (first_write, is_initialised) = tokio::join!(to_store(log, &clusters), is_initialised(log));
    if let Ok(Some(write)) = first_write {
        findings.note(FIRST_WRITE, write.notice());
    }
    note_shared_store(config, log, findings).await;

    let is_initialised = match is_initialised {
        Ok(is_initialised) => is_initialised,
        Err(ReadError::Denied { .. }) => {
            check_permissions(config, user, log, findings).await;
            findings.warn("initialisation", "not checked: the checkpoint is unreadable", "fix the permissions first");
            return Err(Reported);
        }
        Err(error) => {
            findings.fail("connection", error, "check the network, and that the event store has a leader");
            return Err(Reported);
        }
    };

    let [mut access, mut workers, mut requests] = std::array::from_fn(|_| findings.branch());
    let configured = Vec::from_iter(config.clusters.keys().cloned());
    let (names, ..) = tokio::join!(
        planned_names(log, clock, &configured),
        check_permissions(config, user, log, findings),
        write_access::check(config, user, log, &mut access),
        list_workers(log, clock, &mut workers),
        list_requests(config, log, clock, &mut requests),
    );
    findings.extend(access);
    if is_initialised {
        findings.ok("initialisation", "the event store is initialised");
    } else if !config.standing_worker {
        let detail = "not needed yet: the first `apply` initialises the event store";
        findings.ok_with_summary("initialisation", detail, "left to the first `apply`");
    } else if log.has_users().await {
        let detail = "not needed yet: the first write initialises the event store";
        findings.ok_with_summary("initialisation", detail, "left to the first write");
    } else {
        findings.fail("initialisation", "the event store is not initialised", Suggestion::Bare("init"));
    }
    findings.extend(workers);
    findings.extend(requests);
    Ok(names)
}

async fn list_requests(config: &Config, log: &EventStoreLog, clock: &dyn Clock, findings: &mut Findings) {
    for cluster in config.clusters.keys() {
        let notices = queued_requests(log, clock, cluster, None, note).await;
        for notice in notices.into_iter().filter(|notice| notice.severity != crate::views::notice::Severity::Info) {
            findings.warn(
                "queued request",
                format!("{cluster}: {}", notice.message),
                notice.remedy.unwrap_or_default(),
            );
        }
    }
}

/// Lists the standing workers with their versions and commits.
async fn list_workers(log: &EventStoreLog, clock: &dyn Clock, findings: &mut Findings) {
    const CHECK: &str = "worker";
    let workers = match standing_workers(log, clock.wall()).await {
        Ok(workers) => workers,
        Err(error) => return findings.warn(CHECK, error, "correct that, and run `doctor` again"),
    };

    for worker in workers {
        let heartbeat = &worker.heartbeat;
        let verb = if worker.is_live() { "runs" } else { "is not sending heartbeats, and last ran" };
        let version = free_text(&version(&heartbeat.tool_version, heartbeat.commit.as_deref()));
        findings.note(CHECK, plain(&format!("{} {verb} esdb-rollout {version}", heartbeat.worker)));
    }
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
             (docs/how-to/separate-event-store.md)"
        );
        findings.note("shared store", detail);
    }
}

/// Checks that the user has every permission that running an update requires.
async fn check_permissions(config: &Config, user: Option<&str>, log: &EventStoreLog, findings: &mut Findings) {
    const CHECK: &str = "permissions";
    match access(config, user, log).await {
        Ok(Access::Allowed) => findings.ok(CHECK, "can read and write the streams of updates"),
        Ok(Access::Denied(denial)) if denial.blocks_updates() => {
            findings.fail(CHECK, denial.summary(), denial.fix(config));
        }
        Ok(Access::Denied(denial)) => findings.warn(CHECK, denial.summary(), denial.fix(config)),
        Ok(Access::NeedsUser) => findings.fail(CHECK, "an anonymous user cannot run updates", set_a_login(config)),
        Ok(Access::WrongCredentials) => findings.fail(CHECK, WRONG_CREDENTIALS, "correct `credentials_file`"),
        Err(failure) => findings.fail(CHECK, failure, "correct that, and run `doctor` again"),
    }
}
