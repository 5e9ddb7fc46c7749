//! Warns that the event store knows a cluster under another name, when a command finds nothing under its own.

use std::time::Duration;

use tokio::time::timeout;

use crate::app::failure::Failure;
use crate::app::submit::gossiped_members;
use crate::cli::client::Client;
use crate::cli::named::Selection;
use crate::cli::wire::handle_without_prompt;
use crate::domain::ids::ClusterName;
use crate::exit::Exit;
use crate::plan::{PlannedName, other_names};
use crate::ports::{Clock, EventLog, ReadError};
use crate::store::names::{latest_planned, planned_names};
use crate::store::tracked::concurrently;
use crate::views::{Suggestion, Text, text};
use crate::worker::{ClusterHandle, Neighbours, survey_members};

/// Enough for one survey of a cluster in which a node hangs.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(15);

/// Warns for each of these configured clusters whose name has no plan. Returns whether it printed a warning.
pub(crate) async fn warn(clusters: &[ClusterName], client: Client<'_>) -> bool {
    let Some(clients) = client.clients else { return false };
    let configured = Vec::from_iter(clusters.iter().filter(|name| client.config.clusters.contains_key(name)).cloned());
    let connect = |name: ClusterName| handle_without_prompt(&client.config.clusters[&name], clients);
    Box::pin(warn_with(&configured, connect, client)).await
}

/// Like [`warn`], if a command without an ID has failed to select an update.
pub(crate) async fn warn_after(failure: &Failure, selection: &Selection<'_>) {
    if failure.exit() == Exit::Usage && !selection.has_id() {
        warn(&selection.clusters, selection.client).await;
    }
}

/// Like [`warn`]. `connect` is called only if the event store has another name with a plan.
pub(crate) async fn warn_with<Access: Future<Output = Result<ClusterHandle, Failure>>>(
    clusters: &[ClusterName],
    connect: impl Fn(ClusterName) -> Access,
    client: Client<'_>,
) -> bool {
    let warnings = match warnings(clusters, connect, client.log, client.clock).await {
        Ok(warnings) => warnings,
        Err(error) => vec![text!("cannot check whether the cluster has another name: {error}")],
    };
    for warning in &warnings {
        client.note(Text::caution(warning));
    }
    !warnings.is_empty()
}

async fn warnings<Access: Future<Output = Result<ClusterHandle, Failure>>>(
    clusters: &[ClusterName],
    connect: impl Fn(ClusterName) -> Access,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Vec<Text>, ReadError> {
    let mut unplanned = Vec::new();
    for cluster in clusters {
        if latest_planned(log, clock, cluster).await?.is_none() {
            unplanned.push(cluster);
        }
    }
    if unplanned.is_empty() {
        return Ok(Vec::new());
    }

    let names = planned_names(log, clock, &[]).await?;
    if names.is_empty() {
        return Ok(Vec::new());
    }

    let mut comparisons = Vec::new();
    for cluster in unplanned {
        comparisons.push(compare(cluster, connect(cluster.clone()), &names));
    }
    Ok(concurrently(comparisons).await.concat())
}

/// The warnings for one cluster.
async fn compare(
    cluster: &ClusterName,
    access: impl Future<Output = Result<ClusterHandle, Failure>>,
    names: &[PlannedName],
) -> Vec<Text> {
    let handle = match access.await {
        Ok(handle) => handle,
        Err(error) => return vec![text!("cannot check whether {cluster} has another name: {error}")],
    };

    // The other clusters of an event store usually have other addresses, and then cost no call to EC2.
    let addresses = gossiped_members(&*handle.admin, &handle.seeds).await;
    let has_our_address = |planned: &&PlannedName| planned.members.iter().any(|m| addresses.contains(&m.address));
    let Some(candidate) = names.iter().find(has_our_address) else { return Vec::new() };

    let survey = timeout(SURVEY_TIMEOUT, Box::pin(survey_members(&handle, &Neighbours::new()))).await;
    let members = survey.map(|survey| survey.members).unwrap_or_default();
    if members.is_empty() {
        let name = &candidate.name;
        return vec![text!(
            "{cluster} may be another name of {name}, which has the same addresses, but its instances cannot be \
             compared from here; to see the updates of {name}: `{}`",
            Suggestion::StatusOf(name.clone())
        )];
    }

    let others = other_names(Some(cluster), &members, names);
    others.iter().map(|other| text!("{other}; {}", Text::stored(&other.remedy(cluster)))).collect()
}
