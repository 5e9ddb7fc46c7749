//! Selects the update of a command, by its id, a unique prefix of that, or its cluster. Only an id selects a booking.

use std::collections::BTreeSet;

use crate::app::admissions::{admissions, latest_kept, recent_admissions};
use crate::app::failure::Failure;
use crate::app::names::cluster_named;
use crate::app::unfinished::read_even_without_leader;
use crate::app::unknown_cluster::unknown_cluster;
use crate::app::waiting_requests::{is_queued, unassigned_requests};
use crate::cli::args::request::RequestArgs;
use crate::cli::args::update::{TypedId, UpdateArgs};
use crate::cli::client::Client;
use crate::cli::output::print::note;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::ports::{Clock, EventLog};
use crate::store::index;
use crate::store::tracked::Tracked;
use crate::views::{Suggestion, Text, text};

/// An abbreviated or omitted update id, which must be looked up in the event store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShortId {
    /// A prefix of the id.
    Begins(String),
    /// No id: selects the only update in progress.
    TheOnly,
    /// No id: selects the update in progress, or else the one that was requested last.
    Latest,
}

/// What the command line says about its update.
pub struct Selection<'a> {
    id: Option<TypedId>,
    named_cluster: Option<ClusterName>,
    /// The cluster of `--cluster`, or else the configured ones.
    pub clusters: Vec<ClusterName>,
    pub client: Client<'a>,
}

impl<'a> Selection<'a> {
    /// # Errors
    /// Without an id, refuses a cluster that is unknown.
    pub async fn new(named: UpdateArgs, client: Client<'a>) -> Result<Self, Failure> {
        let Client { config, log, clock, .. } = client;
        let named_cluster = named.cluster.map(|typed| cluster_named(&typed, config));
        let mut clusters = Vec::from_iter(named_cluster.clone());
        // The prefix of another cluster's update is found, so that the error can name that cluster.
        if named.id.is_some() || clusters.is_empty() {
            clusters.extend(config.clusters.keys().filter(|name| named_cluster.as_ref() != Some(*name)).cloned());
        }

        if let [only] = &clusters[..]
            && named.id.is_none()
            && let Some(message) = unknown_cluster(log, clock, config, only).await?
        {
            return Err(Failure::usage(message));
        }
        Ok(Self { id: named.id, named_cluster, clusters, client })
    }

    /// Whether the command line has an id, or a prefix of one.
    pub fn has_id(&self) -> bool {
        self.id.is_some()
    }

    /// Selects the update, by default the latest, and prints an id that was looked up.
    pub async fn update(&self) -> Result<UpdateId, Failure> {
        self.select(ShortId::Latest, true).await
    }

    /// Selects the update of `status`, whose headline names it at a terminal.
    pub async fn update_to_show(&self) -> Result<UpdateId, Failure> {
        self.select(ShortId::Latest, !self.client.is_brief()).await
    }

    /// Selects the update of a control command. Its headline names it too, but among several clusters an error must.
    pub async fn update_to_control(&self, default: ShortId) -> Result<UpdateId, Failure> {
        self.select(default, !self.client.is_brief() || self.clusters.len() != 1).await
    }

    async fn select(&self, default: ShortId, is_announced: bool) -> Result<UpdateId, Failure> {
        let short_id = match &self.id {
            Some(TypedId::Complete(update)) => return self.in_named_cluster(*update).await,
            Some(TypedId::Prefix(prefix)) => ShortId::Begins(prefix.clone()),
            None => default,
        };

        let selected = Box::pin(short_id.find_in(&self.clusters, self.client)).await?;
        if is_announced {
            announce(&selected, self.client);
        }
        self.in_named_cluster(selected.update).await
    }

