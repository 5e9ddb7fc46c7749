//! Reads an update for a command that shows it, also while the event store has no leader.

use crate::app::failure::Failure;
use crate::cli::client::Client;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::exit::Exit;
use crate::ports::{Clock, EventLog, StoreProbe};
use crate::store::status::{StatusReader, read_without_leader};
use crate::store::tracked::{Tracked, concurrently};
use crate::views::trouble::{LiveObservations, UpdateStatus};
use crate::views::{Text, short_seconds, text};
use crate::worker::events_of_aws;

/// An update, with the reader that has read its status.
pub struct ObservedUpdate {
    pub tracked: Tracked,
    pub reader: StatusReader,
    /// Why the history is not from the event store's leader, but from the nodes that still respond.
    pub leader_problem: Option<String>,
}

impl ObservedUpdate {
    /// The status without a poll of the nodes.
    pub fn status(&self, clock: &dyn Clock) -> UpdateStatus {
        self.reader.status(&self.tracked, None, clock)
    }

    /// Whether the update was read from the event store's leader.
    pub fn is_led(&self) -> bool {
        self.leader_problem.is_none()
    }

    /// Fails with [`Exit::Unreachable`] unless the update was read from the event store's leader.
    pub fn require_leader(&self) -> Result<(), Failure> {
        match &self.leader_problem {
            Some(problem) => Err(read_from_nodes(problem)),
            None => Ok(()),
        }
    }
}

pub(crate) fn read_from_nodes(problem: &str) -> Failure {
    Failure::unreachable(format!("{problem}; this status was read from the nodes that still respond"))
}

/// Says that the event store has no leader only if its nodes do. Otherwise the fault may be the network's.
fn leader_problem(nodes: &StoreProbe, heard: &LiveObservations, failure: &Failure) -> String {
    if nodes.leader_reported {
        format!("the event store's nodes report a leader, but this machine cannot read from it: {failure}")
    } else if nodes.answered == 0 {
        failure.to_string()
    } else {
        let outage = short_seconds(heard.store_away.unwrap_or_default());
        format!("the event store has no leader and has accepted no writes for at least {outage}")
    }
}

/// Reads an update and its observations from the event store's leader. If there has been no leader for longer than an
/// election takes, reads them from the remaining nodes.
pub async fn observe(update: UpdateId, client: Client<'_>) -> Result<ObservedUpdate, Failure> {
    observe_with(client.reader(), false, client.log, client.clock, update).await
}

/// The same with the caller's reader. `is_latest` says that the cluster has admitted no later update.
pub(crate) async fn observe_with(
    mut reader: StatusReader,
    is_latest: bool,
    log: &dyn EventLog,
    clock: &dyn Clock,
    update: UpdateId,
) -> Result<ObservedUpdate, Failure> {
    let started = clock.now();
    loop {
        let reading = async {
            let tracked = Tracked::read(log, clock, update).await?;
            if is_latest {
                reader.set_later(&tracked, &[]);
            }
            reader.read(&tracked, log, clock).await?;
            Ok::<_, Failure>(tracked)
        };
        let failure = match reading.await {
            Ok(tracked) => return Ok(ObservedUpdate { tracked, reader, leader_problem: None }),
            Err(failure) if failure.exit() == Exit::Unreachable => failure,
            Err(failure) => return Err(failure),
        };

        let outage = clock.now().since(started);
        let (copy, nodes) = tokio::join!(read_without_leader(log, clock, update, outage), log.probe());
        let Some((history, observed)) = copy else {
            return Err(failure);
        };
        if observed.store_outage().is_some() {
            let leader_problem = Some(leader_problem(&nodes, &observed, &failure));
            reader.replace(observed);
            return Ok(ObservedUpdate { tracked: Tracked { update, history }, reader, leader_problem });
        }
    }
}

/// Describes the EC2 scheduled events of the clusters' instances, each with the command that avoids it.
pub(crate) async fn scheduled_events(
    log: &dyn EventLog,
    clock: &dyn Clock,
    clusters: impl IntoIterator<Item = &ClusterName>,
) -> Vec<Text> {
    let now = clock.wall();
    let read = |cluster| async move { (cluster, events_of_aws(log, cluster, now).await) };
    let reads = clusters.into_iter().map(read).collect();

    let mut lines = Vec::new();
    for (cluster, events) in concurrently(reads).await {
        match events {
            Ok(events) => lines.extend(events.iter().map(|event| {
                let what = event.what(now);
                let command = event.command(cluster);
                text!("{cluster}: {what}; to do so at a time of your choice: {}", command)
            })),
            Err(error) => tracing::debug!(%error, "cannot read the EC2 scheduled events"),
        }
    }
    lines
}
