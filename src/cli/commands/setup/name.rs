//! Chooses the cluster's name. Its updates are stored by name, so everyone who sets it up must get the same one.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::timeout;

use super::instances::Instances;
use super::store::ChosenStore;
use crate::app::failure::Failure;
use crate::cli::output::print::warn;
use crate::cli::wire::credentials;
use crate::domain::ids::ClusterName;
use crate::esdb::{EventStoreLog, StoreConfig};
use crate::plan::{PlannedName, other_names};
use crate::ports::SystemClock;
use crate::store::names::planned_names;

/// The cluster's name if nothing suggests one.
const DEFAULT_NAME: &str = "main";

/// The time limit for reading the names. It is reached if the event store has no leader.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn parse(text: &str) -> Result<ClusterName, String> {
    let name = text.trim();
    let is_valid = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    if is_valid { Ok(name.into()) } else { Err("expected letters, digits, - and _, such as prod".to_owned()) }
}

/// The `given` name, or else the one in the event store, or else one from the tags. Warns of any other name in use.
pub(super) async fn choose(given: Option<&ClusterName>, store: &ChosenStore, instances: &Instances) -> ClusterName {
    let names = read_names(given, store).await.unwrap_or_else(|failure| {
        warn(&format!("cannot check whether the cluster already has a name: {failure}"));
        Vec::new()
    });

    let matches = other_names(None, &instances.matched, &names);
    let stored = matches.first().and_then(|newest| parse(newest.planned.name.as_str()).ok());
    let name = given.cloned().or(stored).unwrap_or_else(|| name_from_tags(instances));

    for other in other_names(Some(&name), &instances.matched, &names) {
        warn(&format!("{other}; {}", other.remedy(&name)));
    }
    name
}

async fn read_names(given: Option<&ClusterName>, store: &ChosenStore) -> Result<Vec<PlannedName>, Failure> {
    let config = StoreConfig {
        connection: store.connection.clone(),
        ca_file: store.ca_file.clone(),
        credentials: credentials(store.login.as_ref())?,
        connection_name: "esdb-rollout setup".to_owned(),
    };
    let log = EventStoreLog::new(config).map_err(Failure::invalid)?;

    let configured = Vec::from_iter(given.cloned());
    match timeout(TIMEOUT, planned_names(&log, &SystemClock::start(), &configured)).await {
        Ok(names) => Ok(names?),
        Err(_) => Err(Failure::unreachable(format!("the event store did not respond within {} s", TIMEOUT.as_secs()))),
    }
}

fn name_from_tags(instances: &Instances) -> ClusterName {
    if let Some(name) = name_in_shared_tag(instances, "Cluster", str::trim) {
        return name;
    }
    name_in_shared_tag(instances, "Name", without_node_number).unwrap_or_else(|| DEFAULT_NAME.into())
}

/// A tag's shortened value, if it is the same on every instance and is a valid cluster name.
fn name_in_shared_tag(instances: &Instances, key: &str, shorten: fn(&str) -> &str) -> Option<ClusterName> {
    let tags = instances.matched.values().map(|member| member.instance.details.tags.get(key));
    let values: BTreeSet<Option<&str>> = tags.map(|value| value.map(|value| shorten(value))).collect();
    match Vec::from_iter(values)[..] {
        [Some(value)] => parse(value).ok(),
        _ => None,
    }
}

fn without_node_number(name: &str) -> &str {
    name.trim_end_matches(|c: char| !c.is_ascii_alphabetic())
}