    /// Refuses an update of another cluster than `--cluster` names.
    async fn in_named_cluster(&self, update: UpdateId) -> Result<UpdateId, Failure> {
        let Some(expected) = &self.named_cluster else { return Ok(update) };
        let tracked = Box::pin(read_even_without_leader(self.client.log, self.client.clock, update)).await?;
        let actual = match tracked.cluster() {
            Some(actual) if actual == expected => return Ok(update),
            Some(actual) => format!("cluster {actual}"),
            None => "no known cluster".to_owned(),
        };
        Err(Failure::usage(format!("update {update} belongs to {actual}, not to {expected}"))
            .with_remedy("correct the id or --cluster"))
    }
}

/// The update that `--supersede` names.
pub(crate) async fn superseded(request: &RequestArgs, client: Client<'_>) -> Result<Option<UpdateId>, Failure> {
    if request.supersede.is_none() {
        return Ok(None);
    }
    let named = UpdateArgs { id: request.supersede.clone(), cluster: None };
    Selection::new(named, client).await?.update().await.map(Some)
}

impl ShortId {
    async fn find_in(&self, clusters: &[ClusterName], client: Client<'_>) -> Result<Tracked, Failure> {
        let Client { log, clock, .. } = client;
        let mut candidates = self.candidates(clusters, log, clock).await?;
        if candidates.is_empty() && !matches!(self, ShortId::Begins(_)) {
            for cluster in clusters {
                client.note_bookings(cluster, None).await;
            }
        }
        if candidates.len() != 1 {
            return Err(self.no_single_match(&candidates, clusters, clock));
        }
        Ok(candidates.remove(0))
    }

    /// The error if no update of `clusters` matches, or several do.
    pub(crate) fn no_single_match(
        &self,
        candidates: &[Tracked],
        clusters: &[ClusterName],
        clock: &dyn Clock,
    ) -> Failure {
        if !candidates.is_empty() {
            let lines: Vec<String> = candidates.iter().map(|tracked| line(tracked, clock)).collect();
            return Failure::usage(format!(
                "several updates match; specify one by its id, a unique prefix or --cluster:\n{}",
                lines.join("\n")
            ));
        }

        let names = Vec::from_iter(clusters.iter().map(ClusterName::as_str)).join(", ");
        match self {
            ShortId::Begins(prefix) => Failure::usage(text!(
                "no update id starts with {prefix}; to list updates: {}",
                Suggestion::Bare("list")
            )),
            ShortId::TheOnly | ShortId::Latest if clusters.is_empty() => {
                Failure::usage("no cluster is configured; specify the update's id")
            }
            ShortId::TheOnly => Failure::usage(text!(
                "no update is in progress in {names}; specify an id from `{}`",
                Suggestion::Bare("list")
            )),
            ShortId::Latest => {
                Failure::usage(text!("there are no updates in {names}; start one with {}", how_to_start()))
            }
        }
    }

    /// Returns every update that matches.
    pub(crate) async fn candidates(
        &self,
        clusters: &[ClusterName],
        log: &dyn EventLog,
        clock: &dyn Clock,
    ) -> Result<Vec<Tracked>, Failure> {
        match self {
            ShortId::Begins(prefix) => {
                let has_prefix = |update: &UpdateId| update.to_string().starts_with(prefix);
                let mut ids = BTreeSet::new();
                for cluster in clusters {
                    ids.extend(admissions(log, cluster).await?.ever);
                }
                ids.extend(index::read_latest(log, index::PAGE - 1).await?.entries.iter().map(|entry| entry.update));
                if !ids.iter().any(has_prefix) {
                    let unassigned = unassigned_requests(log, clock, clusters, note).await?;
                    ids.extend(unassigned.iter().map(|request| request.update));
                }
                ids.retain(has_prefix);

                let mut candidates = Vec::new();
                for update in ids {
                    candidates.push(Tracked::read_if_any(log, clock, update).await?);
                }
                candidates.retain(|tracked| !tracked.is_empty());
                Ok(candidates)
            }
            ShortId::TheOnly => {
                let mut active_ids = BTreeSet::new();
                for cluster in clusters {
                    if let Some(active) = recent_admissions(log, cluster, 1).await?.active {
                        active_ids.insert(active);
                    }
                }

                let mut candidates = read_each(active_ids.clone(), log, clock).await?;
                let unassigned = unassigned_requests(log, clock, clusters, note).await?;
                candidates.extend(
                    unassigned
                        .into_iter()
                        .filter(|request| is_queued(request) && !active_ids.contains(&request.update)),
                );
                candidates.retain(is_in_progress);
                Ok(candidates)
            }
            ShortId::Latest => {
                let ids = default_updates(clusters, log, clock).await?;
                let updates = read_each(ids, log, clock).await?;
                let (running, ended): (Vec<_>, Vec<_>) = updates.into_iter().partition(is_in_progress);
                if !running.is_empty() {
                    return Ok(running);
                }

                let latest = ended.into_iter().max_by_key(|tracked| tracked.state().requested_at);
                Ok(Vec::from_iter(latest))
            }
        }
    }
}

