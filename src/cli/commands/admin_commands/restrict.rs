//! The part of `init` that restricts write access: checks that the worker's user keeps its access, and reports.

use std::time::Duration;

use super::store_user::StoreUser;
use crate::app::access::check;
use crate::app::access::fixed_streams::SEPARATE_STORE;
use crate::app::access::restrict::Restricting;
use crate::app::failure::Failure;
use crate::cli::commands::init::request_row;
use crate::cli::output::advice::Denial;
use crate::cli::output::print::{PLAIN, note, warn};
use crate::codec::access::{ADMINS_INIT, GROUP, Method};
use crate::config::Config;
use crate::domain::ids::{ClusterName, INDEX_STREAM, NEXT_STREAM, StreamName};
use crate::ports::{AppendError, Clock};
use crate::store::locks::test_append;
use crate::store::mark;
use crate::store::tracked::Tracked;
use crate::views::screen::Screen;
use crate::views::{Text, plain, text};

/// Nodes apply new policies asynchronously.
const POLICY_DELAY: Duration = Duration::from_millis(1500);

/// Refuses a restriction that would stop the updates of the worker's user.
pub(super) async fn check_user(
    restricting: &Restricting<'_>,
    user: &StoreUser<'_>,
    dry_run: bool,
    config: &Config,
) -> Result<(), Failure> {
    let mut needs = restricting.lacking_for_locks(&user.grantee());
    // A group that the event store does not reveal may have the permission.
    if !needs.is_empty()
        && let Some(log) = &user.connection
    {
        let denied = check::denied(log, config).await?;
        needs.retain(|need| denied.iter().any(|denied| denied.permission == need.permission));
    }
    if !needs.is_empty() {
        let denial = Denial { user: user.name, needs, supports_policies: false, method: Some(restricting.method) };
        return Err(Failure::refused(format!("write access was not restricted, because then {}", denial.summary()))
            .with_remedy(text!("run this command first: {}", denial.fix(config))));
    }

    if restricting.method == Method::DefaultAcl || user.grantee().is_operator() == Some(true) {
        return Ok(());
    }
    test_membership(restricting, user, dry_run).await
}

/// Tests whether a user is an operator, if the event store does not reveal its groups, as with LDAP.
async fn test_membership(restricting: &Restricting<'_>, user: &StoreUser<'_>, dry_run: bool) -> Result<(), Failure> {
    let name = plain(user.name);
    let Some(log) = &user.connection else {
        let found = format!("write access was not restricted, because the groups of user `{name}` are unknown");
        return Err(Failure::refused(found)
            .with_remedy("set `credentials_file` under [store] to that user, so that its access can be tested"));
    };
    if dry_run {
        return PLAIN.print(format!("Would test whether user {name} is an operator."));
    }

    restricting.restrict_the_index().await?;
    tokio::time::sleep(POLICY_DELAY).await;
    match test_append(log, &INDEX_STREAM.into()).await {
        Ok(()) => Ok(()),
        Err(AppendError::Denied { .. }) => Err(user.no_operator()),
        Err(error) => Err(Failure::from(error).during(format!("testing whether user {name} is an operator"))),
    }
}

/// Leaves it to an admin to take a stream from an application.
pub(super) async fn check_foreign_streams(restricting: &Restricting<'_>, is_admin: bool) -> Result<(), Failure> {
    let streams = restricting.foreign_streams().await?;
    if streams.is_empty() {
        return Ok(());
    }

    let names = Vec::from_iter(streams.iter().map(StreamName::as_str)).join(", ");
    let found = format!("another program has written to {names}, and the restriction denies it further writes");
    if is_admin {
        warn(&format!("{found}. If it needs them, restore its access, and {SEPARATE_STORE}."));
        return Ok(());
    }
    Err(Failure::refused(format!("write access was not restricted, because {found}")).with_remedy(text!(
        "{SEPARATE_STORE}; or if no application needs that access, let an admin run {}",
        Text::stored(ADMINS_INIT)
    )))
}

/// Restricts write access, and returns the earlier requests that stay valid.
pub(super) async fn execute(
    restricting: &Restricting<'_>,
    dry_run: bool,
    config: &Config,
    clock: &dyn Clock,
) -> Result<Vec<Tracked>, Failure> {
    // A request that an earlier release has ignored must not be kept.
    if !dry_run {
        mark::complete(restricting.log).await?;
    }
    let updates = restricting.updates_to_keep(clock, note).await?;
    if !dry_run {
        let of_notifications = crate::notify::streams(&config.notify, config.clusters.keys());
        let restricted = restricting.execute(of_notifications, &updates, clock).await;
        restricted.map_err(|failure| failure.during("restricting write access"))?;
    }
    Ok(updates)
}

pub(super) fn report(
    restricting: &Restricting<'_>,
    updates: &[Tracked],
    dry_run: bool,
    config: &Config,
    clock: &dyn Clock,
) -> Result<(), Failure> {
    let clusters = &config.clusters;
    if clusters.is_empty() {
        return Ok(());
    }

    let is_new = !restricting.new_clusters().is_empty();
    let names = Vec::from_iter(clusters.keys().map(ClusterName::as_str)).join(", ");
    let operators = format!("admins, $ops and the group {GROUP}");
    PLAIN.print(match restricting.method {
        Method::DefaultAcl => "The default ACL already keeps other users from controlling updates.".to_owned(),
        _ if !is_new => format!("The updates of {names} are already restricted to {operators}."),
        _ if dry_run => format!("Would restrict the updates of {names} to {operators}."),
        _ => format!("Only {operators} can now control the updates of {names}."),
    })?;

    if is_new {
        note(&format!(
            "Your own clients that append requests need an ID from {NEXT_STREAM} (docs/reference/events.md)."
        ));
    }
    if !updates.is_empty() {
        note("These earlier requests stay valid. Cancel any that no operator made:");
        let rows = updates.iter().map(|tracked| request_row(tracked, clock));
        PLAIN.print(Screen::of_table(&["UPDATE", "REQUESTED", "CLUSTER", "OPERATION", "BY"], rows))?;
    }
    Ok(())
}
