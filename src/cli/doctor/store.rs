//! Checks the event store: its nodes, the user's read permissions and its initialisation.

use super::certificates::{STORE_REMEDIES, TlsSettings, check_nodes, check_store_voters};
use super::findings::Findings;
use super::machine::{Reported, load_credentials};
use crate::cli::init::grant_command;
use crate::cli::wire;
use crate::config::Settings;
use crate::esdb::ConnectionString;
use crate::ports::{Clock, EventLog, ReadError};
use crate::worker::checkpoint;

/// Runs the checks in order, and stops at a failure that makes the later ones impossible.
pub(super) async fn check(settings: &Settings, clock: &dyn Clock) -> Findings {
    let mut findings = Findings::of("store");
    let (Ok(()) | Err(Reported)) = run_checks(settings, clock, &mut findings).await;
    findings
}

async fn run_checks(settings: &Settings, clock: &dyn Clock, findings: &mut Findings) -> Result<(), Reported> {
    // If the connection string is missing or invalid, the configuration checks have already reported it.
    let store = settings.config.store.as_ref().ok_or(Reported)?;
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
    let log = wire::store(&settings.config, "esdb-rollout doctor").map_err(&mut invalid)?;
    check_store_voters(&wire::store_config(&settings.config, "").map_err(invalid)?, findings).await?;

    let (_, position) = checkpoint(&log).await.map_err(|error| {
        match error {
            ReadError::Denied { .. } => findings.fail(
                "permissions",
                error,
                "set `credentials_file` to a valid user that can read this program's streams",
            ),
            _ => findings.fail("connection", error, "check that the event store has a leader"),
        }
        Reported
    })?;
    check_read_all(&log, user, findings).await;
    match (position, settings.standing_worker) {
        (Some(_), _) => findings.ok("initialisation", "the event store is initialised"),
        (None, false) => findings.ok("initialisation", "not needed yet: the first `apply` initialises the event store"),
        (None, true) => findings.fail("initialisation", "the event store is not initialised", "esdb-rollout init"),
    }
    Ok(())
}

/// Checks that the user can read `$all`, where a worker finds requests.
async fn check_read_all(log: &dyn EventLog, user: Option<&str>, findings: &mut Findings) {
    let Err(error) = log.end_of_log().await else {
        return findings.ok("permissions", "can read the checkpoint and $all");
    };
    match (&error, user) {
        (ReadError::Denied { .. }, Some(user)) => findings.fail(
            "permissions",
            format!("user `{user}` cannot read $all, which running an update requires"),
            grant_command(Some(user)),
        ),
        (ReadError::Denied { .. }, None) => findings.fail("permissions", error, "set `credentials_file`"),
        _ => findings.fail("permissions", error, "check that the event store has a leader"),
    }
}