/// Whether an update has neither ended, nor been cancelled while no worker holds it.
fn is_in_progress(tracked: &Tracked) -> bool {
    let state = tracked.state();
    let is_withdrawn = state.cancelled.is_some() && state.holder.is_none();
    state.end.is_none() && !is_withdrawn
}

/// Prints which update was selected.
pub(crate) fn announce(selected: &Tracked, client: Client<'_>) {
    let of = selected.cluster().map(|cluster| format!(" of {cluster}")).unwrap_or_default();
    client.note(text!("update {}{of}", selected.update));
}

pub(crate) fn how_to_start() -> Text {
    text!("`{}` (or `start`, if a standing worker runs)", Suggestion::Bare("apply"))
}

/// Returns each cluster's default update. A cluster without updates has no entry.
async fn default_updates(
    clusters: &[ClusterName],
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Vec<UpdateId>, Failure> {
    let mut updates = Vec::new();
    let mut idle = Vec::new();
    for cluster in clusters {
        match recent_admissions(log, cluster, 1).await?.active {
            Some(active) => updates.push(active),
            None => idle.push(cluster.clone()),
        }
    }
    if idle.is_empty() {
        return Ok(updates);
    }

    let unassigned = unassigned_requests(log, clock, &idle, note).await?;
    for cluster in &idle {
        if let Some(update) = default_update(cluster, &unassigned, log).await? {
            updates.push(update);
        }
    }
    Ok(updates)
}

/// A cluster's active update, its newest waiting request, its last admitted update or its newest withdrawn request, in
/// that order. `unassigned` must be read first, because a worker may admit a request while the log is searched.
pub(super) async fn default_update(
    cluster: &ClusterName,
    unassigned: &[Tracked],
    log: &dyn EventLog,
) -> Result<Option<UpdateId>, Failure> {
    let admitted = recent_admissions(log, cluster, 1).await?;
    if let Some(active) = admitted.active {
        return Ok(Some(active));
    }

    let requests = || unassigned.iter().filter(|request| request.is_for(cluster) && !request.as_recent().is_booking());
    if let Some(waiting) = requests().rfind(|request| request.state().cancelled.is_none()) {
        return Ok(Some(waiting.update));
    }

    if !admitted.ever.is_empty()
        && let Some(last_admitted) = latest_kept(log, cluster).await?
    {
        return Ok(Some(last_admitted));
    }

    let withdrawn = requests().rfind(|request| request.state().cancelled.is_some());
    Ok(withdrawn.map(|request| request.update))
}

async fn read_each(
    updates: impl IntoIterator<Item = UpdateId>,
    log: &dyn EventLog,
    clock: &dyn Clock,
) -> Result<Vec<Tracked>, Failure> {
    let mut tracked = Vec::new();
    for update in updates {
        tracked.push(Tracked::read(log, clock, update).await?);
    }
    Ok(tracked)
}

/// Formats one candidate for the error about an ambiguous id.
fn line(tracked: &Tracked, clock: &dyn Clock) -> String {
    let progress = tracked.progress(clock);
    let cluster = progress.cluster.as_ref().map(ToString::to_string).unwrap_or_default();
    format!("  {}  {cluster}  {}  {}", tracked.update, progress.state_with_rollback(), progress.what())
}
