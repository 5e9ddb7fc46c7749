//! Observations that a client adds to an update's history: whether the lease holder is alive, why the update has not
//! started, and whether the event store is unavailable.

use std::time::Duration;

use crate::app::admissions::supersede_wait;
use crate::app::failure::Failure;
use crate::app::queue::queue_wait;
use crate::app::tracked::{Tracked, concurrently};
use crate::app::waiting_requests::why_ignored;
use crate::config::Config;
use crate::domain::ids::{ClusterName, UpdateId};
use crate::exit::Exit;
use crate::lifecycle::state::State;
use crate::ports::{Clock, EventLog, StoreProbe};
use crate::store::heartbeats::has_no_standing_worker;
use crate::views::hearing::Hearing;
use crate::views::trouble::{LiveObservations, UpdateStatus};
use crate::views::{plain, short_seconds};
use crate::worker::{events_of_aws, listen, read_without_leader};

/// The interval between heartbeat reads while a worker may be unresponsive.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Checks the health of an update's lease holder. This takes several seconds if the worker appears unresponsive.
pub async fn of_worker(log: &dyn EventLog, clock: &dyn Clock, state: &State) -> LiveObservations {
    of_workers(log, clock, &[state]).await.pop().unwrap_or_default()
}

/// Whether an `apply` ran this update, and its cluster has had no standing worker recently.
pub(crate) async fn has_only_apply(log: &dyn EventLog, clock: &dyn Clock, state: &State) -> bool {
    let Some(holder) = &state.holder else { return false };
    let Some(request) = &state.request else { return false };

    let mut monitor = Hearing::of(holder, clock.now());
    listen(&mut monitor, log, clock).await;
    if !monitor.heard(clock.now()).is_foreground() {
        return false;
    }

    has_no_standing_worker(log, &request.cluster, clock.wall()).await
}

/// An update together with the observations made when it was read.
pub struct ObservedUpdate {
    pub tracked: Tracked,
    /// The observations that are not in the update's history.
    pub heard: LiveObservations,
    /// Why the history is not from the event store's leader, but from the nodes that still respond.
    pub leader_problem: Option<String>,
    /// Whether it is known to be the last update that its cluster has admitted.
    pub is_latest: bool,
}

impl ObservedUpdate {
    /// Returns the update's status for display.
    pub fn account(&self, clock: &dyn Clock) -> UpdateStatus {
        self.tracked.account(&self.heard, clock)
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
pub async fn observe(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    update: UpdateId,
) -> Result<ObservedUpdate, Failure> {
    let started = clock.now();
    loop {
        let failure = match read_from_leader(log, clock, config, update).await {
            Err(failure) if failure.exit() == Exit::Unreachable => failure,
            result => return result,
        };

        let outage = clock.now().since(started);
        let (copy, nodes) = tokio::join!(read_without_leader(log, clock, update, outage), log.probe());
        let Some((history, observed)) = copy else {
            return Err(failure);
        };
        if observed.store_outage().is_some() {
            let tracked = Tracked { update, history };
            let leader_problem = Some(leader_problem(&nodes, &observed, &failure));
            return Ok(ObservedUpdate { heard: observed, leader_problem, is_latest: false, tracked });
        }
    }
}

async fn read_from_leader(
    log: &dyn EventLog,
    clock: &dyn Clock,
    config: &Config,
    update: UpdateId,
) -> Result<ObservedUpdate, Failure> {
    let tracked = Tracked::read(log, clock, update).await?;

    let mut blocked = queue_wait(log, clock, config, update, tracked.state()).await?;
    if blocked.is_none() {
        blocked = why_ignored(log, update, tracked.state()).await?;
    }
    if blocked.is_none() {
        blocked = supersede_wait(log, clock, update, tracked.state()).await?;
    }

    let mut observed = of_worker(log, clock, tracked.state()).await;
    observed.held_back = blocked;
    Ok(ObservedUpdate { heard: observed, leader_problem: None, is_latest: false, tracked })
}

/// Describes the EC2 scheduled events of the clusters' instances, each with the command that avoids it.
pub(crate) async fn scheduled_events(
    log: &dyn EventLog,
    clock: &dyn Clock,
    clusters: impl IntoIterator<Item = &ClusterName>,
) -> Vec<String> {
    let now = clock.wall();
    let read = |cluster| async move { (cluster, events_of_aws(log, cluster, now).await) };
    let reads = clusters.into_iter().map(read).collect();

    let mut lines = Vec::new();
    for (cluster, events) in concurrently(reads).await {
        match events {
            Ok(events) => lines.extend(events.iter().map(|event| {
                let what = event.what(now);
                let command = event.command(cluster);
                plain(&format!("{cluster}: {what}; to do so at a time of your choice: {command}"))
            })),
            Err(error) => tracing::debug!(%error, "cannot read the EC2 scheduled events"),
        }
    }
    lines
}

/// Like [`of_worker`], for several updates in one wait.
pub async fn of_workers(log: &dyn EventLog, clock: &dyn Clock, states: &[&State]) -> Vec<LiveObservations> {
    let monitor_of = |state: &&State| match &state.holder {
        Some(holder) if state.end.is_none() => Some(Hearing::of(holder, clock.now())),
        _ => None,
    };
    let mut monitors: Vec<Option<Hearing>> = states.iter().map(monitor_of).collect();

    let mut undecided: Vec<&mut Hearing> = monitors.iter_mut().flatten().collect();
    while !undecided.is_empty() {
        for monitor in &mut undecided {
            listen(monitor, log, clock).await;
        }
        undecided.retain(|monitor| monitor.in_doubt(clock.now()));
        if !undecided.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    let now = clock.now();
    let health = |monitor: &Option<Hearing>| match monitor {
        Some(monitor) => monitor.heard(now),
        None => LiveObservations::default(),
    };
    monitors.iter().map(health).collect()
}
